//! How far an outside reader has come in each shard.

use shards::{KeyHash, Route, ShardId, ShardMap, StoreInfo};

use crate::format::rows::streams::StoredEvent;

/// A `P` for each shard.
#[derive(Debug, Clone)]
pub(super) struct Positions<P> {
    pub(super) shards: ShardMap,
    /// By the number of a shard.
    pub(super) positions: Vec<P>,
}

impl<P: Clone + Default> Positions<P> {
    pub(super) fn new(store: StoreInfo) -> Self {
        Self { shards: ShardMap::founding(store), positions: Vec::new() }
    }

    /// Both halves of a split keep all earlier events under their numbers, so a child continues where the reader was in its parent.
    /// Returns whether a shard has split.
    pub(super) fn follow(&mut self, newer: &ShardMap) -> bool {
        let before = self.shards;
        let has_split = self.shards.merge(newer.children());
        for Route { shard, .. } in self.shards.routes() {
            let at = usize::from(shard);
            self.positions.resize(self.positions.len().max(at + 1), P::default());
            if let Some(parent) = before.store().parent(shard).filter(|_| !before.contains(shard)) {
                self.positions[at] = self.positions[usize::from(parent)].clone();
            }
        }
        has_split
    }

    /// That of a shard which it has followed.
    pub(super) fn of(&mut self, shard: ShardId) -> &mut P {
        &mut self.positions[usize::from(shard)]
    }

    /// Whether an event that this shard has kept is not its sibling's.
    pub(super) fn belongs_to(&self, shard: ShardId, event: &StoredEvent) -> bool {
        self.shards.owner(KeyHash::of(event.key.as_str())).shard == shard
    }
}
