//! The scans of consumers. Each shard scans its own keys, and the last one to finish reports that the scan is complete.
//!
//! ```text
//!   Scanning ──its last page──▶ Scanned ──all shards have scanned──▶ Complete ──delivered──▶ Done
//!      ▲                           └──another is still scanning, and will ask in its turn──────▶ Done
//!      └──from any stage: a new epoch, an operator, or a higher floor of another shard
//! ```
//!
//! A shard that may have lost a deletion chooses a floor above its versions. The others adopt it, and scan too. When all have scanned,
//! each existing key has been delivered with at least that version, so the consumer can delete whatever it has below.
//!
//! A shard with a gap defers its new floor. It stays at `Scanned` until all have scanned, reports that, and then begins again.

use std::sync::Arc;
use std::time::Duration;

use netkernel::{Responder, host};
use shards::Broken;

use super::epochs::version_after_loss;
use super::{check_floor, not_begun, scan};
use crate::books::streams::Scanned;
use crate::error::Error;
use crate::format::rows::changes::{Scan, ScanPosition, ScanStage, StoredFeed, Subject};
use crate::format::wire::{Operation, Reply};
use crate::leader::Leader;
use crate::stream::Delivery;
use crate::streams::store;

/// The next committed page of a scan that [has work](ScanStage::has_work), or its end. `version` is the feed's.
pub(crate) async fn next_delivery(
    leader: &Leader,
    subject: Subject<'_>,
    Scan { floor, stage, has_gap }: Scan,
    (version, limit): (u64, usize),
) -> Result<(Delivery, Scanned), Broken> {
    let mut delivery = Delivery { has_gap, ..Delivery::default() };
    let stage = match stage {
        ScanStage::Scanning(from) => {
            let next: Option<ScanPosition>;
            (delivery.events, next) =
                scan::page(leader, subject, (&from, None), (version, limit), false).await?;
            next.map_or(ScanStage::Scanned, ScanStage::Scanning)
        }
        ScanStage::Complete => {
            delivery.complete = Some(floor);
            ScanStage::Done
        }
        ScanStage::Scanned | ScanStage::Done => unreachable!("it has work"),
    };
    leader.write(Vec::new()).await;
    Ok((delivery, Scanned { floor, stage }))
}

/// Gives the other shards the floor of a scan when it begins, and asks whether they are done when it ends.
pub(super) async fn coordinate(leader: Arc<Leader>, name: String, consumer: String) -> Result<(), Broken> {
    let client = &leader.node.client;
    let mut announced = 0;
    let signals = leader.state().streams.signals();
    loop {
        let changed = signals.scan_changed.notified();
        let due = |feed: &StoredFeed| {
            let scan = feed.scans.get(&consumer)?;
            let is_due = match scan.stage {
                ScanStage::Scanning(_) => scan.floor > announced,
                ScanStage::Scanned => true,
                ScanStage::Complete => false,
                ScanStage::Done => feed.deferred.contains_key(&consumer),
            };
            is_due.then(|| scan.clone())
        };
        let scan = leader.state().streams.head(&name).and_then(|head| due(head.feed()));
        let Some(Scan { floor, stage, .. }) = scan else {
            changed.await;
            continue;
        };
        // Of two shards that finish at once, at least one then sees that the other has.
        leader.write(Vec::new()).await;
        let ask = Operation::ScanFeed { feed: name.clone(), consumer: consumer.clone(), floor: Some(floor) };
        let Ok(answers) = client.ask_all::<bool>(&ask, client.deadline(None)).await else {
            tokio::time::sleep(RETRY_PAUSE).await;
            continue;
        };
        announced = floor;
        if !matches!(stage, ScanStage::Scanning(_)) {
            leader.room().await;
            let is_complete = answers.iter().all(|(_, is_scanned)| *is_scanned);
            if !conclude(&leader, (&name, &consumer), floor, is_complete) {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// Moves a scan on that this shard has finished. Returns false if it has to wait for the other shards.
fn conclude(leader: &Leader, (name, consumer): (&str, &str), floor: u64, is_complete: bool) -> bool {
    let state = &mut *leader.state();
    let mut head = state.streams.head(name).cloned().expect("a stream stays");
    let feed = head.feed_mut();
    let is_deferring = feed.deferred.contains_key(consumer);
    let Some(scan) = feed.scans.get_mut(consumer).filter(|scan| scan.floor == floor) else { return true };
    match (&scan.stage, is_complete) {
        (ScanStage::Scanned, true) => {
            host::reached("the scan of a feed is complete");
            tracing::info!(feed = name, consumer, "a consumer has received all existing keys");
            scan.stage = ScanStage::Complete;
        }
        (ScanStage::Scanned, false) if is_deferring => return false,
        (ScanStage::Scanned, false) => scan.stage = ScanStage::Done,
        (ScanStage::Done, true) => _ = feed.rescan(consumer),
        // Its new floor may overtake the report of the last shard, so it reports the end itself.
        (ScanStage::Done, false) => scan.stage = ScanStage::Scanned,
        (ScanStage::Scanning(_) | ScanStage::Complete, _) => {
            unreachable!("only a higher floor takes a scan back")
        }
    }
    store(leader, state, name, head, Vec::new());
    true
}

/// Begins a scan with another shard's floor, or without one for an operator. Answers whether this shard has finished it.
pub(crate) fn answer(
    leader: &Leader,
    (name, consumer): (&str, &str),
    floor: Option<u64>,
    responder: Responder,
) {
    let mut locked = leader.state();
    let state = &mut *locked;
    let Some(mut head) = state.streams.head(name).filter(|head| head.epoch().is_some()).cloned() else {
        drop(locked);
        return Reply::Failed(not_begun(leader, name)).send(responder);
    };
    if let Err(error) = check_floor(floor.unwrap_or(0)) {
        return Reply::Failed(error).send(responder);
    }
    if !head.consumers.contains_key(consumer) {
        let error = Error::invalid(format_args!("the feed `{name}` has no consumer `{consumer}`"));
        return Reply::Failed(error).send(responder);
    }
    if floor.is_none() && leader.node.stream(name).is_some_and(|declared| declared.stops_at_gaps(consumer)) {
        head.close_gap(consumer);
        state.streams.forget_stall(name, consumer);
    }
    let feed = head.feed_mut();
    let before = feed.scans.get(consumer).map(|scan| scan.floor);
    // The store may have been put back from a snapshot, and the mirror may have versions that it has lost.
    let floor = floor.unwrap_or_else(|| version_after_loss(leader, feed.version));
    let scan = feed.scan_from(consumer, floor);
    let is_scanned = !matches!(scan.stage, ScanStage::Scanning(_));
    if before != Some(scan.floor) {
        store(leader, state, name, head, Vec::new());
    }
    leader.reply(state, responder, Reply::done(&is_scanned));
}

const RETRY_PAUSE: Duration = Duration::from_secs(1);
