//! A histogram of durations, with the same buckets everywhere.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Counts durations in the buckets of [`BOUNDS`](Self::BOUNDS). Histograms of different nodes and times can be added and subtracted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Histogram {
    /// The last bucket has no upper bound.
    buckets: [u64; BUCKETS],
    /// 64 bits would last a year with 600 calls in flight.
    sum_ns: u128,
}

impl Histogram {
    /// The inclusive upper bounds of the buckets, from 1 µs to 10 s. They are part of the control protocol, and never change.
    pub const BOUNDS: [Duration; BUCKETS - 1] = {
        let mut bounds = [Duration::ZERO; BUCKETS - 1];
        let mut index = 0;
        while index < bounds.len() {
            bounds[index] =
                Duration::from_nanos([1_000, 2_500, 5_000][index % 3] * 10_u64.pow(index as u32 / 3));
            index += 1;
        }
        bounds
    };

    /// Records a duration, with a multiplicity.
    pub fn record(&mut self, duration: Duration, times: u64) {
        let bucket = &mut self.buckets[Self::BOUNDS.partition_point(|bound| *bound < duration)];
        *bucket = bucket.saturating_add(times);
        self.sum_ns = self.sum_ns.saturating_add(duration.as_nanos().saturating_mul(times.into()));
    }

    /// Adds the counts of `other`.
    pub fn merge(&mut self, other: &Self) {
        for (own, other) in self.buckets.iter_mut().zip(other.buckets) {
            *own = own.saturating_add(other);
        }
        self.sum_ns = self.sum_ns.saturating_add(other.sum_ns);
    }

    /// The counts since `earlier`, which is an earlier copy of this histogram.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        Self {
            buckets: std::array::from_fn(|index| self.buckets[index].saturating_sub(earlier.buckets[index])),
            sum_ns: self.sum_ns.saturating_sub(earlier.sum_ns),
        }
    }

    /// How many durations it has counted.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.buckets.iter().fold(0, |count, bucket| count.saturating_add(*bucket))
    }

    /// Their sum, in seconds.
    #[must_use]
    pub fn sum_seconds(&self) -> f64 {
        self.sum_ns as f64 / 1e9
    }

    /// For each bound, how many durations were at most that long.
    pub fn cumulative(&self) -> impl Iterator<Item = (Duration, u64)> {
        Self::BOUNDS.into_iter().zip(self.buckets).scan(0_u64, |count, (bound, bucket)| {
            *count = count.saturating_add(bucket);
            Some((bound, *count))
        })
    }

    /// Estimates a quantile between 0 and 1 by linear interpolation within its bucket, as Prometheus does. The result is at most the
    /// highest bound. It is `None` if the histogram is empty.
    #[must_use]
    pub fn quantile(&self, quantile: f64) -> Option<Duration> {
        let rank = Some(self.count()).filter(|count| *count > 0)? as f64 * quantile;
        let (mut lower, mut below) = (Duration::ZERO, 0);
        for (bound, count) in self.cumulative() {
            if count > below && count as f64 >= rank {
                let part = (rank - below as f64) / (count - below) as f64;
                return Some(lower + (bound - lower).mul_f64(part.clamp(0.0, 1.0)));
            }
            (lower, below) = (bound, count);
        }
        Some(lower)
    }
}

const BUCKETS: usize = 23;

#[cfg(test)]
mod tests {
    use super::*;

    const MILLISECOND: Duration = Duration::from_millis(1);

    #[test]
    fn a_bound_belongs_to_its_bucket() {
        assert_eq!((Histogram::BOUNDS[0].as_micros(), Histogram::BOUNDS[21].as_secs()), (1, 10));
        let mut histogram = Histogram::default();
        histogram.record(MILLISECOND, 2);
        histogram.record(MILLISECOND + Duration::from_nanos(1), 1);
        histogram.record(Duration::MAX, 1);
        let at = |bound| histogram.cumulative().find(|(at, _)| *at == bound).unwrap().1;
        assert_eq!([at(MILLISECOND / 2), at(MILLISECOND), at(10_000 * MILLISECOND)], [0, 2, 3]);
        assert_eq!(histogram.count(), 4);
    }

    #[test]
    fn quantiles_are_those_of_the_time_between_two_copies() {
        let mut histogram = Histogram::default();
        histogram.record(Duration::from_secs(60), 1_000);
        assert_eq!(histogram.quantile(0.5), Some(Duration::from_secs(10)));
        let earlier = histogram.clone();
        assert_eq!(histogram.since(&earlier).quantile(0.5), None);
        histogram.record(7 * MILLISECOND, 100);
        assert_eq!(histogram.since(&earlier).quantile(0.5), Some(MILLISECOND * 15 / 2));
    }
}
