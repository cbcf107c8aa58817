//! How much of the ring each node owns.

use alloc::format;
use alloc::vec::Vec;
use core::fmt;

use crate::error::RingError;
use crate::fleet::Fleet;
use crate::node::RingNode;
use crate::ring::HashRing;

/// An exact share of the ring: a number of tokens out of 2^64.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fraction(u128);

impl Fraction {
    /// An empty share.
    pub const ZERO: Fraction = Fraction(0);
    /// The whole ring.
    pub const WHOLE: Fraction = Fraction(1 << 64);

    pub(crate) const fn of_tokens(tokens: u128) -> Self {
        Fraction(tokens)
    }

    /// Returns the number of tokens, out of 2^64.
    pub const fn tokens(self) -> u128 {
        self.0
    }

    /// Returns the share as a rounded value between 0 and 1.
    pub fn as_f64(self) -> f64 {
        self.0 as f64 / Self::WHOLE.0 as f64
    }
}

impl fmt::Display for Fraction {
    /// In percent, with two decimals unless the formatter asks for others.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (decimals, width) = (f.precision().unwrap_or(2), f.width().unwrap_or(0));
        let percent = format!("{:.decimals$} %", self.as_f64() * 100.0);
        match f.align() {
            Some(fmt::Alignment::Left) => write!(f, "{percent:<width$}"),
            Some(fmt::Alignment::Center) => write!(f, "{percent:^width$}"),
            // Aligned like a number.
            Some(fmt::Alignment::Right) | None => write!(f, "{percent:>width$}"),
        }
    }
}

/// Load statistics of a ring. A node's load is its share of the ring divided by its share of the weights, so 1 is a fair load.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub struct Balance {
    /// The load of the most loaded node.
    pub max: f64,
    /// The load of the least loaded node.
    pub min: f64,
    /// The root mean square deviation of the loads from 1.
    pub deviation: f64,
}

impl<N: RingNode> HashRing<N> {
    /// Returns the node's share of all tokens, which is zero for a draining node, or `None` for an unknown node. Takes one pass
    /// over the points.
    pub fn ownership(&self, node: &N) -> Option<Fraction> {
        let (slot, points) = (self.slot_of(node)?, &self.inner.points);
        let own = (0..points.len()).filter(|&ix| points.slot(ix) == slot);
        Some(Fraction(own.map(|ix| points.gap(ix)).sum()))
    }

    /// The shares of all nodes, in the order of their ids, in one pass over the points.
    pub fn ownerships(&self) -> impl ExactSizeIterator<Item = (&N, Fraction)> {
        let tokens = self.tokens_by_slot();
        let members = &self.inner.members;
        members
            .iter()
            .zip(members.by_id())
            .map(move |(member, &slot)| (member.node, Fraction(tokens[slot as usize])))
    }

    /// Returns load statistics of the nodes that have points, or `None` if there are none.
    ///
    /// ```
    /// let ring = hashring::HashRing::from_nodes(0..100_u32)?;
    /// let balance = ring.balance().expect("the ring has nodes");
    /// assert!(balance.max < 1.3 && balance.min > 0.7 && balance.deviation < 0.1);
    /// # Ok::<(), hashring::RingError>(())
    /// ```
    pub fn balance(&self) -> Option<Balance> {
        Balance::of(self, &self.tokens_by_slot())
    }

    /// Checks that each node has enough points for its share to follow its weight. Call it after reading weights from a
    /// configuration. Draining nodes and given points or slots always pass.
    ///
    /// ```
    /// use hashring::{HashRing, NodeSpec, RingError};
    ///
    /// let builder = HashRing::builder().nodes(["ash", "birch"].map(|node| NodeSpec::new(node).weight(1)));
    /// assert_eq!(builder.clone().build()?.check_points(), Err(RingError::TooFewPoints { points: 1 }));
    /// assert_eq!(builder.relative_weights().build()?.check_points(), Ok(()));
    /// # Ok::<(), RingError>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`RingError::TooFewPoints`] if a node has fewer than 25 points, and [`RingError::NoPoints`] if no node has any.
    pub fn check_points(&self) -> Result<(), RingError> {
        let inner = &*self.inner;
        let counts = (0..).zip(inner.points.counts_by_slot(self.len()));
        let weighted = counts.filter(|&(slot, _)| inner.members.weight(slot) > 0);
        let points = weighted.map(|(_, count)| count).min().ok_or(RingError::NoPoints)?;
        if points < POINTS_ENOUGH && !inner.layout.fleet().is_some_and(Fleet::is_given) {
            return Err(RingError::TooFewPoints { points });
        }
        Ok(())
    }

    pub(crate) fn tokens_by_slot(&self) -> Vec<u128> {
        self.inner.points.tokens_by_slot(self.len())
    }
}

impl Balance {
    /// Computes the balance from each node's token count.
    pub(crate) fn of<N: RingNode>(ring: &HashRing<N>, tokens: &[u128]) -> Option<Self> {
        let weight = |slot| ring.inner.members.weight(slot as u32);
        let total = ring.inner.members.placed_weight() as f64;
        let load = |(slot, &tokens): (usize, &u128)| {
            let due = f64::from(weight(slot)) / total;
            (due > 0.0).then(|| Fraction(tokens).as_f64() / due)
        };
        let (mut balance, mut squares, mut count) =
            (Balance { max: 0.0, min: f64::MAX, deviation: 0.0 }, 0.0, 0.0);
        for load in tokens.iter().enumerate().filter_map(load) {
            balance.max = balance.max.max(load);
            balance.min = balance.min.min(load);
            squares += (load - 1.0) * (load - 1.0);
            count += 1.0;
        }
        balance.deviation = square_root(squares / count);
        (count > 0.0).then_some(balance)
    }
}

/// Newton's method: `core` has no square root.
fn square_root(square: f64) -> f64 {
    let mut root = square.max(1.0);
    for _ in 0..64 {
        root = f64::midpoint(root, square / root);
    }
    root
}

/// With fewer points, the standard deviation of a node's share is over 20 %.
const POINTS_ENOUGH: u32 = 25;
