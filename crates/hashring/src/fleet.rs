//! The layouts of other systems.
//!
//! They share V1's points and index, so every query works on them. Unlike in V1, a node's points can depend on the other nodes and
//! on their order. The members' slots keep that order, and each change rebuilds the ring.

mod given;
#[cfg(feature = "ketama")]
pub(crate) mod ketama;
#[cfg(feature = "nginx")]
mod nginx;

use alloc::sync::Arc;
use alloc::vec::Vec;

use self::given::HashSlots;
use crate::cells::Slot;
use crate::error::RingError;
use crate::hasher::KeyHasher;
use crate::layout::{Fingerprint, Layout, Token, write_member};
use crate::members::Members;
use crate::node::{NodeSpec, RingNode};
use crate::points::Points;
use crate::ring::{Change, HashRing, Inner, NODES_MAX, POINTS_MAX, check_names};

/// A layout other than V1.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Fleet {
    hasher: KeyHasher,
    source: Source,
}

/// Where the points come from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    #[cfg(feature = "ketama")]
    Ketama,
    #[cfg(feature = "nginx")]
    Nginx,
    Points,
    Slots(HashSlots),
}

/// A position, and the index of its node.
type Entry = (u64, Slot);

impl Fleet {
    /// Not inlined, so that a V1 lookup stays small.
    #[inline(never)]
    pub(crate) fn token(&self, key: &[u8]) -> Token {
        let hash = self.hasher.hash(key);
        Token::new(match self.hash_slots() {
            Some(slots) => slots.first_token(slots.of_hash(hash)),
            None => hash << self.hasher.shift(),
        })
    }

    pub(crate) fn same_tokens(&self, other: &Self) -> bool {
        self.hasher == other.hasher && self.hash_slots() == other.hash_slots()
    }

    pub(crate) fn is_given(&self) -> bool {
        matches!(self.source, Source::Points | Source::Slots(_))
    }

    fn hash_slots(&self) -> Option<HashSlots> {
        if let Source::Slots(slots) = self.source { Some(slots) } else { None }
    }

    /// The digest includes the points, because the members do not determine them.
    pub(crate) fn fingerprint<N: RingNode>(&self, ring: &HashRing<N>) -> Fingerprint {
        let mut digest = blake3::Hasher::new_derive_key("clusterluck hashring fleet");
        let mut write = |bytes: &[u8]| {
            digest.update(&(bytes.len() as u64).to_le_bytes());
            digest.update(bytes);
        };
        write(self.hasher.name.as_bytes());
        write(&self.hasher.shift().to_le_bytes());
        write(&self.hash_slots().map_or(0, |slots| slots.count).to_le_bytes());
        write(&(ring.len() as u32).to_le_bytes());
        for member in ring.members() {
            write_member(member, &mut write);
        }
        for point in ring.points() {
            write(&point.token.get().to_le_bytes());
            write(point.node.ring_id().as_ref());
        }
        Fingerprint::from(*digest.finalize().as_bytes())
    }

    /// Updates a node in its place, or appends it to the list.
    pub(crate) fn insert<N: RingNode>(
        self,
        ring: &mut HashRing<N>,
        mut spec: NodeSpec<N>,
    ) -> Result<Change, RingError> {
        let mut nodes = listed(ring);
        let change = if let Some(slot) = ring.slot_of(&spec.node) {
            let known = &mut nodes[slot as usize];
            spec.weight = spec.weight.or(known.weight);
            spec.zone = spec.zone.or_else(|| known.zone.clone());
            let change = Change::of_update(weight(known), weight(&spec), spec.zone != known.zone);
            *known = spec;
            change
        } else {
            let change = Change::Added { weight: weight(&spec) };
            nodes.push(spec);
            change
        };
        if self.is_given() && !matches!(change, Change::Rezoned | Change::Unchanged) {
            return Err(RingError::PointsAreGiven);
        }
        *ring = self.build(nodes, entries(ring))?;
        Ok(change)
    }

