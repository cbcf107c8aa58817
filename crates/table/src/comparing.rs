//! Whether all replicas of a table are equal.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use netcore::NodeId;
use tokio::task::JoinSet;
use xxhash_rust::xxh3::xxh3_64;

use crate::error::TableError;
use crate::key::PARTITIONS;
use crate::raw::Raw;
use crate::wire::Call;

/// The result of [`Table::compare`](crate::Table::compare).
///
/// Replicas differ for a moment after each write. A difference that persists without writes, while all nodes are up, is a
/// fault.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Comparison {
    /// Every node with replicas of the table.
    pub nodes: BTreeMap<NodeId, Result<Fingerprint, TableError>>,
    /// The partitions whose replicas differ, or are missing on some node.
    pub differing: Vec<u16>,
}

/// A summary of one node's replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Fingerprint {
    /// How many partitions it has replicas of.
    pub copies: usize,
    /// The hash of their keys and values. It is comparable only between nodes with the same partitions.
    pub hash: u64,
    /// How many of the partitions that it replicates differ at another replica.
    pub differing: usize,
}

impl Comparison {
    /// Whether all nodes have answered, and all replicas are equal.
    #[must_use]
    pub fn is_equal(&self) -> bool {
        !self.nodes.is_empty() && self.differing.is_empty() && self.nodes.values().all(Result::is_ok)
    }
}

pub(crate) async fn compare(raw: &Arc<Raw>) -> Comparison {
    let replica_sets = raw.replica_sets.borrow().clone();
    let mut asked = JoinSet::new();
    for node in replica_sets.all().into_iter().cloned() {
        let raw = Arc::clone(raw);
        asked.spawn(async move {
            let copies = raw.fingerprints(&node).await;
            (node, copies)
        });
    }
    let mut copies: BTreeMap<NodeId, Result<BTreeMap<u16, u64>, TableError>> = BTreeMap::new();
    while let Some(answered) = asked.join_next().await {
        copies.extend(answered);
    }
    let fingerprint = |node: &NodeId, partition| copies.get(node)?.as_ref().ok()?.get(&partition);
    let differs = |partition: &u16| {
        let answering = |node: &&NodeId| copies.get(*node).is_some_and(Result::is_ok);
        let answering = replica_sets.of(*partition).iter().filter(answering);
        answering.map(|node| fingerprint(node, *partition)).collect::<BTreeSet<_>>().len() > 1
    };
    let differing: Vec<u16> = (0..PARTITIONS).filter(differs).collect();
    let nodes = copies.into_iter().map(|(node, copies)| {
        let own = differing.iter().filter(|partition| replica_sets.of(**partition).contains(&node)).count();
        (node, copies.map(|copies| summed(&copies, own)))
    });
    Comparison { nodes: nodes.collect(), differing }
}

fn summed(copies: &BTreeMap<u16, u64>, differing: usize) -> Fingerprint {
    let bytes: Vec<u8> = copies
        .iter()
        .flat_map(|(partition, hash)| [&partition.to_le_bytes()[..], &hash.to_le_bytes()].concat())
        .collect();
    Fingerprint { copies: copies.len(), hash: xxh3_64(&bytes), differing }
}

impl Raw {
    async fn fingerprints(&self, node: &NodeId) -> Result<BTreeMap<u16, u64>, TableError> {
        let copies: Vec<(u16, u64)> = self.call(node, &Call::Fingerprints, WITHIN).await?;
        Ok(copies.into_iter().collect())
    }
}

/// A node reads all its values to answer.
const WITHIN: Duration = Duration::from_secs(30);
