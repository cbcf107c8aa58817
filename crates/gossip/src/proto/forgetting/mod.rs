//! Garbage collection of tombstones, and of actors that will never write again.
//!
//! This uses causal stability (Baquero, Almeida and Shoker, *Making Operation-Based CRDTs Operation-Based*, 2014). An event is
//! stable once every member has it, because nothing concurrent can arrive after that. A member acknowledges with the hash of
//! its stored state, which counts if this node remembers being in that state.
//!
//! ```text
//!   removed ──(every member has it on disk, 10 minutes)──▶ floor ──(a week)──▶ forgotten
//! ```

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use netcore::NodeId;

use crate::message::Message;
use crate::proto::machine::Machine;
use crate::proto::ports::Now;
use crate::proto::roster::{Actor, Ended, Entry, Hash, Roster};
use crate::proto::rules::Rule;
use crate::proto::settings::Settings;
use crate::proto::writing::{Image, Proposal};

mod acknowledged;
mod actors;

use acknowledged::Acknowledged;

/// Garbage that awaits collection, and its acknowledgements.
#[derive(Debug, Default)]
pub(crate) struct Forgetting {
    waiting: BTreeMap<Garbage, Wait>,
    /// States this node was in, and how many waits had begun by then.
    states: VecDeque<(Hash, u64)>,
    begun: u64,
    /// Until when each floor is kept.
    floors: BTreeMap<NodeId, u64>,
    /// Until when each retired actor is remembered.
    retired: BTreeMap<Actor, u64>,
    /// The gossiped set of members that have the current state on disk.
    acknowledged: Acknowledged,
}

/// An item to collect once it is stable.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Garbage {
    /// A removed node's record.
    Tombstone(NodeId),
    /// An actor of which no version is left.
    Actor(Ended),
}

#[derive(Debug)]
struct Wait {
    since_ms: u64,
    number: u64,
    acknowledged: BTreeSet<NodeId>,
}

/// Tombstones that are old enough to be collected and wait for members that have not acknowledged them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Overdue {
    /// The number of blocked tombstones.
    pub tombstones: usize,
    /// The blocking members, which are down or cannot write to disk.
    pub members: BTreeSet<NodeId>,
}

// Pending garbage and its acknowledgements.
impl Forgetting {
    /// Handles a changed record. A tombstone starts waiting for collection, and a member's record stops.
    pub(crate) fn record_changed(&mut self, id: &NodeId, entry: Option<&Entry>, now: Now) {
        let tombstone = Garbage::Tombstone(id.clone());
        if entry.is_some_and(|entry| entry.removal().is_some()) {
            self.wait_for(tombstone, now);
        } else {
            self.waiting.remove(&tombstone);
        }
    }

    fn wait_for(&mut self, garbage: Garbage, now: Now) {
        self.begun += 1;
        let wait = Wait { since_ms: now.mono_ms, number: self.begun, acknowledged: BTreeSet::new() };
        self.waiting.insert(garbage, wait);
    }

    /// Waits for these actors, and for no others.
    fn wait_for_actors(&mut self, abandoned: Vec<Ended>, now: Now) {
        self.waiting.retain(|garbage, _| match garbage {
            Garbage::Actor(ended) => abandoned.binary_search(ended).is_ok(),
            Garbage::Tombstone(_) => true,
        });
        for garbage in abandoned.into_iter().map(Garbage::Actor) {
            if !self.waiting.contains_key(&garbage) {
                self.wait_for(garbage, now);
            }
        }
    }

    /// Remembers that this node is in this state.
    fn enter(&mut self, state: Hash) {
        if self.states.back().is_some_and(|last| *last == (state, self.begun)) {
            return;
        }
        self.states.push_back((state, self.begun));
        if self.states.len() > STATES_MAX {
            self.states.pop_front();
        }
    }

    /// `member` has this state on disk.
    fn acknowledge(&mut self, member: &NodeId, state: Hash) {
        let Some((_, begun)) = self.states.iter().rev().find(|(known, _)| *known == state) else { return };
        for wait in self.waiting.values_mut().filter(|wait| wait.number <= *begun) {
            wait.acknowledged.insert(member.clone());
        }
    }

    /// Whether any garbage is old enough to collect.
    fn has_overdue(&self, settings: &Settings, now: Now) -> bool {
        self.waiting.values().any(|wait| wait.is_old_enough(settings, now))
    }

    /// Removes and returns the garbage that is old enough and acknowledged by all `members`.
    fn take_stable(&mut self, roster: &Roster, settings: &Settings, now: Now) -> Vec<Garbage> {
        let members: Vec<_> = roster.joined().cloned().collect();
        let shared = self.acknowledged.of(state_of(roster, &members));
        let needs_all = settings.rules.keep(Rule::AllAcknowledge);
        let is_stable = |wait: &Wait| {
            wait.is_old_enough(settings, now)
                && (!needs_all || wait.missing(&members, shared).next().is_none())
        };
        let stable = self.waiting.iter().filter(|(_, wait)| is_stable(wait));
        let stable: Vec<_> = stable.map(|(garbage, _)| garbage.clone()).collect();
        stable.iter().for_each(|garbage| {
            self.waiting.remove(garbage);
        });
        stable
    }
}

