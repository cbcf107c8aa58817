//! Set operations on rings: union, intersection and three-way merge.

use alloc::vec::Vec;
use core::fmt;

use crate::error::RingError;
use crate::members::{Member, by_id_of_both};
use crate::node::{NodeSpec, RingNode, Zone};
use crate::ring::HashRing;

/// The reason why two rings cannot be combined. Both are unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CombineError<N> {
    /// Both rings have a node with the same id but different payloads. Use a `_with` method to choose between them.
    Conflict {
        /// The node in this ring.
        ours: N,
        /// The node in the other ring.
        theirs: N,
    },
    /// The rings have different seeds or units of weights, are not of layout V1, or together they would be over a limit.
    Ring(RingError),
}

impl<N> fmt::Display for CombineError<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            CombineError::Conflict { .. } => {
                "both rings have a node with the same id and a different payload"
            }
            CombineError::Ring(_) => "the rings cannot be combined",
        })
    }
}

impl<N: fmt::Debug> core::error::Error for CombineError<N> {
    fn source(&self) -> Option<&(dyn core::error::Error + 'static)> {
        match self {
            CombineError::Ring(error) => Some(error),
            CombineError::Conflict { .. } => None,
        }
    }
}

impl<N> From<RingError> for CombineError<N> {
    fn from(error: RingError) -> Self {
        CombineError::Ring(error)
    }
}

impl<N: RingNode> HashRing<N> {
    /// Returns a ring with the members of both. A common member gets the larger weight, and the zone with the greater name. Any
    /// zone is greater than none. The operation is associative, commutative and idempotent.
    ///
    /// A union restores a node that was removed from only one ring. To combine changes, use [merge](Self::merge).
    ///
    /// # Errors
    ///
    /// Returns [`CombineError::Conflict`] if the payloads of an id differ, and otherwise the errors of
    /// [`union_with`](Self::union_with).
    pub fn union(&self, other: &Self) -> Result<Self, CombineError<N>>
    where
        N: PartialEq,
    {
        self.combine(other, Kind::Union, only_equal)
    }

    /// A union in which `keep` chooses between the payloads of an id. If `keep` ignores argument order, the laws also hold for
    /// payloads.
    ///
    /// # Errors
    ///
    /// Fails if the rings have different seeds, or the result would exceed a limit.
    pub fn union_with(&self, other: &Self, mut keep: impl FnMut(&N, &N) -> N) -> Result<Self, RingError> {
        self.combine(other, Kind::Union, |ours, theirs| Ok(keep(ours, theirs)))
    }

    /// The members that both rings have, with their smaller weights and smaller zones. Associative, commutative and
    /// idempotent.
    ///
    /// # Errors
    ///
    /// See [`union`](Self::union).
    pub fn intersection(&self, other: &Self) -> Result<Self, CombineError<N>>
    where
        N: PartialEq,
    {
        self.combine(other, Kind::Intersection, only_equal)
    }

    /// An intersection in which `keep` chooses between the payloads of an id.
    ///
    /// # Errors
    ///
    /// See [`union_with`](Self::union_with).
    pub fn intersection_with(
        &self,
        other: &Self,
        mut keep: impl FnMut(&N, &N) -> N,
    ) -> Result<Self, RingError> {
        self.combine(other, Kind::Intersection, |ours, theirs| Ok(keep(ours, theirs)))
    }

