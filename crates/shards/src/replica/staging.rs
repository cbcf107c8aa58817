//! How a replica receives a snapshot: page by page, into a table of its own.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use consensus::{Snapshot, Vote};
use netkernel::host;
use tokio::time::Instant;

use super::shard::Shard;
use super::{Node, hosting};
use crate::disk::{Broken, Image};
use crate::sync::locked;

/// A snapshot that is being written to a table of its own.
pub(super) struct Staging {
    /// When its last page was stored.
    used: Instant,
    transfer: u64,
    table: u64,
    pages: u64,
    bytes: u64,
}

/// A snapshot that did not fit the disk.
#[derive(Clone, Copy)]
pub(super) struct Shortage {
    /// What the replica had applied.
    pub(super) applied: Option<u64>,
    staged_bytes: u64,
    /// The first attempt that failed since the replica last made progress.
    first_at: Instant,
    at: Instant,
}

/// Stores one page of a snapshot. False if it does not continue the pages before, or the disk has no room for it.
pub(super) async fn stage(
    node: &Arc<Node>,
    shard: &Arc<Shard>,
    (transfer, page): (u64, u64),
    rows: Vec<(Bytes, Bytes)>,
) -> Result<bool, Broken> {
    let mut staging = shard.staging.lock().await;
    let bytes: usize = rows.iter().map(|(key, value)| key.len() + value.len()).sum();
    let usage = node.disk.room.usage();
    // Each attempt fills the volume, which the node's other replicas need too.
    let is_futile =
        |last: Shortage| last.at.elapsed() < SHORTAGE_PAUSE && !usage.takes_snapshot_page(last.staged_bytes);
    if page == 0 && shard.shortage().is_some_and(is_futile) {
        return Ok(false);
    }
    if !usage.takes_snapshot_page(bytes as u64) {
        let staged = staging.as_ref().filter(|staged| staged.transfer == transfer);
        let (applied, staged_bytes) =
            (shard.replica.status().applied, staged.map_or(0, |staged| staged.bytes));
        let at = Instant::now();
        let first_at = shard.shortage().map_or(at, |last| last.first_at);
        *locked(&shard.last_shortage) = Some(Shortage { applied, staged_bytes, first_at, at });
        // The replica's vote goes with it, so a shortage that passes by itself must not cost it.
        if staged.is_some() && at - first_at >= SHORTAGE_PAUSE {
            node.spawn(hosting::yield_replica(Arc::clone(node), Arc::clone(shard), "snapshot", staged_bytes));
        }
        return unstage(node, staging.take()).await.map(|()| false);
    }
    if page == 0 && !shard.machine.log.is_closed() {
        unstage(
            node,
            staging.replace(Staging {
                transfer,
                table: host::random(),
                pages: 0,
                bytes: 0,
                used: Instant::now(),
            }),
        )
        .await?;
    }
    let Some(staging) =
        staging.as_mut().filter(|staging| (staging.transfer, staging.pages) == (transfer, page))
    else {
        return Ok(false);
    };
    let (disk, table) = (Arc::clone(&node.disk), staging.table);
    if !node.disk.health.blocking(move || disk.stage(table, &rows)).await? {
        // No later page and no installation has this number.
        staging.pages = u64::MAX;
        return Ok(false);
    }
    (staging.pages, staging.bytes) = (staging.pages + 1, staging.bytes + bytes as u64);
    staging.used = Instant::now();
    node.pages_staged.fetch_add(1, Ordering::Relaxed);
    Ok(true)
}

pub(super) async fn install(
    node: &Node,
    shard: &Shard,
    (transfer, pages): (u64, u64),
    vote: Vote,
    applied: consensus::Applied,
) -> Result<Option<Vote>, Broken> {
    let mut staging = shard.staging.lock().await;
    let Some(staged) = staging.take_if(|staging| (staging.transfer, staging.pages) == (transfer, pages))
    else {
        return Ok(None);
    };
    let vote =
        shard.replica.install(vote, Snapshot { applied, data: Image::Staged(staged.table) }).await.ok();
    // A replica that was stopped meanwhile may still be installing it. Then the next start deletes it.
    unstage(node, vote.and(Some(staged))).await?;
    Ok(vote)
}

/// A new leader may have brought the replica up to date from its log.
pub(super) async fn drop_abandoned_snapshot(node: &Node, shard: &Shard) -> Result<(), Broken> {
    let Ok(mut staging) = shard.staging.try_lock() else { return Ok(()) };
    unstage(node, staging.take_if(|staging| staging.used.elapsed() >= STAGING_LIFE)).await
}

pub(super) async fn unstage(node: &Node, staged: Option<Staging>) -> Result<(), Broken> {
    let (Some(Staging { table, .. }), disk) = (staged, Arc::clone(&node.disk)) else { return Ok(()) };
    node.disk.health.blocking(move || disk.unstage(table)).await
}

/// How long a snapshot that did not fit is refused, unless the volume has much more room. If it then fails again, it
/// takes the place of the replica.
const SHORTAGE_PAUSE: Duration = Duration::from_secs(60);
/// Far longer than a leader waits between two pages of a snapshot.
const STAGING_LIFE: Duration = Duration::from_secs(600);
