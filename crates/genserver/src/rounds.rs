//! Samples busy servers periodically.
//!
//! A handler that awaits reports itself. One that blocks its thread can only be observed from outside. A server that starts a
//! message after being idle therefore registers for the next round of sampling.

use std::sync::{Mutex, Weak};
use std::time::Duration;

use tokio::time::Instant;

use crate::alarm::Alarm;
use crate::deadline::FOREVER;
use crate::lock::Lock;

/// A server that may be at work.
pub(crate) trait Look: Send + Sync {
    /// Notes which handler is running now.
    fn look(&self, now: Instant);
}

/// The servers to sample next.
pub(crate) struct Rounds {
    at_work: Mutex<AtWork>,
    next: Alarm,
    slow_handler: Duration,
}

#[derive(Default)]
struct AtWork {
    servers: Vec<Weak<dyn Look>>,
    /// The list size that triggers a purge of ended servers, which would otherwise keep their memory until the round.
    tidy_at: usize,
}

impl Rounds {
    pub(crate) fn new(slow_handler: Duration) -> Self {
        Self { at_work: Mutex::default(), next: Alarm::default(), slow_handler }
    }

    /// Puts a server on the list of the next round.
    pub(crate) fn add(&self, server: Weak<dyn Look>) {
        let mut at_work = self.at_work.locked();
        at_work.servers.push(server);
        if at_work.servers.len() > at_work.tidy_at.max(TIDY_MIN) {
            at_work.servers.retain(|server| server.strong_count() > 0);
            at_work.tidy_at = 2 * at_work.servers.len();
        }
        if at_work.servers.len() == 1 {
            drop(at_work);
            self.next.set(Instant::now() + (self.slow_handler / 2).min(FOREVER));
        }
    }

    /// Runs rounds for as long as it is polled, and sleeps while all servers are idle.
    pub(crate) async fn go(&self) {
        loop {
            let due = self.next.rings().await;
            let now = Instant::now();
            let late = now - due;
            // No task can hold up a simulated clock, but a test may move it.
            if late >= self.slow_handler && !netcore::host::has_simulated_clock() {
                tracing::warn!(
                    late_ms = late.as_millis(),
                    "the runtime stalled: a handler, or another task, blocks its threads"
                );
            }
            let at_work = std::mem::take(&mut *self.at_work.locked());
            for server in at_work.servers.iter().filter_map(Weak::upgrade) {
                server.look(now);
            }
        }
    }
}

/// Shorter lists are not worth purging.
const TIDY_MIN: usize = 64;
