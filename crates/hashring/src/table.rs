//! A partition table: fixed partitions with bounded loads, and one memory access per lookup.

use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;
use core::fmt;

use crate::balance::{Balance, Fraction};
use crate::cells::Slot;
use crate::error::RingError;
use crate::key::RingKey;
use crate::layout::Token;
use crate::node::RingNode;
use crate::placement::LoadFactor;
use crate::points::Points;
use crate::range::TokenRange;
use crate::ring::HashRing;

/// A table of 2^bits equal partitions of the ring, each with an owner.
///
/// A partition belongs to the first node clockwise from its start that has spare capacity. The load factor therefore bounds the
/// imbalance, and a lookup is one hash and one memory access. In exchange, a membership change also displaces some partitions
/// of other nodes. [`moves`](Self::moves) lists them. Equal rings give equal tables.
#[derive(Clone)]
pub struct PartitionTable<N> {
    ring: HashRing<N>,
    bits: u32,
    owners: Box<[Slot]>,
}

/// A partition that moves to a new owner.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionMove<'a, N> {
    /// The partition's number, which is the top bits of its tokens.
    pub partition: usize,
    /// Its owner before.
    pub from: &'a N,
    /// Its owner after.
    pub to: &'a N,
}

impl<N: RingNode> HashRing<N> {
    /// Divides the ring into 2^bits partitions. No node gets more than its fair share times the factor, rounded up.
    ///
    /// About 64 partitions per node keep the rounding error small. The cost is linear in partitions and points.
    ///
    /// ```
    /// use hashring::{HashRing, LoadFactor};
    ///
    /// let ring = HashRing::from_nodes(["ash", "birch", "cedar"])?;
    /// let table = ring.partition_table(8, LoadFactor::percent_over(5))?;
    /// assert_eq!(table.len(), 256);
    /// assert!(table.iter().filter(|(_, owner)| **owner == "ash").count() <= 90);
    /// assert_eq!(table.owner(b"user:42"), table.owner_of(table.partition_of(ring.token(b"user:42"))));
    /// # Ok::<(), hashring::RingError>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`RingError::NoPoints`] when no node has points, and [`RingError::TableTooLarge`] over [`TABLE_BITS_MAX`].
    pub fn partition_table(&self, bits: u32, factor: LoadFactor) -> Result<PartitionTable<N>, RingError> {
        if bits > TABLE_BITS_MAX {
            return Err(RingError::TableTooLarge { bits });
        }
        if self.point_count() == 0 {
            return Err(RingError::NoPoints);
        }
        let (members, partitions) = (&self.inner.members, 1_usize << bits);
        let capacity =
            |slot| factor.capacity(partitions as u128, members.weight(slot), members.placed_weight());
        let mut room: Vec<u128> = (0..members.len() as Slot).map(capacity).collect();
        let mut walk = RoomWalk::new(&self.inner.points);
        let mut owners = vec![0; partitions].into_boxed_slice();
        for partition in (0..partitions).map(|ix| reversed(ix, bits)) {
            let start = self.inner.points.successor(first_token(partition, bits));
            let slot = walk.first_with_room(start, &room);
            room[slot as usize] -= 1;
            owners[partition] = slot;
        }
        Ok(PartitionTable { ring: self.clone(), bits, owners })
    }
}

impl<N: RingNode> PartitionTable<N> {
    /// The node that owns a key.
    #[inline]
    pub fn owner(&self, key: impl RingKey) -> &N {
        self.owner_at(self.ring.token(key))
    }

    /// The node that owns a token.
    #[inline]
    pub fn owner_at(&self, token: Token) -> &N {
        self.owner_of(self.partition_of(token))
    }

    /// Returns the partition that contains a token.
    #[inline]
    pub fn partition_of(&self, token: Token) -> usize {
        // In two steps, because there may be no bits.
        (token.get() >> 1 >> (u64::BITS - 1 - self.bits)) as usize
    }

    /// Returns a partition's owner.
    ///
    /// # Panics
    ///
    /// Panics if the partition is not below [`len`](Self::len).
    #[inline]
    pub fn owner_of(&self, partition: usize) -> &N {
        self.ring.inner.members.node(self.owners[partition]).expect("stretches belong to members")
    }

