//! The one exception for ring changes: when a request may miss an acknowledged write.

use std::collections::BTreeSet;

/// When a request began, and what its coordinator knew of the ring.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Origin {
    pub(super) begun_us: u64,
    pub(super) partition: u16,
    /// Numbers the replica sets of the partition. Nodes do not know this number.
    pub(super) era: u64,
    /// Whether the ring had changed, and some node had yet to learn of it, sync or hand off.
    pub(super) is_rebalancing: bool,
}

/// The ring changes of a run.
#[derive(Debug, Default)]
pub(super) struct Rebalancing {
    /// Whether nodes crash or links break while the ring changes.
    pub(super) has_faults: bool,
    /// The eras of each partition in which a node was no replica without ever learning of it.
    pub(super) skipped: BTreeSet<(u16, u64)>,
    /// The eras of each partition that new replicas cannot always order. Such an era brings back a node that has left the set
    /// during the same rebalancing. Amid faults it may also have one replica, or follow an era with one.
    pub(super) ambiguous: BTreeSet<(u16, u64)>,
}

impl Rebalancing {
    /// Whether `request` is allowed to miss the effect of `write`.
    ///
    /// Only during rebalancing, only between different replica sets, and only if an ambiguous era lies between them. Without
    /// faults the later replica set must still see the writes of the earlier one, unless one of its nodes skipped that era.
    pub(super) fn may_miss(&self, request: Origin, write: Origin) -> bool {
        let is_skipped = || self.skipped.contains(&(write.partition, write.era));
        let later =
            (write.partition, request.era.min(write.era) + 1)..=(write.partition, request.era.max(write.era));
        request.is_rebalancing
            && request.era != write.era
            && self.ambiguous.range(later).next().is_some()
            && (self.has_faults || request.era < write.era || is_skipped())
    }
}

#[cfg(test)]
impl Rebalancing {
    /// A run with faults, in which this era of partition 0 is ambiguous.
    pub(super) fn stormy(era: u64) -> Self {
        Self { has_faults: true, skipped: BTreeSet::new(), ambiguous: [(0, era)].into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(era: u64, is_rebalancing: bool) -> Origin {
        Origin { era, is_rebalancing, ..Origin::default() }
    }

    #[test]
    fn nothing_is_missed_within_one_replica_set_or_after_rebalancing() {
        let stormy = Rebalancing::stormy(2);
        assert!(stormy.may_miss(origin(2, true), origin(1, false)));
        assert!(!stormy.may_miss(origin(1, true), origin(1, true)));
        assert!(!stormy.may_miss(origin(2, false), origin(1, true)));
    }

    #[test]
    fn nothing_is_missed_unless_an_ambiguous_era_follows() {
        assert!(!Rebalancing::stormy(1).may_miss(origin(2, true), origin(1, false)));
        assert!(!Rebalancing::stormy(1).may_miss(origin(1, true), origin(2, true)));
        assert!(!Rebalancing::stormy(3).may_miss(origin(2, true), origin(1, false)));
    }

    #[test]
    fn without_faults_only_an_outdated_or_skipped_ring_misses_a_write() {
        let mut calm = Rebalancing { has_faults: false, ..Rebalancing::stormy(2) };
        assert!(calm.may_miss(origin(1, true), origin(2, true)));
        assert!(!calm.may_miss(origin(2, true), origin(1, true)));
        calm.skipped.insert((0, 1));
        assert!(calm.may_miss(origin(2, true), origin(1, true)));
    }
}
