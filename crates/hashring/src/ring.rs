//! The ring: its members and their points.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::iter::repeat_n;

use crate::builder::Builder;
use crate::cells::Slot;
use crate::error::RingError;
use crate::key::RingKey;
use crate::layout::{Fingerprint, Layout, Token};
use crate::members::{Member, Members};
use crate::node::{ID_BYTES_MAX, NodeSpec, RingNode, ZONE_BYTES_MAX, Zone};
use crate::points::Points;

/// A consistent hash ring of nodes `N`. [`Ring`](crate::Ring) wraps it, to take strings as keys and node names.
///
/// Cloning increments a reference count. Changes are copy-on-write, so a clone is a stable snapshot.
///
/// Two rings are equal if they have the same layout, seed, ids, weights, zones and points. Payloads are ignored.
///
/// Several threads can read a ring concurrently. To update a shared ring, change a clone and swap it in, for example through a
/// `Mutex<HashRing<N>>` that readers lock only to clone.
#[derive(Clone)]
pub struct HashRing<N> {
    pub(crate) inner: Arc<Inner<N>>,
}

#[derive(Clone)]
pub(crate) struct Inner<N> {
    pub(crate) layout: Layout,
    pub(crate) default_weight: u32,
    pub(crate) members: Members<N>,
    pub(crate) points: Points,
}

/// The effect of an insertion or a weight change on the placement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Change {
    /// The node is new.
    Added {
        /// Its weight.
        weight: u32,
    },
    /// The node's weight changed, so keys moved to or from it.
    Reweighted {
        /// Its weight before.
        from: u32,
        /// Its weight now.
        to: u32,
    },
    /// Only the node's zone changed. Owners are the same, but replica sets may differ.
    Rezoned,
    /// The placement is unchanged. The node's payload was replaced.
    Unchanged,
}

impl Change {
    pub(crate) fn of_update(from: u32, to: u32, rezoned: bool) -> Self {
        match (from == to, rezoned) {
            (false, _) => Change::Reweighted { from, to },
            (true, true) => Change::Rezoned,
            (true, false) => Change::Unchanged,
        }
    }
}

impl<N: RingNode> HashRing<N> {
    /// An empty ring with default weight [`WEIGHT_DEFAULT`] and the default seed.
    pub fn new() -> Self {
        Self::assemble(Layout::new(0), WEIGHT_DEFAULT, Members::new())
    }

    /// Returns a builder, for custom settings or many nodes.
    pub fn builder() -> Builder<N> {
        Builder::new()
    }

    /// Creates a ring of these nodes with default settings. This is much faster than inserting them one by one. For
    /// weights and zones, use [`Builder::nodes`].
    ///
    /// # Errors
    ///
    /// See [`insert`](Self::insert).
    pub fn from_nodes(nodes: impl IntoIterator<Item = N>) -> Result<Self, RingError> {
        Self::builder().nodes(nodes.into_iter().map(NodeSpec::new)).build()
    }

    /// Computes the points of members whose slots are in the order of their ids.
    pub(crate) fn assemble(layout: Layout, default_weight: u32, members: Members<N>) -> Self {
        let count = |weight| layout.point_count(weight) as usize;
        let mut points = Vec::with_capacity(members.iter().map(|member| count(member.weight)).sum());
        for member in members.iter() {
            points.extend(layout.points(member.node.ring_id().as_ref(), 0, member.weight));
        }
        let owners = members.by_id().iter().flat_map(|&slot| repeat_n(slot, count(members.weight(slot))));
        let points = Points::build(points, owners, members.len());
        HashRing { inner: Arc::new(Inner { layout, default_weight, members, points }) }
    }

    /// Inserts a node, or updates the node with the same id and replaces its payload. This is idempotent. Only keys that the
    /// node gains or loses move, except in ketama.
    ///
    /// ```
    /// use hashring::{Change, HashRing, NodeSpec};
    ///
    /// let mut ring = HashRing::new();
    /// assert_eq!(ring.insert(NodeSpec::new("ash"))?, Change::Added { weight: 160 });
    /// assert_eq!(ring.insert(NodeSpec::new("ash"))?, Change::Unchanged);
    /// assert_eq!(ring.insert(NodeSpec::new("ash").weight(80))?, Change::Reweighted { from: 160, to: 80 });
    /// assert_eq!(ring.remove(&"ash"), Some("ash"));
    /// # Ok::<(), hashring::RingError>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Fails if the weight, the id, the zone name or the ring would exceed its limit. Also returns [`RingError::NoWeight`] and
    /// [`RingError::PointsAreGiven`]. The ring is unchanged.
    pub fn insert(&mut self, spec: NodeSpec<N>) -> Result<Change, RingError> {
        if let Some(&fleet) = self.inner.layout.fleet() {
            return fleet.insert(self, spec);
        }
        let rank = {
            let id = spec.node.ring_id();
            check_names(id.as_ref(), spec.zone.as_ref())?;
            self.inner.members.rank(id.as_ref())
        };
        match rank {
            Ok(rank) => self.update(rank, spec),
            Err(rank) => self.add(rank, spec),
        }
    }

