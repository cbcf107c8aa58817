//! The audit: the replicas of a shard compare hashes of their rows.
//!
//! It finds what checksums cannot: rows that were already wrong when they were written. The leader commits a
//! [marker](rows::AUDIT_MARKER). Each replica keeps its rows as of that entry, and hashes them in the background. The leader collects
//! the hashes, and a replica that differs from a quorum is rebuilt.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use consensus::{Membership, ReplicaId};
use netkernel::host::{self, Limit};
use tokio::sync::Notify;
use tokio::time::Instant;
use xxhash_rust::xxh3::Xxh3;

use super::Node;
use super::hosting::REQUEST_WITHIN;
use super::shard::Shard;
use crate::disk::{Broken, Layer, View};
use crate::format::{ReplicaRequest, Request, RowsHash, ShardId, rows};
use crate::status::Problem;
use crate::sync::locked;

/// A node's part in the audits of all shards.
#[derive(Default)]
pub(super) struct Audits {
    /// The last hash of each of this node's replicas.
    hashes: Mutex<BTreeMap<ShardId, (ReplicaId, RowsHash)>>,
    /// A leader has asked for a hash that is not ready.
    is_wanted: Notify,
    /// The shards that this node leads, whose replicas differ and have no agreeing quorum.
    undecided: Mutex<BTreeSet<ShardId>>,
}

impl Audits {
    pub(super) fn problem(&self) -> Option<Problem> {
        let shards: Vec<ShardId> = locked(&self.undecided).iter().copied().collect();
        (!shards.is_empty()).then_some(Problem::ReplicasDiffer { shards })
    }

    /// A replica's hash at the marker with this index, if it is ready.
    pub(super) fn hash(&self, shard: &Shard, index: u64) -> Option<RowsHash> {
        let last = locked(&self.hashes).get(&shard.number).copied();
        let found = last.filter(|(id, hash)| *id == shard.replica.id() && hash.index == index);
        if found.is_none() {
            self.is_wanted.notify_one();
        }
        found.map(|(_, hash)| hash)
    }
}

/// Hashes the marked rows of one replica at a time. They keep replaced rows on the disk, so they are taken even if nobody asks.
pub(super) async fn hash_marked_rows(node: Arc<Node>) -> Result<(), Broken> {
    loop {
        let _elapsed = tokio::time::timeout(UNASKED_MAX, node.audits.is_wanted.notified()).await;
        for shard in node.shards() {
            if let Some((index, view)) = shard.machine.rows.take_marked() {
                let hash = RowsHash { index, hash: hash_rows(view).await? };
                locked(&node.audits.hashes).insert(shard.number, (shard.replica.id(), hash));
            }
        }
    }
}

/// A quorum has the hash `agreed`. If this replica has another, the machine is suspect, so all its files are rebuilt.
pub(super) fn accept_verdict(node: &Node, shard: &Shard, agreed: RowsHash) -> Result<(), Broken> {
    if node.audits.hash(shard, agreed.index).is_none_or(|own| own == agreed) {
        return Ok(());
    }
    host::reached("a replica differs from its quorum");
    let (shard, index) = (shard.number, agreed.index);
    Err(node.disk.health.condemn(format_args!(
        "the rows of shard {shard} differ from those of a quorum of its replicas, at entry {index}"
    )))
}

/// Audits the shards that this node leads, one at a time.
pub(super) async fn run(node: Arc<Node>) {
    let period = node.settings.audit_period;
    // The marker at which all replicas of a shard last agreed. An idle shard needs no other.
    let mut agreed_at = BTreeMap::new();
    loop {
        // The nodes of a cluster often start together.
        tokio::time::sleep(period / 2 + period / 1_000 * (host::random() % 1_000) as u32).await;
        let led: Vec<_> = node.shards().into_iter().filter(|shard| shard.serving().is_some()).collect();
        locked(&node.audits.undecided).retain(|number| led.iter().any(|shard| shard.number == *number));
        for shard in led {
            let key = (shard.number, shard.generation);
            if agreed_at.get(&key).copied() != shard.machine.rows.applied_index()
                && let Some(index) = audit(&node, &shard).await
            {
                agreed_at.insert(key, index);
            }
        }
    }
}

/// Returns the index of its marker if all replicas agree.
async fn audit(node: &Node, shard: &Shard) -> Option<u64> {
    let membership = shard.replica.status().committed_membership;
    let term = shard.replica.leading().filter(|_| membership.nodes.len() > 1)?;
    let index = shard.replica.propose(term, rows::AUDIT_MARKER).await.ok()?.0.index;
    let hashes = collect(node, shard, &membership, index).await;
    // Only a quorum of the present voters can rebuild a replica.
    if shard.replica.status().membership != membership {
        return None;
    }
    let Some(agreed) = agreed_by_quorum(&membership, &hashes) else {
        let differ = hashes.values().any(|hash| Some(hash) != hashes.values().next());
        if differ && locked(&node.audits.undecided).insert(shard.number) {
            tracing::error!(
                shard = shard.number,
                "the replicas of a durable shard differ, and no quorum agrees"
            );
        }
        return None;
    };
    host::reached("a quorum of replicas has one hash");
    locked(&node.audits.undecided).remove(&shard.number);
    let mut differing: Vec<_> =
        hashes.iter().filter(|(_, hash)| **hash != agreed).map(|(id, _)| *id).collect();
    // This node's own verdict ends this task.
    differing.sort_by_key(|id| *id == shard.replica.id());
    for &to in &differing {
        let request = request(shard, ReplicaRequest::Verdict { to, agreed });
        let _next_audit_retries = node.ask::<()>(&membership.nodes[&to], &request, REQUEST_WITHIN).await;
    }
    (differing.is_empty() && hashes.len() == membership.nodes.len()).then_some(index)
}

