//! Replica placement across zones, and bounded loads.

use core::fmt;
use core::iter::FusedIterator;

use crate::cells::Slot;
use crate::error::RingError;
use crate::key::RingKey;
use crate::layout::Token;
use crate::node::RingNode;
use crate::ring::{HashRing, Inner};
use crate::slots::{Slots, ZonesMet};

/// The replication factor, and how replicas are spread over zones.
///
/// ```
/// use hashring::Placement;
///
/// let anywhere = Placement::anywhere(3);           // the next three nodes
/// let spread = Placement::spread(3);               // in three zones, or as many as there are
/// let strict = Placement::spread(3).at_least(2);   // in two zones at least, or an error
/// # let _ = (anywhere, spread, strict);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[must_use = "a placement does nothing until it is passed to a ring"]
pub struct Placement {
    replicas: usize,
    zones: Zones,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Zones {
    Ignored,
    Distinct { at_least: usize },
}

impl Placement {
    /// Places this many replicas regardless of zones, like [`HashRing::replicas`].
    pub const fn anywhere(replicas: usize) -> Self {
        Placement { replicas, zones: Zones::Ignored }
    }

    /// Places this many replicas in as many zones as possible. It takes the first node of each zone, clockwise from the key. If
    /// the zones run out, it continues with the skipped nodes, in the same order. Nodes without a zone share one zone.
    pub const fn spread(replicas: usize) -> Self {
        Placement { replicas, zones: Zones::Distinct { at_least: 0 } }
    }

    /// Spreads the replicas, and fails if they would span fewer zones than this.
    pub const fn at_least(mut self, zones: usize) -> Self {
        self.zones = Zones::Distinct { at_least: zones };
        self
    }

    /// Returns the replication factor. A ring with fewer nodes gives fewer replicas.
    pub const fn replicas(self) -> usize {
        self.replicas
    }
}

/// The allowed load above the mean: the ε of *Consistent Hashing with Bounded Loads* (Mirrokni, Thorup and Zadimoghaddam,
/// 2016).
///
/// A smaller factor gives a more even load, but moves more keys when nodes or loads change. 25 % is typical.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LoadFactor {
    permille_over: u32,
}

impl LoadFactor {
    /// Allows this percentage above the mean. For example, 5 allows 1.05 times a node's fair share.
    pub const fn percent_over(percent: u16) -> Self {
        LoadFactor { permille_over: percent as u32 * 10 }
    }

    /// Allows this many thousandths above the mean.
    pub const fn permille_over(permille: u32) -> Self {
        LoadFactor { permille_over: permille }
    }

    /// A node's capacity for a total `load`: its fair share times the factor, rounded up. The capacities therefore sum to at
    /// least the load.
    pub(crate) fn capacity(self, load: u128, weight: u32, weights: u64) -> u128 {
        let factor = 1_000 + u128::from(self.permille_over);
        (load * u128::from(weight)).saturating_mul(factor).div_ceil(1_000 * u128::from(weights))
    }

    /// Whether a node of this load and weight can take one more key.
    #[inline]
    pub(crate) fn has_room(self, load: u64, total: u64, weight: u32, weights: u64) -> bool {
        load != LOAD_DOWN && u128::from(load) < self.capacity(u128::from(total) + 1, weight, weights)
    }
}

/// An iterator over a key's replicas, owner first. See [`HashRing::replica_set`].
#[derive(Clone)]
#[must_use = "iterators are lazy"]
pub struct ReplicaSet<'a, N> {
    inner: &'a Inner<N>,
    slots: Slots,
    told: usize,
}

impl<'a, N: RingNode> Iterator for ReplicaSet<'a, N> {
    type Item = &'a N;

    fn next(&mut self) -> Option<&'a N> {
        let slot = *self.slots.as_slice().get(self.told)?;
        self.told += 1;
        self.inner.members.node(slot)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let left = self.slots.as_slice().len() - self.told;
        (left, Some(left))
    }
}

