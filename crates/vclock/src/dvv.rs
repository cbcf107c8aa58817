//! The dotted version vector set: the values of one key, with their causality.

use alloc::vec::Vec;
use core::fmt;
use core::iter::Peekable;
use core::slice;

use crate::causality::Walk;
use crate::{CounterOverflow, Dot, VClock};

/// A dotted version vector set: the current values of one replicated key, each tagged with the event that wrote it.
///
/// A write carries the context that its writer read, and replaces exactly those values. Concurrent writes become *siblings*,
/// which a later write or [`reconcile`](Self::reconcile) resolves. Replicas exchange whole sets and [`sync`](Self::sync) them,
/// repeatedly and in any order.
///
/// Each dot must identify one write across all sets that share its actor. [`write`](Self::write) counts within this set.
/// [`write_at`](Self::write_at) takes a dot from a counter that many sets may share, which leaves gaps in each. An actor's dots
/// must reach a set in ascending order, because the context treats a dot as covering all lower ones.
///
/// A write looks up every sibling in its context, and shifts those with a higher dot. [`sync`](Self::sync) and
/// [`from_parts`](Self::from_parts) are much cheaper for many values.
///
/// After Preguiça, Baquero, Almeida, Fonte and Gonçalves, *Dotted Version Vectors: Logical Clocks for
/// Optimistic Replication* (2010), and Almeida and others, *Scalable and Accurate Causality Tracking for
/// Eventually Consistent Stores* (2014).
///
/// ```
/// use vclock::DvvSet;
///
/// let mut cart = DvvSet::new();
/// cart.write(&cart.context().clone(), "apples", "node-1")?;
/// let read = cart.context().clone(); // two clients read here, then both write
/// cart.write(&read, "apples, pears", "node-1")?;
/// cart.write(&read, "apples, bread", "node-1")?;
/// assert_eq!(cart.values().len(), 2);
///
/// cart.write(&cart.context().clone(), "apples, pears, bread", "node-1")?;
/// assert_eq!(cart.values().collect::<Vec<_>>(), [&"apples, pears, bread"]);
/// # Ok::<(), vclock::WriteError<&str>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DvvSet<A, V> {
    /// Covers the dot of every sibling.
    context: VClock<A>,
    /// Sorted by dot, each dot once.
    siblings: Vec<(Dot<A>, V)>,
}

impl<A, V> DvvSet<A, V> {
    /// Creates an empty set.
    pub const fn new() -> Self {
        Self { context: VClock::new(), siblings: Vec::new() }
    }

    /// Returns the set's causal context. A reader keeps it and passes it to its next write.
    pub fn context(&self) -> &VClock<A> {
        &self.context
    }

    /// The values that no write has replaced, in the order of their dots.
    pub fn values(&self) -> Values<'_, A, V> {
        Values(self.siblings.iter())
    }

    /// The values that no write has replaced, with the events that wrote them, in order.
    pub fn siblings(&self) -> impl ExactSizeIterator<Item = (&Dot<A>, &V)> {
        self.siblings.iter().map(|(dot, value)| (dot, value))
    }

    /// Returns whether the set has no value, which means that it was never written.
    pub fn is_empty(&self) -> bool {
        self.siblings.is_empty()
    }

    /// Parts that are already as [`from_parts`](Self::from_parts) would put them.
    pub(crate) fn from_canonical(context: VClock<A>, siblings: Vec<(Dot<A>, V)>) -> Self {
        Self { context, siblings }
    }

    #[cfg(feature = "serde")]
    pub(crate) fn sorted_siblings(&self) -> &[(Dot<A>, V)] {
        &self.siblings
    }

    /// The context and the siblings, as [`from_parts`](Self::from_parts) takes them.
    pub fn into_parts(self) -> (VClock<A>, Vec<(Dot<A>, V)>) {
        (self.context, self.siblings)
    }
}

