//! Which keys one node serves, and how they come and go.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use netkernel::NodeId;

use super::agreement::Agreement;
use super::limits::{Counts, Limits};
use super::directory::Holders;
use super::lists::Lists;
use super::ports::{Action, Input, Request, State};
use super::rules::{Rule, Rules};
use crate::key::Key;
use crate::placement::Members;

/// The keys of one node. `M` is a message for a key, `R` what answers another member's request: the machine keeps both
/// until their time comes, and looks into neither.
///
/// It has no clock, no network and no servers. Its driver gives it each [`Input`] with the time since some start, and carries
/// out the [`Action`]s in order.
pub struct Machine<M, R> {
    pub(super) rules: Rules,
    pub(super) limits: Limits,
    pub(super) now: Duration,
    pub(super) agreement: Agreement,
    /// When all agreed last.
    agreed: Duration,
    /// Keys that are served here. A key is in one of the first three at most.
    pub(super) active: BTreeSet<Key>,
    /// Keys whose servers end, to go on at another member.
    pub(super) draining: BTreeMap<Key, Draining<R>>,
    /// Keys that are to be served here.
    pub(super) waiting: BTreeMap<Key, Waiting<M>>,
    /// Active keys without a server, while a copy of their last state is left somewhere.
    pub(super) ended: BTreeSet<Key>,
    /// Active keys of which another server ran elsewhere, whose state is on its way.
    pub(super) merging: BTreeSet<Key>,
    /// States that were given away, until they have been received.
    pub(super) copies: BTreeMap<Key, Copy>,
    /// Who holds keys of this node, as far as has been answered under this placement.
    pub(super) holders: Holders,
    /// Who has copies of them.
    pub(super) copyists: Holders,
    /// To whom it was said that a key has been received, until that is answered.
    pub(super) receipts: Holders,
    /// Receipts that were not answered, to be said again.
    pub(super) unread: BTreeSet<(NodeId, Key)>,
    /// Keys whose holder was busy or did not answer, to be asked for again.
    pub(super) again: BTreeSet<Key>,
    /// Keys of this node whose holder is gone, until they start.
    pub(super) orphans: BTreeSet<Key>,
    /// States on their way to this node.
    pub(super) moves: usize,
    pub(super) lists: Lists<R>,
    pub(super) actions: Vec<Action<M, R>>,
}

pub(super) struct Draining<R> {
    pub(super) to: NodeId,
    pub(super) reply: R,
}

pub(super) struct Waiting<M> {
    pub(super) messages: Vec<M>,
    /// Its state is on its way.
    pub(super) is_moving: bool,
}

pub(super) struct Copy {
    pub(super) to: NodeId,
    pub(super) state: State,
    pub(super) since: Duration,
}

impl<M, R> Machine<M, R> {
    /// The machine of a node that holds nothing yet. `run` is higher than that of any earlier run of the node.
    #[must_use]
    pub fn new(me: NodeId, run: u64, limits: Limits) -> Self {
        Self::with_rules(me, run, limits, Rules::default())
    }

