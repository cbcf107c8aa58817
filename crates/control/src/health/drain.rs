//! Leaving the ring permanently: one drain for all layers.
//!
//! ```text
//! mark as draining → check the risks → store the weight → weight 0 → wait for the layers → check the risks → leave
//! ```
//!
//! If a step fails, the node gets its weight back and is a full member again. After a crash the next start does that, from the
//! stored weight. A timeout ends a drain only as a failure.
//!
//! A node reports that it is leaving before it asks the others for their status. So of two members that need each other, at least
//! one sees the other leaving and is rejected. The other may then leave, and hands its data to the one that stays.

use std::sync::Arc;
use std::time::Duration;

use gossip::{LeaveError, Operation, Reach, Status, Unavailable};
use netkernel::{Net, NodeId};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::census::Census;
use super::risk::risks;
use crate::node::Operated;
use crate::node::stored_weight::LOG;
use crate::protocol::depart::{Depart, Departed};
use crate::protocol::failure::Failure;
use crate::protocol::risk::{Departure, Risk};
use crate::protocol::status::Remaining;

impl Depart {
    pub(crate) async fn run(self, node: Arc<Operated>) -> Result<Departed, Failure> {
        node.view()?;
        let risks = match self.force {
            true => force(&node).await?.1,
            false => leave(&node, None).await.map(|_| Vec::new())?,
        };
        Ok(Departed { risks })
    }
}

/// Leaves at once, and logs what that puts at risk.
pub(crate) async fn force(node: &Operated) -> Result<(Operation, Vec<Risk>), LeaveError> {
    let (risks, _) = own_risks(node, Departure::Remove).await;
    let operation = node.gossip.leave(true).await?;
    for risk in &risks {
        tracing::warn!(target: LOG, risk = risk.message, "left the ring by force");
    }
    Ok((operation, risks))
}

/// Hands all data over, and leaves. The drain is a separate task, so that it is undone even if the caller cancels.
pub(crate) async fn leave(node: &Arc<Operated>, deadline: Option<Instant>) -> Result<Operation, LeaveError> {
    let cancelled = node.stop.child_token();
    let _on_drop = cancelled.clone().drop_guard();
    let drain = Drain { node: Arc::clone(node), deadline, cancelled };
    let (sender, drained) = tokio::sync::oneshot::channel();
    node.tasks.spawn(async move {
        let _unless_cancelled = sender.send(drain.run().await);
    });
    netkernel::host::select! {
        left = drained => left.unwrap_or(Err(Unavailable::Stopped.into())),
        // The hand-over has ended by then. Gossip's wait for acknowledgements cannot be cut short.
        () = until(deadline.and_then(|deadline| deadline.checked_add(UNDONE_WITHIN))) => {
            Err(LeaveError::Blocked { reasons: vec!["no member has acknowledged its leave in time".to_owned()] })
        }
    }
}

struct Drain {
    node: Arc<Operated>,
    deadline: Option<Instant>,
    cancelled: CancellationToken,
}

impl Drain {
    async fn run(self) -> Result<Operation, LeaveError> {
        let Operated { gossip, kernel, draining, stop, .. } = &*self.node;
        let _one_at_a_time = draining.lock().await;
        self.await_seeds().await?;
        let me = kernel.local().id;
        // The last member has no successor, and keeps its data.
        let is_last = gossip.view().members().len() <= 1;
        let keeps_data = !self.node.remaining().is_empty() || !self.node.status().await.datasets.is_empty();
        if !keeps_data || is_last {
            return gossip.leave(false).await;
        }
        let was_draining = is_draining(&self.node);
        let mut lowered = None;
        let handed_over = netkernel::host::select! {
            () = self.cancelled.cancelled() => Err(Unavailable::Stopped.into()),
            () = until(self.deadline) => Err(not_handed_over(&self.node.remaining())),
            handed_over = self.hand_over(&me, &mut lowered) => handed_over,
        };
        let left = match handed_over {
            Ok(()) => gossip.leave(false).await,
            Err(error) => Err(error),
        };
        if !undo(&self.node, lowered, was_draining).await {
            tracing::error!(target: LOG, "this node cannot undo its drain, as its disk rejects writes; retrying");
            let node = Arc::clone(&self.node);
            let retries = stop.clone().run_until_cancelled_owned(async move {
                loop {
                    tokio::time::sleep(RETRY_EVERY).await;
                    let _no_drain = node.draining.lock().await;
                    if undo(&node, lowered, was_draining).await {
                        break;
                    }
                }
            });
            self.node.tasks.spawn(async {
                retries.await;
            });
        }
        left
    }

