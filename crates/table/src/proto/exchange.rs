//! Anti-entropy and hand-off: nodes compare their replicas periodically, and a replica that differs pulls from its peer.

use std::collections::BTreeMap;
use std::time::Duration;

use netkernel::NodeId;

use super::clocks::CLOCK;
use super::machine::Machine;
use super::messages::{Known, Life, Message, Piece, Summary};
use super::pages::arrived;
use super::placement::Holding;
use super::ports::{Action, Notice};
use super::record::Dots;
use super::replica::{Pull, RESTARTED_WITHIN, Replica};
use super::rules::Rule;
use super::storing::Step;
use crate::key::Key;

/// A [`Message::Pull`], and who sent it.
#[derive(Debug)]
pub(super) struct Pulled {
    pub(super) from: NodeId,
    pub(super) partition: u16,
    pub(super) life: Life,
    pub(super) seen: Dots,
    pub(super) after: Option<Key>,
}

impl<R> Machine<R> {
    /// Sends the summaries of shared partitions to one peer, or to all.
    pub(super) fn compare(&mut self, with: Option<&NodeId>) {
        let mut summaries: BTreeMap<NodeId, Vec<Summary>> = BTreeMap::new();
        for (partition, replica) in &self.replicas {
            let Some(replica_set) =
                self.replica_set(*partition).filter(|_| !self.is_being_stored(*partition))
            else {
                continue;
            };
            let is_meant = |node: &&NodeId| {
                **node != self.me
                    && with.is_none_or(|with| with == *node)
                    && !self.unreachable.contains(*node)
            };
            let mut others = replica_set.nodes.iter().filter(is_meant).peekable();
            let hash = if others.peek().is_some() { replica.container.hash() } else { 0 };
            for node in others {
                let is_starting =
                    replica.unconfirmed.contains(node) || !replica.is_intact || !self.clock.is_checked;
                summaries.entry(node.clone()).or_default().push(Summary {
                    partition: *partition,
                    holding: replica_set.holding,
                    id: replica.container.id(),
                    hash,
                    starting: is_starting.then_some(replica.life),
                    is_behind: replica.container.is_behind(),
                    lasting: if self.clock.is_checked {
                        None
                    } else {
                        replica.container.lasting(self.now_ms())
                    },
                });
            }
        }
        for (node, mut copies) in summaries {
            copies.push(self.clock_summary());
            self.send(&node, Message::Compare { copies });
        }
    }

    /// Replicas are compared more often while some are to be handed off, or to be confirmed.
    pub(super) fn comparison_every(&self) -> Duration {
        let is_settled =
            self.lacking.is_empty() && self.replicas.keys().all(|partition| self.is_replica(*partition));
        if is_settled { COMPARISON_EVERY } else { COMPARISON_EVERY / 10 }
    }

    /// Brings the next comparison forward, because an operator waits for all replicas to sync.
    pub(crate) fn hurry(&mut self) {
        self.next_comparison = self.next_comparison.min(self.now + COMPARISON_EVERY / 10);
    }

    /// Another node has replicas of the same partitions.
    pub(super) fn compared(&mut self, from: &NodeId, summaries: Vec<Summary>) {
        let (mut seen, mut taken) = (Vec::new(), Vec::new());
        let now_ms = self.now_ms();
        for Summary { partition, holding, id, hash, starting, is_behind, lasting } in summaries {
            if partition == CLOCK {
                seen.extend(self.compare_clock(from, hash, starting));
                continue;
            }
            if self.replicas.get(&partition).is_some_and(|replica| replica.container.id() == id) {
                // An operator has copied a table's file from one node to the other. Both would write the same events.
                self.rename(partition);
            }
            if let Some(life) = starting {
                let latest = self.latest(partition, id);
                let mut replica = self.replicas.get_mut(&partition);
                let is_first = replica.as_mut().is_some_and(|replica| replica.is_first(from, id));
                let replica = replica.filter(|_| self.clock.is_checked).zip(lasting);
                let longer_ms =
                    replica.and_then(|(replica, value)| replica.container.keeps_longer(&value, now_ms));
                seen.push(Known { partition, id, life, latest, is_first, longer_ms });
            }
            let Some(replica_set) =
                self.replica_set(partition).filter(|replica_set| replica_set.includes(&self.me)).cloned()
            else {
                continue;
            };
            let Some(replica) = self.replicas.get_mut(&partition) else { continue };
            if is_behind {
                replica.also_behind.insert(from.clone(), id);
            } else {
                replica.also_behind.remove(from);
            }
            if !replica_set.includes(from)
                && replica.container.is_behind()
                && self.rules.keep(Rule::FormerHoldersCount)
            {
                // It is handing off, and may have writes that the new replica set lacks.
                replica.miss([from.clone()]);
            }
            if replica.container.hash() != hash {
                replica.differs.insert(from.clone());
                self.lacking.insert(partition);
            } else if replica_set.holding == holding {
                self.synced_with(partition, from);
                if !replica_set.includes(from) {
                    taken.push((partition, holding));
                }
            }
        }
        if !seen.is_empty() {
            self.send(from, Message::Seen { copies: seen });
        }
        if !taken.is_empty() {
            self.send(from, Message::Taken { copies: taken });
        }
    }