/// The hashes that become ready in time. A replica has none if it is down, or skips the marker by a snapshot.
async fn collect(
    node: &Node,
    shard: &Shard,
    membership: &Membership,
    index: u64,
) -> BTreeMap<ReplicaId, RowsHash> {
    let deadline = Instant::now() + node.settings.audit_period.min(COLLECT_WITHIN);
    let (mut hashes, mut pending) = (BTreeMap::new(), membership.nodes.clone());
    while !pending.is_empty() && Instant::now() < deadline {
        for (to, member) in std::mem::take(&mut pending) {
            let request = request(shard, ReplicaRequest::Hash { to, index });
            match node.ask::<Option<RowsHash>>(&member, &request, REQUEST_WITHIN).await {
                Ok(Some(hash)) => drop(hashes.insert(to, hash)),
                Ok(None) => drop(pending.insert(to, member)),
                Err(_) => {}
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    hashes
}

fn request(shard: &Shard, request: ReplicaRequest) -> Request {
    Request::Replica { store: shard.store.id, shard: shard.number, request }
}

/// The hash that a majority of each set of voters has.
fn agreed_by_quorum(membership: &Membership, hashes: &BTreeMap<ReplicaId, RowsHash>) -> Option<RowsHash> {
    hashes.values().copied().find(|hash| {
        let agrees = |id: &&ReplicaId| hashes.get(id) == Some(hash);
        membership.voters.iter().all(|voters| voters.iter().filter(agrees).count() > voters.len() / 2)
    })
}

/// Nodes of different releases compare the result, so it never changes. It does not depend on the size of a page.
async fn hash_rows(view: View) -> Result<u128, Broken> {
    let (view, mut hasher, mut next) = (Arc::new(view), Box::new(Xxh3::new()), Some(Bytes::new()));
    while let Some(from) = next {
        let rows = Arc::clone(&view);
        let step = move || {
            let page = rows.scan(&Layer::new(), &from, &[u8::MAX], PAGE_ROWS.get())?;
            for bytes in page.rows.iter().flat_map(|(key, value)| [key, value]) {
                hasher.update(&(bytes.len() as u64).to_le_bytes());
                hasher.update(bytes);
            }
            Ok((hasher, page.next))
        };
        (hasher, next) = view.health.blocking(step).await?;
        tokio::time::sleep(PAGE_PAUSE).await;
    }
    Ok(hasher.digest128())
}

/// With the pause, about 100,000 rows a second, and a few per cent of a core.
const PAGE_ROWS: Limit = Limit::new("rows of a page of an audit", 1_024, 4);
const PAGE_PAUSE: Duration = Duration::from_millis(10);
/// Time for a shard of some ten million rows.
const COLLECT_WITHIN: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A leader that has crashed never asks, and neither does anybody after a restart has replayed a marker.
const UNASKED_MAX: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_is_agreed_only_by_a_majority_of_each_set_of_voters() {
        let agreed = |voters: &[&[u64]], hashes: &[u128]| {
            let voters = voters.iter().map(|set| set.iter().copied().map(ReplicaId).collect()).collect();
            let hashes = (1..).map(ReplicaId).zip(hashes.iter().map(|&hash| RowsHash { index: 9, hash }));
            agreed_by_quorum(&Membership { voters, ..Membership::default() }, &hashes.collect())
                .map(|agreed| agreed.hash)
        };
        assert_eq!(agreed(&[&[1, 2, 3]], &[7, 8, 8]), Some(8));
        assert_eq!(agreed(&[&[1, 2, 3, 4]], &[7, 7, 8, 8]), None);
        assert_eq!(agreed(&[&[1, 2, 3]], &[7, 8]), None);
        assert_eq!(agreed(&[&[1, 2, 3]], &[6, 7, 8, 8]), None, "a learner does not count");
        assert_eq!(agreed(&[&[1, 2, 3], &[2, 3, 4]], &[7, 7, 8, 8]), None);
    }

    #[test]
    fn the_marker_is_an_ordinary_entry_that_stores_nothing() {
        let writes: Vec<rows::Write> = postcard::from_bytes(&rows::AUDIT_MARKER).unwrap();
        assert_eq!(writes, [(Bytes::from_static(b"A"), None)]);
    }
}