// Entries with a retention period.
impl Forgetting {
    pub(crate) fn keep_floor(&mut self, id: NodeId, for_ms: u64, now: Now) {
        self.floors.insert(id, now.mono_ms.saturating_add(for_ms));
    }

    /// How long a floor is still kept, in milliseconds.
    pub(crate) fn floor_left_ms(&self, id: &NodeId, settings: &Settings, now: Now) -> u64 {
        let until = self.floors.get(id);
        until.map_or(settings.floor_ms, |until| until.saturating_sub(now.mono_ms))
    }

    fn keep_retired(&mut self, actor: Actor, for_ms: u64, now: Now) {
        self.retired.insert(actor, now.mono_ms.saturating_add(for_ms));
    }

    /// How long it is still remembered that an actor was retired, in milliseconds.
    pub(crate) fn retired_left_ms(&self, actor: Actor, settings: &Settings, now: Now) -> u64 {
        let until = self.retired.get(&actor);
        until.map_or(settings.retired_ms(), |until| until.saturating_sub(now.mono_ms))
    }

    /// Forgets the floors and retired actors whose time is up. Returns whether there were any.
    fn expire(&mut self, roster: &mut Roster, now: Now) -> bool {
        let before = self.floors.len() + self.retired.len();
        self.floors.retain(|id, until| {
            let is_kept = now.mono_ms < *until;
            if !is_kept {
                roster.forget_floor(id);
            }
            is_kept
        });
        self.retired.retain(|actor, until| {
            let is_kept = now.mono_ms < *until;
            if !is_kept {
                roster.forget_retired(*actor);
            }
            is_kept
        });
        self.floors.len() + self.retired.len() < before
    }
}

impl Wait {
    fn is_old_enough(&self, settings: &Settings, now: Now) -> bool {
        let age_ms = if settings.rules.keep(Rule::TombstoneAges) { settings.tombstone_ms } else { 0 };
        now.mono_ms >= self.since_ms.saturating_add(age_ms)
    }

    /// The members that have not acknowledged it, directly or through gossip.
    fn missing<'a>(
        &'a self,
        members: &'a [NodeId],
        shared: Option<&'a Acknowledged>,
    ) -> impl Iterator<Item = &'a NodeId> {
        let has_acknowledged = move |(at, id): &(usize, &NodeId)| {
            self.acknowledged.contains(*id) || shared.is_some_and(|shared| shared.contains(*at))
        };
        members.iter().enumerate().filter(move |member| !has_acknowledged(member)).map(|(_, id)| id)
    }
}

/// The hash that identifies the current state. It includes the member list, which defines the bit positions.
fn state_of(roster: &Roster, members: &[NodeId]) -> Hash {
    Hash::of(&(roster.seen_hash(), members))
}

// Collecting.
impl Machine {
    /// Restores the retained entries from the stored state at startup.
    pub(crate) fn resume_forgetting(&mut self, image: &Image, now: Now) {
        for (floor, left_ms) in &image.floors {
            self.forgetting.keep_floor(floor.id.clone(), *left_ms, now);
        }
        for (ended, left_ms) in &image.retired {
            self.forgetting.keep_retired(ended.actor, *left_ms, now);
        }
        for (id, entry) in self.roster.iter() {
            self.forgetting.record_changed(id, Some(entry), now);
        }
    }

    /// Collects stable garbage that is old enough, and expires retained entries.
    pub(crate) fn collect_garbage(&mut self, now: Now) {
        if self.ring().is_none() {
            return;
        }
        self.forgetting.enter(self.roster.seen_hash());
        self.forgetting.acknowledge(&self.settings.id, self.writer.durable());
        self.gather_own_writes();
        // The first of the members decides which actors are retired.
        let abandoned = match self.roster.joined().next() == Some(&self.settings.id) {
            true => self.roster.abandoned(self.keeps(Rule::UnusedIsRetired)),
            false => Vec::new(),
        };
        self.forgetting.wait_for_actors(abandoned, now);
        if self.forgetting.has_overdue(&self.settings, now) {
            self.note_acknowledged(None);
            let mut ended = Vec::new();
            for garbage in self.forgetting.take_stable(&self.roster, &self.settings, now) {
                match garbage {
                    Garbage::Tombstone(id) => self.collect(id, now),
                    Garbage::Actor(actor) => ended.push(actor),
                }
            }
            if !ended.is_empty() {
                self.identity.end(ended);
                self.writer.push(Proposal::Announce);
            }
        }
        if self.forgetting.expire(&mut self.roster, now) {
            self.writer.mark_dirty(Some(now.mono_ms + self.settings.flush_ms));
        }
    }