    /// A node that has lost its disk looks like the last member until it meets a seed. Nobody would learn of its leave.
    async fn await_seeds(&self) -> Result<(), LeaveError> {
        let limit = Instant::now() + SEEDS_MET_WITHIN;
        let deadline = self.deadline.map_or(limit, |deadline| deadline.min(limit));
        while !self.cancelled.is_cancelled() {
            let view = self.node.gossip.view();
            let is_new = view.ring_name().is_some() && !view.knows_others();
            match self.node.layers.iter().find_map(|layer| layer.unmet_seeds()).filter(|_| is_new) {
                None => return Ok(()),
                Some(_) if Instant::now() < deadline => tokio::time::sleep(POLL_EVERY).await,
                Some(reason) => {
                    let reason = format!(
                        "it has not reached any of its seeds, so no member would learn of its leave ({reason}). \
                         Retry, or leave by force and `remove` it on another member"
                    );
                    return Err(LeaveError::Blocked { reasons: vec![reason] });
                }
            }
        }
        Err(Unavailable::Stopped.into())
    }

    /// `lowered` is set to the node's weight before that is changed.
    async fn hand_over(&self, me: &NodeId, lowered: &mut Option<u32>) -> Result<(), LeaveError> {
        let Operated { gossip, stored_weight, .. } = &*self.node;
        // Other members stop counting on this node before its data moves.
        if let Ok(announced) = gossip.set_draining(true).await {
            let _late = gossip.propagated(announced, Reach::Reachable, ANNOUNCED_WITHIN).await;
        }
        self.check_risks().await?;
        let weight = gossip.view().member(me).ok_or(LeaveError::NotInRing)?.weight;
        if weight > 0 {
            *lowered = Some(weight);
            let blocked = |error: String| LeaveError::Blocked { reasons: vec![error] };
            stored_weight.store(weight).await.map_err(|error| blocked(error.to_string()))?;
            gossip.update(me, 0).await.map_err(|error| blocked(error.to_string()))?;
        }
        self.wait_for_layers().await?;
        self.check_risks().await
    }

    /// A busy member is no risk. So a drain without a deadline asks it again, until it answers or is down.
    async fn check_risks(&self) -> Result<(), LeaveError> {
        let began = Instant::now();
        let risks = loop {
            let (risks, is_certain) = own_risks(&self.node, Departure::Leave).await;
            if risks.is_empty() || is_certain || self.deadline.is_some() || began.elapsed() >= STALLED_AFTER {
                break risks;
            }
            tokio::time::sleep(CENSUS_PAUSE).await;
        };
        let reasons: Vec<String> = risks.iter().map(ToString::to_string).collect();
        if reasons.is_empty() { Ok(()) } else { Err(LeaveError::Blocked { reasons }) }
    }