    /// Returns the number of partitions.
    #[expect(clippy::len_without_is_empty, reason = "a table always has a stretch")]
    pub fn len(&self) -> usize {
        self.owners.len()
    }

    /// Returns a partition's token range.
    ///
    /// # Panics
    ///
    /// Panics if the partition is not below [`len`](Self::len).
    pub fn range(&self, partition: usize) -> TokenRange {
        assert!(partition < self.len(), "partition {partition} of a table of {}", self.len());
        let first = first_token(partition, self.bits);
        let last = first | u64::MAX >> self.bits;
        TokenRange::new(Token::new(first.wrapping_sub(1)), Token::new(last))
    }

    /// Iterates over the partitions and their owners, in ascending order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (TokenRange, &N)> + DoubleEndedIterator {
        (0..self.len()).map(|partition| (self.range(partition), self.owner_of(partition)))
    }

    /// Returns the ring from which the table was built.
    pub fn ring(&self) -> &HashRing<N> {
        &self.ring
    }

    /// How evenly the nodes with points are loaded.
    pub fn balance(&self) -> Balance {
        let mut tokens = vec![0; self.ring.len()];
        for &slot in &self.owners {
            tokens[slot as usize] += Fraction::WHOLE.tokens() / self.len() as u128;
        }
        Balance::of(&self.ring, &tokens).expect("a table is made of a ring with points")
    }

    /// Returns the partitions whose owner differs in the other table.
    ///
    /// # Errors
    ///
    /// Returns [`RingError::LayoutMismatch`] if the tables differ in size, seed or key hash.
    pub fn moves<'a>(
        &'a self,
        other: &'a Self,
    ) -> Result<impl Iterator<Item = PartitionMove<'a, N>>, RingError> {
        if self.bits != other.bits || !self.ring.same_tokens(&other.ring) {
            return Err(RingError::LayoutMismatch);
        }
        Ok((0..self.len()).filter_map(|partition| {
            let (from, to) = (self.owner_of(partition), other.owner_of(partition));
            let same = from.ring_id().as_ref() == to.ring_id().as_ref();
            (!same).then_some(PartitionMove { partition, from, to })
        }))
    }
}

impl<N: RingNode + fmt::Debug> fmt::Debug for PartitionTable<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PartitionTable").field("partitions", &self.len()).field("ring", &self.ring).finish()
    }
}

/// A walk along the points that passes those of full members only once: a disjoint-set forest, in which the points of
/// full members lead to the next, with paths halved.
struct RoomWalk<'a> {
    points: &'a Points,
    next: Vec<u32>,
}

impl<'a> RoomWalk<'a> {
    fn new(points: &'a Points) -> Self {
        RoomWalk { points, next: (0..points.len() as u32).collect() }
    }

    /// The first slot with spare capacity at or after an index. One exists, because the capacities sum to at least the number
    /// of partitions.
    fn first_with_room(&mut self, start: usize, room: &[u128]) -> Slot {
        let len = self.points.len();
        let mut ix = start % len;
        loop {
            while self.next[ix] as usize != ix {
                self.next[ix] = self.next[self.next[ix] as usize];
                ix = self.next[ix] as usize;
            }
            let slot = self.points.slot(ix);
            if room[slot as usize] > 0 {
                return slot;
            }
            self.next[ix] = ((ix + 1) % len) as u32;
        }
    }
}

fn first_token(partition: usize, bits: u32) -> u64 {
    // In two steps, because there may be no bits.
    (partition as u64) << 1 << (u64::BITS - 1 - bits)
}

/// The assignment order of partitions. Reversing the bits scatters the displaced partitions over the ring, instead of leaving
/// them all at its end.
fn reversed(ix: usize, bits: u32) -> usize {
    ((ix as u64).reverse_bits() >> 1 >> (u64::BITS - 1 - bits)) as usize
}

/// The maximum bits of a partition table: 16.8 million partitions, or 64 MiB.
pub const TABLE_BITS_MAX: u32 = 24;
