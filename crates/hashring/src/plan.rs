//! Dry runs of ring changes.

use alloc::vec;
use alloc::vec::Vec;

use crate::balance::{Balance, Fraction};
use crate::cells::Slot;
use crate::diff::{RangeMove, SlotMove, told};
use crate::error::RingError;
use crate::key::RingKey;
use crate::layout::Token;
use crate::members::by_id_of_both;
use crate::node::{NodeSpec, RingNode};
use crate::placement::Placement;
use crate::ring::HashRing;
use crate::slots::ZonesMet;

/// A change of a ring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op<N> {
    /// [`HashRing::insert`].
    Insert(NodeSpec<N>),
    /// [`HashRing::remove`]. Removing an unknown node has no effect.
    Remove(N),
    /// [`HashRing::set_weight`].
    SetWeight(N, u32),
}

/// The effect that some changes would have on a ring. See [`HashRing::plan`].
#[derive(Clone, Debug)]
pub struct Plan<N> {
    before: HashRing<N>,
    after: HashRing<N>,
    moves: Vec<SlotMove>,
}

/// The shares of keys that a node gains and loses.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeMove<'a, N> {
    /// The node.
    pub node: &'a N,
    /// The share of all keys that move to it.
    pub gained: Fraction,
    /// The share of all keys that move away from it.
    pub lost: Fraction,
}

impl<N: RingNode> HashRing<N> {
    /// Applies the changes in order and atomically.
    ///
    /// ```
    /// use hashring::{HashRing, NodeSpec, Op, RingError};
    ///
    /// let mut ring = HashRing::from_nodes(["ash", "birch"])?;
    /// let ops = [Op::Insert(NodeSpec::new("cedar")), Op::SetWeight("elm", 80)];
    /// assert_eq!(ring.apply(&ops), Err(RingError::UnknownNode));
    /// assert!(!ring.contains(&"cedar"));
    /// # Ok::<(), RingError>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns the error of the first change that fails. The ring is then unchanged.
    pub fn apply(&mut self, ops: &[Op<N>]) -> Result<(), RingError> {
        let mut changed = self.clone();
        for op in ops {
            match op {
                Op::Insert(spec) => {
                    changed.insert(spec.clone())?;
                }
                Op::Remove(node) => {
                    changed.remove(node);
                }
                Op::SetWeight(node, weight) => {
                    changed.set_weight(node, *weight)?;
                }
            }
        }
        *self = changed;
        Ok(())
    }

    /// Computes the effect of the changes without applying them.
    ///
    /// ```
    /// use hashring::{HashRing, NodeSpec, Op};
    ///
    /// let ring = HashRing::from_nodes(["ash", "birch", "cedar"])?;
    /// let plan = ring.plan(&[Op::Insert(NodeSpec::new("douglas"))])?;
    /// assert!(plan.moved().as_f64() < 0.35);
    /// assert!(plan.moves().all(|step| step.to == Some(&"douglas")));
    /// # Ok::<(), hashring::RingError>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns the error of the first change that fails.
    pub fn plan(&self, ops: &[Op<N>]) -> Result<Plan<N>, RingError> {
        let mut after = self.clone();
        after.apply(ops)?;
        self.plan_to(&after)
    }

    /// Computes the effect of replacing this ring by another, such as a new table of slots.
    ///
    /// # Errors
    ///
    /// Returns [`RingError::LayoutMismatch`] if the rings hash keys differently.
    pub fn plan_to(&self, after: &Self) -> Result<Plan<N>, RingError> {
        Ok(Plan { moves: self.diff_slots(after)?, before: self.clone(), after: after.clone() })
    }
}

impl<N: RingNode> Plan<N> {
    /// Returns the ring before the changes.
    pub fn before(&self) -> &HashRing<N> {
        &self.before
    }

    /// Returns the ring after the changes.
    pub fn after(&self) -> &HashRing<N> {
        &self.after
    }