    /// Performs a three-way merge of two rings that derive from `base`. Removals, insertions, and weight and zone changes from
    /// either side apply. If both changed a value, the larger wins. The operation is commutative.
    ///
    /// ```
    /// use hashring::{HashRing, NodeSpec};
    ///
    /// let base = HashRing::from_nodes(["ash", "birch"])?;
    /// let (mut here, mut there) = (base.clone(), base.clone());
    /// here.remove(&"ash");
    /// there.insert(NodeSpec::new("cedar"))?;
    /// let merged = here.merge(&base, &there)?;
    /// assert!(merged.nodes().eq(&["birch", "cedar"]));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`CombineError::Conflict`] if both rings changed an id's payload differently. Also fails if the rings have
    /// different seeds, or the result would exceed a limit.
    pub fn merge(&self, base: &Self, other: &Self) -> Result<Self, CombineError<N>>
    where
        N: PartialEq,
    {
        if !self.same_layout(base) || !self.same_layout(other) {
            return Err(RingError::LayoutMismatch.into());
        }
        let mut specs = Vec::new();
        for (ours, theirs) in by_id_of_both(&self.inner.members, &other.inner.members) {
            let ours = ours.map(|slot| self.inner.members.member(slot));
            let theirs = theirs.map(|slot| other.inner.members.member(slot));
            let Some(member) = ours.or(theirs) else { continue };
            let base = base.slot_of(member.node).map(|slot| base.inner.members.member(slot));
            specs.extend(merge_member(base, ours, theirs)?);
        }
        Ok(Self::with_members(self.inner.layout, self.inner.default_weight, specs)?)
    }

    fn combine<E: From<RingError>>(
        &self,
        other: &Self,
        kind: Kind,
        mut keep: impl FnMut(&N, &N) -> Result<N, E>,
    ) -> Result<Self, E> {
        if !self.same_layout(other) {
            return Err(RingError::LayoutMismatch.into());
        }
        let mut specs = Vec::new();
        for (ours, theirs) in by_id_of_both(&self.inner.members, &other.inner.members) {
            let ours = ours.map(|slot| self.inner.members.member(slot));
            let theirs = theirs.map(|slot| other.inner.members.member(slot));
            match (ours, theirs) {
                (Some(ours), Some(theirs)) => {
                    let node = keep(ours.node, theirs.node)?;
                    specs.push(spec(
                        node,
                        kind.choose(ours.weight, theirs.weight),
                        kind.choose(ours.zone, theirs.zone),
                    ));
                }
                (one, other) if kind == Kind::Union => specs.extend(one.or(other).map(NodeSpec::from)),
                _ => {}
            }
        }
        Ok(Self::with_members(self.inner.layout, self.inner.default_weight, specs)?)
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Union,
    Intersection,
}

impl Kind {
    fn choose<T: Ord>(self, ours: T, theirs: T) -> T {
        match self {
            Kind::Union => ours.max(theirs),
            Kind::Intersection => ours.min(theirs),
        }
    }
}

/// The three-way merge of one member.
fn merge_member<N: RingNode + PartialEq>(
    base: Option<Member<'_, N>>,
    ours: Option<Member<'_, N>>,
    theirs: Option<Member<'_, N>>,
) -> Result<Option<NodeSpec<N>>, CombineError<N>> {
    let (Some(ours), Some(theirs)) = (ours, theirs) else {
        let added = ours.or(theirs).filter(|_| base.is_none());
        return Ok(added.map(NodeSpec::from));
    };
    let weight = settle(base.map(|base| base.weight), ours.weight, theirs.weight, Ord::max);
    let zone = settle(base.map(|base| base.zone), ours.zone, theirs.zone, Ord::max);
    let node = match base {
        Some(base) if ours.node == base.node => theirs.node.clone(),
        Some(base) if theirs.node == base.node => ours.node.clone(),
        _ => only_equal(ours.node, theirs.node)?,
    };
    Ok(Some(spec(node, weight, zone)))
}

/// The changed value, or the result of `both` if both sides changed or added it.
fn settle<T: PartialEq>(base: Option<T>, ours: T, theirs: T, both: fn(T, T) -> T) -> T {
    match base {
        Some(base) if ours == base => theirs,
        Some(base) if theirs == base => ours,
        _ => both(ours, theirs),
    }
}

fn only_equal<N: Clone + PartialEq>(ours: &N, theirs: &N) -> Result<N, CombineError<N>> {
    if ours == theirs {
        Ok(ours.clone())
    } else {
        Err(CombineError::Conflict { ours: ours.clone(), theirs: theirs.clone() })
    }
}

fn spec<N>(node: N, weight: u32, zone: Option<&Zone>) -> NodeSpec<N> {
    NodeSpec { node, weight: Some(weight), zone: zone.cloned() }
}
