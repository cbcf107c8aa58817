//! Dissemination: a change is sent as a rumour, and anti-entropy reaches the nodes that it missed.
//!
//! Rumour mongering with feedback and counters, after Demers and others, *Epidemic Algorithms for Replicated Database
//! Maintenance* (1987).

use std::collections::{BTreeMap, BTreeSet};

use netcore::NodeId;

use crate::message::Message;
use crate::proto::liveness::Liveness;
use crate::proto::machine::Machine;
use crate::proto::ports::{ImageId, Now, Outcome};
use crate::proto::random::Random;
use crate::proto::roster::{Entry, Fact, Record, What};

mod capacity;
mod comparing;
mod merging;
mod propagation;

use capacity::Capacity;
use comparing::TokenBucket;
use propagation::Propagation;

/// Active rumours and their rate limits.
#[derive(Debug)]
pub(crate) struct Spreading {
    pub(crate) rumours: Rumours,
    /// The operations of this node, and which members have them.
    pub(crate) propagation: Propagation,
    /// Limits anti-entropy on new sessions. The periodic round covers those that are skipped.
    pub(crate) greetings: TokenBucket,
    /// For digests sent because hashes differ.
    pub(crate) pulls: TokenBucket,
    /// Nodes that were sent a digest in return for a frame of theirs, since the last comparison.
    pub(crate) pulled: BTreeSet<NodeId>,
    /// Leaves that are acknowledged once a state later than this one is on disk.
    pub(crate) leavers: BTreeMap<NodeId, (ImageId, Vec<Fact>)>,
    pub(crate) capacity: Capacity,
    pub(crate) next_sync_ms: u64,
    quiet_until_ms: u64,
}

impl Spreading {
    pub(crate) fn new(next_sync_ms: u64) -> Self {
        Self {
            rumours: Rumours::default(),
            propagation: Propagation::default(),
            greetings: TokenBucket::default(),
            pulls: TokenBucket::default(),
            pulled: BTreeSet::new(),
            leavers: BTreeMap::new(),
            capacity: Capacity::default(),
            next_sync_ms,
            quiet_until_ms: 0,
        }
    }

    /// Only asks and answers until then, because what this node knows may be outdated.
    pub(crate) fn listen_until(&mut self, ms: u64) {
        self.quiet_until_ms = ms;
    }

    /// An exchange has completed: what this node knows is not outdated any more.
    pub(crate) fn stop_listening(&mut self, now: Now) {
        self.quiet_until_ms = self.quiet_until_ms.min(now.mono_ms);
    }

    pub(crate) fn is_quiet(&self, now: Now) -> bool {
        now.mono_ms < self.quiet_until_ms
    }

    /// Records an anti-entropy round, and schedules the next.
    pub(crate) fn begin_period(&mut self, next_sync_ms: u64) {
        self.next_sync_ms = next_sync_ms;
        self.pulled.clear();
    }

    pub(crate) fn rumours_due_ms(&self) -> Option<u64> {
        self.rumours.due_ms().map(|due| due.max(self.quiet_until_ms))
    }
}

/// The facts this node still spreads.
#[derive(Debug, Default)]
pub(crate) struct Rumours {
    hot: BTreeMap<Fact, Heat>,
    /// When the last batch was sent. The next waits, so that facts of one moment share a message.
    flushed_ms: Option<u64>,
}

/// How one fact spreads.
#[derive(Debug, Default)]
struct Heat {
    /// Answers that the fact was known already.
    already: u8,
    /// How often it was sent.
    sent: u8,
    /// The members known to have it.
    informed: BTreeSet<NodeId>,
}

impl Rumours {
    /// Starts to spread a fact, which came from `from`, if not from here.
    pub(crate) fn add(&mut self, fact: Fact, from: Option<&NodeId>) {
        if self.hot.len() < HOT_MAX || self.hot.contains_key(&fact) {
            self.hot.entry(fact).or_default().informed.extend(from.cloned());
        }
    }

