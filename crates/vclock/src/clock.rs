//! The vector clock.

use alloc::borrow::ToOwned;
use alloc::format;
use alloc::vec::Vec;
use core::borrow::Borrow;
use core::cmp::Ordering;
use core::fmt;
use core::hash::{Hash, Hasher};
use core::num::NonZeroU64;
use core::slice;

use crate::causality;
use crate::entries::{self, Entries, Entry};
use crate::{Causality, CounterOverflow, Dot, DotRange};

/// A vector clock: the number of events seen from each actor.
///
/// A count of `n` represents the actor's events 1 to `n`. An unknown actor counts 0 and uses no memory. Two clocks are equal
/// exactly when they represent the same events. Equal clocks have the same hash and encoding, regardless of how they were
/// built.
///
/// Clocks are partially ordered, so they implement [`PartialOrd`] but not `Ord`. [`compare`](Self::compare) distinguishes the
/// four outcomes, and [`total_cmp`](Self::total_cmp) sorts a history. `A` identifies an actor: a writer that never reuses a count.
///
/// Counts are not validated. An untrusted clock may claim `u64::MAX` events of an actor, and after merging it you can never
/// [increment](Self::increment) that actor again. As a defence, a node can reject any clock that has more of the node's own
/// events than the node has made.
///
/// ```
/// use vclock::{Causality, VClock};
///
/// let mut here = VClock::new();
/// here.increment("a")?;
/// let mut there = here.clone();
/// here.increment("a")?;
/// there.increment("b")?;
/// assert_eq!(here.compare(&there), Causality::Concurrent);
///
/// here.merge(&there);
/// assert!(here.dominates(&there));
/// # Ok::<(), vclock::CounterOverflow>(())
/// ```
///
/// Cloning copies up to four actors. Larger clocks are copy-on-write. Inserting an actor shifts those after it, so collect or
/// [merge](Self::merge) many actors instead of inserting them in descending order. Prefer `Arc<str>` for names: the first
/// change after a clone copies the actors, and fifty `String`s take over a microsecond.
#[derive(Clone)]
pub struct VClock<A> {
    entries: Entries<A>,
}

impl<A> VClock<A> {
    /// Creates an empty clock.
    pub const fn new() -> Self {
        Self { entries: Entries::Zero }
    }

    /// Returns the number of actors.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether the clock has no events.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Iterates over the actors in order, with their nonzero counts.
    pub fn iter(&self) -> Iter<'_, A> {
        Iter(self.entries.iter())
    }

    /// A clock of entries that are sorted by actor, each actor once.
    pub(crate) fn from_sorted(entries: Vec<Entry<A>>) -> Self {
        Self { entries: Entries::from_sorted(entries) }
    }

    /// The index of the entry for `actor`, or its insertion point.
    pub(crate) fn place<Q>(&self, actor: &Q) -> Result<usize, usize>
    where
        A: Borrow<Q> + Ord,
        Q: Ord + ?Sized,
    {
        entries::place(&self.entries, actor)
    }

    pub(crate) fn entries(&self) -> &[Entry<A>] {
        &self.entries
    }
}

impl<A: Ord> VClock<A> {
    /// Returns the number of events seen from `actor`, or 0 for an unknown actor.
    pub fn get<Q>(&self, actor: &Q) -> u64
    where
        A: Borrow<Q>,
        Q: Ord + ?Sized,
    {
        entries::place(&self.entries, actor).map_or(0, |at| self.entries[at].1.get())
    }

    /// Returns whether the clock has seen the event.
    pub fn contains(&self, dot: &Dot<A>) -> bool {
        self.get(&dot.actor) >= dot.counter()
    }

    /// Returns the causal relation of this clock to `other`.
    ///
    /// Trimmed and retired actors are not considered. See [`retire`](Self::retire).
    pub fn compare(&self, other: &Self) -> Causality {
        if self.entries.agree(&other.entries, |mine, theirs| mine == theirs) {
            return Causality::Equal;
        }
        causality::compare(&self.entries, &other.entries)
    }

