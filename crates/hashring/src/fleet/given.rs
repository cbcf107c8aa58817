//! Points and slots that the user gives.

use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use super::{Entry, Fleet, Source, check_point_count};
use crate::cells::Slot;
use crate::key::RingKey;
use crate::points::Points;
use crate::{Fraction, KeyHasher, NodeSpec, Ring, RingError, RingNode, Token, TokenRange};

impl<N: RingNode> Ring<N> {
    /// Creates a ring of given points. A key belongs to the first point at or after its hash. A node's weight is its number of
    /// points.
    ///
    /// You can remove a node, whose keys go to the next points, and change its zone or payload. For any other change, build a
    /// new ring and call [`plan_to`](crate::HashRing::plan_to).
    ///
    /// ```
    /// use hashring::{KeyHasher, Ring};
    ///
    /// let by_length = KeyHasher::new_32("length", |key| key.len() as u32);
    /// let ring = Ring::from_points(by_length, [(3, "short"), (250, "long")])?;
    /// assert_eq!(ring.owner("one"), Some(&"short"));
    /// # Ok::<(), hashring::RingError>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Fails if a position is given twice, does not fit a 32-bit hash, or a limit is exceeded.
    pub fn from_points(
        hasher: KeyHasher,
        points: impl IntoIterator<Item = (u64, N)>,
    ) -> Result<Self, RingError> {
        let mut points = sorted(points, |&position| position)?;
        let mut previous = None;
        for (position, _) in &mut points {
            if *position > u64::MAX >> hasher.shift() {
                return Err(RingError::PointOutOfRange { position: *position });
            }
            if previous == Some(*position) {
                return Err(RingError::DuplicatePoint { position: *position });
            }
            previous = Some(*position);
            *position <<= hasher.shift();
        }
        build(Fleet { hasher, source: Source::Points }, points)
    }

    /// Creates a ring from a table of `count` slots, as in Redis Cluster and Kafka. A key's slot is its hash modulo `count`.
    /// The ranges may come in any order. A node's weight is its number of slots.
    ///
    /// A key's further replicas are the owners of the next slots. The ring does not know the other system's followers.
    /// It allows the same changes as a ring of [given points](Self::from_points).
    ///
    /// ```
    /// use hashring::{KeyHasher, Ring};
    ///
    /// let ring = Ring::from_slots(KeyHasher::REDIS, 16_384, [(0..=8_191, "a"), (8_192..=16_383, "b")])?;
    /// assert_eq!(ring.slot("{foo}.cart"), Some(12_182));
    /// assert_eq!(ring.owner("{foo}.cart"), Some(&"b"));
    /// # Ok::<(), hashring::RingError>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Fails unless the ranges cover each slot exactly once. Also fails if `count` is 0, or a limit is exceeded.
    pub fn from_slots(
        hasher: KeyHasher,
        count: u32,
        ranges: impl IntoIterator<Item = (RangeInclusive<u32>, N)>,
    ) -> Result<Self, RingError> {
        let slots = HashSlots::new(count).ok_or(RingError::NoSlots)?;
        let ranges = sorted(ranges, |range| *range.start())?;
        if let Some((range, _)) = ranges.iter().find(|(range, _)| range.is_empty() || *range.end() >= count) {
            return Err(RingError::BadSlotRange { first: *range.start(), last: *range.end(), count });
        }
        let mut points: Vec<(u64, N)> = Vec::new();
        let mut next = 0;
        for (range, node) in ranges {
            let (first, last) = range.into_inner();
            if first < next {
                return Err(RingError::DuplicateSlot { slot: first });
            }
            if first > next {
                return Err(RingError::UnassignedSlot { slot: next });
            }
            points.push((slots.last_token(last), node));
            next = last + 1;
        }
        if next < count {
            return Err(RingError::UnassignedSlot { slot: next });
        }
        build(Fleet { hasher, source: Source::Slots(slots) }, points)
    }

