//! How a kind retries its reminders and stored messages.

use std::time::Duration;

/// How a reminder or stored message is retried after its turn has failed. Set it with [`Kind::retry`](crate::Kind::retry).
///
/// By default the pause doubles from a second to an hour, without end. Every new leader also retries once.
///
/// ```
/// use std::time::Duration;
///
/// let retry = durable::Retry::default()
///     .backoff(Duration::from_millis(100), Duration::from_secs(60))
///     .set_aside_after(10);
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retry {
    first: Duration,
    longest: Duration,
    set_aside_after: Option<u32>,
}

impl Default for Retry {
    fn default() -> Self {
        Self { first: Duration::from_secs(1), longest: Duration::from_secs(3_600), set_aside_after: None }
    }
}

impl Retry {
    /// The pause after the first failure, and the longest that doubling makes it. Both are kept between a millisecond and a year.
    #[must_use]
    pub fn backoff(self, first: Duration, longest: Duration) -> Self {
        let first = first.clamp(Duration::from_millis(1), YEAR);
        Self { first, longest: longest.clamp(first, YEAR), ..self }
    }

    /// Stops retrying an item after this many failures, at least one. Later messages to its key then pass it, **out of order**.
    ///
    /// The item stays stored and reported, until [`retry_failing`](crate::Durable::retry_failing) runs it or
    /// [`discard_failing`](crate::DurableAddr::discard_failing) deletes it. A key sets aside at most 256 messages, and never a
    /// repeating reminder.
    #[must_use]
    pub fn set_aside_after(self, failures: u32) -> Self {
        Self { set_aside_after: Some(failures.max(1)), ..self }
    }

    /// The pause after failure number `failures`, which counts from 1.
    pub(crate) fn pause(self, failures: u32) -> Duration {
        (1..failures.min(64)).fold(self.first, |pause, _| (pause * 2).min(self.longest))
    }

    pub(crate) fn sets_aside(self, failures: u32) -> bool {
        self.set_aside_after.is_some_and(|limit| failures >= limit)
    }
}

const YEAR: Duration = Duration::from_secs(365 * 86_400);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_doubles_up_to_the_longest() {
        let seconds = [1, 2, 3, 12, 13, u32::MAX].map(|failures| Retry::default().pause(failures).as_secs());
        assert_eq!(seconds, [1, 2, 4, 2_048, 3_600, 3_600]);
    }

    #[test]
    fn extreme_pauses_neither_spin_nor_overflow() {
        let retry = Retry::default().backoff(Duration::ZERO, Duration::MAX);
        assert_eq!([retry.pause(1), retry.pause(u32::MAX)], [Duration::from_millis(1), YEAR]);
    }
}
