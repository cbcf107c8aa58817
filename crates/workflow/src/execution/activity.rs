//! What the code of one attempt does with threads. Neither a poll nor blocking work can be ended from outside.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use netkernel::host::Threads;
use tokio::time::Instant;

use crate::execution::polling::locked;
use crate::format::failure::Failure;

/// The code of one attempt, on whichever threads.
#[derive(Debug, Default)]
pub struct Activity {
    threads: Threads,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// While it is being polled.
    polled_since: Option<Instant>,
    longest_poll: Duration,
    /// The log has named it for blocking.
    is_named: bool,
    /// Why it must stop.
    stop: Option<Failure>,
    /// Blocking work that is left was meant to go on.
    has_returned: bool,
}

/// Asks an attempt to stop when its future is dropped.
pub(crate) struct StopOnDrop(pub(crate) Arc<Activity>);

/// Ends a poll, also in a panic.
struct Polling<'a>(&'a Activity);

impl Activity {
    /// Polls the attempt's code.
    pub fn poll<T>(&self, poll: impl FnOnce() -> T) -> T {
        locked(&self.state).polled_since = Some(Instant::now());
        let _polling = Polling(self);
        self.threads.scope(poll)
    }

    /// Whether a poll is taking too long, or has. It is true only once.
    pub fn is_newly_blocking(&self) -> bool {
        let state = &mut *locked(&self.state);
        let is_blocking = state.longest_poll >= BLOCKING
            || state.polled_since.is_some_and(|since| since.elapsed() >= BLOCKING);
        is_blocking && !std::mem::replace(&mut state.is_named, true)
    }

    /// Has [`check`](Self::check) fail. The first reason counts.
    pub fn stop(&self, reason: Failure) {
        locked(&self.state).stop.get_or_insert(reason);
    }

    /// # Errors
    ///
    /// The attempt must stop.
    pub fn check(&self) -> Result<(), Failure> {
        locked(&self.state).stop.clone().map_or(Ok(()), Err)
    }

    /// The code has returned by itself.
    pub fn mark_returned(&self) {
        locked(&self.state).has_returned = true;
    }

    pub(crate) fn is_running(&self) -> bool {
        let state = locked(&self.state);
        !state.has_returned && (state.polled_since.is_some() || !self.threads.have_ended())
    }

    /// Waits until none of its code runs.
    pub async fn rest(&self) {
        while self.is_running() {
            if self.threads.have_ended() {
                tokio::time::sleep(RECHECK).await;
            } else {
                let _may_have_returned = tokio::time::timeout(RECHECK, self.threads.ended()).await;
            }
        }
    }
}

impl Drop for Polling<'_> {
    fn drop(&mut self) {
        let state = &mut *locked(&self.0.state);
        if let Some(since) = state.polled_since.take() {
            state.longest_poll = state.longest_poll.max(since.elapsed());
        }
    }
}

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        if !locked(&self.0.state).has_returned {
            self.0.stop(withdrawn());
        }
    }
}

/// Why an attempt stops that its run has given up.
#[must_use]
pub fn withdrawn() -> Failure {
    Failure::new("its run no longer waits for it")
}

/// Why an attempt stops after its time.
#[must_use]
pub fn timed_out(limit: Duration) -> Failure {
    Failure::new(format_args!("it timed out after {limit:?}"))
}

/// A busy machine rarely suspends a thread for this long.
pub(crate) const BLOCKING: Duration = Duration::from_secs(1);
const RECHECK: Duration = Duration::from_millis(200);
/// An attempt that takes longer to stop is reported.
pub const STOPS_WITHIN: Duration = Duration::from_secs(60);
