//! The state of one node's replicas, for readiness checks and for operators.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use netcore::NodeId;

use super::machine::Machine;
use super::ports::Copies;
use super::replica::Replica;

/// The state of one node's replicas of a table, at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// Whether the node knows the ring, and all its replicas answer reads.
    pub is_serving: bool,
    /// How many more members must join before the table is [founded](crate::Tables::found_with). 0 once it is.
    pub members_lacking: usize,
    /// Keys on this node.
    pub keys: u64,
    /// The size of these keys and their values.
    pub bytes: u64,
    /// The replica sets that this node belongs to, each with the number of its keys here.
    pub replica_sets: BTreeMap<BTreeSet<NodeId>, u64>,
    /// The nodes that some replica here has not synced with since it started, or since its replica set changed.
    pub unsynced: BTreeSet<NodeId>,
    /// Keys that the ring places elsewhere, and that this node has yet to hand off.
    pub keys_to_hand_off: u64,
    /// The highest fencing token that guards a key here.
    pub fence: u64,
}

/// Statistics of one node's replicas of a table.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counts {
    /// Replicas of partitions on this node.
    pub copies: usize,
    /// Keys in them that have values.
    pub keys: usize,
    /// Claimed keys without a value. Each keeps its token until the table is dropped.
    pub fences: usize,
    /// Replicas that serve no reads yet, because they have just started or are syncing.
    pub behind: usize,
    /// Replicas that the ring places elsewhere, and that are not fully handed off.
    pub leaving: usize,
    /// Replicas that the ring places here, or whose hand-off has yet to reach a quorum and every reachable replica. A node
    /// that leaves waits for zero.
    pub owed: usize,
}

impl<R> Machine<R> {
    /// Statistics of this node's replicas.
    #[must_use]
    pub fn counts(&self) -> Counts {
        let mut counts = Counts { copies: self.replicas.len(), ..Counts::default() };
        for replica in self.replicas.values() {
            counts.keys += replica.container.len() - replica.container.lone_fences();
            counts.fences += replica.container.lone_fences();
            counts.behind += usize::from(replica.is_in_set() && !replica.answers_reads());
            counts.leaving += usize::from(!replica.is_in_set());
            counts.owed += usize::from(replica.is_in_set() || self.is_owed(replica));
        }
        counts
    }

    /// Whether a replica that is being handed off has yet to reach a quorum and every replica that answers.
    fn is_owed(&self, replica: &Replica) -> bool {
        let is_heard =
            |node: &NodeId| self.peers.heard.get(node).is_none_or(|heard| self.now < *heard + UNHEARD_AFTER);
        let replicas = replica.set().nodes.len();
        replicas - replica.awaited().count() < Copies::Majority.of(replicas)
            || replica.awaited().any(|node| !self.peers.unreachable.contains(node) && is_heard(node))
    }

    /// The size of all keys and records on this node.
    pub(crate) fn bytes(&self) -> u64 {
        self.replicas.values().map(|replica| replica.container.bytes()).sum()
    }

    /// The partitions for which this node would answer a read with nothing.
    pub(crate) fn empty_partitions(&self) -> Vec<u16> {
        let empty = self
            .replicas
            .iter()
            .filter(|(_, replica)| replica.container.is_empty() && replica.answers_reads());
        empty.map(|(partition, _)| *partition).collect()
    }

    /// How many replicas have yet to sync with all of their replica set, or to hand off.
    pub(crate) fn unsynced(&self) -> u16 {
        let is_unsynced = |replica: &Replica| !replica.answers_reads() || replica.unsynced().next().is_some();
        self.replicas.values().map(|replica| u16::from(is_unsynced(replica))).sum()
    }

    pub(crate) fn status(&self) -> Status {
        let mut status = Status { is_serving: self.placement.is_some(), ..Status::default() };
        for replica in self.replicas.values() {
            let keys = replica.container.len() as u64;
            status.keys += keys;
            status.bytes += replica.container.bytes();
            status.fence = status.fence.max(replica.container.fence());
            if replica.is_in_set() {
                status.is_serving &= replica.answers_reads();
                *status.replica_sets.entry(replica.set().nodes.iter().cloned().collect()).or_default() +=
                    keys;
                status.unsynced.extend(replica.unsynced().cloned());
            } else {
                status.keys_to_hand_off += keys;
            }
        }
        status
    }
}

/// A hand-off target that is pulling sends something every second.
const UNHEARD_AFTER: Duration = Duration::from_secs(5);