    /// A peer has answered `Compare` for replicas that have just started or are syncing.
    pub(super) fn confirmed(&mut self, from: &NodeId, copies: &[Known]) {
        for known @ Known { partition, id, life, latest, is_first, longer_ms } in copies {
            if *partition == CLOCK {
                self.clock_compared(known);
            }
            let Some(replica) = self.replicas.get_mut(partition).filter(|replica| replica.life == *life)
            else {
                continue;
            };
            self.clock.is_answered = true;
            if replica.container.id() != *id {
                continue;
            }
            let known = replica.container.seen().latest(id);
            if latest.is_some_and(|latest| latest > known.saturating_add(self.limits.ahead_events)) {
                self.restored(*partition);
                continue;
            }
            let is_answer = replica.unconfirmed.remove(from);
            replica.is_doubtful |= is_answer && latest.is_none_or(|latest| latest > known);
            replica.is_intact |= is_first;
            if let Some(longer_ms) = longer_ms {
                self.check_clock(*longer_ms);
            }
            self.name(*partition);
        }
        self.end_clock_check();
    }

    /// Others have seen later writes of a replica than it has itself: its disk was put back to an earlier state. Under its old name
    /// it would write events that others take for known.
    fn restored(&mut self, partition: u16) {
        let Some(replica_set) = self.replica_set(partition).cloned() else { return };
        let (me, now) = (self.me.clone(), self.now);
        self.rename(partition);
        let Some(replica) = self.replicas.get_mut(&partition) else { return };
        (replica.is_intact, replica.is_doubtful) = (false, false);
        replica.unconfirmed.clear();
        replica.pull = None;
        if replica_set.includes(&me) {
            replica.fall_behind(&me, &replica_set, now);
        }
        self.pulling.remove(&partition);
        self.lacking.insert(partition);
        self.waiting.push((partition, Step::Head));
        self.actions.push(Action::Notice(Notice::Restored { partition }));
    }

    /// Begins to read other replicas where something is lacking, some at a time.
    pub(super) fn pull(&mut self) {
        if self.lacking.is_empty() || self.pulling.len() >= PULLS_MAX {
            return;
        }
        let from_next =
            self.lacking.range(self.next_lacking..).chain(self.lacking.range(..self.next_lacking));
        for partition in from_next.take(PULLS_MAX).copied().collect::<Vec<_>>() {
            self.next_lacking = partition + 1;
            let Some(replica) = self.replicas.get_mut(&partition) else { continue };
            // A silent node may answer again, but is not to keep others from being read.
            let is_idle = self.pulling.is_empty();
            let is_asked =
                |node: &NodeId| !self.unreachable.contains(node) && (is_idle || !self.silent.contains(node));
            let source = replica.next_source(self.now, is_asked).cloned();
            let Some(source) = source.filter(|_| self.pulling.len() < PULLS_MAX) else { continue };
            replica.last_source = Some(source.clone());
            replica.pull = Some(Pull { from: source, after: None, asked: None, is_agreed: true });
            self.pulling.insert(partition);
            self.ask(partition);
        }
    }

