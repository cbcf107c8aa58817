//! Outage tracking: how long members have been down, and how much of the pre-outage ring is reachable.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use netcore::NodeId;

use super::policy::{Absent, Outage};
use super::stops::Stops;

/// One node's view of an outage. The majority side of a partition has more than half of the members that have not stopped.
#[derive(Debug, Default)]
pub(crate) struct Outages {
    /// The pre-outage ring: the members heard from when the first went down, and those heard from since while on the majority
    /// side.
    before: BTreeSet<NodeId>,
    /// Pre-outage members that were removed while down, with the milliseconds since then on the majority side.
    lost: BTreeMap<NodeId, u64>,
    /// The down members, with their downtime in milliseconds while this node was on the majority side.
    down: BTreeMap<NodeId, u64>,
    /// When members were found to have been removed by others.
    removed_ms: BTreeMap<NodeId, u64>,
    stops: Stops,
    /// The members that have had a session with this node since it started.
    met: BTreeSet<NodeId>,
    /// The other members whose records veto removals.
    vetoes: BTreeSet<NodeId>,
    counted_ms: u64,
    /// The last crossing. It counts stopped members as unreachable, because applications use it to fence themselves.
    in_minority: bool,
}

/// The count that decides whether this side may remove members.
#[derive(Debug, Clone, Copy)]
struct Tally {
    reachable: usize,
    members: usize,
    /// Reachable members that an unreachable member may still take for stopped.
    restarted: usize,
}

impl Tally {
    fn is_minority(self) -> bool {
        self.reachable * 2 <= self.members && self.members > 0
    }
}

/// A crossing of the line between majority and minority.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Crossing {
    pub(crate) into_minority: bool,
    pub(crate) reachable: usize,
    pub(crate) members: usize,
}

impl Outages {
    /// A member went down, while these members of the ring had been heard from.
    pub(crate) fn went_down(&mut self, id: &NodeId, members: impl Iterator<Item = NodeId>) {
        if self.down.is_empty() {
            self.before = members.chain(self.lost.keys().cloned()).collect();
        }
        self.down.insert(id.clone(), 0);
    }

    /// A member is not down any more, or is a member again.
    pub(crate) fn came_back(&mut self, id: &NodeId) {
        if self.down.remove(id).is_some() {
            self.stops.reached(id);
        }
        self.lost.remove(id);
    }

    /// Records whether a member's latest incarnation has stopped gracefully.
    pub(crate) fn set_stopped(&mut self, id: &NodeId, has_stopped: bool) {
        match has_stopped {
            true => self.stops.stopped(id, self.down.keys().chain(self.lost.keys())),
            false => self.stops.runs(id),
        }
    }

    /// Records whether a member vetoes removals.
    pub(crate) fn set_veto(&mut self, id: &NodeId, vetoes: bool) {
        match vetoes {
            true => self.vetoes.insert(id.clone()),
            false => self.vetoes.remove(id),
        };
    }

    /// A member has a session with this node.
    pub(crate) fn met(&mut self, id: &NodeId) {
        self.met.insert(id.clone());
    }

    /// Whether a member has had a session with this node since it started.
    pub(crate) fn has_met(&self, id: &NodeId) -> bool {
        self.met.contains(id)
    }

    /// A member has exactly this node's roster.
    pub(crate) fn agreed(&mut self, id: &NodeId) {
        self.stops.agreed(id);
    }

    /// Whether this node must veto removals. Restarted members do not know who took them for stopped, and count themselves.
    pub(crate) fn must_veto(&self) -> bool {
        let tally = self.tally();
        tally.is_minority() && tally.restarted > 0
    }

    /// Whether a reachable member vetoes removals.
    pub(crate) fn is_vetoed(&self) -> bool {
        self.vetoes.iter().any(|id| !self.down.contains_key(id))
    }

    fn lacks_majority(&self) -> bool {
        self.tally().is_minority() || self.is_vetoed()
    }

    /// Records members that were heard from. On the majority side they join the pre-outage ring, because a ring may grow while
    /// one member is down for weeks.
    pub(crate) fn heard(&mut self, members: impl Iterator<Item = NodeId>) {
        let lacks_majority = self.lacks_majority();
        let down = &self.down;
        for id in members.filter(|id| !down.contains_key(id)) {
            self.lost.remove(&id);
            if !lacks_majority {
                self.before.insert(id);
            }
        }
    }