    /// Returns the ranges that change owner, like [`HashRing::diff`].
    pub fn moves(&self) -> impl ExactSizeIterator<Item = RangeMove<'_, N>> {
        told(&self.before, &self.after, self.moves.iter().copied())
    }

    /// The share of all keys that move.
    pub fn moved(&self) -> Fraction {
        Fraction::of_tokens(self.moves.iter().map(|(range, _)| range.share().tokens()).sum())
    }

    /// Returns the gains and losses of each affected node, in id order.
    pub fn moves_by_node(&self) -> Vec<NodeMove<'_, N>> {
        let (mut gained, mut lost) = (vec![0; self.after.len()], vec![0; self.before.len()]);
        for (range, (from, to)) in &self.moves {
            for (of, slot) in [(&mut lost, from), (&mut gained, to)] {
                if let Some(sum) = of.get_mut(*slot as usize) {
                    *sum += range.share().tokens();
                }
            }
        }
        let (before, after) = (&self.before.inner.members, &self.after.inner.members);
        let of_node = |(old, new): (Option<Slot>, Option<Slot>)| {
            let tokens = |of: &[u128], slot: Option<Slot>| slot.map_or(0, |slot| of[slot as usize]);
            let (gained, lost) = (tokens(&gained, new), tokens(&lost, old));
            let node = new.and_then(|slot| after.node(slot)).or_else(|| before.node(old?))?;
            let step =
                NodeMove { node, gained: Fraction::of_tokens(gained), lost: Fraction::of_tokens(lost) };
            (gained + lost > 0).then_some(step)
        };
        by_id_of_both(before, after).filter_map(of_node).collect()
    }

    /// The balance before and after. Each takes one pass over the ring's points.
    pub fn balance(&self) -> (Option<Balance>, Option<Balance>) {
        let before = self.before.tokens_by_slot();
        let (mut after, mut new_slots) = (vec![0_u128; self.after.len()], vec![None; before.len()]);
        for (old, new) in by_id_of_both(&self.before.inner.members, &self.after.inner.members) {
            if let (Some(old), Some(new)) = (old, new) {
                after[new as usize] = before[old as usize];
                new_slots[old as usize] = Some(new);
            }
        }
        for (range, (from, to)) in &self.moves {
            let (tokens, kept) = (range.share().tokens(), new_slots.get(*from as usize).copied().flatten());
            if let Some(slot) = kept {
                after[slot as usize] -= tokens;
            }
            if let Some(owned) = after.get_mut(*to as usize) {
                *owned += tokens;
            }
        }
        (Balance::of(&self.before, &before), Balance::of(&self.after, &after))
    }

    /// The share of all keys whose replicas are in fewer zones than there are replicas, before and after. It computes a
    /// placement for every point of both rings.
    ///
    /// # Errors
    ///
    /// See [`HashRing::replica_set`], which may fail for either ring.
    pub fn sharing_zones(&self, placement: &Placement) -> Result<(Fraction, Fraction), RingError> {
        Ok((self.before.sharing_zones(placement)?, self.after.sharing_zones(placement)?))
    }

    /// Returns both rings, for use during rebalancing.
    pub fn transition(self) -> Transition<N> {
        Transition { before: self.before, after: self.after }
    }
}

impl<N: RingNode> HashRing<N> {
    /// The share of all keys two of whose replicas are in one zone.
    fn sharing_zones(&self, placement: &Placement) -> Result<Fraction, RingError> {
        self.inner.check_placement(placement)?;
        let (points, members) = (&self.inner.points, &self.inner.members);
        let shares_zone = |&ix: &usize| {
            let slots = self.replica_slots(points.range(ix).through(), placement);
            let mut met = ZonesMet::new();
            slots.as_slice().iter().any(|&slot| !met.insert(members.zone(slot)))
        };
        let tokens = (0..points.len()).filter(shares_zone).map(|ix| points.gap(ix)).sum();
        Ok(Fraction::of_tokens(tokens))
    }
}

/// The old and the new ring during rebalancing.
///
/// While keys move, read from the old owner and fall back to the new owner, or query both. Write to both. When all
/// moves are done, [`finish`](Self::finish) returns the new ring.
///
/// ```
/// use hashring::{HashRing, Op, Owners};
///
/// let mut ring = HashRing::from_nodes(["ash", "birch", "cedar"])?;
/// let transition = ring.plan(&[Op::Remove("cedar")])?.transition();
/// match transition.owners(b"user:42") {
///     Owners::Settled(owner) => println!("{owner} keeps it"),
///     Owners::Moving { from, to } => println!("it is on its way from {from:?} to {to:?}"),
///     Owners::Nobody => unreachable!("there are nodes before and after"),
/// }
/// ring = transition.finish();
/// assert_eq!(ring.len(), 2);
/// # Ok::<(), hashring::RingError>(())
/// ```
#[derive(Clone, Debug)]
pub struct Transition<N> {
    before: HashRing<N>,
    after: HashRing<N>,
}

/// The owners of a key during a [`Transition`].
#[derive(Debug, PartialEq, Eq)]
pub enum Owners<'a, N> {
    /// No node has points, before or after.
    Nobody,
    /// The key stays where it is.
    Settled(&'a N),
    /// The key moves.
    Moving {
        /// Its owner before; `None` when no node had points.
        from: Option<&'a N>,
        /// Its owner after; `None` when no node has points.
        to: Option<&'a N>,
    },
}

impl<N: RingNode> Transition<N> {
    /// Creates a transition between two rings.
    ///
    /// # Errors
    ///
    /// Returns [`RingError::LayoutMismatch`] if the rings hash keys differently.
    pub fn new(before: HashRing<N>, after: HashRing<N>) -> Result<Self, RingError> {
        if before.same_tokens(&after) {
            Ok(Transition { before, after })
        } else {
            Err(RingError::LayoutMismatch)
        }
    }

    /// Returns a key's old and new owners.
    pub fn owners(&self, key: impl RingKey) -> Owners<'_, N> {
        self.owners_at(self.before.token(key))
    }

    /// Returns a token's old and new owners.
    pub fn owners_at(&self, token: Token) -> Owners<'_, N> {
        match (self.before.owner_at(token), self.after.owner_at(token)) {
            (None, None) => Owners::Nobody,
            (Some(from), Some(to)) if from.ring_id().as_ref() == to.ring_id().as_ref() => Owners::Settled(to),
            (from, to) => Owners::Moving { from, to },
        }
    }

    /// Returns the old ring.
    pub fn before(&self) -> &HashRing<N> {
        &self.before
    }

    /// Returns the new ring.
    pub fn after(&self) -> &HashRing<N> {
        &self.after
    }

    /// Ends the transition, and returns the new ring.
    pub fn finish(self) -> HashRing<N> {
        self.after
    }
}