    /// Asks for the next piece.
    fn ask(&mut self, partition: u16) {
        let Some(replica) = self.replicas.get_mut(&partition) else { return };
        let (life, seen) = (replica.life, Dots(replica.container.seen().clone()));
        let Some(pull) = &mut replica.pull else { return };
        pull.asked = Some(self.now);
        let (to, after) = (pull.from.clone(), pull.after.clone());
        self.send(&to, Message::Pull { partition, life, seen, after });
    }

    /// Another node reads a replica.
    pub(super) fn pulled(&mut self, pull: Pulled) {
        let Some(pull) = self.delay(pull) else { return };
        if !self.knows_ttls(pull.partition) {
            return self.clock.defer(pull);
        }
        let Pulled { from, partition, life, seen, after } = pull;
        let Some(holding) = self.replica_set(partition).map(|replica_set| replica_set.holding) else {
            return;
        };
        let piece = self.replicas.get(&partition).map(|replica| Piece {
            now_ms: self.now_ms(),
            former: replica.former.at(self.now).cloned().collect(),
            ..replica.container.piece(&seen.0, after.as_ref(), self.limits.piece_bytes)
        });
        self.send(&from, Message::Piece { partition, life, holding, after, piece });
    }

    /// A piece of another replica has come.
    pub(super) fn take(
        &mut self,
        from: NodeId,
        partition: u16,
        holding: Holding,
        after: Option<Key>,
        piece: Option<Piece>,
    ) {
        let is_agreed =
            self.replica_set(partition).is_some_and(|replica_set| self.agrees(replica_set, holding));
        let now_ms = self.now_ms();
        let Some(replica) = self.replicas.get_mut(&partition) else { return };
        let is_asked = |pull: &&mut Pull| pull.from == from && pull.after == after && pull.asked.is_some();
        let Some(pull) = replica.pull.as_mut().filter(is_asked) else { return };
        pull.asked = None;
        pull.is_agreed &= is_agreed;
        let Some(mut piece) = piece else { return self.have_read_whole(partition) };
        let id = replica.container.id();
        let known = replica.container.seen().latest(&id);
        if piece.seen.0.latest(&id) > known.saturating_add(self.limits.ahead_events) {
            return self.restored(partition);
        }
        if replica.unheard.contains(&from) {
            replica.miss([from.clone()]);
        }
        if replica.container.is_behind() {
            replica.miss(piece.former.drain(..).filter(|_| self.rules.keep(Rule::FormerHoldersCount)));
        }
        if piece.is_behind {
            replica.also_behind.insert(from.clone(), piece.copy);
        }
        let records = arrived(std::mem::take(&mut piece.records), piece.seen.0.clock(), piece.now_ms, now_ms);
        let goes_on = piece.until.is_none() || piece.until > after;
        match records {
            Ok(records) if !self.can_time(&records) => self.stop_reading(partition, RETRY_AFTER),
            Ok(records) if goes_on && records.iter().all(|(key, _)| key.partition() == partition) => {
                self.waiting.push((partition, Step::Take { after, piece, records }));
            }
            _ => {
                self.stop_reading(partition, RETRY_AFTER);
                self.actions.push(Action::Notice(Notice::Malformed { from }));
            }
        }
    }

    /// A piece is stored, or was refused by the disk.
    pub(super) fn took(&mut self, partition: u16, is_stored: bool, is_whole: bool, until: Option<Key>) {
        let Some(pull) = self.replicas.get_mut(&partition).and_then(|replica| replica.pull.as_mut()) else {
            return;
        };
        match until {
            // The disk is full, and may be for long: each piece travels for nothing.
            _ if !is_stored => self.stop_reading(partition, COMPARISON_EVERY),
            None if is_whole => self.have_read_whole(partition),
            None => self.stop_reading(partition, Duration::ZERO),
            Some(until) => {
                pull.after = Some(until);
                self.ask(partition);
            }
        }
    }

    fn have_read_whole(&mut self, partition: u16) {
        let Some(replica_set) = self.replica_set(partition).cloned() else { return };
        let Some(replica) = self.replicas.get_mut(&partition) else { return };
        let Some(Pull { from, is_agreed, .. }) = replica.pull.take() else { return };
        self.pulling.remove(&partition);
        replica.differs.remove(&from);
        if !is_agreed {
            // It may still acknowledge writes together with other replicas: what was read is not all.
            replica.rests_until = self.now + RETRY_AFTER;
            return;
        }
        self.synced_with(partition, &from);
        if !replica_set.includes(&from) {
            self.send(&from, Message::Taken { copies: vec![(partition, replica_set.holding)] });
        }
    }