impl<A: Ord, V> DvvSet<A, V> {
    /// Reassembles a set from its context and its siblings, in any order.
    ///
    /// # Errors
    /// Fails if two siblings have the same dot, or the context does not cover a sibling's dot.
    pub fn from_parts(
        context: VClock<A>,
        siblings: impl IntoIterator<Item = (Dot<A>, V)>,
    ) -> Result<Self, PartsError<A>>
    where
        A: Clone,
    {
        let mut siblings: Vec<_> = siblings.into_iter().collect();
        siblings.sort_by(|(left, _), (right, _)| left.cmp(right));
        if let Some(pair) = siblings.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            return Err(PartsError::Duplicate(pair[0].0.clone()));
        }
        match siblings.iter().find(|(dot, _)| !context.contains(dot)) {
            Some((dot, _)) => Err(PartsError::Uncovered(dot.clone())),
            None => Ok(Self { context, siblings }),
        }
    }

    /// Returns whether the context covers the event. The event wrote a sibling, wrote a replaced value, or, with a shared
    /// counter, wrote to another set.
    pub fn contains(&self, dot: &Dot<A>) -> bool {
        self.context.contains(dot)
    }

    /// The value the event wrote, unless it was replaced.
    pub fn get(&self, dot: &Dot<A>) -> Option<&V> {
        let at = self.position(dot).ok()?;
        Some(&self.siblings[at].1)
    }

    /// Returns the greatest sibling by `order`, for last-writer-wins reads. The greatest dot breaks ties.
    ///
    /// The other siblings stay until a write replaces them. If replicas dropped siblings by different orders, they could lose
    /// all values.
    pub fn lww_by(&self, mut order: impl FnMut(&V, &V) -> core::cmp::Ordering) -> Option<(&Dot<A>, &V)> {
        // `max_by` keeps the last of equals, and siblings are sorted by dot.
        self.siblings().max_by(|(_, left), (_, right)| order(left, right))
    }

    fn position(&self, dot: &Dot<A>) -> Result<usize, usize> {
        self.siblings.binary_search_by(|(candidate, _)| candidate.cmp(dot))
    }
}

impl<A: Ord + Clone, V> DvvSet<A, V> {
    /// Returns the next event of `actor`, assuming that it has a separate counter for this set.
    ///
    /// # Errors
    /// Fails if the actor's count in the context is `u64::MAX`.
    pub fn next_dot(&self, actor: A) -> Result<Dot<A>, CounterOverflow> {
        self.context.next_dot(actor)
    }

    /// Removes an actor that will never write again from the context, unless it wrote a current sibling. Returns whether it was
    /// removed.
    ///
    /// No value is lost, but a stale copy of the set can resurrect a replaced value of `actor` as a sibling. Wait until no
    /// replica and no message in flight has such a value. After that, a [`sync`](Self::sync) with a replica that has not
    /// retired the actor restores only the entry. If `actor` writes again, its dots start at 1, and replicas that still have
    /// its entry discard these writes as already replaced.
    ///
    /// ```
    /// use vclock::{DvvSet, VClock};
    ///
    /// let mut here = DvvSet::new();
    /// here.write(&VClock::new(), "old", "gone")?;
    /// let unaware = here.clone();
    /// here.write(&here.context().clone(), "new", "ash")?;
    /// assert!(here.retire(&"gone")); // too early: `unaware` still holds "old"
    /// here.sync(&unaware).expect("no dot is used twice");
    /// assert_eq!(here.values().collect::<Vec<_>>(), [&"new", &"old"]);
    /// # Ok::<(), vclock::WriteError<&str>>(())
    /// ```
    pub fn retire(&mut self, actor: &A) -> bool {
        self.siblings.iter().all(|(dot, _)| dot.actor != *actor) && self.context.retire(actor) > 0
    }
}

impl<A: Ord + Clone, V: PartialEq> DvvSet<A, V> {
    /// Writes `value` as the event `dot`, replacing the siblings that `ctx` covers. Returns `false` and changes nothing if the
    /// set already has this write.
    ///
    /// # Errors
    /// Fails if the set or `ctx` already covers `dot` ([`WriteError::Covered`]), or a sibling has that dot and a different
    /// value ([`WriteError::Reused`]). The set is unchanged.
    pub fn write_at(&mut self, ctx: &VClock<A>, value: V, dot: Dot<A>) -> Result<bool, WriteError<A>> {
        match self.get(&dot) {
            Some(written) if *written == value => return Ok(false),
            Some(_) => return Err(WriteError::Reused(DotReused { dot })),
            None => {}
        }
        if self.context.contains(&dot) || ctx.contains(&dot) {
            return Err(WriteError::Covered(dot));
        }
        self.siblings.retain(|(sibling, _)| !ctx.contains(sibling));
        self.context.merge(ctx);
        self.context.witness(dot.clone());
        let at = self.position(&dot).unwrap_or_else(|at| at);
        self.siblings.insert(at, (dot, value));
        Ok(true)
    }

