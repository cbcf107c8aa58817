//! Polling for a condition.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};

/// The deadline of a wait that only a broken program exceeds, also on a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(120);

/// Retries until the attempt succeeds.
///
/// # Errors
///
/// The last attempt's error, once the limit has passed.
pub fn until<T>(limit: Duration, attempt: impl FnMut() -> Result<T>) -> Result<T> {
    poll(limit, poll_pause, attempt)
}

pub(crate) fn poll<T>(
    limit: Duration,
    pause: fn(Duration) -> Duration,
    mut attempt: impl FnMut() -> Result<T>,
) -> Result<T> {
    #[expect(clippy::disallowed_methods, reason = "real processes run in real time")]
    let began = Instant::now();
    loop {
        match attempt() {
            Err(_) if began.elapsed() < limit => std::thread::sleep(pause(began.elapsed())),
            outcome => return outcome.with_context(|| format!("after {limit:?}")),
        }
    }
}

/// The pause after a failed poll. Most polls start a process, so it grows with the time waited, and prolongs a wait by at most half.
pub fn poll_pause(waited: Duration) -> Duration {
    (waited / 2).clamp(Duration::from_millis(5), Duration::from_millis(500))
}

/// The pause after a poll that starts no process.
pub(crate) fn short_pause(waited: Duration) -> Duration {
    (waited / 8).clamp(Duration::from_millis(1), Duration::from_millis(20))
}
