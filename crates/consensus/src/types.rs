//! The values that replicas store and send. Their serialised forms are stable.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use netcore::NodeId;
use serde::{Deserialize, Serialize};

/// Identifies one replica for the life of its log. Choose it at random, and never use it again for another log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReplicaId(pub u64);

impl fmt::Display for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// One leadership. Two leaders can share a number, one after the other, so compare whole terms.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Term {
    /// Rises with each election that a replica starts.
    pub number: u64,
    /// The leader, or the candidate.
    pub leader: ReplicaId,
}

impl Term {
    /// A term of its own that a replica has forgotten would make it a candidate. The next one, without a candidate, rejects as much.
    pub(crate) fn adoptable_by(self, replica: ReplicaId) -> Self {
        if self.leader == replica {
            Self { number: self.number.saturating_add(1), leader: ReplicaId(0) }
        } else {
            self
        }
    }
}

/// Identifies a log entry. Two entries with the same position are the same entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Position {
    /// The leadership that appended the entry.
    pub term: Term,
    /// The entry's offset in the log, from 0.
    pub index: u64,
}

/// The highest term that a replica has accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Vote {
    /// The term and its candidate.
    pub term: Term,
    /// Whether the candidate is known to have won.
    pub committed: bool,
}

/// The replicas of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// One set of voters. During a change there are two, and a quorum needs a majority of each.
    pub voters: Vec<BTreeSet<ReplicaId>>,
    /// The node of each voter and learner.
    pub nodes: BTreeMap<ReplicaId, NodeId>,
}

impl Membership {
    /// Whether the replica is in any set of voters.
    #[must_use]
    pub fn is_voter(&self, id: ReplicaId) -> bool {
        self.voters.iter().any(|set| set.contains(&id))
    }

    /// Whether a change of voters is under way.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        self.voters.len() > 1
    }

    /// The voters of all sets.
    #[must_use]
    pub fn voter_ids(&self) -> BTreeSet<ReplicaId> {
        self.voters.iter().flatten().copied().collect()
    }
}

/// The content of a log entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Payload {
    /// The first entry of a term.
    Blank,
    /// A proposal for the state machine.
    Command(Bytes),
    /// A new membership. It takes effect when it is appended.
    Membership(Membership),
}

/// An entry of the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Its term and index.
    pub position: Position,
    /// Its content.
    pub payload: Payload,
}