    /// A total order that extends the causal one, for listing a history: a clock comes after every clock that it dominates.
    ///
    /// Clocks with fewer events come first. Among those with equally many, the one with more events of the first actor that differs does.
    /// Only equal clocks compare as equal, so all nodes list concurrent clocks alike. That order says nothing about time.
    ///
    /// ```
    /// use vclock::VClock;
    ///
    /// let mut history = [
    ///     VClock::from_iter([("ash", 2), ("birch", 1)]),
    ///     VClock::from_iter([("ash", 1), ("birch", 1)]),
    ///     VClock::from_iter([("ash", 2)]),
    ///     VClock::from_iter([("ash", 1)]),
    /// ];
    /// history.sort_by(VClock::total_cmp);
    /// let listed = history.map(|clock| clock.to_string());
    /// assert_eq!(listed, ["{ash: 1}", "{ash: 2}", "{ash: 1, birch: 1}", "{ash: 2, birch: 1}"]);
    /// ```
    pub fn total_cmp(&self, other: &Self) -> Ordering {
        let events = |clock: &Self| clock.iter().map(|(_, count)| u128::from(count)).sum::<u128>();
        events(self).cmp(&events(other)).then_with(|| {
            let mut counts = causality::join(&self.entries, &other.entries);
            counts
                .find(|(_, here, there)| here != there)
                .map_or(Ordering::Equal, |(_, here, there)| there.cmp(&here))
        })
    }

    /// Returns whether this clock has seen every event of `other`. A clock descends from itself.
    pub fn descends(&self, other: &Self) -> bool {
        self.entries.agree(&other.entries, |mine, theirs| mine.0 == theirs.0 && mine.1 >= theirs.1)
            || causality::includes(&self.entries, &other.entries)
    }

    /// Returns whether this clock has seen every event of `other`, and at least one more.
    pub fn dominates(&self, other: &Self) -> bool {
        self.compare(other) == Causality::After
    }

    /// Returns whether each clock has seen an event that the other has not.
    pub fn is_concurrent(&self, other: &Self) -> bool {
        self.compare(other) == Causality::Concurrent
    }
}

impl<A: Ord + Clone> VClock<A> {
    /// Counts one more event of `actor`, and returns that event.
    ///
    /// # Errors
    /// Fails if the count is `u64::MAX`. The clock is unchanged.
    #[inline]
    pub fn increment(&mut self, actor: A) -> Result<Dot<A>, CounterOverflow> {
        let counter = match self.entries.count_mut(&actor) {
            Ok(count) => raised(count)?,
            Err(at) => {
                self.entries.insert(at, (actor.clone(), NonZeroU64::MIN));
                NonZeroU64::MIN
            }
        };
        Ok(Dot { actor, counter })
    }

    /// Like [`increment`](Self::increment), but clones the actor only if it is new, and returns only the counter.
    ///
    /// # Errors
    /// Fails if the count is `u64::MAX`. The clock is unchanged.
    #[inline]
    pub fn increment_ref<Q>(&mut self, actor: &Q) -> Result<NonZeroU64, CounterOverflow>
    where
        A: Borrow<Q>,
        Q: Ord + ToOwned<Owned = A> + ?Sized,
    {
        match self.entries.count_mut(actor) {
            Ok(count) => raised(count),
            Err(at) => {
                self.entries.insert(at, (actor.to_owned(), NonZeroU64::MIN));
                Ok(NonZeroU64::MIN)
            }
        }
    }

    /// The event that [`increment`](Self::increment) would count, without counting it.
    ///
    /// # Errors
    /// Fails if the count is `u64::MAX`.
    pub fn next_dot(&self, actor: A) -> Result<Dot<A>, CounterOverflow> {
        Dot::after(self.get(&actor), actor)
    }

    /// Counts `dot` and all earlier events of its actor as seen. Returns whether any of them was new.
    pub fn witness(&mut self, dot: Dot<A>) -> bool {
        match self.place(&dot.actor) {
            Ok(at) => {
                let new = self.entries[at].1 < dot.counter;
                if new {
                    self.entries.make_mut()[at].1 = dot.counter;
                }
                new
            }
            Err(at) => {
                self.entries.insert(at, (dot.actor, dot.counter));
                true
            }
        }
    }

    /// Merges `other` into this clock, giving their least upper bound. Returns whether the clock changed. Allocates only if it
    /// adds actors, or changes entries that are shared with a clone.
    pub fn merge(&mut self, other: &Self) -> bool {
        self.entries.merge(&other.entries)
    }

