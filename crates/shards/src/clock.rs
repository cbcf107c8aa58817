//! The time of day, as a majority of the members see it.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, SystemTime};

use netkernel::{NodeId, host};
use tokio::time::Instant;

use crate::sync::locked;

/// The wall clock of this node, unless the median of all members' clocks contradicts it. Their heartbeats carry their clocks.
///
/// It decides when something is due, and never who leads or what commits.
#[derive(Debug, Default)]
pub struct Clock {
    /// The last reading of each peer, and when it arrived. This node's monotonic clock advances it from there.
    readings: Mutex<BTreeMap<NodeId, (u64, Instant)>>,
}

/// Milliseconds since 1970. The two differ only if the members split into two equal halves that disagree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Time {
    /// Compare due times with this, so that nothing fires early.
    pub earliest_ms: u64,
    /// Add delays to this, for the same reason.
    pub latest_ms: u64,
}

impl Clock {
    /// Clocks that differ by less than this agree. It covers the time that a heartbeat travels.
    pub const TOLERANCE_MS: u64 = 2_000;

    /// The time of day.
    #[must_use]
    pub fn now(&self) -> Time {
        self.around(own_ms())
    }

    /// How far this node's clock is ahead of the others', or behind if negative. `None` if that is not worth a report.
    pub(crate) fn error_ms(&self) -> Option<i64> {
        let own_ms = own_ms();
        let Time { earliest_ms, latest_ms } = self.around(own_ms);
        let errors = [earliest_ms, latest_ms].map(|time_ms| own_ms.wrapping_sub(time_ms).cast_signed());
        errors.into_iter().find(|error_ms| error_ms.unsigned_abs() > REPORTED_MS)
    }

    pub(crate) fn heard(&self, node: &NodeId, time_ms: u64) {
        locked(&self.readings).insert(node.clone(), (time_ms, Instant::now()));
    }

    pub(crate) fn retain(&self, members: &[NodeId]) {
        locked(&self.readings)
            .retain(|node, (_, heard)| members.contains(node) && heard.elapsed() < READING_LIFE);
    }

    fn around(&self, own_ms: u64) -> Time {
        let advanced =
            |(time_ms, heard): &(u64, Instant)| time_ms.saturating_add(milliseconds(heard.elapsed()));
        let mut times: Vec<_> = locked(&self.readings).values().map(advanced).chain([own_ms]).collect();
        times.sort_unstable();
        // This node's own clock is steadier than an estimate, and it is the one that its handlers see.
        let [earliest_ms, latest_ms] = [(times.len() - 1) / 2, times.len() / 2].map(|middle| {
            if times[middle].abs_diff(own_ms) < Self::TOLERANCE_MS { own_ms } else { times[middle] }
        });
        Time { earliest_ms, latest_ms }
    }
}

/// This node's wall clock.
pub(crate) fn own_ms() -> u64 {
    milliseconds(host::time_of_day().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// A busy node may read its heartbeats seconds late, which is no fault of a clock.
const REPORTED_MS: u64 = 5_000;
/// A member that is down still breaks a tie for this long. Within it, a monotonic clock drifts by milliseconds.
const READING_LIFE: Duration = Duration::from_secs(600);

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_000_000;

    fn time(own_ms: u64, others: &[u64]) -> (u64, u64) {
        let clock = Clock::default();
        for (number, time_ms) in others.iter().enumerate() {
            clock.heard(&NodeId::new(format!("n{number}")).unwrap(), *time_ms);
        }
        let Time { earliest_ms, latest_ms } = clock.around(own_ms);
        (earliest_ms, latest_ms)
    }

    #[tokio::test(start_paused = true)]
    async fn a_minority_of_wrong_clocks_is_outvoted() {
        assert_eq!(time(9 * NOW, &[NOW, NOW]), (NOW, NOW));
        assert_eq!(time(0, &[NOW, NOW]), (NOW, NOW));
        assert_eq!(time(NOW, &[0, NOW + 1_000]), (NOW, NOW));
        assert_eq!(time(9 * NOW, &[9 * NOW, NOW, NOW, NOW]), (NOW, NOW));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_uses_its_own_clock_if_it_is_alone_or_close_to_the_others() {
        assert_eq!(time(NOW, &[]), (NOW, NOW));
        assert_eq!(time(NOW, &[NOW - 1_999, NOW - 1_999]), (NOW, NOW));
    }

    #[tokio::test(start_paused = true)]
    async fn a_tie_keeps_both_times() {
        assert_eq!(time(NOW, &[9 * NOW]), (NOW, 9 * NOW));
        assert_eq!(time(9 * NOW, &[NOW]), (NOW, 9 * NOW));
    }
}