    /// A replica has all records of a node with the same replica set.
    fn synced_with(&mut self, partition: u16, with: &NodeId) {
        let Some(replica_set) = self.replica_set(partition).cloned() else { return };
        let Some(replica) = self.replicas.get_mut(&partition) else { return };
        replica.mark_synced(with, &replica_set);
        self.settle(partition);
    }

    /// Checks whether a replica has finished syncing.
    fn settle(&mut self, partition: u16) {
        let Some(replica_set) = self.replica_set(partition).cloned() else { return };
        let Some(replica) = self.replicas.get_mut(&partition) else { return };
        let is_silent = |node: &NodeId| {
            (self.unreachable.contains(node) || self.silent.contains(node))
                && self.rules.keep(Rule::SilentAreLeftOut)
        };
        let is_over = replica_set.includes(&self.me)
            && replica.catch_up(&replica_set, (self.now, self.limits.silent_after), is_silent);
        if replica.is_settled() {
            self.lacking.remove(&partition);
        }
        if is_over {
            self.waiting.push((partition, Step::Head));
        }
    }

    fn stop_reading(&mut self, partition: u16, rest: Duration) {
        self.pulling.remove(&partition);
        if let Some(replica) = self.replicas.get_mut(&partition) {
            replica.pull = None;
            replica.rests_until = self.now + rest;
        }
    }

    /// A new replica acknowledges hand-offs.
    pub(super) fn taken(&mut self, from: &NodeId, copies: &[(u16, Holding)]) {
        for (partition, holding) in copies {
            let Some(replica_set) = self.replica_set(*partition).cloned() else { continue };
            let Some(replica) = self.replicas.get_mut(partition) else { continue };
            if replica_set.includes(&self.me) || replica_set.holding != *holding {
                continue;
            }
            replica.takers.insert(from.clone());
            if replica_set.nodes.iter().all(|node| replica.takers.contains(node)) {
                self.waiting.push((*partition, Step::Drop));
            }
        }
    }

    /// Goes on where others did not answer.
    pub(super) fn end_pulls(&mut self) {
        let now = self.now;
        let is_late = |pull: &Pull| pull.asked.is_some_and(|asked| asked + PULL_WITHIN <= now);
        let pulls = self.pulling.iter().filter_map(|partition| self.replicas.get(partition)?.pull.as_ref());
        let silent: Vec<NodeId> = pulls.filter(|pull| is_late(pull)).map(|pull| pull.from.clone()).collect();
        silent.iter().for_each(|node| self.mark_silent(node));
        self.stop_pulls(is_late);
        for partition in self.lacking.iter().copied().collect::<Vec<_>>() {
            let is_late =
                |replica: &Replica| !replica.is_confirmed() && replica.since + RESTARTED_WITHIN <= self.now;
            if self.replicas.get(&partition).is_some_and(is_late) {
                // Whoever does not answer may have seen later writes under this name.
                if let Some(replica) = self.replicas.get_mut(&partition) {
                    replica.unconfirmed.clear();
                    replica.is_doubtful = true;
                }
                self.name(partition);
            }
            self.settle(partition);
        }
    }

    /// A node answers nothing any more.
    pub(super) fn lose_source(&mut self, node: &NodeId) {
        self.stop_pulls(|pull| pull.from == *node);
    }

    fn stop_pulls(&mut self, is_over: impl Fn(&Pull) -> bool) {
        let copies =
            self.pulling.iter().filter_map(|partition| Some((*partition, self.replicas.get(partition)?)));
        let over = copies
            .filter(|(_, replica)| replica.pull.as_ref().is_some_and(&is_over))
            .map(|(partition, _)| partition);
        for partition in over.collect::<Vec<_>>() {
            self.stop_reading(partition, RETRY_AFTER);
        }
    }
}

/// The period of anti-entropy.
const COMPARISON_EVERY: Duration = Duration::from_secs(5);
/// Concurrent pulls. Each piece needs a batch, and many can share one.
const PULLS_MAX: usize = 64;
const PULL_WITHIN: Duration = Duration::from_secs(2);
pub(super) const RETRY_AFTER: Duration = Duration::from_millis(100);