    /// `peer` has the fact. `already`: it had it before it was sent.
    pub(crate) fn acknowledged(&mut self, fact: &Fact, peer: &NodeId, already: bool) {
        if let Some(heat) = self.hot.get_mut(fact) {
            heat.informed.insert(peer.clone());
            heat.already += u8::from(already);
            if heat.already >= ALREADY_MAX {
                self.hot.remove(fact);
            }
        }
    }

    /// When the next batch is due.
    pub(crate) fn due_ms(&self) -> Option<u64> {
        let after = |flushed: u64| flushed + FLUSH_MS;
        (!self.hot.is_empty()).then(|| self.flushed_ms.map_or(0, after))
    }

    /// The facts to send now, by receiver. `is_stale`: whether a later write has replaced the fact.
    pub(crate) fn batch(
        &mut self,
        now_ms: u64,
        peers: &[NodeId],
        random: &mut Random,
        is_stale: impl Fn(&Fact) -> bool,
    ) -> BTreeMap<NodeId, Vec<Fact>> {
        self.flushed_ms = Some(now_ms);
        self.hot.retain(|fact, heat| heat.sent < SENT_MAX && !is_stale(fact));
        let mut batch: BTreeMap<_, Vec<_>> = BTreeMap::new();
        // All facts go to the same few members, so that they share messages.
        let targets = random.choose(peers, FAN_OUT);
        self.hot.retain(|fact, heat| {
            let own = matches!(fact.what, What::Own(_)).then_some(&fact.id);
            let uninformed = |peer: &&NodeId| !heat.informed.contains(*peer) && Some(*peer) != own;
            // At first most members lack the fact, later most have it.
            let count = if heat.sent == 0 { FAN_OUT } else { FAN_OUT_LATER };
            let told: Vec<_> =
                match targets.iter().filter(uninformed).take(count).cloned().collect::<Vec<_>>() {
                    none if none.is_empty() => {
                        random.sample(peers.iter().filter(uninformed).cloned().collect(), count)
                    }
                    some => some,
                };
            heat.sent = heat.sent.saturating_add(told.len() as u8);
            for peer in &told {
                batch.entry(peer.clone()).or_default().push(fact.clone());
            }
            // Every connected member has it. The others compare digests when they connect.
            !told.is_empty()
        });
        batch
    }

    /// The facts this node still spreads and `peer` is not known to have, unless they are many.
    pub(crate) fn unsent(&self, peer: &NodeId) -> Vec<Fact> {
        let unsent = self.hot.iter().filter(|(_, heat)| !heat.informed.contains(peer));
        let unsent: Vec<_> = unsent.take(UNSENT_MAX + 1).map(|(fact, _)| fact.clone()).collect();
        if unsent.len() > UNSENT_MAX { Vec::new() } else { unsent }
    }

    /// Forgets every rumour.
    pub(crate) fn clear(&mut self) {
        self.hot.clear();
    }
}

impl Machine {
    /// Sends the rumours that are due.
    pub(crate) fn spread_rumours(&mut self, now: Now) {
        let due = self.spreading.rumours.due_ms().is_some_and(|due| now.mono_ms >= due);
        if !due || self.spreading.is_quiet(now) || self.affiliation.ring().is_none() {
            return;
        }
        let roster = &self.roster;
        let is_stale = |fact: &Fact| {
            roster.get(&fact.id).is_none_or(|entry| !entry.record().facts().any(|f| f == *fact))
        };
        let batch =
            self.spreading.rumours.batch(now.mono_ms, self.links.partners(), &mut self.random, is_stale);
        for (to, facts) in batch {
            self.send_rumour(&to, facts);
        }
    }

