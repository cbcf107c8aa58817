//! The clock that also keeps when each actor was seen, and can be trimmed by age.

use alloc::vec::Vec;
use core::borrow::Borrow;
use core::cmp::Ordering;
use core::fmt;
use core::hash::{Hash, Hasher};
use core::num::NonZeroU64;

use crate::causality::{self, News};
use crate::trim::{Trimmed, TrimmedEntry};
use crate::{CounterOverflow, Dot, TrimPolicy, VClock};

/// The times of an actor's first and last events, in microseconds of the caller's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Seen {
    first_us: u64,
    last_us: u64,
}

impl Seen {
    /// Seen once, at `now_us`.
    pub const fn at(now_us: u64) -> Self {
        Self { first_us: now_us, last_us: now_us }
    }

    /// Seen from `first_us` to `last_us`; `None` if `first_us` is later than `last_us`.
    pub fn between(first_us: u64, last_us: u64) -> Option<Self> {
        (first_us <= last_us).then_some(Self { first_us, last_us })
    }

    /// When the first event was counted.
    pub const fn first_us(self) -> u64 {
        self.first_us
    }

    /// When the last event was counted.
    pub const fn last_us(self) -> u64 {
        self.last_us
    }

    fn join(self, other: Self) -> Self {
        Self { first_us: self.first_us.min(other.first_us), last_us: self.last_us.max(other.last_us) }
    }
}

/// A [`VClock`] that remembers when each actor was first and last seen, so that it can be trimmed by age.
///
/// Timestamps affect neither order nor equality, so equal clocks may have different encodings. A merge keeps the earlier first
/// time and the later last time, which makes it associative, commutative and idempotent.
///
/// ```
/// use vclock::{StampedVClock, TrimPolicy};
///
/// let day_us = 24 * 60 * 60 * 1_000_000;
/// let mut clock = StampedVClock::new();
/// for session in 0..12_u64 {
///     clock.increment_at(session, session)?;
/// }
/// let trimmed = clock.trim(2 * day_us, &TrimPolicy::default());
/// assert_eq!(trimmed.iter().map(|entry| entry.actor).collect::<Vec<_>>(), [0, 1]);
/// assert_eq!(clock.len(), 10);
/// # Ok::<(), vclock::CounterOverflow>(())
/// ```
#[derive(Clone)]
pub struct StampedVClock<A> {
    clock: VClock<A>,
    /// As many as the clock has actors, in their order.
    seen: Vec<Seen>,
}

impl<A> StampedVClock<A> {
    /// Creates an empty clock.
    pub const fn new() -> Self {
        Self { clock: VClock::new(), seen: Vec::new() }
    }

    /// Returns the vector clock without its timestamps.
    pub fn clock(&self) -> &VClock<A> {
        &self.clock
    }

    /// Converts it to the vector clock, without copying.
    pub fn into_clock(self) -> VClock<A> {
        self.clock
    }

    /// Returns the number of actors.
    pub fn len(&self) -> usize {
        self.seen.len()
    }

    /// Returns whether the clock has no events.
    pub fn is_empty(&self) -> bool {
        self.seen.is_empty()
    }

    /// Every actor seen, in order, with its count (never 0) and when it was seen.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&A, u64, Seen)> {
        self.clock.iter().zip(&self.seen).map(|((actor, count), seen)| (actor, count, *seen))
    }
}

impl<A: Ord> StampedVClock<A> {
    /// Returns the number of events seen from `actor`, or 0 for an unknown actor.
    pub fn get<Q>(&self, actor: &Q) -> u64
    where
        A: Borrow<Q>,
        Q: Ord + ?Sized,
    {
        self.clock.get(actor)
    }

    /// Returns when `actor` was seen, or `None` for an unknown actor.
    pub fn seen<Q>(&self, actor: &Q) -> Option<Seen>
    where
        A: Borrow<Q>,
        Q: Ord + ?Sized,
    {
        self.clock.place(actor).ok().map(|at| self.seen[at])
    }
}

impl<A: Ord + Clone> StampedVClock<A> {
    /// Counts one more event of `actor` at `now_us`, and returns that event. The last-seen time never decreases, even if
    /// `now_us` does.
    ///
    /// # Errors
    /// Fails if the count is `u64::MAX`. The clock is unchanged.
    pub fn increment_at(&mut self, actor: A, now_us: u64) -> Result<Dot<A>, CounterOverflow> {
        let dot = self.clock.next_dot(actor)?;
        self.witness_at(dot.clone(), now_us);
        Ok(dot)
    }

    /// Counts `dot` and all earlier events of its actor as seen, at `now_us`. Returns whether any of them was
    /// new; if none was, its times stay as they are.
    pub fn witness_at(&mut self, dot: Dot<A>, now_us: u64) -> bool {
        if self.clock.contains(&dot) {
            return false;
        }
        match self.clock.place(&dot.actor) {
            Ok(at) => self.seen[at].last_us = self.seen[at].last_us.max(now_us),
            Err(at) => self.seen.insert(at, Seen::at(now_us)),
        }
        self.clock.witness(dot)
    }

    /// Merges `other` into this clock. Returns whether any count or timestamp changed. Allocates in the same cases as
    /// [`VClock::merge`].
    pub fn merge(&mut self, other: &Self) -> bool {
        let times_changed = match causality::news(self.clock.entries(), other.clock.entries()) {
            News::Actors => {
                self.seen = self.seen_by_either(other);
                true
            }
            News::None | News::Counts => self.join_seen(other),
        };
        self.clock.merge(&other.clock) || times_changed
    }

