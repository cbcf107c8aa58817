//! When a step that has failed runs again.

use std::time::Duration;

use netkernel::host;

use crate::format::deaths::HoldAfter;
use crate::format::failure::{Again, Failure};
use crate::format::task::StoredRetry;

/// The retry policy of an [operation](crate::Operation::retry), or of [all of a kind](crate::Kind::retry).
///
/// By default the delay doubles from a second to ten minutes. After 100 attempts, about 14 hours, the run is paused and reported.
///
/// ```
/// use std::time::Duration;
///
/// let retry = workflow::Retry::default().backoff(Duration::from_millis(100), Duration::from_secs(5)).fail_after(10);
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retry {
    first: Duration,
    longest: Duration,
    attempts: u32,
    pauses: bool,
    hold_after: HoldAfter,
}

/// What follows a failed attempt.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Retry(Duration),
    Pause,
    Fail,
}

impl Default for Retry {
    fn default() -> Self {
        Self {
            first: Duration::from_secs(1),
            longest: Duration::from_secs(600),
            attempts: 100,
            pauses: true,
            hold_after: HoldAfter::default(),
        }
    }
}

impl Retry {
    /// The delay after the first failure, and the longest that doubling makes it. Each is up to a fifth shorter, at random.
    #[must_use]
    pub fn backoff(self, first: Duration, longest: Duration) -> Self {
        let first = first.max(Duration::from_millis(1));
        Self { first, longest: longest.max(first), ..self }
    }

    /// After this many failed attempts, the function gets the last failure.
    #[must_use]
    pub fn fail_after(self, attempts: u32) -> Self {
        Self { attempts: attempts.max(1), pauses: false, ..self }
    }

    /// After this many failed attempts, the run is [paused](crate::Status::Paused). When it is resumed, it gets as many again.
    #[must_use]
    pub fn pause_after(self, attempts: u32) -> Self {
        Self { attempts: attempts.max(1), pauses: true, ..self }
    }

    /// After this many lost attempts, a step or task is *held back* as their cause, and its run is paused. Default 3.
    ///
    /// An attempt is lost if its process dies, or if it is [abandoned](crate::Operation::abandon_after). That is no failure. Before the
    /// last attempt, the operations that have died together take turns, which finds the cause. With a limit of 1 all of them are held back.
    #[must_use]
    pub fn hold_after(self, lost_attempts: u32) -> Self {
        Self { hold_after: HoldAfter(lost_attempts.max(1)), ..self }
    }

    /// No number of lost attempts holds it back. That suits spot machines. An input that ends its process does so until its run is cancelled.
    #[must_use]
    pub fn never_hold(self) -> Self {
        self.hold_after(u32::MAX)
    }

    pub(crate) fn hold_limit(self) -> HoldAfter {
        self.hold_after
    }

    /// How many further failures would fail the operation, or pause its run. `delays` of the `failures` have named their own delay.
    pub(crate) fn attempts_left(self, failures: u32, delays: u32) -> u32 {
        let used = if self.pauses { failures.saturating_sub(delays) % self.attempts } else { failures };
        self.attempts.saturating_sub(used).max(1)
    }

    /// A task stores its limit of lost attempts apart.
    pub(crate) fn stored(self) -> StoredRetry {
        let Self { first, longest, attempts, pauses, .. } = self;
        StoredRetry { first, longest, attempts, pauses }
    }

    pub(crate) fn of(StoredRetry { first, longest, attempts, pauses }: StoredRetry) -> Self {
        Self { first, longest, attempts, pauses, ..Self::default() }
    }

    /// It pauses the run in place of failing.
    pub(crate) fn pausing(self) -> Self {
        self.pause_after(self.attempts)
    }

    /// `failures` includes this one. `delays` of the earlier ones have named their own delay.
    pub(crate) fn judge(self, failure: &Failure, failures: u32, delays: u32) -> Verdict {
        let counted = failures.saturating_sub(delays);
        match failure.again {
            Again::Never | Again::Refused => Verdict::Fail,
            _ if !self.pauses && failures >= self.attempts => Verdict::Fail,
            Again::After(delay) => Verdict::Retry(delay),
            Again::ByPolicy if self.pauses && counted.is_multiple_of(self.attempts) => Verdict::Pause,
            Again::ByPolicy => Verdict::Retry(self.delay(counted)),
        }
    }

    /// Whether it never gives the function a failure that could be retried.
    pub(crate) fn pauses(self) -> bool {
        self.pauses
    }

    pub(crate) fn delay(self, failures: u32) -> Duration {
        let delay =
            (1..failures.min(64)).fold(self.first, |delay, _| delay.saturating_mul(2).min(self.longest));
        // Runs that failed together must not retry together.
        delay - delay / 5_000 * u32::try_from(host::random() % 1_000).expect("it is small")
    }
}

/// The reason of the pause for [`Verdict::Pause`].
pub(crate) fn exhausted(name: &str, failures: u32, failure: &Failure) -> String {
    format!("`{name}` has failed {failures} times: {failure}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_longest_and_attempts_end_as_the_policy_says() {
        let (retry, failure) = (Retry::default(), Failure::new("down"));
        for (failures, seconds) in [(1, 1.0), (3, 4.0), (u32::MAX, 600.0)] {
            assert!((0.8 * seconds..=seconds).contains(&retry.delay(failures).as_secs_f64()));
        }
        assert!(retry.backoff(Duration::ZERO, Duration::MAX).delay(u32::MAX) > Duration::from_secs(1));
        let pauses = [100, 101, 200].map(|failures| retry.judge(&failure, failures, 0) == Verdict::Pause);
        assert_eq!(pauses, [true, false, true]);
        let fails =
            [2, 3, 4].map(|failures| retry.fail_after(3).judge(&failure, failures, 0) == Verdict::Fail);
        assert_eq!(fails, [false, true, true]);
    }

    #[test]
    fn a_delay_that_the_provider_names_does_not_count_towards_a_pause() {
        let (retry, delay) = (Retry::default().pause_after(3), Duration::from_secs(30));
        assert_eq!(retry.judge(&Failure::new("429").retry_after(delay), 3, 0), Verdict::Retry(delay));
        let pauses = [501, 502, 503]
            .map(|failures| retry.judge(&Failure::new("500"), failures, 500) == Verdict::Pause);
        assert_eq!(pauses, [false, false, true]);
    }
}
