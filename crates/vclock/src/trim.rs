//! The trimming policy of a [`StampedVClock`](crate::StampedVClock), and the result of a trim.

use alloc::vec::{self, Vec};
use core::num::NonZeroU64;
use core::slice;
use core::time::Duration;

use crate::Seen;

/// The limits of trimming. If limits conflict, the one that keeps more entries wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(default, deny_unknown_fields)
)]
pub struct TrimPolicy {
    /// Trimming never leaves fewer entries than this.
    pub min_entries: usize,
    /// Above this number, the oldest entry is dropped even if it is not [`old`](Self::old).
    pub max_entries: usize,
    /// Entries that are more recent than this, or dated ahead, are always kept, because their events may still be in flight.
    pub young: Duration,
    /// Entries older than this are dropped even below the maximum number.
    pub old: Duration,
}

impl TrimPolicy {
    /// Whether to drop the oldest of `entries` entries, last seen `age_us` ago.
    pub(crate) fn drops(&self, entries: usize, age_us: u64) -> bool {
        let age = Duration::from_micros(age_us);
        entries > self.min_entries && age >= self.young && (entries > self.max_entries || age > self.old)
    }
}

/// Riak's defaults: 10 to 50 entries, young for 20 s, and old after 24 h.
impl Default for TrimPolicy {
    fn default() -> Self {
        Self {
            min_entries: 10,
            max_entries: 50,
            young: Duration::from_secs(20),
            old: Duration::from_secs(24 * 60 * 60),
        }
    }
}

/// The entries that [`trim`](crate::StampedVClock::trim) dropped, oldest first. The clock keeps no trace of them, so consider
/// logging them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "it is the only record of the trimmed events"]
pub struct Trimmed<A>(Vec<TrimmedEntry<A>>);

/// One dropped entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrimmedEntry<A> {
    /// The actor.
    pub actor: A,
    /// The number of its events.
    pub count: NonZeroU64,
    /// When they were counted.
    pub seen: Seen,
}

impl<A> Trimmed<A> {
    pub(crate) fn new(entries: Vec<TrimmedEntry<A>>) -> Self {
        Self(entries)
    }

    /// Returns the number of dropped entries.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether nothing was dropped.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Iterates over the dropped entries, oldest first.
    pub fn iter(&self) -> slice::Iter<'_, TrimmedEntry<A>> {
        self.0.iter()
    }
}

impl<A> IntoIterator for Trimmed<A> {
    type Item = TrimmedEntry<A>;
    type IntoIter = vec::IntoIter<TrimmedEntry<A>>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl<'a, A> IntoIterator for &'a Trimmed<A> {
    type Item = &'a TrimmedEntry<A>;
    type IntoIter = slice::Iter<'a, TrimmedEntry<A>>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}
