//! The times of day along a group's log, in bounded memory.
//!
//! A stamp is usually a time. But stamps never go back, so after a clock was far ahead they stay ahead, and only marks have the time.

use super::layout::{Mark, Segment};
use super::merging::WINDOW;

/// Each stretch has one segment. When they become too many, neighbours are joined.
#[derive(Debug, Clone, Default)]
pub(super) struct Timeline {
    pub(super) stretches: Vec<Stretch>,
    pub(super) segments: u64,
    /// A stretch has two to the power of this many segments.
    joins: u32,
    last: Option<Mark>,
    merged_step_max_ms: u64,
}

/// Consecutive segments.
#[derive(Debug, Clone)]
pub(super) struct Stretch {
    /// The time of the mark before it.
    pub(super) since_ms: u64,
    /// How much history it adds. Time without uploads hardly counts.
    pub(super) kept_ms: u64,
    pub(super) ahead: Option<Box<Ahead>>,
}

/// The marks of a stretch whose stamps are ahead of the time of day.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ahead {
    pub(super) first: Mark,
    pub(super) last: Mark,
    /// Bounds of their times, including those that merged segments have as labels.
    pub(super) from_ms: u64,
    pub(super) until_ms: u64,
}

impl Timeline {
    pub(super) fn new(merged_step_max_ms: u64) -> Self {
        Self { merged_step_max_ms, ..Self::default() }
    }

    /// Takes segments in the order of a listing.
    pub(super) fn add(&mut self, segment: Segment) {
        let since_ms = self.last.replace(segment.last).unwrap_or(segment.last).time_ms();
        let step_ms = segment.last.time_ms().saturating_sub(since_ms);
        let kept_ms = if step_ms <= self.merged_step_max_ms { step_ms } else { SPREAD_MAX_MS };
        let stretch = Stretch { since_ms, kept_ms, ahead: Ahead::of(segment).map(Box::new) };
        if self.segments == STRETCHES_MAX << self.joins {
            let (pairs, _) = self.stretches.as_chunks();
            self.stretches = pairs.iter().map(|[one, next]| one.join(next)).collect();
            self.joins += 1;
        }
        match self.stretches.last_mut() {
            Some(last) if !self.segments.is_multiple_of(1 << self.joins) => *last = last.join(&stretch),
            _ => self.stretches.push(stretch),
        }
        self.segments += 1;
    }

    pub(super) fn ahead(&self) -> impl Iterator<Item = Ahead> {
        self.stretches.iter().filter_map(|stretch| stretch.ahead.as_deref().copied())
    }
}

impl Stretch {
    fn join(&self, next: &Self) -> Self {
        let ahead = match (&self.ahead, &next.ahead) {
            (Some(one), Some(next)) => Some(Box::new(Ahead {
                first: one.first,
                last: next.last,
                from_ms: one.from_ms.min(next.from_ms),
                until_ms: one.until_ms.max(next.until_ms),
            })),
            (one, next) => one.as_ref().or(next.as_ref()).cloned(),
        };
        Self { since_ms: self.since_ms, kept_ms: self.kept_ms + next.kept_ms, ahead }
    }
}

impl Ahead {
    pub(super) fn of(Segment { last, labels, .. }: Segment) -> Option<Self> {
        let until_ms = last.time_ms();
        let from_ms = if labels == 0 { until_ms } else { until_ms.saturating_sub(WINDOW.normal as u64) };
        (last.ahead_ms > 0).then_some(Self { first: last, last, from_ms, until_ms })
    }

    /// Whether it may have marks on both sides of a time.
    pub(super) fn surrounds(self, time_ms: u64) -> bool {
        (self.from_ms..self.until_ms).contains(&time_ms)
    }
}

/// Idle shards upload once a minute, each at its own moment.
pub(super) const SPREAD_MAX_MS: u64 = 150_000;
/// Pruning then keeps at most 0.2% more segments than it must.
const STRETCHES_MAX: u64 = 1_024;