    /// A machine that does not keep one rule of the protocol, to show what the rule is for.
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
            active: BTreeSet::new(),
            draining: BTreeMap::new(),
            waiting: BTreeMap::new(),
            ended: BTreeSet::new(),
            merging: BTreeSet::new(),
            copies: BTreeMap::new(),
            holders: Holders::default(),
            copyists: Holders::default(),
            receipts: Holders::default(),
            unread: BTreeSet::new(),
            again: BTreeSet::new(),
            orphans: BTreeSet::new(),
            moves: 0,
            lists: Lists::new(),
            actions: Vec::new(),
        }
    }

    /// Takes in what happened, `now` after some start, and gives what to do.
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
            Input::Ended(key, state) => self.end(key, state),
            Input::Tick => self.tick(),
        }
        self.fetch();
        std::mem::take(&mut self.actions)
    }

    /// Whether nothing is left to be done until something happens.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.agreement.is_complete()
            && self.waiting.is_empty()
            && self.draining.is_empty()
            && self.receipts.is_empty()
            && self.ended.is_empty()
            && self.merging.is_empty()
    }

    /// Whether this node can leave and lose nothing: it holds no key, and all agree that it owns none. Before it knows any member
    /// it cannot tell: the first news may say that it owns keys.
    #[must_use]
    pub fn may_leave(&self) -> bool {
        let is_empty = self.active.is_empty() && self.copies.is_empty() && self.is_settled();
        let members = self.agreement.members();
        let owns_none = || !members.present.is_empty() && !members.placement.includes(self.agreement.me());
        (is_empty && owns_none()) || !self.rules.keep(Rule::LeaversAreEmpty)
    }

    /// What is here.
    #[must_use]
    pub fn counts(&self) -> Counts {
        Counts {
            active: self.active.len(),
            waiting: self.waiting.len(),
            moving: self.draining.len() + self.moves,
            copies: self.copies.len(),
        }
    }

    /// What is here of one kind.
    #[must_use]
    pub fn counts_of(&self, kind: &str) -> Counts {
        let count = |keys: &mut dyn Iterator<Item = &Key>| keys.filter(|key| key.kind() == kind).count();
        let coming = self.waiting.iter().filter(|(_, waiting)| waiting.is_moving).map(|(key, _)| key);
        Counts {
            active: count(&mut self.active.iter()),
            waiting: count(&mut self.waiting.keys()),
            moving: count(&mut self.draining.keys().chain(&self.merging).chain(coming)),
            copies: count(&mut self.copies.keys()),
        }
    }

    /// The member that serves a key, if this one does or knows who does.
    #[must_use]
    pub fn holder(&self, key: &Key) -> Option<&NodeId> {
        if self.active.contains(key) && !self.ended.contains(key) {
            return Some(self.agreement.me());
        }
        self.draining.get(key).map(|draining| &draining.to).or_else(|| self.holders.first(key))
    }

    /// The members as this machine knows them.
    #[must_use]
    pub fn members(&self) -> &Members {
        self.agreement.members()
    }

    /// The copy of a key that was given away.
    pub(super) fn copy(&self, key: &Key) -> Option<&State> {
        self.copies.get(key).map(|copy| &copy.state)
    }

    fn place(&mut self, members: Members) {
        if members == *self.agreement.members() {
            return;
        }
        let known = self.agreement.members();
        let owners = known.present.difference(&members.present).filter(|node| known.placement.includes(node));
        self.actions.extend(owners.cloned().map(Action::NodeLost));
        self.orphans.extend(self.holders.without(&members.present).cloned());
        let held = self.holders.keys().chain(self.copyists.keys()).cloned();
        self.agreement.place(members, held);
        self.orphans.retain(|key| self.agreement.is_mine(key));
        self.holders.clear();
        self.copyists.clear();
        for (to, after, reply) in self.lists.place(self.agreement.placement()) {
            self.list(&to, after.as_ref(), reply);
        }
        self.proceed();
    }

    /// Asks whoever has not answered, and goes on with the keys that wait.
    pub(super) fn proceed(&mut self) {
        for (to, request) in self.agreement.questions() {
            self.actions.push(Action::Request { to, request });
        }
        if self.agreement.is_complete() {
            // Given to a member that is gone, and this node's own by now.
            let mine = self.copies.keys().filter(|key| self.agreement.is_mine(key) && !self.is_here(key));
            for key in mine.cloned().collect::<Vec<_>>() {
                self.wait(key);
            }
        }
        for key in self.waiting.keys().cloned().collect::<Vec<_>>() {
            self.advance(&key);
        }
    }

    fn message(&mut self, key: Key, message: M) {
        if self.active.contains(&key) {
            // Also where the key is another's by now: it is served here until that one takes it.
            self.ended.remove(&key);
            self.actions.push(Action::Deliver(key, message));
        } else if let Some(draining) = self.draining.get(&key) {
            let to = Some(draining.to.clone());
            self.actions.push(Action::Redirect(message, to));
        } else if !self.agreement.is_mine(&key) {
            let owner = self.agreement.owner(&key).cloned();
            self.actions.push(Action::Redirect(message, owner));
        } else if let Some(waiting) = self.waiting.get_mut(&key) {
            waiting.messages.push(message);
        } else if self.active.len() + self.waiting.len() >= self.limits.keys {
            self.actions.push(Action::Refuse(message));
        } else {
            self.wait(key.clone()).messages.push(message);
            self.advance(&key);
        }
    }

    fn wait(&mut self, key: Key) -> &mut Waiting<M> {
        self.waiting.entry(key).or_insert_with(|| Waiting { messages: Vec::new(), is_moving: false })
    }

    /// Whether the members that do not agree have had time enough. How long a key has waited does not matter: its state may be
    /// on its way all the time.
    fn is_overdue(&self) -> bool {
        !self.agreement.is_complete() && self.now >= self.agreed.saturating_add(self.limits.patience)
    }

    /// The members whose answers it no longer waits for.
    #[cfg(feature = "sim")]
    pub(crate) fn given_up_on(&self) -> impl Iterator<Item = &NodeId> {
        self.is_overdue().then(|| self.agreement.silent()).into_iter().flatten()
    }

    fn is_here(&self, key: &Key) -> bool {
        self.active.contains(key) || self.draining.contains_key(key) || self.waiting.contains_key(key)
    }

    /// Goes on with a key that waits: starts it, asks for its state, or sends its callers where it is.
    pub(super) fn advance(&mut self, key: &Key) {
        let is_overdue = self.is_overdue();
        let Some(waiting) = self.waiting.get_mut(key) else { return };
        let is_mine = self.agreement.is_mine(key);
        if is_mine && waiting.is_moving {
            return;
        }
        let is_agreed = self.agreement.is_complete() || self.agreement.is_mine_since(key);
        let holder = self.holders.first(key);
        if !is_mine || (holder.is_some() && !is_agreed && !is_overdue) {
            let to = if is_mine { holder } else { self.agreement.owner(key) }.cloned();
            for message in std::mem::take(&mut waiting.messages) {
                self.actions.push(Action::Redirect(message, to.clone()));
            }
            if !waiting.is_moving {
                self.waiting.remove(key);
            }
            return;
        }
        if !(is_agreed || is_overdue) {
            return;
        }
        let has_callers = !waiting.messages.is_empty();
        if let Some(holder) = self.holders.pop(key) {
            self.ask(holder, Request::Take(key.clone()), key);
        } else if let Some(copy) = self.copies.remove(key) {
            self.start(key, copy.state);
        } else if let Some(copyist) = self.copyists.pop(key) {
            self.ask(copyist, Request::TakeCopy(key.clone()), key);
        } else if has_callers {
            if !is_agreed {
                self.actions.push(Action::Unagreed(key.clone()));
            }
            self.start(key, State::new());
        } else {
            self.waiting.remove(key);
        }
    }

    /// Asks for the state of a key.
    fn ask(&mut self, to: NodeId, request: Request, key: &Key) {
        if let Some(waiting) = self.waiting.get_mut(key) {
            waiting.is_moving = true;
        }
        self.moves += 1;
        self.agreement.claim(key.clone());
        self.actions.push(Action::Request { to, request });
    }

    /// Fetches keys of this node that others hold, some at a time, and half of them at once: many go in one message. Those that
    /// are called for do not wait for their turn.
    fn fetch(&mut self) {
        if self.moves + self.again.len() > self.limits.moves / 2 {
            return;
        }
        let may_fetch = self.agreement.is_complete() || self.is_overdue();
        while may_fetch && self.moves + self.again.len() < self.limits.moves {
            let is_under_way = |key: &Key| {
                self.waiting.contains_key(key)
                    || self.draining.contains_key(key)
                    || self.merging.contains(key)
            };
            let is_next = |key: &&Key| !is_under_way(key) && !self.again.contains(*key);
            let next = self.holders.keys().chain(self.copyists.keys()).find(is_next);
            let Some(key) = next.cloned() else { return };
            if !self.active.contains(&key) {
                self.wait(key.clone());
                self.advance(&key);
            } else if let Some(holder) = self.holders.pop(&key) {
                // Two members had it: after a partition, or after they took each other for down.
                self.merging.insert(key.clone());
                self.ask(holder, Request::Take(key.clone()), &key);
            } else {
                self.drop_copies(&key);
            }
        }
    }

    /// Serves a key from now on.
    pub(super) fn start(&mut self, key: &Key, state: State) {
        let messages = self.waiting.remove(key).map(|waiting| waiting.messages).unwrap_or_default();
        self.agreement.settle(key);
        self.copies.remove(key);
        self.drop_copies(key);
        self.active.insert(key.clone());
        if self.orphans.remove(key) && state.is_empty() {
            self.actions.push(Action::Lost(key.clone()));
        }
        if !state.is_empty() {
            self.actions.push(Action::Start(key.clone(), state));
        } else if messages.is_empty() {
            self.ended.insert(key.clone());
        }
        self.actions.extend(messages.into_iter().map(|message| Action::Deliver(key.clone(), message)));
    }

    /// Lets all members drop their copies of a key that is here.
    fn drop_copies(&mut self, key: &Key) {
        for copyist in self.copyists.take(key) {
            self.receive(key, copyist);
        }
    }

    /// Lets a member drop its copy of a key.
    pub(super) fn receive(&mut self, key: &Key, node: NodeId) {
        self.receipts.add(key.clone(), &node);
        self.actions.push(Action::Request { to: node, request: Request::Received(key.clone()) });
    }

    /// Forgets keys that ended, once no copy is left that their next owner might take for their state.
    pub(super) fn forget_ended(&mut self) {
        let is_over = |key: &&Key| {
            let has_copies = self.receipts.contains(key) || self.merging.contains(*key);
            (self.agreement.is_mine(key) && !has_copies) || !self.rules.keep(Rule::EndedIsKnown)
        };
        for key in self.ended.iter().filter(is_over).cloned().collect::<Vec<_>>() {
            self.ended.remove(&key);
            self.active.remove(&key);
        }
    }

    fn tick(&mut self) {
        for (to, key) in std::mem::take(&mut self.unread) {
            self.actions.push(Action::Request { to, request: Request::Received(key) });
        }
        self.again.clear();
        self.forget_ended();
        self.agreement.forget(self.now);
        let now = self.now;
        self.copies.retain(|_, copy| now < copy.since + COPIES_KEPT);
        self.proceed();
    }

    /// The keys of which anything is here.
    pub(crate) fn keys(&self) -> BTreeSet<&Key> {
        let here = self.active.iter().chain(self.draining.keys()).chain(self.waiting.keys());
        here.chain(self.copies.keys()).collect()
    }
}

impl<M, R> fmt::Debug for Machine<M, R> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = formatter.debug_struct("Machine");
        shown.field("node", self.agreement.me()).field("counts", &self.counts()).finish_non_exhaustive()
    }
}

/// Whoever wanted the state has asked again by then, or never will.
const COPIES_KEPT: Duration = Duration::from_secs(3_600);
