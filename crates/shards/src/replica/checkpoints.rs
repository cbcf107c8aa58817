//! The task that stores what the replicas have applied, and then shortens their logs.

use std::sync::Arc;
use std::time::Duration;

use consensus::Log;

use super::shard::Shard;
use super::{Node, archiving};
use crate::disk::Broken;
use crate::sync::locked;

pub(super) async fn run(node: Arc<Node>) -> Result<(), Broken> {
    let (health, mut idle_rounds) = (&node.disk.health, 0_u64);
    loop {
        node.disk.checkpoint_due().await;
        let (shards, disk) = (node.shards(), Arc::clone(&node.disk));
        let is_idle = shards.iter().all(|shard| !shard.machine.rows.has_changes());
        let mut is_stored = true;
        if !is_idle {
            is_stored = health.blocking(move || disk.checkpoint()).await?;
        } else if locked(&node.disk.seen).has_changed {
            health.blocking(move || disk.store_seen()).await?;
        }
        idle_rounds = if is_idle { idle_rounds + 1 } else { 0 };
        if idle_rounds == IDLE_ROUNDS {
            let journal = Arc::clone(&node.disk.journal);
            health.blocking(move || journal.shrink_log()).await?;
        }
        let (mut stored, mut is_purging) = (Vec::new(), false);
        for shard in &shards {
            shard.machine.rows.unpin(None);
            let Some(position) = shard.machine.rows.stored().applied.position else { continue };
            stored.push((shard, position.index));
            if shard.machine.log.state().purged < Some(position)
                && let Some(index) = replicated(&node, shard)
            {
                shard
                    .replica
                    .compact(index.min(position.index).min(archiving::archived(&node, shard)?))
                    .await;
                is_purging = true;
            }
        }
        if !is_stored {
            // A drain would have to store the same entries.
            tracing::warn!("no room for a checkpoint of the durable store: add disk space");
            tokio::time::sleep(RETRY_AFTER).await;
            continue;
        }
        if is_purging {
            tokio::time::sleep(PURGE_TIME).await;
        }
        let disk = Arc::clone(&node.disk);
        if health.blocking(move || disk.drain_journal(is_idle)).await? {
            let replicas = shards.len().max(1) as u64;
            let (share, room) =
                (node.settings.journal_bytes / replicas, node.disk.room.usage().log_bytes(replicas));
            for (shard, index) in stored {
                let is_needed = shard.catch_ups.need_log(&shard.replica.status().matched, index);
                let budget = room.min(if is_needed { share.max(CATCH_UP_BYTES) } else { share });
                if let Some(index) = shard.machine.log.checkpointed(index, budget) {
                    shard.replica.compact(index).await;
                }
            }
        }
    }
}

/// Up to where no other replica seems to need this one's log. A wrong answer costs a snapshot.
fn replicated(node: &Node, shard: &Shard) -> Option<u64> {
    let (status, me) = (shard.replica.status(), shard.replica.id());
    let others = status.membership.nodes.iter().filter(|(id, _)| **id != me);
    if shard.replica.leading().is_some() {
        return others
            .map(|(id, _)| status.matched.get(id).copied().flatten())
            .fold(Some(u64::MAX), Option::min);
    }
    let peers = locked(&node.peers);
    let leader = &peers.claim(shard.number)?.0.leader.node;
    let is_caught_up = peers.trailer(leader).is_some_and(|trailer| trailer.caught_up.contains(&shard.number));
    // What a heartbeat says of a replica's progress is old, and would keep half a second of entries in every drain.
    let applied = |(id, at): (&_, _)| {
        let applied = peers.hosted(at, shard.number).filter(|hosted| hosted.id == *id)?.applied?;
        Some(if is_caught_up { u64::MAX } else { applied })
    };
    others.map(applied).fold(Some(u64::MAX), Option::min)
}

/// What a leader keeps of its log for a replica that catches up from a snapshot, if its volume has the room.
const CATCH_UP_BYTES: u64 = 16 << 30;
/// Five minutes without a change. A log that grows again pauses the node's writes for a moment.
const IDLE_ROUNDS: u64 = 60;
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// Raft purges a moment after it is asked to. An entry whose purge comes later is only written once more.
const PURGE_TIME: Duration = Duration::from_millis(5);
