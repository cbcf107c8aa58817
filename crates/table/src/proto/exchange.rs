//! How copies come to agree: nodes compare them now and then, and whoever lacks something reads the other's.

use std::collections::BTreeMap;
use std::time::Duration;

use netkernel::NodeId;

use super::copy::{Copy, Pull, RESTARTED_WITHIN};
use super::machine::Machine;
use super::messages::{Known, Life, Message, Piece, Summary};
use super::pages::arrived;
use super::placement::Holding;
use super::ports::{Action, Notice};
use super::record::Dots;
use super::rules::Rule;
use super::siblings::Siblings;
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
    /// Sends what there is to be compared to one other holder, or to all.
    pub(super) fn compare(&mut self, with: Option<&NodeId>) {
        let mut summaries: BTreeMap<NodeId, Vec<Summary>> = BTreeMap::new();
        for (partition, copy) in &self.copies {
            let Some(holders) = self.holders(*partition).filter(|_| !self.is_being_stored(*partition)) else {
                continue;
            };
            let is_meant = |node: &&NodeId| {
                **node != self.me
                    && with.is_none_or(|with| with == *node)
                    && !self.unreachable.contains(*node)
            };
            let mut others = holders.nodes.iter().filter(is_meant).peekable();
            let hash = if others.peek().is_some() { copy.container.hash() } else { 0 };
            for node in others {
                let is_starting =
                    copy.unconfirmed.contains(node) || !copy.is_intact || !self.is_clock_checked;
                summaries.entry(node.clone()).or_default().push(Summary {
                    partition: *partition,
                    holding: holders.holding,
                    id: copy.container.id(),
                    hash,
                    starting: is_starting.then_some(copy.life),
                    is_behind: copy.container.is_behind(),
                    lasting: if self.is_clock_checked { None } else { copy.container.lasting(self.now_ms()) },
                });
            }
        }
        for (node, copies) in summaries {
            self.send(&node, Message::Compare { copies });
        }
    }

    /// Copies are compared more often while some are to be handed over, or to be confirmed.
    pub(super) fn comparison_every(&self) -> Duration {
        let is_settled =
            self.lacking.is_empty() && self.copies.keys().all(|partition| self.is_holder(*partition));
        if is_settled { COMPARISON_EVERY } else { COMPARISON_EVERY / 10 }
    }

    /// Another node has copies of the same partitions.
    pub(super) fn compared(&mut self, from: &NodeId, summaries: Vec<Summary>) {
        let (mut seen, mut taken) = (Vec::new(), Vec::new());
        let now_ms = self.now_ms();
        for Summary { partition, holding, id, hash, starting, is_behind, lasting } in summaries {
            if self.copies.get(&partition).is_some_and(|copy| copy.container.id() == id) {
                // An operator has copied a table's file from one node to the other. Both would write the same events.
                self.rename(partition);
            }
            if let Some(life) = starting {
                let latest = self.latest(partition, id);
                let mut copy = self.copies.get_mut(&partition);
                let is_first = copy.as_mut().is_some_and(|copy| copy.is_first(from, id));
                let copy = copy.filter(|_| self.is_clock_checked).zip(lasting);
                let longer_ms = copy.and_then(|(copy, value)| copy.container.keeps_longer(&value, now_ms));
                seen.push(Known { partition, id, life, latest, is_first, longer_ms });
            }
            let Some(holders) = self.holders(partition).filter(|holders| holders.includes(&self.me)).cloned()
            else {
                continue;
            };
            let Some(copy) = self.copies.get_mut(&partition) else { continue };
            if is_behind {
                copy.also_behind.insert(from.clone(), id);
            } else {
                copy.also_behind.remove(from);
            }
            if !holders.includes(from)
                && copy.container.is_behind()
                && self.rules.keep(Rule::FormerHoldersCount)
            {
                // It hands over what it has, and may have what no holder has.
                copy.miss([from.clone()]);
            }
            if copy.container.hash() != hash {
                copy.differs.insert(from.clone());
                self.lacking.insert(partition);
            } else if holders.holding == holding {
                self.have_caught_up(partition, from);
                if !holders.includes(from) {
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

    /// A node has said what it knows of copies that have just started, or have to catch up.
    pub(super) fn confirmed(&mut self, from: &NodeId, copies: &[Known]) {
        for Known { partition, id, life, latest, is_first, longer_ms } in copies {
            let Some(copy) = self.copies.get_mut(partition).filter(|copy| copy.life == *life) else {
                continue;
            };
            self.is_answered = true;
            if copy.container.id() != *id {
                continue;
            }
            let known = copy.container.seen().latest(id);
            if latest.is_some_and(|latest| latest > known.saturating_add(self.limits.ahead_events)) {
                self.restored(*partition);
                continue;
            }
            let is_answer = copy.unconfirmed.remove(from);
            copy.is_doubtful |= is_answer && latest.is_none_or(|latest| latest > known);
            copy.is_intact |= is_first;
            if let Some(longer_ms) = longer_ms {
                self.check_clock(*longer_ms);
            }
            self.name(*partition);
        }
        self.end_clock_check();
    }

    /// A holder that has run all the time gives a value more time than this node, which has just started, or less. So this
    /// node's clock was changed, or is wrong: what is stored expires by the time of the others.
    fn check_clock(&mut self, longer_ms: i64) {
        let is_checked = std::mem::replace(&mut self.is_clock_checked, true);
        if !is_checked && longer_ms.unsigned_abs() > CLOCK_TOLERANCE_MS {
            self.clock_ahead_ms = longer_ms;
            self.next_expiry = self.now;
            self.actions.push(Action::Notice(Notice::ClockChanged { ahead_ms: longer_ms }));
        }
    }

    /// Trusts this node's clock if the other holders have answered and cannot tell, or if there are none. A node that reaches
    /// nobody waits: what it removed would be removed from the others, too.
    pub(super) fn end_clock_check(&mut self) {
        if self.is_clock_checked || !self.copies.values().all(Copy::is_confirmed) {
            return;
        }
        let is_alone =
            |partition: &u16| self.holders(*partition).is_some_and(|holders| holders.nodes.len() <= 1);
        self.is_clock_checked = self.is_answered || self.copies.keys().all(is_alone);
    }

    /// Whether this node can tell when these values expire.
    pub(super) fn can_time(&self, records: &[(Key, Siblings)]) -> bool {
        let mut values = records.iter().flat_map(|(_, siblings)| &siblings.values);
        self.is_clock_checked || values.all(|sibling| sibling.value.expires_ms == 0)
    }

    /// Others have seen later writes of a copy than it has itself: its disk was put back to an earlier state. Under its old name
    /// it would write events that others take for known.
    fn restored(&mut self, partition: u16) {
        let Some(holders) = self.holders(partition).cloned() else { return };
        let (me, now) = (self.me.clone(), self.now);
        self.rename(partition);
        let Some(copy) = self.copies.get_mut(&partition) else { return };
        (copy.is_intact, copy.is_doubtful) = (false, false);
        copy.unconfirmed.clear();
        copy.pull = None;
        if holders.includes(&me) {
            copy.fall_behind(&me, &holders, now);
        }
        self.pulling.remove(&partition);
        self.lacking.insert(partition);
        self.waiting.push((partition, Step::Head));
        self.actions.push(Action::Notice(Notice::Restored { partition }));
    }

    /// Begins to read other copies where something is lacking, some at a time.
    pub(super) fn pull(&mut self) {
        if self.lacking.is_empty() || self.pulling.len() >= PULLS_MAX {
            return;
        }
        let from_next =
            self.lacking.range(self.next_lacking..).chain(self.lacking.range(..self.next_lacking));
        for partition in from_next.take(PULLS_MAX).copied().collect::<Vec<_>>() {
            self.next_lacking = partition + 1;
            let Some(copy) = self.copies.get_mut(&partition) else { continue };
            // A silent node may answer again, but is not to keep others from being read.
            let is_idle = self.pulling.is_empty();
            let is_asked =
                |node: &NodeId| !self.unreachable.contains(node) && (is_idle || !self.silent.contains(node));
            let source = copy.next_source(self.now, is_asked).cloned();
            let Some(source) = source.filter(|_| self.pulling.len() < PULLS_MAX) else { continue };
            copy.last_source = Some(source.clone());
            copy.pull = Some(Pull { from: source, after: None, asked: None, is_agreed: true });
            self.pulling.insert(partition);
            self.ask(partition);
        }
    }

    /// Asks for the next piece.
    fn ask(&mut self, partition: u16) {
        let Some(copy) = self.copies.get_mut(&partition) else { return };
        let (life, seen) = (copy.life, Dots(copy.container.seen().clone()));
        let Some(pull) = &mut copy.pull else { return };
        pull.asked = Some(self.now);
        let (to, after) = (pull.from.clone(), pull.after.clone());
        self.send(&to, Message::Pull { partition, life, seen, after });
    }

    /// Another node reads a copy.
    pub(super) fn pulled(&mut self, pull: Pulled) {
        let Some(Pulled { from, partition, life, seen, after }) = self.delay(pull) else { return };
        let Some(holding) = self.holders(partition).map(|holders| holders.holding) else { return };
        let piece = self.copies.get(&partition).map(|copy| Piece {
            now_ms: self.now_ms(),
            former: copy.former.at(self.now).cloned().collect(),
            ..copy.container.piece(&seen.0, after.as_ref(), self.limits.piece_bytes)
        });
        self.send(&from, Message::Piece { partition, life, holding, after, piece });
    }

    /// A piece of another copy has come.
    pub(super) fn take(
        &mut self,
        from: NodeId,
        partition: u16,
        holding: Holding,
        after: Option<Key>,
        piece: Option<Piece>,
    ) {
        let is_agreed = self.holders(partition).is_some_and(|holders| self.agrees(holders, holding));
        let now_ms = self.now_ms();
        let Some(copy) = self.copies.get_mut(&partition) else { return };
        let is_asked = |pull: &&mut Pull| pull.from == from && pull.after == after && pull.asked.is_some();
        let Some(pull) = copy.pull.as_mut().filter(is_asked) else { return };
        pull.asked = None;
        pull.is_agreed &= is_agreed;
        let Some(mut piece) = piece else { return self.have_read_whole(partition) };
        let id = copy.container.id();
        let known = copy.container.seen().latest(&id);
        if piece.seen.0.latest(&id) > known.saturating_add(self.limits.ahead_events) {
            return self.restored(partition);
        }
        if copy.unheard.contains(&from) {
            copy.miss([from.clone()]);
        }
        if copy.container.is_behind() {
            copy.miss(piece.former.drain(..).filter(|_| self.rules.keep(Rule::FormerHoldersCount)));
        }
        if piece.is_behind {
            copy.also_behind.insert(from.clone(), piece.copy);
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
        let Some(pull) = self.copies.get_mut(&partition).and_then(|copy| copy.pull.as_mut()) else { return };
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
        let Some(holders) = self.holders(partition).cloned() else { return };
        let Some(copy) = self.copies.get_mut(&partition) else { return };
        let Some(Pull { from, is_agreed, .. }) = copy.pull.take() else { return };
        self.pulling.remove(&partition);
        copy.differs.remove(&from);
        if !is_agreed {
            // It may still acknowledge writes together with other holders: what was read is not all.
            copy.rests_until = self.now + RETRY_AFTER;
            return;
        }
        self.have_caught_up(partition, &from);
        if !holders.includes(&from) {
            self.send(&from, Message::Taken { copies: vec![(partition, holders.holding)] });
        }
    }

    /// All that another node had is here, and both know of the same holders.
    fn have_caught_up(&mut self, partition: u16, with: &NodeId) {
        let Some(holders) = self.holders(partition).cloned() else { return };
        let Some(copy) = self.copies.get_mut(&partition) else { return };
        copy.has_caught_up(with, &holders);
        self.settle(partition);
    }

    /// Looks whether a copy still needs anything of others.
    fn settle(&mut self, partition: u16) {
        let Some(holders) = self.holders(partition).cloned() else { return };
        let Some(copy) = self.copies.get_mut(&partition) else { return };
        let is_silent = |node: &NodeId| {
            (self.unreachable.contains(node) || self.silent.contains(node))
                && self.rules.keep(Rule::SilentAreLeftOut)
        };
        let is_over = holders.includes(&self.me)
            && copy.catch_up(&holders, (self.now, self.limits.silent_after), is_silent);
        if copy.is_settled() {
            self.lacking.remove(&partition);
        }
        if is_over {
            self.waiting.push((partition, Step::Head));
        }
    }

    fn stop_reading(&mut self, partition: u16, rest: Duration) {
        self.pulling.remove(&partition);
        if let Some(copy) = self.copies.get_mut(&partition) {
            copy.pull = None;
            copy.rests_until = self.now + rest;
        }
    }

    /// Holders have taken copies of this node.
    pub(super) fn taken(&mut self, from: &NodeId, copies: &[(u16, Holding)]) {
        for (partition, holding) in copies {
            let Some(holders) = self.holders(*partition).cloned() else { continue };
            let Some(copy) = self.copies.get_mut(partition) else { continue };
            if holders.includes(&self.me) || holders.holding != *holding {
                continue;
            }
            copy.takers.insert(from.clone());
            if holders.nodes.iter().all(|node| copy.takers.contains(node)) {
                self.waiting.push((*partition, Step::Drop));
            }
        }
    }

    /// Goes on where others did not answer.
    pub(super) fn end_pulls(&mut self) {
        let now = self.now;
        let is_late = |pull: &Pull| pull.asked.is_some_and(|asked| asked + PULL_WITHIN <= now);
        let pulls = self.pulling.iter().filter_map(|partition| self.copies.get(partition)?.pull.as_ref());
        let silent: Vec<NodeId> = pulls.filter(|pull| is_late(pull)).map(|pull| pull.from.clone()).collect();
        self.silent.extend(silent);
        self.stop_pulls(is_late);
        for partition in self.lacking.iter().copied().collect::<Vec<_>>() {
            let is_late = |copy: &Copy| !copy.is_confirmed() && copy.since + RESTARTED_WITHIN <= self.now;
            if self.copies.get(&partition).is_some_and(is_late) {
                // Whoever does not answer may have seen later writes under this name.
                if let Some(copy) = self.copies.get_mut(&partition) {
                    copy.unconfirmed.clear();
                    copy.is_doubtful = true;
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
            self.pulling.iter().filter_map(|partition| Some((*partition, self.copies.get(partition)?)));
        let over = copies
            .filter(|(_, copy)| copy.pull.as_ref().is_some_and(&is_over))
            .map(|(partition, _)| partition);
        for partition in over.collect::<Vec<_>>() {
            self.stop_reading(partition, RETRY_AFTER);
        }
    }

    /// Removes the values whose time is over.
    pub(super) fn expire(&mut self) {
        let now_ms = self.now_ms();
        // A batch that fails is tried again.
        self.next_expiry = Duration::MAX;
        for (partition, copy) in &self.copies {
            let Some(at_ms) = copy.container.next_expiry_ms() else { continue };
            if at_ms <= now_ms && self.is_clock_checked {
                self.waiting.push((*partition, Step::Expire));
            }
            self.next_expiry = self.next_expiry.min(self.when(at_ms).max(self.now + RETRY_AFTER));
        }
    }
}

/// What is lost on the way to another copy is found in this time.
const COMPARISON_EVERY: Duration = Duration::from_secs(5);
/// Copies that are read at the same time. Each takes a batch a piece, and many share one.
const PULLS_MAX: usize = 64;
const PULL_WITHIN: Duration = Duration::from_secs(2);
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// More than clocks drift, and than a value loses or gains on its way.
const CLOCK_TOLERANCE_MS: u64 = 60_000;