    pub(crate) fn send_rumour(&mut self, to: &NodeId, facts: Vec<Fact>) {
        let ids: BTreeSet<_> = facts.iter().map(|fact| &fact.id).collect();
        let is_own_leave = ids.contains(&self.settings.id)
            && self.roster.get(&self.settings.id).is_some_and(Entry::has_left);
        let records = if is_own_leave {
            // This node may be the only one that has acknowledged the other leaves.
            let entries = self.roster.iter().filter(|(id, entry)| ids.contains(id) || entry.has_left());
            self.fit(std::iter::empty(), entries.map(|(_, entry)| entry.record())).1
        } else {
            ids.into_iter().filter_map(|id| Some(self.roster.get(id)?.record().clone())).collect()
        };
        self.send(to, &Message::Rumor { records, facts });
    }

    pub(crate) fn on_rumour(&mut self, from: &NodeId, records: &[Record], facts: Vec<Fact>, now: Now) {
        let (already, unknown): (Vec<_>, Vec<_>) =
            facts.into_iter().partition(|fact| self.roster.covers(fact));
        self.merge_records(from, records, now);
        let learned: Vec<_> = unknown.into_iter().filter(|fact| self.roster.covers(fact)).collect();
        already.iter().for_each(|fact| self.spreading.rumours.acknowledged(fact, from, false));
        if !(learned.is_empty() && already.is_empty()) {
            self.send(from, &Message::Known { learned, already });
        }
    }

    /// Merges the sender's own leave, and acknowledges it once it is on disk. The sender stops for good after that, so a restart
    /// of the members must not forget the leave.
    pub(crate) fn on_leaver(&mut self, from: &NodeId, records: &[Record], mut facts: Vec<Fact>, now: Now) {
        self.merge_records(from, records, now);
        facts.retain(|fact| self.roster.covers(fact));
        if facts.is_empty() {
            return;
        }
        if self.leaving.is_some() {
            // The members may have acknowledged this node's leave already, so it cannot promise to pass another on.
            return self.send_gone(from);
        }
        if self.writer.durable() == self.roster.seen_hash() {
            return self.send(from, &Message::Known { learned: facts, already: Vec::new() });
        }
        // A repeated rumour must not postpone the answer on a slow disk.
        if self.spreading.leavers.get(from).is_none_or(|(_, waiting)| *waiting != facts) {
            self.spreading.leavers.insert(from.clone(), (self.writer.last_image(), facts));
            self.writer.mark_dirty(None);
        }
    }

    /// Acknowledges the leaves that the stored `image` contains.
    pub(crate) fn acknowledge_leaves(&mut self, image: ImageId) {
        for (id, (after, learned)) in std::mem::take(&mut self.spreading.leavers) {
            if image.0 > after.0 {
                self.send(&id, &Message::Known { learned, already: Vec::new() });
                self.links.touch(id);
            } else {
                self.spreading.leavers.insert(id, (after, learned));
            }
        }
    }

    /// Ends the waits for operations that have spread far enough, and sends these to members that have not acknowledged them.
    pub(crate) fn follow_operations(&mut self, now: Now) {
        if !self.spreading.propagation.is_waited_for() {
            return;
        }
        let mut others = self.others();
        if others.is_empty() && self.leaving.is_some() {
            others = self.meetings.greeted();
        }
        if let Some(leaving) = &self.leaving {
            self.spreading.propagation.set_reach(leaving.token, self.leave_reach());
        }
        let is_up = |id: &&NodeId| self.liveness.of(id) != Liveness::Down;
        let reachable: Vec<_> = others.iter().filter(is_up).cloned().collect();
        for (token, result) in self.spreading.propagation.ended(now.mono_ms, &others, &reachable) {
            if self.leaving.as_ref().is_some_and(|leaving| leaving.token == token) {
                self.on_leave_acknowledged(&result);
            } else {
                self.out.complete(token, Outcome::Propagated(result));
            }
        }
        for operation in self.spreading.propagation.due(now.mono_ms) {
            let (unreached, facts) = self.spreading.propagation.unreached(operation, &others);
            let up = unreached.into_iter().filter(|id| self.links.is_up(id)).collect();
            for to in self.random.sample(up, ASKED_AT_ONCE) {
                self.send_rumour(&to, facts.clone());
            }
        }
    }
}