    pub(crate) fn remove<N: RingNode>(self, ring: &mut HashRing<N>, node: &N) -> Option<N> {
        let gone = ring.slot_of(node)?;
        let mut nodes = listed(ring);
        let removed = nodes.remove(gone as usize);
        let kept = entries(ring).filter(|&(_, slot)| slot != gone);
        let renumbered = kept.map(|(position, slot)| (position, slot - Slot::from(slot > gone)));
        *ring = self.assemble(nodes, renumbered).expect("fewer nodes are within the same limits");
        Some(removed.node)
    }

    /// Builds a ring of these nodes, in this order. A layout that computes its points ignores the `given` ones.
    fn build<N: RingNode>(
        self,
        nodes: Vec<NodeSpec<N>>,
        given: impl IntoIterator<Item = Entry>,
    ) -> Result<HashRing<N>, RingError> {
        if nodes.len() > NODES_MAX {
            return Err(RingError::TooManyNodes);
        }
        for spec in &nodes {
            check_names(spec.node.ring_id().as_ref(), spec.zone.as_ref())?;
        }
        if !nodes.is_empty() && nodes.iter().all(|spec| weight(spec) == 0) {
            return Err(RingError::NoWeight);
        }
        self.assemble(nodes, given)
    }

    fn assemble<N: RingNode>(
        self,
        mut nodes: Vec<NodeSpec<N>>,
        given: impl IntoIterator<Item = Entry>,
    ) -> Result<HashRing<N>, RingError> {
        let entries: Vec<Entry> = match self.source {
            #[cfg(feature = "ketama")]
            Source::Ketama => ketama::points(&nodes)?,
            #[cfg(feature = "nginx")]
            Source::Nginx => nginx::points(&nodes)?,
            Source::Points => given.into_iter().collect(),
            Source::Slots(_) => given::joined(given),
        };
        let positions = entries.iter().map(|&(position, _)| position).collect();
        // Lookups in these layouts use `find_slow`, whose window search needs wide cells.
        let points = Points::build_wide(positions, entries.iter().map(|&(_, slot)| slot));
        let counts = points.counts_by_slot(nodes.len());
        if self.is_given() {
            let slot_counts = self.hash_slots().map(|slots| slots.counts_by_node(&points, nodes.len()));
            for (spec, &count) in nodes.iter_mut().zip(slot_counts.as_ref().unwrap_or(&counts)) {
                spec.weight = Some(count);
            }
        }
        let mut members = Members::new();
        for (index, spec) in nodes.into_iter().enumerate() {
            let Err(rank) = members.rank(spec.node.ring_id().as_ref()) else {
                return Err(RingError::DuplicateNode { index });
            };
            let weight = weight(&spec);
            let slot = members.insert(rank, spec.node, weight, spec.zone);
            if counts[index] == 0 {
                members.mark_unplaced(slot);
            }
        }
        let inner = Inner { layout: Layout::of_fleet(self), default_weight: 1, members, points };
        Ok(HashRing { inner: Arc::new(inner) })
    }
}

/// The nodes in the order in which they were listed.
fn listed<N: RingNode>(ring: &HashRing<N>) -> Vec<NodeSpec<N>> {
    (0..ring.len() as Slot).map(|slot| ring.inner.members.member(slot).into()).collect()
}

fn entries<N>(ring: &HashRing<N>) -> impl Iterator<Item = Entry> {
    let points = &ring.inner.points;
    points.as_slice().iter().enumerate().map(|(ix, &position)| (position, points.slot(ix)))
}

fn weight<N>(spec: &NodeSpec<N>) -> u32 {
    spec.weight.unwrap_or(1)
}

fn check_point_count(points: u64) -> Result<(), RingError> {
    if points > POINTS_MAX as u64 { Err(RingError::TooManyPoints { points }) } else { Ok(()) }
}
