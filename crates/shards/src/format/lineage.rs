//! What the members tell each other and their callers about splits.
//!
//! A split is undone only by a forced recovery from a replica that has missed it. Members that know of the split may return at any
//! later time, so a replica proves a shard only as of its generation. A child is born with a generation above its parent's, and a
//! recovery's is above all earlier ones. So a child is *undone* if an ancestor of a higher generation still owns its keys.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Children, RECOVERED_GENERATION, SHARDS_MAX, Shape, ShardId, ShardMap, SplitStage, StoreInfo};

/// The splits of a store, without those that are known to be undone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lineage {
    /// The children that replicas prove whose generation is below that of any recovery. Most stores have no others.
    original: Children,
    /// The shards that were recovered, and their descendants since.
    recovered: BTreeMap<ShardId, Reached>,
}

/// How far a shard has come. The greater of two is the later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Reached {
    generation: u64,
    depth: u8,
    /// False while its newest child is not known to be open.
    is_settled: bool,
}

impl Lineage {
    /// Learns from the committed shape of a replica that has rows.
    pub(crate) fn add(&mut self, store: StoreInfo, (shard, generation): (ShardId, u64), shape: Shape) {
        if shape.stage == SplitStage::Closed {
            return;
        }
        let is_settled = shape.stage != SplitStage::Decided;
        let reached = Reached { generation, depth: shape.depth, is_settled };
        if generation < RECOVERED_GENERATION {
            let mut map = ShardMap::founding(store);
            map.add(shard, reached.open_depth());
            self.original.extend(map.children());
        } else {
            self.raise(shard, reached);
        }
        self.forget_undone(store);
    }

    /// Returns whether it has changed.
    pub(crate) fn merge(&mut self, store: StoreInfo, other: &Self) -> bool {
        if self == other {
            return false;
        }
        let before = self.clone();
        self.original.extend(other.original);
        other.recovered.range(..SHARDS_MAX).for_each(|(shard, reached)| self.raise(*shard, *reached));
        self.forget_undone(store);
        *self != before
    }

    /// The shards that are known to be open.
    pub(crate) fn map(&self, store: StoreInfo) -> ShardMap {
        let mut map = ShardMap::founding(store);
        map.merge(self.original);
        self.recovered.iter().for_each(|(shard, reached)| map.add(*shard, reached.open_depth()));
        map
    }

    /// Whether a recovery has undone the split that made this generation of a shard.
    pub(crate) fn is_undone(&self, store: StoreInfo, replica: (ShardId, u64)) -> bool {
        self.undone_by(store, replica).is_some()
    }

    /// The ancestor that owns the keys of an undone shard.
    pub(crate) fn undone_by(
        &self,
        store: StoreInfo,
        (mut child, generation): (ShardId, u64),
    ) -> Option<ShardId> {
        loop {
            let (parent, birth) = (store.parent(child)?, store.birth(child).depth);
            if self.recovered.get(&parent).is_some_and(|it| it.generation > generation && it.depth < birth) {
                return Some(parent);
            }
            child = parent;
        }
    }

    /// Whether the child of this attempt has opened, or was recovered since.
    pub(crate) fn has_opened(&self, store: StoreInfo, (child, attempt): (ShardId, u64)) -> bool {
        match attempt < RECOVERED_GENERATION {
            true => self.map(store).contains(child),
            false => self.generation_of(child) >= attempt,
        }
    }

    /// The highest that it knows of a shard, or 0 if that is below the generation of any recovery.
    pub(crate) fn generation_of(&self, shard: ShardId) -> u64 {
        self.recovered.get(&shard).map_or(0, |reached| reached.generation)
    }

    fn raise(&mut self, shard: ShardId, reached: Reached) {
        let known = self.recovered.entry(shard).or_insert(reached);
        *known = reached.max(*known);
    }

    fn forget_undone(&mut self, store: StoreInfo) {
        if self.recovered.is_empty() {
            return;
        }
        for shard in store.shards..SHARDS_MAX {
            if self.original.contains(shard) && self.is_undone(store, (shard, 0)) {
                self.original.remove(shard);
            }
            if self.recovered.get(&shard).is_some_and(|it| self.is_undone(store, (shard, it.generation))) {
                self.recovered.remove(&shard);
            }
        }
    }
}

impl Reached {
    /// Without the split whose child has yet to open.
    fn open_depth(self) -> u8 {
        self.depth.saturating_sub(u8::from(!self.is_settled))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use SplitStage::{Decided, Whole};

    const STORE: StoreInfo = StoreInfo { id: 1, shards: 1, copies: 3 };
    const RECOVERED: u64 = RECOVERED_GENERATION;

    /// A shard, its generation, its depth and its stage.
    type Replica = (ShardId, u64, u8, SplitStage);

    fn lineage(replicas: &[Replica]) -> Lineage {
        let mut all = Lineage::default();
        for &(shard, generation, depth, stage) in replicas {
            let mut one = Lineage::default();
            one.add(STORE, (shard, generation), Shape { depth, attempt: 0, stage, has_foreign_rows: false });
            all.merge(STORE, &one);
        }
        all
    }

    fn shards(replicas: &[Replica]) -> Vec<ShardId> {
        lineage(replicas).map(STORE).routes().map(|route| route.shard).collect()
    }

    proptest! {
        #[test]
        fn a_recovery_undoes_only_what_its_replica_has_missed_in_any_order(
            replicas in Just(vec![
                (0, 0, 2, Whole),
                (1, 2, 2, Whole),
                (2, 4, 3, Whole),
                (3, RECOVERED, 2, Whole),
                (6, RECOVERED + 1, 3, Whole),
                (0, RECOVERED + 9, 1, Whole),
            ]).prop_shuffle()
        ) {
            prop_assert_eq!(shards(&replicas), [0, 1, 3]);
        }

        #[test]
        fn nothing_that_a_peer_sends_panics(sent: Vec<(u16, u64, u8, bool)>) {
            let reached = |(shard, generation, depth, is_settled)| (shard % 300, Reached { generation, depth, is_settled });
            let mut known = Lineage::default();
            known.merge(STORE, &Lineage { original: Children::default(), recovered: sent.into_iter().map(reached).collect() });
            prop_assert!(known.map(STORE).contains(0) && known.recovered.keys().all(|shard| *shard < SHARDS_MAX));
        }
    }

    #[test]
    fn a_parent_that_is_recovered_after_its_decision_keeps_its_child() {
        assert_eq!(shards(&[(0, RECOVERED, 1, Decided)]), [0]);
        assert_eq!(shards(&[(0, RECOVERED, 1, Decided), (1, 2, 1, Whole)]), [0, 1]);
    }

    #[test]
    fn a_child_of_an_undone_split_does_not_stand_for_that_of_the_next() {
        let (parent, old, new) = ((0, RECOVERED, 1, Decided), (1, 2, 2, Whole), (1, RECOVERED + 2, 1, Whole));
        let has_opened = |replicas: &[Replica]| lineage(replicas).has_opened(STORE, (1, RECOVERED + 2));
        assert!(!has_opened(&[parent, old]) && has_opened(&[parent, old, new]));
        assert_eq!(shards(&[parent, old, new]), [0, 1]);
    }
}
