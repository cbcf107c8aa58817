//! The keys that one node serves, and how they start, move and end.

use std::fmt;
use std::time::Duration;

use netcore::NodeId;

use super::agreement::Agreement;
use super::directory::{Directory, Receipts};
use super::keys::{KeyState, KeyStates, Phase};
use super::limits::{Counts, Limits};
use super::lists::Lists;
use super::ports::{Action, Input, Request, State};
use super::rules::{Rule, Rules};
use crate::key::Key;
use crate::placement::Members;

/// The keys of one node. `M` is a message for a key, and `R` answers another member's request. The machine only stores and
/// returns them.
///
/// It has no clock, network or servers. Its driver passes each [`Input`] with the time since some start, and executes the
/// [`Action`]s in order.
pub struct Machine<M, R> {
    pub(super) rules: Rules,
    pub(super) limits: Limits,
    pub(super) now: Duration,
    pub(super) agreement: Agreement,
    /// When all members last agreed.
    agreed: Duration,
    pub(super) keys: KeyStates<M, R>,
    pub(super) directory: Directory,
    pub(super) receipts: Receipts,
    pub(super) lists: Lists<R>,
    pub(super) actions: Vec<Action<M, R>>,
}

impl<M, R> Machine<M, R> {
    /// The machine of a node that has no keys yet. `run` is higher than that of any earlier run of the node.
    #[must_use]
    pub fn new(me: NodeId, run: u64, limits: Limits) -> Self {
        Self::with_rules(me, run, limits, Rules::default())
    }

    /// A machine with one rule of the protocol disabled, to show that the rule is needed.
    #[cfg(feature = "sim")]
    #[must_use]
    pub fn without(me: NodeId, run: u64, limits: Limits, rule: Rule) -> Self {
        Self::with_rules(me, run, limits, Rules::without(rule))
    }

    pub(crate) fn with_rules(me: NodeId, run: u64, limits: Limits, rules: Rules) -> Self {
        Self {
            rules,
            limits,
            now: Duration::ZERO,
            agreement: Agreement::new(me, run, rules),
            agreed: Duration::ZERO,
            keys: KeyStates::new(),
            directory: Directory::default(),
            receipts: Receipts::default(),
            lists: Lists::new(),
            actions: Vec::new(),
        }
    }

    /// Handles an input, and returns the actions to execute. `now` is the time since some start.
    ///
    /// # Panics
    ///
    /// If an [`Input::Answer`] for a key's state is not the first one to its request.
    pub fn handle(&mut self, now: Duration, input: Input<M, R>) -> Vec<Action<M, R>> {
        self.now = now;
        if self.agreement.is_complete() {
            self.agreed = now;
        }
        match input {
            Input::Members(members) => self.place(members),
            Input::Message(key, message) => self.message(key, message),
            Input::Request { from, request, reply } => self.requested(from, request, reply),
            Input::Answer { from, request, answer } => self.answered(&from, request, answer),
            Input::Ended(key, state) => self.end(&key, state),
            Input::Tick => self.tick(),
        }
        self.fetch();
        std::mem::take(&mut self.actions)
    }