    /// Records a removal. A down member still counts towards the pre-outage ring, so that removing unreachable members cannot
    /// create a majority. On the majority side it counts until all remaining members know of the removal. The outage ends when
    /// all down members are removed or stopped.
    pub(crate) fn gone(&mut self, id: &NodeId) {
        let had_stopped = self.stops.is_stopped(id);
        self.stops.forget(id);
        self.met.remove(id);
        self.vetoes.remove(id);
        if self.down.remove(id).is_some() && !had_stopped {
            if self.before.contains(id) {
                self.lost.insert(id.clone(), 0);
            }
        } else if !self.lost.contains_key(id) {
            self.before.remove(id);
        }
        if self.down.keys().all(|id| self.stops.is_stopped(id)) && self.lacks_majority() {
            let lost = std::mem::take(&mut self.lost);
            self.before.retain(|id| !lost.contains_key(id));
        }
    }

    /// A node was removed by another, as this node finds now.
    pub(crate) fn removed(&mut self, id: &NodeId, now_ms: u64) {
        if self.removed_ms.len() < REMOVED_MAX {
            self.removed_ms.entry(id.clone()).or_insert(now_ms);
        }
    }

    /// This node is in no ring any more.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    pub(crate) fn is_over(&self) -> bool {
        self.down.is_empty()
    }

    /// Accumulates the time since the last call. It resets after this node was paused. It also resets on the minority side,
    /// because members return one at a time when a partition heals.
    ///
    /// A removed member counts until `settled_ms` have passed. By then, any member that missed the removal is down here, and
    /// many of those would make this the minority side.
    pub(crate) fn count(&mut self, now_ms: u64, gap_ms: u64, settled_ms: u64) {
        let passed_ms = now_ms.saturating_sub(self.counted_ms);
        self.counted_ms = now_ms;
        let knows_nothing = passed_ms > gap_ms || self.lacks_majority();
        if !knows_nothing {
            self.stops.count(passed_ms, settled_ms.max(SETTLED_MS_MIN));
        }
        for ms in self.down.values_mut().chain(self.lost.values_mut()) {
            *ms = if knows_nothing { 0 } else { *ms + passed_ms };
        }
        let before = &mut self.before;
        self.lost.retain(|id, ms| {
            let counts = *ms < settled_ms.max(SETTLED_MS_MIN);
            if !counts {
                before.remove(id);
            }
            counts
        });
        self.removed_ms.retain(|_, at| now_ms < *at + HOUR_MS);
    }

    /// Describes the outage for a policy. `rank` is this node's index among the live members. `has_stopped` identifies graceful
    /// stops. `settled` is the time needed to detect all failures.
    pub(crate) fn outage(
        &self,
        rank: usize,
        has_stopped: impl Fn(&NodeId) -> bool,
        settled: Duration,
    ) -> Outage {
        let absent = |(id, ms): (&NodeId, &u64)| Absent {
            id: id.clone(),
            since: Duration::from_millis(*ms),
            has_stopped: self.stops.is_stopped(id) || has_stopped(id),
        };
        let Tally { reachable, members, .. } = self.tally();
        Outage {
            members,
            reachable,
            down: self.down.iter().map(absent).collect(),
            rank,
            removed: self.removed_ms.len(),
            settled,
        }
    }

    /// Counts the pre-outage ring without its stopped members.
    fn tally(&self) -> Tally {
        let is_away = |id: &&NodeId| self.down.contains_key(*id) || self.lost.contains_key(*id);
        let running = self.before.iter().filter(|id| !self.stops.is_stopped(id));
        let (away, here): (Vec<_>, Vec<_>) = running.partition(is_away);
        // A member that has been away since this node started has missed the stops that this node has seen.
        let witnesses: Vec<_> = away.iter().copied().filter(|id| self.met.contains(*id)).collect();
        let restarted = self.stops.unknown_to(&witnesses).filter(|id| here.binary_search(id).is_ok()).count();
        // The other side weighs itself against these members only.
        let undisputed = here.len() - restarted;
        let (reachable, members) = match undisputed.cmp(&away.len()) {
            Ordering::Greater => (here.len(), here.len() + away.len()),
            // Members may have restarted on both sides. Only a majority of the whole ring breaks the tie.
            Ordering::Equal if restarted > 0 => (here.len(), self.before.len()),
            Ordering::Equal | Ordering::Less => (undisputed, undisputed + away.len()),
        };
        Tally { reachable, members, restarted }
    }

    /// The reachable and total member counts of the pre-outage ring.
    fn reachable(&self) -> (usize, usize) {
        let is_there = |id: &&NodeId| !self.down.contains_key(*id) && !self.lost.contains_key(*id);
        (self.before.iter().filter(is_there).count(), self.before.len())
    }

    /// Whether this node has moved between the majority and the minority side.
    pub(crate) fn crossing(&mut self) -> Option<Crossing> {
        let (reachable, members) = self.reachable();
        let into_minority = reachable * 2 <= members && members > 0;
        if into_minority == self.in_minority {
            return None;
        }
        self.in_minority = into_minority;
        Some(Crossing { into_minority, reachable, members })
    }
}

