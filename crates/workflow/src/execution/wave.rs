//! Notices that most runs of a kind fail. Single failures are normal, as of an order that is declined.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use crate::execution::polling::locked;

/// The latest ends of one kind on one node.
#[derive(Default)]
pub(crate) struct Wave(Mutex<Ends>);

#[derive(Default)]
struct Ends {
    /// With whether the run has failed.
    latest: VecDeque<(Instant, bool)>,
    reported: Option<Instant>,
}

impl Wave {
    /// A run has ended. If that should be reported, it returns how many of how many recent runs have failed.
    pub(crate) fn note(&self, has_failed: bool) -> Option<(usize, usize)> {
        let (Ends { latest, reported }, now) = (&mut *locked(&self.0), Instant::now());
        while latest.len() >= RUNS_MAX || latest.front().is_some_and(|(ended, _)| now - *ended > RECENT) {
            latest.pop_front();
        }
        latest.push_back((now, has_failed));
        if !has_failed || reported.is_some_and(|reported| now - reported < REPORT_PAUSE) {
            return None;
        }
        let failed = latest.iter().filter(|(_, has_failed)| *has_failed).count();
        (failed >= FAILED_MIN && 2 * failed >= latest.len()).then(|| {
            *reported = Some(now);
            (failed, latest.len())
        })
    }
}

const RUNS_MAX: usize = 40;
const FAILED_MIN: usize = 10;
const RECENT: Duration = Duration::from_secs(600);
const REPORT_PAUSE: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_majority_of_failures_is_reported_and_only_once_a_minute() {
        let wave = Wave::default();
        assert!((0..1_000).all(|nth| wave.note(nth % 4 == 3).is_none()));
        assert_eq!(Vec::from_iter((0..1_000).filter_map(|_| wave.note(true))), [(20, 40)]);
        tokio::time::sleep(REPORT_PAUSE).await;
        assert_eq!(wave.note(true), Some((40, 40)));
        tokio::time::sleep(2 * RECENT).await;
        assert_eq!(wave.note(true), None);
    }
}