    fn add(
        &mut self,
        rank: usize,
        NodeSpec { node, weight, zone }: NodeSpec<N>,
    ) -> Result<Change, RingError> {
        let weight = weight.unwrap_or(self.inner.default_weight);
        self.inner.check_weight(0, weight)?;
        if self.len() >= NODES_MAX {
            return Err(RingError::TooManyNodes);
        }
        let run = self.inner.run(&node, 0, weight);
        let Inner { members, points, .. } = Arc::make_mut(&mut self.inner);
        let slot = members.insert(rank, node, weight, zone);
        points.insert(&run, slot, members.len(), |a, b| members.compare(a, b));
        Ok(Change::Added { weight })
    }

    /// A member's first points stay, whatever its weight; only the suffix changes.
    fn update(
        &mut self,
        rank: usize,
        NodeSpec { node, weight, zone }: NodeSpec<N>,
    ) -> Result<Change, RingError> {
        let members = &self.inner.members;
        let slot = members.by_id()[rank];
        let (from, zone_before) = (members.weight(slot), members.zone(slot));
        let to = weight.unwrap_or(from);
        self.inner.check_weight(from, to)?;
        let rezoned = zone.is_some() && zone.as_ref() != zone_before;
        let zone = zone.or_else(|| zone_before.cloned());
        let run = self.inner.run(&node, from.min(to), from.max(to));

        let Inner { members, points, .. } = Arc::make_mut(&mut self.inner);
        members.update(slot, node, to, zone);
        if from < to {
            points.insert(&run, slot, members.len(), |a, b| members.compare(a, b));
        } else {
            points.remove(&run, slot, members.len());
        }
        Ok(Change::of_update(from, to, rezoned))
    }

    /// Removes and returns the node with this id, or returns `None` if there is none.
    pub fn remove(&mut self, node: &N) -> Option<N> {
        if let Some(&fleet) = self.inner.layout.fleet() {
            return fleet.remove(self, node);
        }
        let rank = self.inner.members.rank(node.ring_id().as_ref()).ok()?;
        let inner = Arc::make_mut(&mut self.inner);
        let slot = inner.members.by_id()[rank];
        let last = inner.members.len() as Slot - 1;
        let run = inner.run(node, 0, inner.members.weight(slot));
        inner.points.remove(&run, slot, inner.members.len());
        let removed = inner.members.remove(rank);
        if let Some(moved) = inner.members.node(slot) {
            let run = inner.run(moved, 0, inner.members.weight(slot));
            inner.points.relabel(&run, last, slot);
        }
        Some(removed)
    }

    /// Sets a node's weight. Only that node's keys move, except in ketama. With weight 0 it stays a member, and owns nothing.
    ///
    /// # Errors
    ///
    /// Fails if the node is unknown, and with the errors of [`insert`](Self::insert). The ring is unchanged.
    pub fn set_weight(&mut self, node: &N, weight: u32) -> Result<Change, RingError> {
        let known = self.get(node.ring_id().as_ref()).ok_or(RingError::UnknownNode)?.clone();
        self.insert(NodeSpec::new(known).weight(weight))
    }

    /// Whether a node of this id is in the ring.
    pub fn contains(&self, node: &N) -> bool {
        self.slot_of(node).is_some()
    }

    /// Looks up a node by the bytes of its [`ring_id`](RingNode::ring_id).
    pub fn get(&self, id: &[u8]) -> Option<&N> {
        self.inner.members.node(self.inner.members.slot(id)?)
    }

    /// Returns the node's weight.
    pub fn weight_of(&self, node: &N) -> Option<u32> {
        self.slot_of(node).map(|slot| self.inner.members.weight(slot))
    }

    /// Returns the node's zone, if any.
    pub fn zone_of(&self, node: &N) -> Option<&Zone> {
        self.slot_of(node).and_then(|slot| self.inner.members.zone(slot))
    }

    /// The position of a key.
    #[inline]
    pub fn token(&self, key: impl RingKey) -> Token {
        self.inner.layout.token(key.ring_key().as_ref())
    }

    /// Returns a key's owner, which is the node of the first point at or after the key's token. `None` when no node has
    /// points.
    #[inline]
    pub fn owner(&self, key: impl RingKey) -> Option<&N> {
        let key = key.ring_key();
        let layout = &self.inner.layout;
        if layout.fleet().is_some() {
            return self.owner_in_fleet(key.as_ref());
        }
        self.owner_at(layout.token_v1(key.as_ref()))
    }

    #[inline(never)]
    fn owner_in_fleet(&self, key: &[u8]) -> Option<&N> {
        self.inner.members.node(self.inner.points.find_slow(self.token(key).get()).1)
    }

    /// The node that owns a token.
    #[inline]
    pub fn owner_at(&self, token: Token) -> Option<&N> {
        match self.inner.points.find_fast(token.get()) {
            Some((_, slot)) => self.inner.members.node(slot),
            None => self.owner_at_slow(token),
        }
    }

    #[cold]
    #[inline(never)]
    fn owner_at_slow(&self, token: Token) -> Option<&N> {
        self.inner.members.node(self.inner.points.find_slow(token.get()).1)
    }

