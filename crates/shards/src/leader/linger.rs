//! How long a batch waits for more writes. An entry costs as much as dozens of writes, so fewer entries are faster.
//!
//! It decides only when an entry leaves.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::gate::{Gate, Release};
use super::{PATIENCE_MAX, PATIENCE_MIN};
use crate::sync::locked;

/// What the last commit says about the next batch.
pub(super) struct Linger {
    /// The callers that it has answered are about to submit again.
    expected: usize,
    expected_until: Instant,
    /// For a batch that nobody waits for.
    lazy_delay: Duration,
}

impl Linger {
    /// A commit has just taken `latency`, and this many submissions were in it or behind it.
    pub(super) fn new(under_way: usize, latency: Duration) -> Self {
        // A timer is too coarse for faster entries.
        let is_busy = under_way >= BUSY && latency >= PATIENCE_MIN;
        Self {
            expected: if is_busy { under_way * 3 / 4 } else { 0 },
            expected_until: Instant::now() + latency.min(BUSY_DELAY_MAX),
            lazy_delay: (latency * 2).clamp(LAZY_DELAY_MIN, PATIENCE_MAX),
        }
    }

    /// Whether the first batch should [wait](Self::wait).
    pub(super) fn holds<R: Release>(&self, gate: &Gate<R>) -> bool {
        !gate.is_ripe(1) || (!gate.is_ripe(self.expected) && Instant::now() < self.expected_until)
    }

    pub(super) async fn wait<S: AsMut<Gate<R>>, R: Release>(&self, state: &Mutex<S>) {
        let lazy_until = Instant::now() + self.lazy_delay;
        fill(state, self.expected, self.expected_until).await;
        fill(state, 1, lazy_until).await;
        locked(state).as_mut().awaited = 0;
        // Operations that arrived together run first, and share the entry.
        tokio::task::yield_now().await;
    }
}

async fn fill<S: AsMut<Gate<R>>, R: Release>(state: &Mutex<S>, wanted: usize, deadline: Instant) {
    let submitted = Arc::clone(&locked(state).as_mut().submitted);
    locked(state).as_mut().awaited = wanted;
    while !locked(state).as_mut().is_ripe(wanted) && Instant::now() < deadline {
        if timeout_at(deadline, submitted.notified()).await.is_err() {
            return;
        }
    }
}

/// A shard with fewer submissions under way never delays a caller.
const BUSY: usize = 8;
const BUSY_DELAY_MAX: Duration = Duration::from_millis(2);
const LAZY_DELAY_MIN: Duration = Duration::from_millis(5);