    /// Waits for as long as the hand-over makes progress.
    async fn wait_for_layers(&self) -> Result<(), LeaveError> {
        let mut progress = Progress::new();
        loop {
            let remaining = self.node.remaining();
            if remaining.is_empty() {
                return Ok(());
            }
            let count = remaining.iter().map(|remaining| remaining.count).sum();
            let moved = self.node.layers.iter().map(|layer| layer.progress()).fold(0, u64::wrapping_add);
            if progress.has_stalled(count, moved) {
                return Err(not_handed_over(&remaining));
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }
}

/// When a hand-over last advanced.
struct Progress {
    least_remaining: u64,
    moved: u64,
    advanced: Instant,
}

impl Progress {
    fn new() -> Self {
        Self { least_remaining: u64::MAX, moved: 0, advanced: Instant::now() }
    }

    fn has_stalled(&mut self, remaining: u64, moved: u64) -> bool {
        if remaining < self.least_remaining || moved != self.moved {
            *self = Self {
                least_remaining: remaining.min(self.least_remaining),
                moved,
                advanced: Instant::now(),
            };
        }
        self.advanced.elapsed() >= STALLED_AFTER
    }
}

fn is_draining(node: &Operated) -> bool {
    node.gossip.view().member(&node.kernel.local().id).is_some_and(|member| member.status == Status::Draining)
}

/// Restores the node's weight and draining flag, unless it has left. Returns false if the write to disk failed.
async fn undo(node: &Operated, lowered: Option<u32>, was_draining: bool) -> bool {
    let Operated { gossip, kernel, stored_weight, stop, .. } = node;
    // The flag may have been that of an earlier drain, which was undone meanwhile.
    let stays_draining = was_draining && is_draining(node);
    // This passes through gossip's queue, so that the view then shows an update whose caller was cancelled.
    let announced = gossip.set_draining(stays_draining || stop.is_cancelled()).await;
    let is_restored = match lowered {
        Some(weight) => stored_weight.restore(gossip, &kernel.local().id, weight).await,
        None => true,
    };
    if stop.is_cancelled() {
        // A shutdown has begun, and its announcement may have come first.
        let _announced = gossip.set_draining(true).await;
    }
    is_restored && (announced.is_ok() || gossip.view().ring_name().is_none())
}

async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

/// With whether all members have reported in time.
async fn own_risks(node: &Operated, departure: Departure) -> (Vec<Risk>, bool) {
    if node.status().await.datasets.is_empty() {
        return (Vec::new(), true);
    }
    let census = Census::take(node).await;
    (risks(&census, &[node.kernel.local().id.into()], departure), census.is_complete())
}

fn not_handed_over(remaining: &[Remaining]) -> LeaveError {
    if !remaining.is_empty() && remaining.iter().all(|remaining| remaining.unit == "keys") {
        let keys: u64 = remaining.iter().map(|remaining| remaining.count).sum();
        return LeaveError::NotHandedOver { keys: usize::try_from(keys).unwrap_or(usize::MAX) };
    }
    LeaveError::NotDrained { remaining: remaining.iter().map(ToString::to_string).collect() }
}

/// Longer than a member takes to restart, or to store one partition of a large table.
const STALLED_AFTER: Duration = Duration::from_secs(30);
/// Enough for a node that has only just started.
const SEEDS_MET_WITHIN: Duration = Duration::from_secs(5);
const RETRY_EVERY: Duration = Duration::from_secs(5);
const CENSUS_PAUSE: Duration = Duration::from_millis(250);
const POLL_EVERY: Duration = Duration::from_millis(20);
/// The drain continues without the members that have not acknowledged by then.
const ANNOUNCED_WITHIN: Duration = Duration::from_secs(2);
/// Undoing a drain takes three writes to the disk.
const UNDONE_WITHIN: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_hand_over_has_stalled_only_if_less_never_remains_and_nothing_moves() {
        let mut progress = Progress::new();
        for (remaining, moved, has_stalled) in [(5, 0, false), (5, 1, false), (4, 1, false), (6, 1, true)] {
            tokio::time::advance(STALLED_AFTER).await;
            assert_eq!(progress.has_stalled(remaining, moved), has_stalled, "{remaining}, {moved}");
        }
    }
}