    /// Writes `value` as the next event of `actor`, replacing the siblings that `ctx` covers. Returns that event.
    ///
    /// # Errors
    /// Fails if the actor's counter is at its maximum ([`WriteError::Overflow`]). The set is unchanged.
    pub fn write(&mut self, ctx: &VClock<A>, value: V, actor: A) -> Result<Dot<A>, WriteError<A>> {
        let seen = self.context.get(&actor).max(ctx.get(&actor));
        let dot = Dot::after(seen, actor).map_err(WriteError::Overflow)?;
        self.write_at(ctx, value, dot.clone())?;
        Ok(dot)
    }

    /// Replaces all siblings with the result of `resolve`, written as the event `dot`. Returns `false` and changes nothing if
    /// there are fewer than two.
    ///
    /// # Errors
    /// Fails if the set already covers `dot`, even as a sibling's dot ([`WriteError::Covered`]). The set is unchanged, and
    /// `resolve` is not called.
    pub fn reconcile(
        &mut self,
        dot: Dot<A>,
        resolve: impl FnOnce(Values<'_, A, V>) -> V,
    ) -> Result<bool, WriteError<A>> {
        if self.siblings.len() < 2 {
            return Ok(false);
        }
        if self.context.contains(&dot) {
            return Err(WriteError::Covered(dot));
        }
        let value = resolve(self.values());
        self.write_at(&self.context.clone(), value, dot)
    }

    /// Merges another replica of the same key. A value stays if both sides have it, or if the side without it has not seen it.
    /// Returns whether the set changed.
    ///
    /// The cost is linear in the siblings and contexts of both sides.
    ///
    /// Values with the same dot are compared by `==`. The module `json` keeps numbers exact through JavaScript. Use
    /// [`sync_by`](Self::sync_by) if your transport changes values, or if they can contain NaN, which `==` cannot compare.
    ///
    /// # Errors
    /// Fails if one event wrote two different values, which means that an actor is not unique. The set is unchanged.
    pub fn sync(&mut self, other: &Self) -> Result<bool, DotReused<A>>
    where
        V: Clone,
    {
        self.sync_by(other, V::eq)
    }
}

impl<A: Ord + Clone, V: Clone> DvvSet<A, V> {
    /// Like [`sync`](Self::sync), but `same` decides whether two values with one dot are copies of one write. This set keeps
    /// its own copy, which is the first argument. Replicas converge up to the differences that `same` ignores.
    ///
    /// ```
    /// use vclock::{DvvSet, VClock};
    ///
    /// let mut here = DvvSet::new();
    /// let dot = here.write(&VClock::new(), 0.1 + 0.2, "ash")?;
    /// let mut rounded = DvvSet::from_parts(here.context().clone(), [(dot, 0.3)])?;
    /// rounded.write(&VClock::new(), 12.0, "birch")?;
    ///
    /// here.sync_by(&rounded, |mine, theirs| f64::abs(mine - theirs) < 1e-9)?;
    /// assert_eq!(here.values().len(), 2);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Fails if `same` returns `false`. The set is unchanged.
    pub fn sync_by(
        &mut self,
        other: &Self,
        mut same: impl FnMut(&V, &V) -> bool,
    ) -> Result<bool, DotReused<A>> {
        let mut mine = self.siblings.iter().peekable();
        let differs =
            |(dot, value): &(&Dot<A>, &V)| seek(&mut mine, dot).is_some_and(|own| !same(own, value));
        if let Some((dot, _)) = other.siblings().find(differs) {
            return Err(DotReused { dot: dot.clone() });
        }
        let mut seen = Walk::new(self.context.entries());
        let unseen = other.siblings.iter().filter(|(dot, _)| !seen.contains(dot));
        let unseen: Vec<(Dot<A>, V)> = unseen.cloned().collect();
        let before = self.siblings.len();
        let (mut theirs, mut seen) = (other.siblings.iter().peekable(), Walk::new(other.context.entries()));
        self.siblings.retain(|(dot, _)| seek(&mut theirs, dot).is_some() || !seen.contains(dot));
        let mut changed = self.siblings.len() < before;
        if !unseen.is_empty() {
            changed = true;
            self.siblings.extend(unseen);
            // A stable sort detects the two sorted runs, and merges them in one pass.
            self.siblings.sort_by(|(left, _), (right, _)| left.cmp(right));
        }
        changed |= self.context.merge(&other.context);
        Ok(changed)
    }
}

/// Advances to `dot` and returns its value. Dots must be requested in ascending order.
fn seek<'a, A: Ord, V>(siblings: &mut Peekable<slice::Iter<'a, (Dot<A>, V)>>, dot: &Dot<A>) -> Option<&'a V> {
    while siblings.next_if(|(candidate, _)| candidate < dot).is_some() {}
    siblings.next_if(|(candidate, _)| candidate == dot).map(|(_, value)| value)
}

