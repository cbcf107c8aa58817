//! The replica set of each partition.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use netcore::NodeId;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::ports::Copies;
use crate::key::PARTITIONS;

/// The replica set of each partition of a table, as one node sees the ring at one moment.
#[derive(Clone, PartialEq, Eq)]
pub struct Placement {
    partitions: Arc<[ReplicaSet]>,
    /// The nodes that may have a replica of any partition, or may have had one.
    members: Arc<BTreeSet<NodeId>>,
}

/// The replicas of one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ReplicaSet {
    pub(super) nodes: Arc<[NodeId]>,
    pub(super) holding: Holding,
}

/// The hash of a replica set. Nodes with equal hashes agree on the replicas of a partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holding(u64);

impl Placement {
    /// `replica_set` returns the nodes of each partition, from 0 to 1,023, in the order in which clients try them.
    pub fn new(replica_set: impl FnMut(u16) -> Vec<NodeId>) -> Self {
        let partitions: Arc<[ReplicaSet]> = (0..PARTITIONS).map(replica_set).map(ReplicaSet::new).collect();
        let members = partitions.iter().flat_map(|replica_set| replica_set.nodes.iter().cloned()).collect();
        Self { partitions, members: Arc::new(members) }
    }

    pub(super) fn of(&self, partition: u16) -> &ReplicaSet {
        &self.partitions[usize::from(partition)]
    }

    /// Adds the members that are in no replica set, such as those that are leaving. New replicas sync with them too.
    #[must_use]
    pub fn among(mut self, members: impl IntoIterator<Item = NodeId>) -> Self {
        Arc::make_mut(&mut self.members).extend(members);
        self
    }

    pub(super) fn members(&self) -> &BTreeSet<NodeId> {
        &self.members
    }
}

impl ReplicaSet {
    pub(super) fn new(nodes: Vec<NodeId>) -> Self {
        let mut names: Vec<&str> = nodes.iter().map(NodeId::as_str).collect();
        names.sort_unstable();
        Self { holding: Holding(xxh3_64(names.join("\n").as_bytes())), nodes: nodes.into() }
    }

    pub(super) fn quorum(&self) -> usize {
        Copies::Majority.of(self.nodes.len())
    }

    pub(super) fn includes(&self, node: &NodeId) -> bool {
        self.nodes.contains(node)
    }
}

impl fmt::Debug for Placement {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Placement").finish_non_exhaustive()
    }
}
