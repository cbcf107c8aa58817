//! Which shards a store has, and which keys each of them owns.
//!
//! Shard `n` at *depth* `d` owns the keys with `hash % 2^d == n`. When it splits, it keeps its number, and its child is `n + 2^d`.
//! So the set of all numbers determines every depth.

use serde::{Deserialize, Serialize};

use super::{ShardId, StoreInfo};

/// The most shards that a store can have.
pub const SHARDS_MAX: u16 = 1 << DEPTH_MAX;
pub(crate) const DEPTH_MAX: u8 = 8;

/// The hash that places a key. Stored data depends on it, so it never changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyHash(pub u64);

/// The shards of a store, as far as this process knows them. Shards never merge, so a map is at worst outdated, unless a forced
/// recovery has lost all replicas that knew of a split.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShardMap {
    store: StoreInfo,
    children: Children,
}

/// The shards that splits have made, a bit for each.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Children([u64; 4]);

/// A shard at one depth, and so a fixed set of keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Route {
    /// The id of its store.
    pub store: u64,
    /// Its number.
    pub shard: ShardId,
    /// How many bits of a key's hash choose it.
    pub depth: u8,
}

impl KeyHash {
    /// That of a key.
    #[must_use]
    pub fn of(key: &str) -> Self {
        Self(xxhash_rust::xxh3::xxh3_64(key.as_bytes()))
    }
}

impl Route {
    /// Whether the key is one of its own.
    #[must_use]
    pub fn owns(self, key: KeyHash) -> bool {
        key.0 % (1 << self.depth) == u64::from(self.shard)
    }

    /// The child of its next split.
    pub(crate) fn child(self) -> Option<Self> {
        let depth = self.depth + 1;
        (depth <= DEPTH_MAX).then(|| Self { shard: self.shard + (1 << self.depth), depth, ..self })
    }
}

impl StoreInfo {
    /// The depth of the shards that it was founded with.
    pub(crate) fn depth(self) -> u8 {
        bits(self.shards.saturating_sub(1))
    }

    /// A shard with all keys that it has ever owned.
    #[must_use]
    pub fn birth(self, shard: ShardId) -> Route {
        Route { store: self.id, shard, depth: self.depth().max(bits(shard)) }
    }

    /// The shard that has split to make this one. `None` for those that the store was founded with.
    #[must_use]
    pub fn parent(self, shard: ShardId) -> Option<ShardId> {
        (shard >= self.shards.max(1)).then(|| shard - (1 << shard.ilog2()))
    }
}

impl ShardMap {
    /// The shards that a store was founded with.
    #[must_use]
    pub fn founding(store: StoreInfo) -> Self {
        Self { store, children: Children::default() }
    }

    /// Its store.
    #[must_use]
    pub fn store(&self) -> StoreInfo {
        self.store
    }

    /// What it has beyond the [founding](Self::founding) shards, to store or send.
    #[must_use]
    pub fn children(&self) -> Children {
        self.children
    }

    /// Whether the store has this shard.
    #[must_use]
    pub fn contains(&self, shard: ShardId) -> bool {
        shard < self.store.shards || self.children.contains(shard)
    }

    /// All shards, in the order of their numbers.
    pub fn routes(&self) -> impl Iterator<Item = Route> + use<> {
        let map = *self;
        (0..SHARDS_MAX).filter(move |shard| map.contains(*shard)).map(move |shard| map.route(shard))
    }

    /// A shard at its present depth.
    #[must_use]
    pub fn route(&self, shard: ShardId) -> Route {
        let mut route = self.store.birth(shard);
        while route.child().is_some_and(|child| self.contains(child.shard)) {
            route.depth += 1;
        }
        route
    }

    /// The shard that owns a key.
    #[must_use]
    pub fn owner(&self, key: KeyHash) -> Route {
        let mut route = self.store.birth(self.store.founding_shard(key));
        while let Some(child) = route.child().filter(|child| self.contains(child.shard)) {
            route = if child.owns(key) { child } else { Route { depth: child.depth, ..route } };
        }
        route
    }

    /// Learns that a shard has reached a depth, with all splits that this implies.
    pub fn add(&mut self, shard: ShardId, depth: u8) {
        if shard >= SHARDS_MAX {
            return;
        }
        let birth = self.store.birth(shard).depth;
        (birth..depth.min(DEPTH_MAX)).for_each(|depth| self.children.insert(shard + (1 << depth)));
        if let Some(parent) = self.store.parent(shard) {
            self.add(parent, birth);
        }
    }

    /// Learns the shards of another map of this store. Returns whether one was new.
    pub fn merge(&mut self, children: Children) -> bool {
        let before = self.children;
        if children != before {
            (0..SHARDS_MAX).filter(|shard| children.contains(*shard)).for_each(|shard| self.add(shard, 0));
        }
        self.children != before
    }
}

impl Children {
    pub(super) fn contains(&self, shard: ShardId) -> bool {
        self.0.get(usize::from(shard / 64)).is_some_and(|word| word >> (shard % 64) & 1 == 1)
    }

    fn insert(&mut self, shard: ShardId) {
        self.0[usize::from(shard / 64)] |= 1 << (shard % 64);
    }

    pub(super) fn remove(&mut self, shard: ShardId) {
        self.0[usize::from(shard / 64)] &= !(1 << (shard % 64));
    }

    pub(super) fn extend(&mut self, other: Self) {
        self.0.iter_mut().zip(other.0).for_each(|(word, more)| *word |= more);
    }
}

fn bits(number: u16) -> u8 {
    u8::try_from(u16::BITS - number.leading_zeros()).expect("it has 16 bits at most")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn every_key_has_one_owner_whatever_a_peer_sends(founding in 0..=8_u8, children: [u64; 4], keep in 0..64_u32, hash: u64) {
            let mut map = ShardMap::founding(StoreInfo { id: 1, shards: 1 << founding, copies: 3 });
            map.merge(Children(children.map(|word| word & (word >> keep) & (word << keep))));
            let owners = Vec::from_iter(map.routes().filter(|route| route.owns(KeyHash(hash))));
            prop_assert_eq!(owners, [map.owner(KeyHash(hash))]);
        }
    }

    #[test]
    fn a_shard_implies_the_splits_before_it() {
        let mut map = ShardMap::founding(StoreInfo { id: 1, shards: 1, copies: 3 });
        map.add(6, 3);
        let shards = Vec::from_iter(map.routes().map(|route| (route.shard, route.depth)));
        assert_eq!(shards, [(0, 2), (1, 1), (2, 3), (6, 3)]);
    }
}