    /// Whether it needs no more ticks until the next input.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.agreement.is_complete() && self.keys.is_settled() && self.receipts.pending.is_empty()
    }

    /// Whether this node can leave without losing state: it has no key, and all members agree that it owns none. It is `false`
    /// before any member is known, because the first placement may assign keys to it.
    #[must_use]
    pub fn may_leave(&self) -> bool {
        let members = self.agreement.members();
        let owns_none = || !members.present.is_empty() && !members.placement.includes(self.agreement.me());
        (self.keys.is_empty() && self.is_settled() && owns_none()) || !self.rules.keep(Rule::LeaversAreEmpty)
    }

    /// Statistics of this node's keys.
    #[must_use]
    pub fn counts(&self) -> Counts {
        self.keys.counts()
    }

    /// Statistics of this node's keys of one kind.
    #[must_use]
    pub fn counts_of(&self, kind: &str) -> Counts {
        self.keys.counts_of(kind)
    }

    /// The member that serves a key, if known.
    #[must_use]
    pub fn holder(&self, key: &Key) -> Option<&NodeId> {
        match self.keys.get(key) {
            KeyState::Active | KeyState::Merging { has_ended: false } => Some(self.agreement.me()),
            KeyState::Draining { to, .. } => Some(to),
            _ => self.directory.servers.first(key),
        }
    }

    /// The members as this machine knows them.
    #[must_use]
    pub fn members(&self) -> &Members {
        self.agreement.members()
    }

    fn place(&mut self, members: Members) {
        if members == *self.agreement.members() {
            return;
        }
        let known = self.agreement.members();
        let owners = known.present.difference(&members.present).filter(|node| known.placement.includes(node));
        self.actions.extend(owners.cloned().map(Action::NodeLost));
        self.agreement.place(members, self.directory.keys().cloned());
        self.directory.reset(&self.agreement.members().present, |key| self.agreement.is_mine(key));
        for (to, after, reply) in self.lists.place(self.agreement.placement()) {
            self.list(&to, after.as_ref(), reply);
        }
        self.proceed();
    }

    /// Asks the members that have not answered, and advances the pending keys.
    pub(super) fn proceed(&mut self) {
        for (to, request) in self.agreement.questions() {
            self.actions.push(Action::Request { to, request });
        }
        if self.agreement.is_complete() {
            // They were handed off to a member that is gone, and belong to this node again.
            for key in self
                .keys
                .select(|key, state| state.phase() == Phase::HandedOff && self.agreement.is_mine(key))
            {
                self.wait(&key, Vec::new());
            }
        }
        for key in self.keys.select(|_, state| state.phase().is_pending()) {
            self.advance(&key);
        }
    }

    fn message(&mut self, key: Key, message: M) {
        let action = match self.keys.get(&key) {
            // That includes a key with another owner: it is served here until the owner takes it.
            KeyState::Active => Action::Deliver(key, message),
            KeyState::Merging { .. } | KeyState::Ended => {
                self.keys.update(&key, |state| state.with_ended(false));
                Action::Deliver(key, message)
            }
            KeyState::Draining { to, .. } => Action::Redirect(message, Some(to.clone())),
            _ if !self.agreement.is_mine(&key) => {
                Action::Redirect(message, self.agreement.owner(&key).cloned())
            }
            KeyState::Waiting { .. } | KeyState::Fetching { .. } => {
                return self.keys.messages(&key).expect("it is pending").push(message);
            }
            _ if self.counts().active + self.counts().waiting >= self.limits.keys => Action::Refuse(message),
            KeyState::Absent | KeyState::HandedOff(_) => {
                self.wait(&key, vec![message]);
                return self.advance(&key);
            }
        };
        self.actions.push(action);
    }

    fn wait(&mut self, key: &Key, messages: Vec<M>) {
        self.keys.update(key, |state| match state {
            KeyState::Absent => KeyState::Waiting { messages, backup: None },
            KeyState::HandedOff(backup) => KeyState::Waiting { messages, backup: Some(backup) },
            other => unreachable!("a key that is {:?} is here already", other.phase()),
        });
    }

    /// Forgets a pending key that will not be served here. Its backup is kept.
    fn stop_waiting(&mut self, key: &Key) {
        self.keys.update(key, |state| match state {
            KeyState::Waiting { messages, backup } => {
                assert!(messages.is_empty(), "every message is delivered or redirected");
                backup.map_or(KeyState::Absent, KeyState::HandedOff)
            }
            fetching => fetching,
        });
    }

    /// Whether the members that do not agree have timed out. How long a key has waited does not matter: its state may be in
    /// transit all that time.
    fn is_overdue(&self) -> bool {
        !self.agreement.is_complete() && self.now >= self.agreed.saturating_add(self.limits.patience)
    }

    /// The members whose answers have timed out.
    #[cfg(feature = "sim")]
    pub(crate) fn given_up_on(&self) -> impl Iterator<Item = &NodeId> {
        self.is_overdue().then(|| self.agreement.silent()).into_iter().flatten()
    }

    /// Advances a pending key: starts it, requests its state, or redirects its callers.
    pub(super) fn advance(&mut self, key: &Key) {
        let is_mine = self.agreement.is_mine(key);
        let (has_callers, backup) = match self.keys.get(key) {
            KeyState::Waiting { messages, backup } => (!messages.is_empty(), backup.as_ref()),
            KeyState::Fetching { .. } if is_mine => return,
            _ => (false, None),
        };
        let is_agreed = self.agreement.is_complete() || self.agreement.is_mine_since(key);
        let may_start = is_agreed || self.is_overdue();
        let server = self.directory.servers.first(key);
        if !is_mine || (server.is_some() && !may_start) {
            let to = if is_mine { server } else { self.agreement.owner(key) };
            let messages = self.keys.messages(key).expect("only a pending key advances").drain(..);
            self.actions.extend(messages.map(|message| Action::Redirect(message, to.cloned())));
            return self.stop_waiting(key);
        }
        if !may_start {
            return;
        }
        if let Some(server) = self.directory.servers.pop(key) {
            self.ask(server, Request::Take(key.clone()), key);
        } else if let Some(backup) = backup {
            self.start(key, backup.state.clone());
        } else if let Some(node) = self.directory.backups.pop(key) {
            self.ask(node, Request::TakeCopy(key.clone()), key);
        } else if has_callers {
            if !is_agreed {
                self.actions.push(Action::Unagreed(key.clone()));
            }
            self.start(key, State::new());
        } else {
            self.stop_waiting(key);
        }
    }

    /// Requests the state of a key.
    fn ask(&mut self, to: NodeId, request: Request, key: &Key) {
        self.keys.update(key, |state| match state {
            KeyState::Waiting { messages, backup } => KeyState::Fetching { messages, backup },
            // Two members have served it: in a partition, or while they considered each other down.
            KeyState::Active => KeyState::Merging { has_ended: false },
            KeyState::Ended => KeyState::Merging { has_ended: true },
            other => unreachable!("a key that is {:?} requests no state", other.phase()),
        });
        self.agreement.claim(key.clone());
        self.actions.push(Action::Request { to, request });
    }

    /// Fetches the keys of this node that other members have. It waits until half of the limit is free, so that many requests
    /// share a message. Keys with callers do not wait for their turn.
    fn fetch(&mut self) {
        let busy = |machine: &Self| {
            machine.keys.count(&[Phase::Fetching, Phase::Merging]) + machine.directory.postponed.len()
        };
        if busy(self) > self.limits.moves / 2 {
            return;
        }
        let may_fetch = self.agreement.is_complete() || self.is_overdue();
        while may_fetch && busy(self) < self.limits.moves {
            let is_next = |key: &&Key| {
                let phase = self.keys.phase(key);
                !phase.is_pending() && !phase.is_moving() && !self.directory.postponed.contains(*key)
            };
            let Some(key) = self.directory.keys().find(is_next).cloned() else { return };
            if !self.keys.phase(&key).is_served() {
                self.wait(&key, Vec::new());
                self.advance(&key);
            } else if let Some(server) = self.directory.servers.pop(&key) {
                self.ask(server, Request::Take(key.clone()), &key);
            } else {
                self.drop_backups(&key);
            }
        }
    }

    /// Activates a waiting key.
    pub(super) fn start(&mut self, key: &Key, state: State) {
        let messages = std::mem::take(self.keys.messages(key).expect("only a waiting key starts"));
        let has_ended = state.is_empty() && messages.is_empty();
        self.keys.update(key, |_| if has_ended { KeyState::Ended } else { KeyState::Active });
        self.agreement.settle(key);
        self.drop_backups(key);
        if self.directory.orphans.remove(key) && state.is_empty() {
            self.actions.push(Action::Lost(key.clone()));
        }
        if !state.is_empty() {
            self.actions.push(Action::Start(key.clone(), state));
        }
        self.actions.extend(messages.into_iter().map(|message| Action::Deliver(key.clone(), message)));
    }

    /// Asks all members to drop their backups of a key that is served here.
    fn drop_backups(&mut self, key: &Key) {
        for node in self.directory.backups.take(key) {
            self.acknowledge(key, node);
        }
    }

    /// Asks a member to drop its backup of a key.
    pub(super) fn acknowledge(&mut self, key: &Key, node: NodeId) {
        self.receipts.pending.add(key.clone(), &node);
        self.actions.push(Action::Request { to: node, request: Request::Received(key.clone()) });
    }

    /// Forgets the keys that have ended, once no backup is left that their next owner would restore.
    pub(super) fn forget_ended(&mut self) {
        if self.keys.count(&[Phase::Ended]) == 0 {
            return;
        }
        let is_over = |key: &Key| {
            (self.agreement.is_mine(key) && !self.receipts.pending.contains(key))
                || !self.rules.keep(Rule::EndedIsKnown)
        };
        for key in self.keys.select(|key, state| state.phase() == Phase::Ended && is_over(key)) {
            self.keys.update(&key, |_| KeyState::Absent);
        }
    }

    fn tick(&mut self) {
        for (to, key) in std::mem::take(&mut self.receipts.failed) {
            self.actions.push(Action::Request { to, request: Request::Received(key) });
        }
        self.directory.postponed.clear();
        self.forget_ended();
        self.agreement.forget(self.now);
        for key in self
            .keys
            .select(|_, state| state.backup().is_some_and(|backup| self.now >= backup.since + BACKUPS_KEPT))
        {
            self.keys.update(&key, KeyState::without_backup);
        }
        self.proceed();
    }

    /// The keys that are not absent from this node.
    #[cfg(feature = "sim")]
    pub(crate) fn key_count(&self) -> usize {
        self.keys.all().len()
    }
}

impl<M, R> fmt::Debug for Machine<M, R> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = formatter.debug_struct("Machine");
        shown.field("node", self.agreement.me()).field("counts", &self.counts()).finish_non_exhaustive()
    }
}

/// A member that wants the state has retried by then, or never will.
const BACKUPS_KEPT: Duration = Duration::from_secs(3_600);