    /// Joins the times of `other`, all of whose actors are among these; returns whether that changed any.
    fn join_seen(&mut self, other: &Self) -> bool {
        let mut changed = false;
        let mut mine = self.clock.entries().iter().zip(&mut self.seen);
        for ((actor, _), theirs) in other.clock.entries().iter().zip(&other.seen) {
            if let Some((_, seen)) = mine.find(|((candidate, _), _)| candidate == actor) {
                let joined = seen.join(*theirs);
                changed |= joined != *seen;
                *seen = joined;
            }
        }
        changed
    }

    /// The times of all actors of both, in order.
    fn seen_by_either(&self, other: &Self) -> Vec<Seen> {
        let (mut mine, mut theirs) = (self.seen.iter().copied(), other.seen.iter().copied());
        causality::join(self.clock.entries(), other.clock.entries())
            .filter_map(|(_, here, there)| {
                let mine = if here > 0 { mine.next() } else { None };
                let theirs = if there > 0 { theirs.next() } else { None };
                match (mine, theirs) {
                    (Some(mine), Some(theirs)) => Some(mine.join(theirs)),
                    (mine, theirs) => mine.or(theirs),
                }
            })
            .collect()
    }

    /// Removes all events of `actor`, and returns their number. See [`VClock::retire`].
    pub fn retire<Q>(&mut self, actor: &Q) -> u64
    where
        A: Borrow<Q>,
        Q: Ord + ?Sized,
    {
        if let Ok(at) = self.clock.place(actor) {
            self.seen.remove(at);
        }
        self.clock.retire(actor)
    }

    /// Removes the least recently seen actors according to `policy` at `now_us`, and returns them.
    ///
    /// Actors are considered in order of last-seen time, and then in their own order. The policy is evaluated for each. The
    /// result is deterministic, and a second trim at the same time drops nothing.
    ///
    /// An actor last seen after `now_us` counts as young. An entry dated far ahead by a wrong or malicious clock is therefore
    /// never trimmed, and merges spread its date. If that is possible, check [`iter`](Self::iter) before merging.
    ///
    /// Trimming affects only this clock, and [can lose writes](crate#what-trimming-costs). Prefer one stable actor per node,
    /// and [`retire`](Self::retire).
    pub fn trim(&mut self, now_us: u64, policy: &TrimPolicy) -> Trimmed<A> {
        let drops =
            |dropped: usize, last_us: u64| policy.drops(self.len() - dropped, now_us.saturating_sub(last_us));
        let oldest = self.seen.iter().map(|seen| seen.last_us).min();
        if !oldest.is_some_and(|last_us| drops(0, last_us)) {
            return Trimmed::new(Vec::new());
        }
        let mut oldest_first: Vec<usize> = (0..self.len()).collect();
        oldest_first.sort_by_key(|&at| self.seen[at].last_us);
        let drops = oldest_first
            .iter()
            .enumerate()
            .take_while(|&(dropped, &at)| drops(dropped, self.seen[at].last_us))
            .count();
        let entries = self.clock.entries();
        let dropped = oldest_first[..drops]
            .iter()
            .map(|&at| TrimmedEntry {
                actor: entries[at].0.clone(),
                count: entries[at].1,
                seen: self.seen[at],
            })
            .collect();
        let mut kept = oldest_first.split_off(drops);
        kept.sort_unstable();
        self.clock = VClock::from_sorted(kept.iter().map(|&at| entries[at].clone()).collect());
        self.seen = kept.iter().map(|&at| self.seen[at]).collect();
        Trimmed::new(dropped)
    }
}

impl<A> Default for StampedVClock<A> {
    fn default() -> Self {
        Self::new()
    }
}

/// Clocks are equal if they have the same events, regardless of timestamps.
impl<A: PartialEq> PartialEq for StampedVClock<A> {
    fn eq(&self, other: &Self) -> bool {
        self.clock == other.clock
    }
}

impl<A: Eq> Eq for StampedVClock<A> {}

impl<A: Hash> Hash for StampedVClock<A> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.clock.hash(state);
    }
}

/// The causal order of [`VClock`].
impl<A: Ord> PartialOrd for StampedVClock<A> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        self.clock.partial_cmp(&other.clock)
    }
}

impl<A: fmt::Debug> fmt::Debug for StampedVClock<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter().map(|(actor, count, seen)| (actor, (count, seen)))).finish()
    }
}

/// Collects actors with their counts and times, in any order. Duplicates are merged, and zero counts are ignored.
impl<A: Ord> FromIterator<(A, u64, Seen)> for StampedVClock<A> {
    fn from_iter<I: IntoIterator<Item = (A, u64, Seen)>>(entries: I) -> Self {
        let mut entries: Vec<(A, NonZeroU64, Seen)> = entries
            .into_iter()
            .filter_map(|(actor, count, seen)| Some((actor, NonZeroU64::new(count)?, seen)))
            .collect();
        entries.sort_by(|(left, ..), (right, ..)| left.cmp(right));
        entries.dedup_by(|(actor, count, seen), kept| {
            let again = *actor == kept.0;
            if again {
                kept.1 = kept.1.max(*count);
                kept.2 = kept.2.join(*seen);
            }
            again
        });
        Self::from_sorted(entries)
    }
}

impl<A> StampedVClock<A> {
    /// A clock of entries that are sorted by actor, each actor once.
    pub(crate) fn from_sorted(entries: Vec<(A, NonZeroU64, Seen)>) -> Self {
        let seen = entries.iter().map(|(_, _, seen)| *seen).collect();
        let counts = entries.into_iter().map(|(actor, count, _)| (actor, count)).collect();
        Self { clock: VClock::from_sorted(counts), seen }
    }
}