impl<A, V> Default for DvvSet<A, V> {
    fn default() -> Self {
        Self::new()
    }
}

/// The values of a [`DvvSet`] in the order of their dots. From [`DvvSet::values`].
#[derive(Debug)]
pub struct Values<'a, A, V>(slice::Iter<'a, (Dot<A>, V)>);

impl<A, V> Clone for Values<'_, A, V> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<'a, A, V> Iterator for Values<'a, A, V> {
    type Item = &'a V;

    fn next(&mut self) -> Option<&'a V> {
        self.0.next().map(|(_, value)| value)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.0.size_hint()
    }
}

impl<A, V> ExactSizeIterator for Values<'_, A, V> {}

/// Two different values under one dot: two writers use one actor, or a writer's counter was rolled back. Nothing was
/// changed.
///
/// To recover without losing a value, write each value of the rejected set into this one, with an empty context and an actor
/// that is not affected. Then replace the rejected set with the result, and give its writer a new actor.
///
/// If the values differ only because a transport has rounded one, use [`DvvSet::sync_by`] or the module `json`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DotReused<A> {
    /// The duplicated event.
    pub dot: Dot<A>,
}

impl<A: fmt::Debug> fmt::Display for DotReused<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Dot { actor, counter } = &self.dot;
        write!(f, "event {counter} of {actor:?} wrote two different values; nothing was changed")
    }
}

impl<A: fmt::Debug> core::error::Error for DotReused<A> {}

/// The reason why a [`DvvSet`] rejected a write. The set is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WriteError<A> {
    /// The set or the writer's context already covers the event. Either its value was replaced, or it arrived after a later
    /// event of its actor.
    Covered(Dot<A>),
    /// The event already wrote a different value.
    Reused(DotReused<A>),
    /// The actor's counter is at its maximum.
    Overflow(CounterOverflow),
}

impl<A: fmt::Debug> fmt::Display for WriteError<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Covered(Dot { actor, counter }) => {
                write!(f, "event {counter} of {actor:?} is already in the past; nothing was changed")
            }
            Self::Reused(_) => f.write_str("the event was already used; nothing was changed"),
            Self::Overflow(_) => f.write_str("the actor cannot write any more; nothing was changed"),
        }
    }
}

impl<A: fmt::Debug + 'static> core::error::Error for WriteError<A> {
    fn source(&self) -> Option<&(dyn core::error::Error + 'static)> {
        match self {
            Self::Covered(_) => None,
            Self::Reused(reused) => Some(reused),
            Self::Overflow(overflow) => Some(overflow),
        }
    }
}

/// The reason why a context and siblings do not form a [`DvvSet`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PartsError<A> {
    /// Two siblings have this dot.
    Duplicate(Dot<A>),
    /// A sibling has this dot, and the context has not seen it.
    Uncovered(Dot<A>),
}

impl<A: fmt::Debug> fmt::Display for PartsError<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Duplicate(Dot { actor, counter }) => {
                write!(f, "two siblings have event {counter} of {actor:?}")
            }
            Self::Uncovered(Dot { actor, counter }) => {
                write!(f, "a sibling has event {counter} of {actor:?}, which the context has not seen")
            }
        }
    }
}

impl<A: fmt::Debug> core::error::Error for PartsError<A> {}
