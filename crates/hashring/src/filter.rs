//! Lookups that skip nodes.

use core::fmt;

use crate::key::RingKey;
use crate::placement::LOAD_DOWN;
use crate::{HashRing, LoadFactor, Placement, ReplicaSet, RingError, RingNode, Token};

/// A view of a ring that skips some nodes. See [`HashRing::filter`].
#[derive(Clone)]
#[must_use = "a filter does not change the ring"]
pub struct FilteredRing<'a, N, F> {
    ring: &'a HashRing<N>,
    is_up: F,
}

impl<N: RingNode> HashRing<N> {
    /// Returns a view that skips the nodes for which `is_up` is false. Their keys go to the next nodes clockwise, and no other
    /// key moves.
    ///
    /// The view copies nothing, so you can create one for each request. A lookup may call `is_up` more than once for a node.
    ///
    /// ```
    /// let ring = hashring::Ring::from_nodes(["ash", "birch", "cedar"])?;
    /// let down = ["ash", "cedar"];
    /// let up = ring.filter(|node| !down.contains(node));
    /// assert_eq!(up.owner("user:42"), Some(&"birch"));
    /// # Ok::<(), hashring::RingError>(())
    /// ```
    pub fn filter<F: Fn(&N) -> bool>(&self, is_up: F) -> FilteredRing<'_, N, F> {
        FilteredRing { ring: self, is_up }
    }
}

impl<'a, N: RingNode, F: Fn(&N) -> bool> FilteredRing<'a, N, F> {
    /// Returns the first node clockwise from a key that is up, if any.
    pub fn owner(&self, key: impl RingKey) -> Option<&'a N> {
        self.owner_at(self.ring.token(key))
    }

    /// Returns the first node clockwise from a token that is up, if any.
    pub fn owner_at(&self, token: Token) -> Option<&'a N> {
        self.replicas_at(token, 1).next()
    }

    /// Returns up to `count` distinct nodes that are up, owner first.
    pub fn replicas(&self, key: impl RingKey, count: usize) -> impl Iterator<Item = &'a N> {
        self.replicas_at(self.ring.token(key), count)
    }

    /// Returns up to `count` distinct nodes that are up, clockwise from a token.
    pub fn replicas_at(&self, token: Token, count: usize) -> impl Iterator<Item = &'a N> {
        self.ring.replicas_at(token, usize::MAX).filter(|node| (self.is_up)(node)).take(count)
    }

    /// Like [`HashRing::replica_set`], among the nodes that are up.
    ///
    /// # Errors
    ///
    /// Returns [`RingError::NotEnoughZones`] if those replicas span fewer zones than the placement requires.
    pub fn replica_set(
        &self,
        key: impl RingKey,
        placement: &Placement,
    ) -> Result<ReplicaSet<'a, N>, RingError> {
        self.ring.replica_set_among(self.ring.token(key), placement, &self.is_up)
    }

    /// Like [`HashRing::owner_bounded`], among the nodes that are up. Skipped nodes add neither load nor capacity.
    pub fn owner_bounded(
        &self,
        key: impl RingKey,
        load: impl Fn(&N) -> u64,
        factor: LoadFactor,
    ) -> Option<&'a N> {
        self.first_with_room(key.ring_key().as_ref(), load, None, factor)
    }

    /// Like [`owner_bounded`](Self::owner_bounded), given the `total` load of the nodes that are up. It still visits
    /// every node, to sum their weights.
    pub fn owner_bounded_of(
        &self,
        key: impl RingKey,
        load: impl Fn(&N) -> u64,
        total: u64,
        factor: LoadFactor,
    ) -> Option<&'a N> {
        self.first_with_room(key.ring_key().as_ref(), load, Some(total), factor)
    }

    fn first_with_room(
        &self,
        key: &[u8],
        load: impl Fn(&N) -> u64,
        total: Option<u64>,
        factor: LoadFactor,
    ) -> Option<&'a N> {
        let mut loads = 0_u64;
        let mut weights = 0;
        for (node, weight) in self.weights() {
            let load = load(node);
            if load != LOAD_DOWN {
                loads = loads.saturating_add(load);
                weights += u64::from(weight);
            }
        }
        if weights == 0 {
            return None;
        }
        let total = total.unwrap_or(loads);
        self.ring.first_node(key, |node, weight| {
            (self.is_up)(node) && factor.has_room(load(node), total, weight, weights)
        })
    }

    /// The nodes that have points and are up.
    fn weights(&self) -> impl Iterator<Item = (&'a N, u32)> {
        let placed = self.ring.inner.members.iter_placed();
        placed.filter(|member| (self.is_up)(member.node)).map(|member| (member.node, member.weight))
    }
}

impl<N: RingNode + fmt::Debug, F: Fn(&N) -> bool> fmt::Debug for FilteredRing<'_, N, F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.weights()).finish()
    }
}
