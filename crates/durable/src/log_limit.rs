//! Limits the log lines that each request or retry could cause. Callers still get their errors, and the counters have all.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use crate::sync::locked;

/// Each subject has its own limit, so a flood of one error hides no other.
#[derive(Default)]
pub(crate) struct LogLimit(Mutex<BTreeMap<&'static str, Period>>);

struct Period {
    began: Instant,
    lines: u32,
    suppressed: u64,
}

impl LogLimit {
    /// `Some` if the line may be logged, with the number of those that were suppressed since the last.
    pub(crate) fn admit(&self, subject: &'static str, now: Instant) -> Option<u64> {
        let mut periods = locked(&self.0);
        let period = periods.entry(subject).or_insert(Period { began: now, lines: 0, suppressed: 0 });
        if now >= period.began + PERIOD {
            period.began = now;
            period.lines = 0;
        }
        if period.lines == LINES_MAX {
            period.suppressed += 1;
            return None;
        }
        period.lines += 1;
        Some(std::mem::take(&mut period.suppressed))
    }
}

const PERIOD: Duration = Duration::from_secs(10);
const LINES_MAX: u32 = 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_gets_ten_lines_in_ten_seconds_and_hides_no_other_subject() {
        let (limit, now) = (LogLimit::default(), Instant::now());
        assert_eq!((0..1_000).filter_map(|_| limit.admit("disk_full", now)).count(), 10);
        assert_eq!(limit.admit("rolled_back", now), Some(0));
        assert_eq!([(); 2].map(|()| limit.admit("disk_full", now + PERIOD)), [Some(990), Some(0)]);
    }
}