    /// Returns a 32-byte digest of the placement, for comparing rings.
    pub fn fingerprint(&self) -> Fingerprint {
        match self.inner.layout.fleet() {
            None => self.inner.layout.fingerprint(self.members()),
            Some(fleet) => fleet.fingerprint(self),
        }
    }

    pub(crate) fn slot_of(&self, node: &N) -> Option<Slot> {
        self.inner.members.slot(node.ring_id().as_ref())
    }
}

impl<N> HashRing<N> {
    /// The nodes, in the order of their ids.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = &N> + DoubleEndedIterator + Clone {
        self.members().map(|member| member.node)
    }

    /// The nodes with their weights, in the order of their ids.
    pub fn weights(&self) -> impl ExactSizeIterator<Item = (&N, u32)> + DoubleEndedIterator + Clone {
        self.members().map(|member| (member.node, member.weight))
    }

    /// Returns the nodes with their weights and zones, in id order. Together with the seed, these determine layout V1.
    pub fn members(&self) -> impl ExactSizeIterator<Item = Member<'_, N>> + DoubleEndedIterator + Clone {
        self.inner.members.iter()
    }

    /// Returns the number of nodes, including those of weight 0.
    pub fn len(&self) -> usize {
        self.inner.members.len()
    }

    /// Whether there are no nodes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of points of all nodes.
    pub fn point_count(&self) -> usize {
        self.inner.points.len()
    }

    /// The weight of nodes that are inserted without one.
    pub fn default_weight(&self) -> u32 {
        self.inner.default_weight
    }

    /// Returns whether both rings have the same layout, seed and unit of weights.
    pub fn same_layout(&self, other: &Self) -> bool {
        self.inner.layout == other.inner.layout
    }

    /// Whether every key has the same token in both rings, so that their ranges can be compared.
    pub(crate) fn same_tokens(&self, other: &Self) -> bool {
        self.inner.layout.same_tokens(&other.inner.layout)
    }
}

impl<N: RingNode> Inner<N> {
    /// The points that a node gains between two weights, in ascending order.
    fn run(&self, node: &N, from: u32, to: u32) -> Vec<u64> {
        let mut run: Vec<u64> = self.layout.points(node.ring_id().as_ref(), from, to).collect();
        run.sort_unstable();
        run
    }

    fn check_weight(&self, from: u32, to: u32) -> Result<(), RingError> {
        if to > WEIGHT_MAX {
            return Err(RingError::WeightTooLarge { weight: to });
        }
        let points = self.points.len() as u64 - self.layout.point_count(from) + self.layout.point_count(to);
        if points == 0 && self.layout.is_relative() {
            return Err(RingError::NoWeight);
        }
        if points > POINTS_MAX as u64 && to > from {
            Err(RingError::TooManyPoints { points })
        } else {
            Ok(())
        }
    }
}

/// Rejects an id or zone name that is too long to serialise.
pub(crate) fn check_names(id: &[u8], zone: Option<&Zone>) -> Result<(), RingError> {
    if id.len() > ID_BYTES_MAX {
        return Err(RingError::IdTooLong { bytes: id.len() });
    }
    match zone.map(|zone| zone.as_str().len()) {
        Some(bytes) if bytes > ZONE_BYTES_MAX => Err(RingError::ZoneTooLong { bytes }),
        _ => Ok(()),
    }
}

impl<N: RingNode> Default for HashRing<N> {
    fn default() -> Self {
        Self::new()
    }
}

impl<N: RingNode> FromIterator<N> for HashRing<N> {
    /// # Panics
    ///
    /// Panics if an id or the ring exceeds its limit. [`HashRing::from_nodes`] returns the error instead.
    fn from_iter<I: IntoIterator<Item = N>>(nodes: I) -> Self {
        Self::from_nodes(nodes).expect("collected nodes are within the limits of a ring")
    }
}

impl<N: RingNode> PartialEq for HashRing<N> {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.inner, &other.inner)
            || self.same_layout(other)
                && self.len() == other.len()
                && self.members().zip(other.members()).all(|(one, other)| one.places_like(other))
                && (self.inner.layout.fleet().is_none() || self.fingerprint() == other.fingerprint())
    }
}

impl<N: RingNode> Eq for HashRing<N> {}

impl<N: fmt::Debug> fmt::Debug for HashRing<N> {
    /// Shows the members. It omits the points, and the seed, which may be secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.weights()).finish()
    }
}

/// The weight of a node that is inserted without one, unless the ring was built with another.
pub const WEIGHT_DEFAULT: u32 = 160;

/// The maximum weight of a node in layout V1. At 65,535 points, the standard deviation of its share is 0.4 %, so more would gain little.
pub const WEIGHT_MAX: u32 = u16::MAX as u32;

/// The maximum number of nodes in a ring.
pub const NODES_MAX: usize = 1 << 20;

/// The maximum number of points in a ring, 16.8 million. They use about 240 MB, and twice that during sorting. This bounds the
/// cost of a hostile member list.
pub const POINTS_MAX: usize = 1 << 24;
