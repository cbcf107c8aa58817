//! This node's incarnation, attributes and actor.

use std::collections::{BTreeMap, BTreeSet};

use netcore::{Incarnation, NodeId};

use crate::proto::random::Random;
use crate::proto::roster::{Actor, Dot, ENDED_MAX, Ended, Entry, Membership, OwnVersion, Roster, StampClock};

/// The identity of one boot of a node, and its counters.
#[derive(Debug, Clone)]
pub(crate) struct Identity {
    incarnation: Incarnation,
    /// The published incarnation. `incarnation` is ahead of it while a write is pending.
    published: Incarnation,
    /// The last incarnations of this boot, with the present one.
    past: BTreeSet<Incarnation>,
    /// The highest incarnation of this node that any peer is known to have seen.
    highest_known: Incarnation,
    /// Writes of the own record in this incarnation.
    own_version: u32,
    /// The actor of this boot's roster writes, once there was one, and how many it made.
    actor: Option<(Actor, u64)>,
    /// The actors it retired last.
    ended: Vec<Ended>,
    pub(crate) stamps: StampClock,
    /// Whether other nodes should skip this one, because it is about to stop.
    pub(crate) draining: bool,
    pub(crate) tags: BTreeMap<String, String>,
    /// The zone in the roster is not the one this node was started with. It is written after the first exchange with
    /// others: before that, the write would be concurrent with what they changed meanwhile.
    pub(crate) has_moved: bool,
    /// Whether the own record carries a veto against automatic removals.
    pub(crate) vetoes: bool,
    /// The membership before the last leave. It is restored if that leave fails.
    pub(crate) before_leave: Option<Membership>,
}

/// The attributes that the application sets.
#[derive(Debug, Default)]
pub(crate) struct Attributes {
    draining: bool,
    tags: BTreeMap<String, String>,
}

// Incarnations.
impl Identity {
    /// A new boot of a node whose stored state, if any, has this incarnation.
    pub(crate) fn boot(
        stored: Option<Incarnation>,
        tags: BTreeMap<String, String>,
        wall_ms: u64,
        random: &mut Random,
    ) -> Self {
        let none = Incarnation::default();
        let mut identity = Self {
            incarnation: none,
            published: none,
            past: BTreeSet::new(),
            highest_known: stored.unwrap_or_default(),
            own_version: 0,
            actor: None,
            ended: Vec::new(),
            stamps: StampClock::default(),
            draining: false,
            tags,
            has_moved: false,
            vetoes: false,
            before_leave: None,
        };
        identity.mint(wall_ms, random);
        identity.published = identity.incarnation;
        identity
    }

    /// Restores what the stored roster records about earlier incarnations.
    pub(crate) fn resume(&mut self, roster: &Roster, id: &NodeId) {
        // Some members may have missed the previous incarnation's retirements.
        self.ended = roster.get(id).map_or_default(Entry::ended).to_vec();
        for (_, entry) in roster.iter() {
            entry.versions().values().for_each(|version| self.stamps.observe(version.stamp));
        }
    }

    pub(crate) fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// The incarnation that others may know.
    pub(crate) fn published(&self) -> Incarnation {
        self.published
    }

    /// The present incarnation is on disk. Returns whether others did not know it yet.
    pub(crate) fn publish(&mut self) -> bool {
        let is_news = self.published != self.incarnation;
        self.published = self.incarnation;
        is_news
    }

    /// Someone knows this incarnation of the node: the next one will be above it.
    pub(crate) fn observe(&mut self, incarnation: Incarnation) {
        self.highest_known = self.highest_known.max(incarnation);
    }

    /// Whether a node of this id and that incarnation is another than this boot. An earlier boot may have the higher
    /// incarnation, if its clock was ahead.
    pub(crate) fn is_another(&self, incarnation: Incarnation) -> bool {
        !self.past.contains(&incarnation)
    }

    /// Whether someone knows an incarnation that this one is not above.
    pub(crate) fn is_superseded(&self) -> bool {
        self.highest_known >= self.incarnation
    }