/// After this time a removal has reached everyone who can be reached, whatever the detector claims.
const SETTLED_MS_MIN: u64 = 30_000;

/// The window of the hourly removal limit.
const HOUR_MS: u64 = 3_600_000;

/// Removals remembered: more than any limit asks for.
const REMOVED_MAX: usize = 4_096;

#[cfg(test)]
mod tests {
    use super::*;

    const GAP_MS: u64 = 10_000;
    const SETTLED_MS: u64 = 60_000;

    fn id(name: &str) -> NodeId {
        NodeId::new(name).unwrap()
    }

    fn ring() -> impl Iterator<Item = NodeId> {
        ["a", "b", "c", "d", "e"].into_iter().map(id)
    }

    fn told(outages: &Outages) -> Outage {
        outages.outage(0, |_| false, Duration::ZERO)
    }

    fn count_to(outages: &mut Outages, seconds: std::ops::RangeInclusive<u64>) {
        seconds.for_each(|second| {
            outages.crossing();
            outages.count(second * 1_000, GAP_MS, SETTLED_MS);
        });
    }

    #[test]
    fn removing_who_cannot_be_reached_makes_no_majority() {
        let mut outages = Outages::default();
        ["c", "d", "e"].iter().for_each(|name| outages.went_down(&id(name), ring()));
        let crossing = outages.crossing().unwrap();
        assert!(crossing.into_minority && (crossing.reachable, crossing.members) == (2, 5));
        outages.gone(&id("c"));
        outages.gone(&id("d"));
        assert_eq!((told(&outages).reachable, told(&outages).members), (2, 5));
        assert!(!told(&outages).is_majority());
        // Nor does a member that arrives meanwhile.
        outages.heard(["f", "g", "h"].into_iter().map(id));
        assert_eq!((told(&outages).reachable, told(&outages).members), (2, 5));
    }

    #[test]
    fn whoever_removes_all_who_cannot_be_reached_has_decided() {
        let mut outages = Outages::default();
        ["c", "d", "e"].iter().for_each(|name| outages.went_down(&id(name), ring()));
        outages.crossing();
        ["c", "d", "e"].iter().for_each(|name| outages.gone(&id(name)));
        let crossing = outages.crossing().unwrap();
        assert!(!crossing.into_minority && (crossing.reachable, crossing.members) == (2, 2));
    }

    /// The other part of the greater side may not have heard of the removals yet: it counts five, of which three.
    #[test]
    fn those_just_removed_count_until_all_know_of_it() {
        let mut outages = Outages::default();
        ["d", "e"].iter().for_each(|name| outages.went_down(&id(name), ring()));
        outages.crossing();
        ["d", "e"].iter().for_each(|name| outages.gone(&id(name)));
        count_to(&mut outages, 1..=20);
        outages.went_down(&id("c"), ["a", "b", "c"].into_iter().map(id));
        assert_eq!((told(&outages).reachable, told(&outages).members), (2, 5));
        assert!(outages.crossing().unwrap().into_minority);
        // Nor is it forgotten there.
        count_to(&mut outages, 21..=600);
        assert_eq!((told(&outages).reachable, told(&outages).members), (2, 5));
    }

