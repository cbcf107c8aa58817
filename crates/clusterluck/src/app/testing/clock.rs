//! Skips time by jumping from one stored due time to the next.
//!
//! To the node a jump looks like a pause of its process: each heartbeat fires once, however long the jump. Work that is under way
//! would time out, so the clock runs normally until the node is idle.

use std::time::Duration;

use ::sim::Solo;
use durable::Store;
use durable::seams::testing::TestingStore;
use tokio::sync::Mutex;
use tokio::time::{self, Instant};
#[cfg(feature = "workflow")]
use workflow::__testing::is_upkeep;

#[derive(Debug)]
pub(super) struct Clock {
    store: Store,
    /// The work that never ends: the polling of the app's workers.
    idle_work: usize,
    /// Concurrent skips take turns.
    turn: Mutex<()>,
    machine: Solo,
}

impl Clock {
    /// No step may have begun yet.
    pub(super) fn new(machine: Solo, store: Store) -> Self {
        Self { idle_work: store.work_count(), store, turn: Mutex::new(()), machine }
    }

    pub(super) async fn skip(&self, duration: Duration) {
        assert!(duration <= SKIP_MAX, "cannot skip {duration:?}: the limit is 100 years");
        let _turn = self.turn.lock().await;
        // A run that was just started sets its timer first, so that skipping exactly its duration fires it.
        self.settle().await;
        let end = Instant::now() + duration;
        let mut pause = IDLE;
        while Instant::now() < end {
            if let Some(limit) = self.jump_limit().await {
                self.machine.jump(limit.min(end).saturating_duration_since(Instant::now())).await;
                self.settle().await;
                pause = IDLE;
            } else {
                time::sleep_until(end.min(Instant::now() + pause)).await;
                pause = (pause * 2).min(PAUSE_MAX);
            }
        }
        self.settle().await;
    }

    /// How far the clock may jump now. `None` while the node works.
    async fn jump_limit(&self) -> Option<Instant> {
        if let Some(part) = self.store.system().panics().failure() {
            panic!("the node of this test has failed: {part} has panicked");
        }
        if self.is_working() {
            return None;
        }
        let due = self.store.next_due(is_upkeep).await.expect("the simulated disk has no faults");
        // Without a write since, that due time is still the next one.
        if !self.machine.is_idle_for(IDLE).await || self.is_working() {
            return None;
        }
        let now = Instant::now();
        let furthest = now + JUMP_MAX;
        let limit = due.map_or(furthest, |due| Instant::from_std(due).min(furthest));
        (limit > now).then_some(limit)
    }

    fn is_working(&self) -> bool {
        self.store.is_busy() || self.store.work_count() > self.idle_work
    }

    /// Waits until one commit no longer follows another. It does not wait for a step that sleeps.
    async fn settle(&self) {
        let deadline = Instant::now() + SETTLE_MAX;
        while Instant::now() < deadline {
            if self.machine.is_idle_for(IDLE).await {
                return;
            }
        }
    }
}

#[cfg(not(feature = "workflow"))]
fn is_upkeep(_kind: &str, _reminder: &str) -> bool {
    false
}

/// Longer than the 20 ms for which a write may wait for others.
const IDLE: Duration = Duration::from_millis(25);
/// Between two checks of a node that works for long.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// An app may commit without end.
const SETTLE_MAX: Duration = Duration::from_secs(10);
/// tokio's timer wheel spans two years.
const JUMP_MAX: Duration = Duration::from_secs(365 * 86_400);
/// The longest sleep of a workflow.
const SKIP_MAX: Duration = Duration::from_secs(100 * 366 * 86_400);