    /// Takes a new incarnation, above the last and all known ones. It is at least the wall time, so that a node that lost its
    /// disk exceeds what it forgot. A random offset distinguishes two boots from one disk with the same clock.
    pub(crate) fn mint(&mut self, wall_ms: u64, random: &mut Random) {
        let least = self.incarnation.max(self.highest_known).0;
        let above = least.saturating_add(1).saturating_add(random.below(SPREAD));
        self.incarnation = Incarnation(if wall_ms > least { wall_ms } else { above });
        self.own_version = 0;
        self.past.insert(self.incarnation);
        if self.past.len() > PAST_MAX {
            self.past.pop_first();
        }
    }
}

// Writes.
impl Identity {
    pub(crate) fn attributes(&self) -> Attributes {
        Attributes { draining: self.draining, tags: self.tags.clone() }
    }

    /// Restores the attributes after a failed write. Counters are not restored, because they must never repeat.
    pub(crate) fn restore(&mut self, attributes: Attributes) {
        self.draining = attributes.draining;
        self.tags = attributes.tags;
    }

    /// The newest own record this boot has made, stored or not.
    pub(crate) fn age(&self) -> OwnVersion {
        OwnVersion { incarnation: self.incarnation, version: self.own_version }
    }

    /// The version of the next own record.
    pub(crate) fn next_own_version(&mut self) -> u32 {
        self.own_version += 1;
        self.own_version
    }

    /// Under which actor this boot writes, once it has written.
    pub(crate) fn actor(&self) -> Option<Actor> {
        self.actor.map(|(actor, _)| actor)
    }

    /// The event of the next roster write. It may never be written, but no other write gets it.
    pub(crate) fn next_dot(&mut self, random: &mut Random) -> Dot {
        let (actor, counter) = match self.actor {
            Some((actor, counter)) => (actor, counter + 1),
            None => (Actor(random.bits()), 1),
        };
        self.actor = Some((actor, counter));
        Dot::new(actor, counter).expect("counters start at 1")
    }

    /// Ends the use of the present actor: one of its events was given out and may or may not be on disk. With a
    /// fresh actor no gap is left in what others have seen.
    pub(crate) fn leave_actor(&mut self) {
        self.actor = None;
    }

    /// The actors it retired last.
    pub(crate) fn ended(&self) -> &[Ended] {
        &self.ended
    }

    /// Retires these actors. All members have heard of those before.
    pub(crate) fn end(&mut self, mut ended: Vec<Ended>) {
        ended.truncate(ENDED_MAX);
        self.ended = ended;
    }

    /// Resets the identity for a different ring.
    pub(crate) fn forget_ring(&mut self) {
        self.leave_actor();
        self.ended.clear();
    }
}

/// Incarnations among which a run whose clock is behind draws its own: as many as milliseconds in a minute.
const SPREAD: u64 = 1 << 16;

/// Incarnations remembered of one boot. It has far fewer, because each one closes all sessions.
const PAST_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    fn boot(stored: Option<Incarnation>, wall_ms: u64, random: &mut Random) -> Identity {
        Identity::boot(stored, BTreeMap::new(), wall_ms, random)
    }

    #[test]
    fn incarnations_grow_though_the_clock_goes_back() {
        let mut random = Random::new(1);
        let mut start = |wall_ms| boot(Some(Incarnation(5_000)), wall_ms, &mut random);
        let (first, second) = (start(1_000).incarnation(), start(1_000).incarnation());
        assert!(first > Incarnation(5_000) && second > Incarnation(5_000));
        assert_ne!(first, second, "two runs from one disk are told apart");
        let mut identity = start(9_000);
        assert_eq!(identity.incarnation(), Incarnation(9_000));
        identity.observe(Incarnation(20_000));
        identity.mint(9_001, &mut random);
        assert!(identity.incarnation() > Incarnation(20_000));
    }

    #[test]
    fn boots_never_share_an_actor() {
        let mut random = Random::new(1);
        let mut first = boot(None, 1, &mut random);
        let dot = first.next_dot(&mut random);
        let mut second = boot(Some(first.incarnation()), 1, &mut random);
        assert_ne!(second.next_dot(&mut random).actor, dot.actor);
    }
}
