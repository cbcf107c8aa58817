//! The requests between members, and the handling of their answers.

use std::collections::BTreeMap;

use netcore::NodeId;

use super::keys::{Backup, KeyState, Phase};
use super::machine::Machine;
use super::ports::{Action, Answer, Keys, Mark, Request, State};
use super::rules::Rule;
use crate::key::Key;

impl<M, R> Machine<M, R> {
    pub(super) fn requested(&mut self, from: NodeId, request: Request, reply: R) {
        let (answer, reply) = match request {
            Request::ListKeys { placement, epoch, after } => {
                self.agreement.hear(&from, epoch, self.now);
                if placement == self.agreement.placement() || !self.rules.keep(Rule::PlacementsMatch) {
                    self.list(&from, after.as_ref(), reply);
                } else {
                    self.lists.postpone(from, placement, after, reply);
                }
                return self.proceed();
            }
            Request::Take(key) => match self.give(from, key, reply) {
                Some(answer) => answer,
                None => return,
            },
            Request::TakeCopy(key) => (
                self.keys
                    .get(&key)
                    .backup()
                    .map_or(Answer::Nothing, |backup| Answer::State(backup.state.clone())),
                reply,
            ),
            Request::Received(key) => {
                self.keys.update(&key, KeyState::without_backup);
                (Answer::Nothing, reply)
            }
        };
        self.actions.push(Action::Answer(reply, answer));
    }

    /// Begins to hand off a key, or returns the answer at once.
    fn give(&mut self, to: NodeId, key: Key, reply: R) -> Option<(Answer, R)> {
        let state = self.keys.get(&key);
        let answer = match (state, state.backup()) {
            // The member has retried its request.
            (KeyState::Draining { to: receiver, .. }, _) if *receiver == to => {
                self.keys.update(&key, |_| KeyState::Draining { to, reply });
                return None;
            }
            // While an older backup exists, the next owner could not tell which state is newer.
            (KeyState::Active | KeyState::Ended, _) if !self.receipts.pending.contains(&key) => {
                self.keys.update(&key, |_| KeyState::Draining { to, reply });
                self.actions.push(Action::Drain(key));
                return None;
            }
            (state, _) if state.phase().is_served() || state.phase().is_moving() => Answer::Busy,
            (_, Some(backup)) if backup.to == to => Answer::State(backup.state.clone()),
            (_, Some(backup)) => Answer::MovedTo(backup.to.clone()),
            (_, None) => Answer::Nothing,
        };
        Some((answer, reply))
    }

    /// The server of a key has ended.
    pub(super) fn end(&mut self, key: &Key, state: State) {
        let is_served = self.keys.phase(key).is_served();
        self.keys.update(key, |known| match known {
            KeyState::Draining { to, reply } => {
                self.actions.push(Action::Answer(reply, Answer::State(state.clone())));
                let backup = KeyState::HandedOff(Backup { to, state, since: self.now });
                if self.rules.keep(Rule::CopiesAreKept) { backup } else { KeyState::Absent }
            }
            served if is_served => served.with_ended(true),
            other => other,
        });
        if is_served {
            self.forget_ended();
        }
    }

    /// Lists the keys on this node that belong to a member.
    pub(super) fn list(&mut self, to: &NodeId, after: Option<&Mark>, reply: R) {
        if !self.lists.are_made() {
            self.lists.make(self.foreign());
        }
        let epoch = self.agreement.epoch();
        let (page, next) = self.lists.page(to, after, epoch, self.limits.list);
        let is_held = |phase: Phase| phase.is_served() || phase.is_moving();
        let held = page.iter().filter(|key| is_held(self.keys.phase(key))).cloned().collect();
        let copies = page.iter().filter(|key| self.keys.get(key).backup().is_some()).cloned().collect();
        let keys = Keys { active: held, copies, epoch, epochs: self.agreement.epochs(), next };
        self.actions.push(Action::Answer(reply, Answer::Keys(keys)));
    }

