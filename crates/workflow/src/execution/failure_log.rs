//! The log lines of failed attempts. One cause may fail thousands in a second.

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use crate::execution::polling::locked;
use crate::format::failure::Failure;

/// Writes at most one line a second. Each says how many failures were omitted before it.
#[derive(Debug, Default)]
pub struct FailureLog(Mutex<Latest>);

#[derive(Debug, Default)]
struct Latest {
    written: Option<Instant>,
    omitted: u64,
}

impl FailureLog {
    /// An attempt has failed. Attempts are counted from 1.
    pub fn write(
        &self,
        (kind, key): (&str, &str),
        step: &str,
        attempt: u32,
        worker: Option<&str>,
        failure: &Failure,
    ) {
        if let Some(omitted) = self.admit() {
            let error = failure.message();
            tracing::warn!(kind, key, step, attempt, worker, error, omitted, "an attempt has failed");
        }
    }

    fn admit(&self) -> Option<u64> {
        let latest = &mut *locked(&self.0);
        if latest.written.is_some_and(|written| written.elapsed() < PAUSE) {
            latest.omitted += 1;
            return None;
        }
        latest.written = Some(Instant::now());
        Some(std::mem::take(&mut latest.omitted))
    }
}

const PAUSE: Duration = Duration::from_secs(1);
