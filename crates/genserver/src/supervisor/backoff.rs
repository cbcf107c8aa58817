//! The delay before a restart.

use std::time::Duration;

use crate::deadline::FOREVER;

/// Exponential backoff between the restarts of a [child](crate::Child::backoff).
///
/// ```
/// # use genserver::*;
/// # struct Database;
/// # impl GenServer for Database {}
/// # async fn connect() -> Result<Database, InitError> { Ok(Database) }
/// use std::time::Duration;
///
/// let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));
/// let database = Child::with("database", connect).backoff(backoff);
/// let supervisor = Supervisor::new(Strategy::OneForOne).child(database);
/// ```
///
/// | | |
/// |---|---|
/// | the supervisor | answers calls, restarts other children and shuts down as usual, during the delay and during the start that follows. If it must stop a child that is still in its factory or its `init`, it aborts them |
/// | siblings | keep running, unless the [`Strategy`](crate::Strategy) restarts them too. Those stop immediately, and start in order after the delay |
/// | a failed restart | counts like an exit. That is an error or a panic of the factory or of `init`, or more than [`Config::start_timeout`](crate::Config::start_timeout) for both |
/// | a failed first start | is returned to the caller, unless the supervisor [starts in the background](crate::Supervisor::start_in_background) |
/// | messages during the delay | are not queued. A call by name fails immediately with [`NoProc`](crate::CallError::NoProc), and is safe to retry. [`System::wait_for`](crate::System::wait_for) waits for the next instance, whose `init` may still fail |
/// | the number of restarts | is unlimited, unless you set an [`intensity`](crate::Supervisor::intensity). Each exit and each failed start then counts when it happens |
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    pub(super) reset_after: Duration,
    has_jitter: bool,
}

impl Backoff {
    /// A delay that doubles from `first` up to `max`. Jitter shortens each delay by up to half, so that children that have failed
    /// together do not restart together.
    ///
    /// A `first` below 1 ms counts as 1 ms, and a `max` below `first` counts as `first`.
    #[must_use]
    pub fn new(first: Duration, max: Duration) -> Self {
        let first = first.clamp(FIRST_MIN, FOREVER);
        let max = max.clamp(first, FOREVER);
        Self { first, max, reset_after: max, has_jitter: true }
    }

    /// Sets how long the child must run before its delay returns to `first`. The default is `max`.
    #[must_use]
    pub fn reset_after(mut self, healthy: Duration) -> Self {
        self.reset_after = healthy;
        self
    }

    /// Makes the delays exact.
    #[must_use]
    pub fn without_jitter(mut self) -> Self {
        self.has_jitter = false;
        self
    }

    /// The delay after a failure that follows `earlier_failures` others.
    pub(super) fn delay(self, earlier_failures: u32, random: u64) -> Duration {
        let delay = self.first.saturating_mul(2_u32.saturating_pow(earlier_failures)).min(self.max);
        if !self.has_jitter {
            return delay;
        }
        let half_ns = u64::try_from(delay.as_nanos() / 2).unwrap_or(u64::MAX);
        delay - Duration::from_nanos(random % half_ns)
    }
}

/// The resolution of tokio's timers. A delay of zero would never grow.
const FIRST_MIN: Duration = Duration::from_millis(1);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn durations() -> impl Strategy<Value = Duration> {
        prop_oneof![
            Just(Duration::ZERO),
            Just(Duration::MAX),
            (0..100_000_u64).prop_map(Duration::from_millis)
        ]
    }

    proptest! {
        #[test]
        fn any_delay_is_positive_and_within_its_bounds(
            first in durations(),
            max in durations(),
            failures in prop_oneof![0..40_u32, Just(u32::MAX)],
            random in any::<u64>(),
        ) {
            let backoff = Backoff::new(first, max);
            let exact = backoff.without_jitter().delay(failures, random);
            prop_assert!((FIRST_MIN..=max.max(first).max(FIRST_MIN)).contains(&exact));
            prop_assert!((exact / 2..=exact).contains(&backoff.delay(failures, random)));
        }
    }
}