    /// Replaces a removed node's record by a floor.
    fn collect(&mut self, id: NodeId, now: Now) {
        self.roster.collect(&id);
        self.meetings.uninformed.remove(&id);
        self.forgetting.keep_floor(id, self.settings.floor_ms, now);
        self.out.stats.collected += 1;
        self.writer.mark_dirty(Some(now.mono_ms + self.settings.flush_ms));
    }

    /// Replaces what several runs of this node wrote concurrently by one version. A node that loses its disk at each start
    /// would add a version each time.
    fn gather_own_writes(&mut self) {
        let is_free = self.leaving.is_none() && self.meetings.probe.is_none() && !self.writer.is_gathering();
        if is_free
            && self.roster.concurrent_own_writes(&self.settings.id).is_some()
            && self.keeps(Rule::RunsAreGathered)
        {
            self.writer.push(Proposal::Gather);
        }
    }

    /// Applies the retirements of `from`. If this node has not merged everything from that node (`is_all_here`), it may lack
    /// the replacements of some versions. It then retires only actors that no member's record depends on.
    pub(crate) fn retire(&mut self, from: &NodeId, ended: &[Ended], is_all_here: bool, now: Now) {
        let is_due = |ended: &&Ended| {
            !self.roster.is_retired(**ended) && (is_all_here || self.roster.is_spent(**ended))
        };
        let news: Vec<_> = ended.iter().filter(is_due).collect();
        if news.is_empty() {
            return;
        }
        let before = self.roster.clone();
        for ended in news {
            let concerned = self.roster.retire(&self.settings.id, *ended);
            self.out.stats.retired += 1;
            self.forgetting.keep_retired(ended.actor, self.settings.retired_ms(), now);
            self.writer.mark_dirty(Some(now.mono_ms + self.settings.flush_ms));
            for id in concerned {
                self.after_drop(before.get(&id), &id, None, from, now);
            }
        }
        if *from == self.settings.id {
            // The own record names one batch of actors at a time. The next waits until every member has this one.
            self.forgetting.wait_for_actors(Vec::new(), now);
        }
    }

    /// The blocked tombstones, and the members that block them.
    #[must_use]
    pub fn overdue(&self, now: Now) -> Overdue {
        let mut overdue = Overdue::default();
        if !self.forgetting.has_overdue(&self.settings, now) {
            return overdue;
        }
        let members: Vec<_> = self.roster.joined().cloned().collect();
        let shared = self.forgetting.acknowledged.of(state_of(&self.roster, &members));
        for (garbage, wait) in &self.forgetting.waiting {
            if matches!(garbage, Garbage::Tombstone(_)) && wait.is_old_enough(&self.settings, now) {
                overdue.tombstones += 1;
                overdue.members.extend(wait.missing(&members, shared).cloned());
            }
        }
        overdue
    }
}

// Acknowledgements.
impl Machine {
    /// A member has this state on disk.
    pub(crate) fn on_durable(&mut self, member: &NodeId, state: Hash) {
        self.forgetting.enter(self.roster.seen_hash());
        self.forgetting.acknowledge(member, state);
        if !self.forgetting.waiting.is_empty() && state == self.roster.seen_hash() {
            self.note_acknowledged(Some((member, state)));
        }
    }

    /// Lists this node, and `member`, among those that have the present state on disk, if they do.
    fn note_acknowledged(&mut self, member: Option<(&NodeId, Hash)>) {
        let seen = self.roster.seen_hash();
        let members: Vec<_> = self.roster.joined().cloned().collect();
        self.forgetting.acknowledged.enter(state_of(&self.roster, &members), members.len());
        let local = (&self.settings.id, self.writer.durable());
        for (id, durable) in member.into_iter().chain([local]) {
            if let Some(at) = members.binary_search(id).ok().filter(|_| durable == seen) {
                self.forgetting.acknowledged.insert(at);
            }
        }
    }

    /// Sends the set of acknowledgements to a partner while garbage is waiting for it.
    pub(crate) fn send_acknowledged_when_due(&mut self, to: &NodeId, now: Now) {
        if self.spreading.is_quiet(now) || !self.forgetting.has_overdue(&self.settings, now) {
            return;
        }
        self.note_acknowledged(None);
        if self.forgetting.acknowledged.is_due() {
            self.send_acknowledged(to);
        }
    }

    fn send_acknowledged(&mut self, to: &NodeId) {
        let (state, members) = self.forgetting.acknowledged.parts();
        let message = Message::Stored { state, members: Bytes::copy_from_slice(members) };
        self.send(to, &message);
    }

    /// Handles a member's set of acknowledgements. It is answered if this node knows more, even if nothing is pending here,
    /// because the last member to collect depends on the others.
    pub(crate) fn on_acknowledged(&mut self, from: &NodeId, state: Hash, theirs: &[u8]) {
        self.note_acknowledged(None);
        if self.forgetting.acknowledged.merge(state, theirs) {
            self.send_acknowledged(from);
        }
    }
}

/// States remembered, so that a member that is a few changes behind still acknowledges what is older.
const STATES_MAX: usize = 64;
