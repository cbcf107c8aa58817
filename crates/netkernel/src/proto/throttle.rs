//! Rate limiting of log lines, per kind of event.

use std::time::Duration;

/// Lets one event through and counts those that follow within a pause. So a flood writes one line a pause, with the number of
/// events that were left out before it.
#[derive(Debug)]
pub(crate) struct Throttle {
    pause: Duration,
    /// When the last event was let through, since an arbitrary beginning.
    last: Option<Duration>,
    left_out: u64,
}

impl Throttle {
    pub(crate) fn new(pause: Duration) -> Self {
        Self { pause, last: None, left_out: 0 }
    }

    /// An event at this time. `Some` if it is worth a line: how many before it were left out.
    pub(crate) fn event(&mut self, now: Duration) -> Option<u64> {
        if self.last.is_some_and(|last| now.saturating_sub(last) < self.pause) {
            self.left_out += 1;
            return None;
        }
        self.last = Some(now);
        Some(std::mem::take(&mut self.left_out))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAUSE: Duration = Duration::from_secs(10);

    #[test]
    fn a_flood_writes_one_line_a_pause_and_every_event_is_told() {
        let mut throttle = Throttle::new(PAUSE);
        let lines: Vec<u64> =
            (0..30_000).filter_map(|ms| throttle.event(Duration::from_millis(ms))).collect();
        assert_eq!(lines, [0, 9_999, 9_999]);
        assert_eq!(throttle.event(Duration::from_secs(30)), Some(9_999), "the next line tells of them");
    }

    #[test]
    fn events_far_apart_are_all_let_through() {
        let mut throttle = Throttle::new(PAUSE);
        for number in 0..5 {
            assert_eq!(throttle.event(PAUSE * number), Some(0));
        }
    }
}