    /// Returns a key's slot, or `None` if the ring was not built from slots.
    pub fn slot(&self, key: impl RingKey) -> Option<u32> {
        let fleet = self.inner.layout.fleet()?;
        Some(fleet.hash_slots()?.of_hash(fleet.hasher.hash(key)))
    }

    /// Returns the slots in a range of a plan or a diff, clockwise. There are none if the ring was not built from slots.
    pub fn slots_in(&self, range: TokenRange) -> impl Iterator<Item = u32> + use<N> {
        let slots = self.inner.layout.fleet().and_then(Fleet::hash_slots);
        slots.into_iter().flat_map(move |slots| slots.within(range))
    }
}

/// Sorts the input, and stops reading it when it exceeds the limit.
fn sorted<P, N, K: Ord>(
    input: impl IntoIterator<Item = (P, N)>,
    key: impl Fn(&P) -> K,
) -> Result<Vec<(P, N)>, RingError> {
    let mut list = Vec::new();
    for item in input {
        check_point_count(list.len() as u64 + 1)?;
        list.push(item);
    }
    list.sort_by_key(|(place, _)| key(place));
    Ok(list)
}

fn build<N: RingNode>(fleet: Fleet, points: Vec<(u64, N)>) -> Result<Ring<N>, RingError> {
    let mut by_id = BTreeMap::new();
    let mut nodes = Vec::new();
    let mut entries = Vec::with_capacity(points.len());
    for (position, node) in points {
        let index = *by_id.entry(node.ring_id().as_ref().to_vec()).or_insert(nodes.len());
        if index == nodes.len() {
            nodes.push(NodeSpec::new(node));
        }
        entries.push((position, index as Slot));
    }
    fleet.build(nodes, entries).map(Ring::from)
}

/// The slots of a table, as equal ranges of tokens. The last one also has the remainder. A key lies on its slot's first token.
///
/// These slots are unrelated to a member's [`Slot`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct HashSlots {
    pub(super) count: u32,
    width: u64,
}

impl HashSlots {
    fn new(count: u32) -> Option<Self> {
        let width = Fraction::WHOLE.tokens().checked_div(u128::from(count))?;
        Some(HashSlots { count, width: u64::try_from(width).unwrap_or(u64::MAX) })
    }

    pub(super) fn of_hash(self, hash: u64) -> u32 {
        (hash % u64::from(self.count)) as u32
    }

    pub(super) fn first_token(self, slot: u32) -> u64 {
        u64::from(slot) * self.width
    }

    fn last_token(self, slot: u32) -> u64 {
        if slot + 1 == self.count { u64::MAX } else { self.first_token(slot + 1) - 1 }
    }

    /// The slots whose keys lie in the range.
    fn within(self, range: TokenRange) -> impl ExactSizeIterator<Item = u32> {
        let count = u64::from(self.count);
        let slot_at = |token: Token| (token.get() / self.width).min(count - 1);
        let before = slot_at(range.after());
        let lap = if range.through() <= range.after() { count } else { 0 };
        let length = (slot_at(range.through()) + lap - before) as u32;
        (0..length).map(move |step| ((before + 1 + u64::from(step)) % count) as u32)
    }

    pub(super) fn counts_by_node(self, points: &Points, nodes: usize) -> Vec<u32> {
        let mut counts = vec![0; nodes];
        for ix in 0..points.len() {
            counts[points.slot(ix) as usize] += self.within(points.range(ix)).len() as u32;
        }
        counts
    }
}

/// Keeps one point for each run of a node's slots, and one for the last slot. Equal tables then give equal rings, however their
/// ranges were split. The entries are in ascending order.
pub(super) fn joined(entries: impl IntoIterator<Item = Entry>) -> Vec<Entry> {
    let mut entries: Vec<Entry> = entries.into_iter().collect();
    if let (Some(&(_, first)), Some(&(end, _))) = (entries.first(), entries.last())
        && end < u64::MAX
    {
        entries.push((u64::MAX, first));
    }
    entries.chunk_by(|one, next| one.1 == next.1).map(|run| run[run.len() - 1]).collect()
}
