//! The state of one node's replicas, for readiness checks and for operators.

use std::collections::{BTreeMap, BTreeSet};

use netkernel::NodeId;

use super::machine::Machine;
use super::replica::Replica;

/// The state of one node's replicas of a table, at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// Whether the node knows the ring, and all its replicas answer reads.
    pub is_serving: bool,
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

impl<R> Machine<R> {
    /// How many replicas have yet to sync with all of their replica set, or to hand off.
    pub(crate) fn unsynced(&self) -> u16 {
        let is_synced = |partition: u16, replica: &Replica| {
            let nodes =
                self.replica_set(partition).filter(|_| self.is_replica(partition)).map(|set| &set.nodes);
            replica.answers_reads()
                && nodes.is_some_and(|nodes| nodes.iter().all(|node| replica.synced.contains(node)))
        };
        self.replicas.iter().map(|(partition, replica)| u16::from(!is_synced(*partition, replica))).sum()
    }
}

impl Status {
    pub(crate) fn of<R>(machine: &Machine<R>) -> Self {
        let mut status = Self { is_serving: machine.placement.is_some(), ..Self::default() };
        for (partition, replica) in &machine.replicas {
            let keys = replica.container.len() as u64;
            status.keys += keys;
            status.bytes += replica.container.bytes();
            status.fence = status.fence.max(replica.container.fence());
            let Some(replica_set) =
                machine.replica_set(*partition).filter(|replica_set| replica_set.includes(&machine.me))
            else {
                status.keys_to_hand_off += keys;
                continue;
            };
            status.is_serving &= replica.answers_reads();
            *status.replica_sets.entry(replica_set.nodes.iter().cloned().collect()).or_default() += keys;
            let peers = replica_set
                .nodes
                .iter()
                .filter(|node| **node != machine.me && !replica.synced.contains(*node));
            status.unsynced.extend(peers.chain(&replica.missing).chain(&replica.unheard).cloned());
        }
        status
    }
}