/// Receivers of a fact when it is new. It is everywhere after a number of rounds that grows with the logarithm of the ring.
const FAN_OUT: usize = 3;

/// Receivers of a fact in each later batch.
const FAN_OUT_LATER: usize = 2;

/// A fact stops spreading after this many "already known" answers. A fourth would cost each node 1.5 more rumours, almost all
/// redundant. Anti-entropy reaches the nodes that were missed.
const ALREADY_MAX: u8 = 3;

/// Facts sent instead of a digest. For more, the digest is cheaper.
const UNSENT_MAX: usize = 8;

/// Times that one node sends one fact, acknowledged or not. Lost answers cannot keep it hot for ever.
const SENT_MAX: u8 = 24;

/// The pause between batches.
pub(crate) const FLUSH_MS: u64 = 100;

/// Facts spread at once. More are there when two rings meet, and then digests are cheaper.
pub(crate) const HOT_MAX: usize = 256;

/// Members that are sent an operation at once, because someone waits until they have it.
const ASKED_AT_ONCE: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::roster::OwnVersion;
    use netcore::Incarnation;

    fn id(name: &str) -> NodeId {
        NodeId::new(name).unwrap()
    }

    fn fact(version: u32) -> Fact {
        let age = OwnVersion { incarnation: Incarnation(1), version };
        Fact { id: id("subject"), what: What::Own(age) }
    }

    #[test]
    fn a_fact_is_sent_to_three_at_once() {
        let mut rumours = Rumours::default();
        rumours.add(fact(1), None);
        assert_eq!(rumours.due_ms(), Some(0));
        let peers: Vec<_> = ["a", "b", "c", "d", "e"].map(id).to_vec();
        assert_eq!(rumours.batch(5, &peers, &mut Random::new(1), |_| false).len(), FAN_OUT);
        assert_eq!(rumours.due_ms(), Some(5 + FLUSH_MS));
    }

    #[test]
    fn three_answers_that_it_was_known_end_it() {
        let mut rumours = Rumours::default();
        rumours.add(fact(1), None);
        for peer in ["a", "b"] {
            rumours.acknowledged(&fact(1), &id(peer), true);
            assert!(rumours.due_ms().is_some());
        }
        rumours.acknowledged(&fact(1), &id("c"), true);
        assert_eq!(rumours.due_ms(), None);
    }

    #[test]
    fn whoever_has_it_is_not_told() {
        let mut rumours = Rumours::default();
        rumours.add(fact(1), Some(&id("a")));
        let batch = rumours.batch(0, &[id("a"), id("b")], &mut Random::new(1), |_| false);
        assert_eq!(batch.into_keys().collect::<Vec<_>>(), [id("b")]);
        rumours.acknowledged(&fact(1), &id("b"), false);
        assert!(rumours.batch(100, &[id("a"), id("b")], &mut Random::new(1), |_| false).is_empty());
        assert_eq!(rumours.due_ms(), None);
    }

    #[test]
    fn what_is_hot_is_unsent_to_whom_it_was_not_said_to_have() {
        let mut rumours = Rumours::default();
        rumours.add(fact(1), Some(&id("a")));
        assert!(rumours.unsent(&id("a")).is_empty());
        assert_eq!(rumours.unsent(&id("b")), [fact(1)]);
        (2..20).for_each(|version| rumours.add(fact(version), None));
        assert!(rumours.unsent(&id("b")).is_empty(), "so many are compared better");
    }

    #[test]
    fn lost_answers_do_not_keep_it_hot() {
        let mut rumours = Rumours::default();
        rumours.add(fact(1), None);
        let peers: Vec<_> = ["a", "b", "c", "d", "e"].map(id).to_vec();
        let mut random = Random::new(1);
        let rounds = (0..100).take_while(|_| !rumours.batch(0, &peers, &mut random, |_| false).is_empty());
        assert_eq!(rounds.count(), 1 + (usize::from(SENT_MAX) - FAN_OUT).div_ceil(FAN_OUT_LATER));
    }
}
