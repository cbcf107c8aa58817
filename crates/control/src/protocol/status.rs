//! The reports of a node's layers: their datasets and their problems.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::growing::growing;

/// Asks a node for its [`NodeStatus`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Status {}

/// The status of one node's layers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct NodeStatus {
    /// The node's problems.
    pub findings: Vec<Finding>,
    /// The data that the node keeps.
    pub datasets: Vec<Dataset>,
    /// While the node is leaving the ring: the data still to be handed off.
    pub remaining: Vec<Remaining>,
    /// The node is leaving the ring, or has left it. Its membership record says so too, and may arrive later.
    pub is_leaving: bool,
}

/// A problem on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct Finding {
    /// The code that `clusterluck doctor` shows, such as `cannot-open`.
    pub code: String,
    /// Its severity.
    pub severity: Severity,
    /// The subject, such as ``table `people` ``.
    pub subject: String,
    /// The problem, as a sentence about the subject that does not name it: `cannot be opened: …`.
    pub problem: String,
    /// The suggested fix.
    pub advice: String,
    /// The kind that it is about, as the durable store names it.
    pub kind: Option<String>,
    /// The key of that kind that it is about, or one of several.
    pub key: Option<String>,
}

/// The severity of a [`Finding`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Severity {
    /// Everything works now, but may fail soon.
    Warning,
    /// Something does not work. The node still serves the rest.
    Fault,
    /// The node is not ready while this lasts.
    NotReady,
}

/// One node's part of a table, of a kind of keyed servers, or of the locks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct Dataset {
    /// Its name in messages, such as ``table `people` ``. It is the same on all nodes.
    pub subject: String,
    /// The settings that must match on all nodes, in words.
    pub settings: String,
    /// How it is spread over the members.
    pub replication: Replication,
    /// The state of this node's replicas.
    pub state: ReplicaState,
    /// Keys on this node.
    pub keys: u64,
    /// Their size in bytes; 0 if it is not known.
    pub bytes: u64,
    /// The replica sets that this node belongs to.
    pub replica_sets: Vec<ReplicaSet>,
    /// The nodes that this one has not synced with since it started, or since the ring changed.
    pub unsynced: Vec<String>,
    /// Keys that the ring places elsewhere, and that this node has yet to hand off.
    pub keys_to_hand_off: u64,
    /// The highest fencing token that guards one of its keys.
    pub fence: u64,
    /// The kind that a [`CallKey`](crate::CallKey) names to reach its servers. Empty if it has none.
    pub kind: String,
}

/// How a [`Dataset`] is spread over the members.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Replication {
    /// The ring places the replicas of each key, and a quorum of them serves it.
    Ring {
        /// The replication factor.
        replicas: u32,
    },
    /// Named voters keep all of it, by consensus.
    Voters,
    /// Each key is in the memory of its owner alone. A graceful stop moves it to the next owner.
    Single,
    /// Each shard has its own voters, which its leader moves to the ring's preferred nodes.
    Shards,
}

/// The state of one node's replicas of a [`Dataset`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ReplicaState {
    /// They count towards a quorum.
    Serving,
    /// Some may lack acknowledged writes.
    CatchingUp,
    /// The voters have no leader, so the state of this one is not known.
    NoLeader,
    /// They cannot store anything. A [`Finding`] says why.
    Failed,
    /// The node has a file of the dataset, or was asked to open it, and it is not open. A [`Finding`] says why.
    Closed,
    /// The dataset is open, and has not reported its state in time.
    Unknown,
}

/// The nodes that together keep some keys of a [`Dataset`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct ReplicaSet {
    /// Their ids, sorted.
    pub nodes: Vec<String>,
    /// How many of these keys the reporting node has.
    pub keys: u64,
}

/// The part of one dataset that a leaving node has yet to hand off.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct Remaining {
    /// The [subject](Dataset::subject) of the dataset.
    pub subject: String,
    /// How many units are left.
    pub count: u64,
    /// The unit, in the plural: `partitions` or `keys`.
    pub unit: String,
}

growing!(Status, NodeStatus, Finding, Dataset, ReplicaSet, Remaining);

impl NodeStatus {
    /// This node's part of the same dataset as another node's: it is open here, with the same settings.
    #[must_use]
    pub fn counterpart(&self, of: &Dataset) -> Option<&Dataset> {
        let is_same = |own: &&Dataset| own.subject == of.subject && own.settings == of.settings;
        self.datasets.iter().filter(|own| own.state != ReplicaState::Closed).find(is_same)
    }
}

impl Finding {
    /// Creates a finding.
    #[must_use]
    pub fn new(code: &str, severity: Severity, subject: &str, problem: String, advice: &str) -> Self {
        Self {
            code: code.to_owned(),
            severity,
            subject: subject.to_owned(),
            problem,
            advice: advice.to_owned(),
            kind: None,
            key: None,
        }
    }

    /// Says which key of the durable store it is about.
    #[must_use]
    pub fn about(self, kind: &str, key: &str) -> Self {
        Self { kind: Some(kind.to_owned()), key: Some(key.to_owned()), ..self }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}; {}", self.subject, self.problem, self.advice)
    }
}

impl Dataset {
    /// The fewest replicas that acknowledge a write. It is two of three if this part does not show it.
    #[must_use]
    pub fn write_quorum(&self) -> usize {
        let replicas = match self.replication {
            Replication::Ring { replicas } => replicas as usize,
            Replication::Shards => self.replica_sets.first().map_or(3, |set| set.nodes.len()),
            Replication::Voters | Replication::Single => 3,
        };
        replicas / 2 + 1
    }

    /// A dataset without keys.
    #[must_use]
    pub fn new(subject: String, replication: Replication, state: ReplicaState) -> Self {
        Self {
            subject,
            settings: String::new(),
            replication,
            state,
            keys: 0,
            bytes: 0,
            replica_sets: Vec::new(),
            unsynced: Vec::new(),
            keys_to_hand_off: 0,
            fence: 0,
            kind: String::new(),
        }
    }
}

impl ReplicaSet {
    /// The set of these nodes, given in any order.
    #[must_use]
    pub fn new(nodes: impl IntoIterator<Item = impl ToString>, keys: u64) -> Self {
        let mut nodes: Vec<String> = nodes.into_iter().map(|node| node.to_string()).collect();
        nodes.sort();
        Self { nodes, keys }
    }
}

impl Remaining {
    /// `count` units of a dataset.
    #[must_use]
    pub fn new(subject: String, count: usize, unit: &str) -> Self {
        Self { subject, count: count as u64, unit: unit.to_owned() }
    }
}

impl fmt::Display for Remaining {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unit = if self.count == 1 { self.unit.trim_end_matches('s') } else { &self.unit };
        write!(formatter, "{} {unit} of {}", self.count, self.subject)
    }
}