    /// The keys on this node that belong to other members, by owner.
    fn foreign(&self) -> BTreeMap<NodeId, Vec<Key>> {
        let mut foreign: BTreeMap<NodeId, Vec<Key>> = BTreeMap::new();
        for key in self.keys.all() {
            if let Some(owner) = self.agreement.owner(key).filter(|owner| *owner != self.agreement.me()) {
                foreign.entry(owner.clone()).or_default().push(key.clone());
            }
        }
        foreign
    }

    /// A member has listed the keys of this node that it has.
    fn listed(&mut self, from: &NodeId, question: &Request, answer: Option<Answer>) {
        if !self.agreement.is_current(question) {
            return;
        }
        let Some(Answer::Keys(keys)) = answer else { return self.agreement.unanswered(from) };
        for key in &keys.active {
            self.found(key, from);
        }
        for key in &keys.copies {
            if self.keys.phase(key).is_served() {
                self.acknowledge(key, from.clone());
            } else {
                self.found_backup(key, from);
            }
        }
        if let Some(request) = self.agreement.answered(from, &keys, self.now) {
            self.actions.push(Action::Request { to: from.clone(), request });
        }
        self.proceed();
    }

    pub(super) fn answered(&mut self, from: &NodeId, request: Request, answer: Option<Answer>) {
        match request {
            Request::ListKeys { .. } => self.listed(from, &request, answer),
            Request::Take(key) | Request::TakeCopy(key) => {
                self.keys.update(&key, |state| match state {
                    KeyState::Fetching { messages, backup } => KeyState::Waiting { messages, backup },
                    KeyState::Merging { has_ended } => KeyState::Active.with_ended(has_ended),
                    other => unreachable!("a key that is {:?} has requested no state", other.phase()),
                });
                if self.keys.phase(&key).is_served() {
                    self.merge(from, key, answer);
                } else {
                    self.taken(from, key, answer);
                }
            }
            Request::Received(key) if answer.is_none() && self.agreement.is_present(from) => {
                self.receipts.failed.insert((from.clone(), key));
            }
            Request::Received(key) => {
                self.receipts.pending.remove(&key, from);
                self.forget_ended();
            }
        }
    }

    /// Handles the answer to a request for the state of a waiting key.
    fn taken(&mut self, from: &NodeId, key: Key, answer: Option<Answer>) {
        match answer {
            Some(Answer::State(state)) => {
                self.acknowledge(&key, from.clone());
                return self.start(&key, state);
            }
            Some(Answer::MovedTo(node)) => {
                self.found_backup(&key, from);
                self.found(&key, &node);
            }
            Some(Answer::Nothing | Answer::Keys(_)) => {}
            Some(Answer::Busy) | None => return self.retry(from, key),
        }
        self.advance(&key);
    }

    /// Handles the answer to a request for the state of a key's second server.
    fn merge(&mut self, from: &NodeId, key: Key, answer: Option<Answer>) {
        match answer {
            Some(Answer::State(state)) => {
                self.acknowledge(&key, from.clone());
                if !state.is_empty() {
                    self.keys.update(&key, |known| known.with_ended(false));
                    self.actions.push(Action::Merge(key, state));
                }
            }
            Some(Answer::MovedTo(node)) => self.found(&key, &node),
            Some(Answer::Nothing | Answer::Keys(_)) => {}
            Some(Answer::Busy) | None => self.retry(from, key),
        }
    }

    /// Retries the same member at the next tick, unless it is gone.
    fn retry(&mut self, from: &NodeId, key: Key) {
        self.found(&key, from);
        if !self.agreement.is_present(from) {
            self.directory.orphans.insert(key.clone());
        }
        self.directory.postponed.insert(key);
    }

    /// A member serves a key of this node.
    fn found(&mut self, key: &Key, node: &NodeId) {
        let is_other = node != self.agreement.me() && self.agreement.is_present(node);
        if is_other && self.agreement.is_mine(key) {
            self.directory.servers.add(key.clone(), node);
        }
    }

    /// A member has a backup of a key of this node.
    fn found_backup(&mut self, key: &Key, node: &NodeId) {
        if self.agreement.is_mine(key) {
            self.directory.backups.add(key.clone(), node);
        }
    }
}