impl<N: RingNode> ExactSizeIterator for ReplicaSet<'_, N> {}

impl<N: RingNode> FusedIterator for ReplicaSet<'_, N> {}

impl<N: RingNode + fmt::Debug> fmt::Debug for ReplicaSet<'_, N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes =
            self.slots.as_slice()[self.told..].iter().filter_map(|&slot| self.inner.members.node(slot));
        f.debug_list().entries(nodes).finish()
    }
}

impl<N: RingNode> HashRing<N> {
    /// Returns a key's distinct replicas, owner first. There are fewer than requested only if fewer nodes have points.
    /// Increasing the replication factor appends to the list. Up to 16 replicas need no allocation, unless their zones lie far
    /// apart.
    ///
    /// ```
    /// use hashring::{HashRing, NodeSpec, Placement, RingError};
    ///
    /// let zones = [("ash", "north"), ("birch", "north"), ("cedar", "south")];
    /// let nodes = zones.map(|(node, zone)| NodeSpec::new(node).zone(zone));
    /// let ring = HashRing::builder().nodes(nodes).build()?;
    ///
    /// let two: Vec<_> = ring.replica_set(b"user:42", &Placement::spread(2))?.collect();
    /// assert!(two.contains(&&"cedar"), "the only one in the south");
    ///
    /// let strict = Placement::spread(3).at_least(3);
    /// let refused = ring.replica_set(b"user:42", &strict).map(|_| ());
    /// assert_eq!(refused, Err(RingError::NotEnoughZones { asked: 3, present: 2 }));
    /// # Ok::<(), RingError>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`RingError::NotEnoughZones`] if the placement requires more zones than have points, or more zones than
    /// replicas.
    pub fn replica_set(
        &self,
        key: impl RingKey,
        placement: &Placement,
    ) -> Result<ReplicaSet<'_, N>, RingError> {
        self.replica_set_at(self.token(key), placement)
    }

    /// Returns the replicas of a token.
    ///
    /// # Errors
    ///
    /// See [`replica_set`](Self::replica_set).
    pub fn replica_set_at(
        &self,
        token: Token,
        placement: &Placement,
    ) -> Result<ReplicaSet<'_, N>, RingError> {
        self.inner.check_placement(placement)?;
        Ok(ReplicaSet { inner: &self.inner, slots: self.replica_slots(token, placement), told: 0 })
    }

    /// The replicas of a token among the nodes that are up.
    pub(crate) fn replica_set_among(
        &self,
        token: Token,
        placement: &Placement,
        is_up: impl Fn(&N) -> bool,
    ) -> Result<ReplicaSet<'_, N>, RingError> {
        let members = &self.inner.members;
        let slots = self.replica_slots_among(token, placement, |slot| members.node(slot).is_some_and(&is_up));
        if let Zones::Distinct { at_least: asked } = placement.zones {
            let mut met = ZonesMet::new();
            let present = slots.as_slice().iter().filter(|&&slot| met.insert(members.zone(slot))).count();
            if asked > present {
                return Err(RingError::NotEnoughZones { asked, present });
            }
        }
        Ok(ReplicaSet { inner: &self.inner, slots, told: 0 })
    }

    /// The slots of a placement that has been checked.
    pub(crate) fn replica_slots(&self, token: Token, placement: &Placement) -> Slots {
        self.replica_slots_among(token, placement, |_| true)
    }

    fn replica_slots_among(
        &self,
        token: Token,
        placement: &Placement,
        is_up: impl Fn(Slot) -> bool,
    ) -> Slots {
        let members = &self.inner.members;
        let walk = || {
            let mut replicas = self.replicas_at(token, usize::MAX);
            core::iter::from_fn(move || replicas.next_slot())
        };
        let mut slots = Slots::new();
        if placement.zones == Zones::Ignored {
            walk().filter(|&slot| is_up(slot)).take(placement.replicas).for_each(|slot| slots.push(slot));
            return slots;
        }
        let zones = placement.replicas.min(members.zone_count());
        let (mut everyone, mut met) = (walk(), ZonesMet::new());
        while slots.as_slice().len() < zones {
            let Some(slot) = everyone.next() else { break };
            if is_up(slot) && met.insert(members.zone(slot)) {
                slots.push(slot);
            }
        }
        // A zone may have no node that is up.
        let zones = slots.as_slice().len();
        // Those chosen so far come again in the same order.
        let (mut again, mut chosen) = (walk(), 0);
        while slots.as_slice().len() < placement.replicas {
            let Some(slot) = again.next() else { break };
            if chosen < zones && slots.as_slice()[chosen] == slot {
                chosen += 1;
            } else if is_up(slot) {
                slots.push(slot);
            }
        }
        slots
    }

    /// Returns the first node clockwise from the key whose load is below its capacity, or `None` if no node has points. The
    /// capacity is the node's fair share of the total load plus one, times the factor. If all keys are assigned this way, no
    /// node exceeds it.
    ///
    /// `load` returns a node's current load, in keys. It is called for every node with points, to compute the total. If you
    /// track the total, use [`owner_bounded_of`](Self::owner_bounded_of).
    ///
    /// Skip down nodes with a [filter](Self::filter). A load of `u64::MAX` also marks a node as down.
    ///
    /// ```
    /// use hashring::{HashRing, LoadFactor};
    ///
    /// let ring = HashRing::from_nodes(0..10_u8)?;
    /// let mut loads = [0_u64; 10];
    /// for key in 0..1_000_u32 {
    ///     let load = |node: &u8| loads[usize::from(*node)];
    ///     let owner = ring.owner_bounded(key, load, LoadFactor::percent_over(25));
    ///     loads[usize::from(*owner.expect("the ring has nodes"))] += 1;
    /// }
    /// assert!(loads.iter().all(|&load| load <= 125), "{loads:?}");
    /// # Ok::<(), hashring::RingError>(())
    /// ```
    pub fn owner_bounded(
        &self,
        key: impl RingKey,
        load: impl Fn(&N) -> u64,
        factor: LoadFactor,
    ) -> Option<&N> {
        self.filter(|_| true).owner_bounded(key, load, factor)
    }

    /// Like `owner_bounded`, given the `total` of all loads. It also returns `None` if `total` is so low that every node is full.
    pub fn owner_bounded_of(
        &self,
        key: impl RingKey,
        load: impl Fn(&N) -> u64,
        total: u64,
        factor: LoadFactor,
    ) -> Option<&N> {
        let key = key.ring_key();
        let key = key.as_ref();
        let weights = self.inner.members.placed_weight();
        let owner = self.first_node(key, |node, weight| factor.has_room(load(node), total, weight, weights));
        // The remaining capacity may belong to nodes that are down, which a filter leaves out.
        owner.or_else(|| self.filter(|_| true).owner_bounded_of(key, load, total, factor))
    }

    /// The first node clockwise from the key that is accepted, given its weight.
    pub(crate) fn first_node(&self, key: &[u8], accept: impl Fn(&N, u32) -> bool) -> Option<&N> {
        let members = &self.inner.members;
        let mut walk = self.replicas(key, usize::MAX);
        core::iter::from_fn(|| walk.next_slot())
            .find_map(|slot| members.node(slot).filter(|node| accept(node, members.weight(slot))))
    }
}

impl<N: RingNode> Inner<N> {
    /// Checks that the ring has enough zones for a placement.
    pub(crate) fn check_placement(&self, placement: &Placement) -> Result<(), RingError> {
        let Zones::Distinct { at_least: asked } = placement.zones else { return Ok(()) };
        let present = self.members.zone_count().min(placement.replicas);
        if asked > present { Err(RingError::NotEnoughZones { asked, present }) } else { Ok(()) }
    }
}

/// The load that marks a node as down.
pub(crate) const LOAD_DOWN: u64 = u64::MAX;
