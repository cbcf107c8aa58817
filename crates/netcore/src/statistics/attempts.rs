//! The durations and errors of attempts, by the name of their step. Unlike calls they may take hours, and each one is timed.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use super::{OTHER, locked};

/// The attempts of one subject. Each operation has at most 64 steps, with names of up to 128 bytes. The rest is counted under [`OTHER`].
#[derive(Debug, Default)]
pub struct Attempts(Mutex<BTreeMap<&'static str, BTreeMap<String, AttemptTotals>>>);

/// The attempts of one step.
#[derive(Debug, Clone, Default)]
pub struct AttemptTotals {
    buckets: [u64; BOUNDS_MS.len()],
    /// How many have a duration, including failed ones.
    pub count: u64,
    /// The sum of those durations.
    pub sum: Duration,
    /// The failed ones, by the name of the error.
    pub errors: BTreeMap<&'static str, u64>,
}

impl Attempts {
    /// Counts an attempt. A lost attempt has no duration.
    pub fn record(
        &self,
        operation: &'static str,
        step: &str,
        duration: Option<Duration>,
        error: Option<&'static str>,
    ) {
        let mut operations = locked(&self.0);
        let steps = operations.entry(operation).or_default();
        if let Some(totals) = steps.get_mut(step) {
            return totals.add(duration, error);
        }
        let step = if steps.len() < STEPS_MAX && step.len() <= NAME_BYTES_MAX { step } else { OTHER };
        steps.entry(step.to_owned()).or_default().add(duration, error);
    }

    /// The totals, by operation and step.
    #[must_use]
    pub fn totals(&self) -> BTreeMap<&'static str, BTreeMap<String, AttemptTotals>> {
        locked(&self.0).clone()
    }
}

impl AttemptTotals {
    /// For each bound, how many attempts took at most that long.
    pub fn cumulative(&self) -> impl Iterator<Item = (Duration, u64)> {
        BOUNDS_MS.into_iter().map(Duration::from_millis).zip(self.buckets)
    }

    fn add(&mut self, duration: Option<Duration>, error: Option<&'static str>) {
        if let Some(duration) = duration {
            for (bucket, bound_ms) in self.buckets.iter_mut().zip(BOUNDS_MS) {
                *bucket += u64::from(duration <= Duration::from_millis(bound_ms));
            }
            self.count += 1;
            self.sum = self.sum.saturating_add(duration);
        }
        if let Some(error) = error {
            *self.errors.entry(error).or_default() += 1;
        }
    }
}

/// From a query to the encoding of a film.
const BOUNDS_MS: [u64; 18] = [
    1, 5, 25, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 30_000, 60_000, 120_000, 300_000, 600_000,
    1_800_000, 3_600_000, 14_400_000,
];
/// Each step is 21 series in Prometheus.
const STEPS_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 128;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_beyond_the_limits_share_one_series() {
        let attempts = Attempts::default();
        for number in (0..100).chain([0]) {
            attempts.record("step", &format!("mail {number}"), Some(Duration::ZERO), None);
        }
        attempts.record("task", &"long".repeat(100), None, Some("lost"));
        let totals = attempts.totals();
        let steps = &totals["step"];
        assert_eq!((steps.len(), steps["mail 0"].count, steps[OTHER].count), (65, 2, 36));
        let lost = &totals["task"][OTHER];
        assert_eq!((lost.count, lost.errors["lost"]), (0, 1));
    }
}