    #[test]
    fn members_replaced_while_one_is_away_make_nobody_a_minority() {
        let mut outages = Outages::default();
        outages.went_down(&id("e"), ring());
        for number in 0..10 {
            let dies = id(&format!("n{number:02}"));
            outages.heard(std::iter::once(dies.clone()));
            outages.went_down(&dies, std::iter::empty());
            assert_eq!(outages.crossing(), None, "number {number}: {:?}", told(&outages));
            outages.gone(&dies);
            count_to(&mut outages, number * 100..=number * 100 + 99);
        }
        assert_eq!((told(&outages).reachable, told(&outages).members), (4, 5));
    }

    #[test]
    fn who_was_removed_and_inserted_again_is_there() {
        let mut outages = Outages::default();
        ["e", "c"].iter().for_each(|name| outages.went_down(&id(name), ring()));
        outages.gone(&id("c"));
        outages.came_back(&id("c"));
        assert_eq!((told(&outages).reachable, told(&outages).members), (4, 5));
        outages.went_down(&id("c"), ring());
        outages.gone(&id("c"));
        assert!(told(&outages).down.iter().all(|absent| absent.id != id("c")), "removed a second time");
        outages.came_back(&id("e"));
        assert!(outages.is_over());
    }

    #[test]
    fn the_ring_before_is_forgotten_when_all_are_back() {
        let mut outages = Outages::default();
        outages.went_down(&id("c"), ring());
        assert_eq!(outages.crossing(), None);
        outages.came_back(&id("c"));
        outages.went_down(&id("b"), ["a", "b"].into_iter().map(id));
        assert_eq!(told(&outages).members, 2);
        assert!(outages.crossing().unwrap().into_minority);
        outages.came_back(&id("b"));
        assert!(!outages.crossing().unwrap().into_minority);
    }

    #[test]
    fn a_ring_of_which_one_is_away_for_long_grows_on_the_greater_side() {
        let mut outages = Outages::default();
        outages.went_down(&id("e"), ring());
        let grown = || ring().chain((0..45).map(|number| id(&format!("n{number:02}"))));
        outages.heard(grown());
        assert_eq!((told(&outages).reachable, told(&outages).members), (49, 50));
        // What was half of the old ring is no majority of the new one.
        grown().skip(3).for_each(|id| outages.went_down(&id, grown()));
        assert!(outages.crossing().unwrap().into_minority);
    }

    #[test]
    fn time_in_which_this_node_stood_still_is_no_absence_of_others() {
        let mut outages = Outages::default();
        outages.went_down(&id("c"), ring());
        count_to(&mut outages, 0..=599);
        assert_eq!(told(&outages).down[0].since.as_secs(), 599);
        outages.count(5_000_000, GAP_MS, SETTLED_MS);
        assert_eq!(told(&outages).down[0].since.as_secs(), 0);
    }

    #[test]
    fn time_on_the_smaller_side_is_no_absence_of_others() {
        let mut outages = Outages::default();
        ["c", "d", "e"].iter().for_each(|name| outages.went_down(&id(name), ring()));
        count_to(&mut outages, 0..=3_600);
        outages.came_back(&id("c"));
        assert!(!outages.crossing().unwrap().into_minority);
        assert!(told(&outages).down.iter().all(|absent| absent.since.is_zero()));
        count_to(&mut outages, 3_601..=3_620);
        assert_eq!(told(&outages).down[0].since.as_secs(), 20);
    }

    #[test]
    fn removals_count_for_an_hour_and_once() {
        let mut outages = Outages::default();
        outages.went_down(&id("c"), ring());
        outages.removed(&id("c"), 1_000);
        outages.removed(&id("c"), 2_000);
        outages.gone(&id("c"));
        outages.count(3_600_000, GAP_MS, SETTLED_MS);
        assert_eq!(told(&outages).removed, 1);
        outages.count(3_601_000, GAP_MS, SETTLED_MS);
        assert_eq!(told(&outages).removed, 0);
    }
}