    /// Removes all events of `actor`, and returns their number.
    ///
    /// First let every clock see the actor's last event, including clocks in flight and those held by readers. Then retire the
    /// actor everywhere, after which the clocks compare as before. Retiring earlier permanently hides conflicts with the unseen
    /// events. During the transition, a retired clock that was later than another appears concurrent, and an equal one appears
    /// earlier. Merging with a clock that still has the entry restores it. If the actor writes again, it counts from 1, and
    /// clocks that still have its entry treat these events as already seen.
    ///
    /// ```
    /// use vclock::{Causality, VClock};
    ///
    /// let mut here: VClock<&str> = [("ash", 4), ("gone", 7)].into_iter().collect();
    /// let mut there = here.clone();
    /// here.increment("ash")?;
    /// assert_eq!(here.retire("gone"), 7);
    /// assert_eq!(here.compare(&there), Causality::Concurrent); // until it is retired there as well
    /// there.retire("gone");
    /// assert_eq!(here.compare(&there), Causality::After);
    /// # Ok::<(), vclock::CounterOverflow>(())
    /// ```
    pub fn retire<Q>(&mut self, actor: &Q) -> u64
    where
        A: Borrow<Q>,
        Q: Ord + ?Sized,
    {
        entries::place(&self.entries, actor).map_or(0, |at| self.entries.remove(at).1.get())
    }

    /// Returns the events that both clocks have seen, which is their greatest lower bound.
    #[must_use]
    pub fn meet(&self, other: &Self) -> Self {
        let entries = causality::join(&self.entries, &other.entries)
            .filter_map(|(actor, left, right)| Some((actor.clone(), NonZeroU64::new(left.min(right))?)))
            .collect();
        Self { entries: Entries::from_sorted(entries) }
    }

    /// Returns the events that this clock has seen and `other` has not: at most one range per actor, in actor order.
    pub fn missing_from<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = DotRange<A>> + 'a {
        causality::join(&self.entries, &other.entries).filter_map(|(actor, here, there)| {
            (here > there).then(|| DotRange::new(actor.clone(), there.saturating_add(1), here))?
        })
    }
}

#[inline]
fn raised(count: &mut NonZeroU64) -> Result<NonZeroU64, CounterOverflow> {
    *count = count.checked_add(1).ok_or(CounterOverflow)?;
    Ok(*count)
}

impl<A> Default for VClock<A> {
    fn default() -> Self {
        Self::new()
    }
}

impl<A: PartialEq> PartialEq for VClock<A> {
    fn eq(&self, other: &Self) -> bool {
        self.entries.agree(&other.entries, |mine, theirs| mine == theirs) || *self.entries == *other.entries
    }
}

impl<A: Eq> Eq for VClock<A> {}

impl<A: Hash> Hash for VClock<A> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.entries.hash(state);
    }
}

impl<A: fmt::Debug> fmt::Debug for VClock<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

/// The actors in order, with their counts: `{ash: 2, birch: 1}`. It is for people. To read a clock back, use its [token](VClock::to_token).
impl<A: fmt::Display> fmt::Display for VClock<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries: Vec<_> = self.iter().map(|(actor, count)| format!("{actor}: {count}")).collect();
        f.pad(&format!("{{{}}}", entries.join(", ")))
    }
}

/// The causal order. Less means happened before, and `None` means concurrent.
impl<A: Ord> PartialOrd for VClock<A> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        self.compare(other).ordering()
    }
}

/// Collects counts in any order. For a duplicate actor the higher count wins. Zero counts are ignored.
impl<A: Ord> FromIterator<(A, u64)> for VClock<A> {
    fn from_iter<I: IntoIterator<Item = (A, u64)>>(counts: I) -> Self {
        counts.into_iter().filter_map(|(actor, count)| Dot::new(actor, count)).collect()
    }
}

/// The least clock that has seen all of the events.
impl<A: Ord> FromIterator<Dot<A>> for VClock<A> {
    fn from_iter<I: IntoIterator<Item = Dot<A>>>(dots: I) -> Self {
        let mut entries: Vec<Entry<A>> = dots.into_iter().map(|dot| (dot.actor, dot.counter)).collect();
        entries.sort_unstable();
        entries.dedup_by(|next, kept| {
            let again = next.0 == kept.0;
            if again {
                kept.1 = next.1;
            }
            again
        });
        Self::from_sorted(entries)
    }
}

impl<'a, A> IntoIterator for &'a VClock<A> {
    type Item = (&'a A, u64);
    type IntoIter = Iter<'a, A>;

    fn into_iter(self) -> Iter<'a, A> {
        self.iter()
    }
}

/// The actors of a [`VClock`] in order, with their counts. From [`VClock::iter`].
#[derive(Clone, Debug)]
pub struct Iter<'a, A>(slice::Iter<'a, Entry<A>>);

impl<'a, A> Iterator for Iter<'a, A> {
    type Item = (&'a A, u64);

    fn next(&mut self) -> Option<Self::Item> {
        self.0.next().map(|(actor, count)| (actor, count.get()))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.0.size_hint()
    }
}

impl<A> ExactSizeIterator for Iter<'_, A> {}
