//! The driver of a node's keys: it feeds the machine, and executes its actions.
//!
//! The keeper is behind a lock, and runs on whichever task has an input. So a new key's first message starts its server on the
//! task that received it.

use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use genserver::Exit;
use netcore::Refusal;
use tokio::time::Instant;

use crate::events::Event;
use crate::key::Key;
use crate::proto::{self, Limits, Machine, State, TICK};
use crate::requests::{Incoming, Outgoing, ReplyAt};
use crate::shared::{Shared, Status, Waiting};
use crate::slots::Slots;

pub(crate) type Input = proto::Input<Waiting, ReplyAt>;
type Action = proto::Action<Waiting, ReplyAt>;

/// Manages the keys of one node.
pub(crate) struct Keeper {
    shared: Arc<Shared>,
    machine: Machine<Waiting, ReplyAt>,
    pub(crate) slots: Slots,
    pub(crate) incoming: Incoming,
    outgoing: Outgoing,
    begun: Instant,
    /// Whether it has asked for frequent ticks.
    is_ticking: bool,
    /// When to check for idle servers and expired keys.
    look_at: Instant,
}

/// The only user code that runs under this lock creates, decodes and merges servers. Its panics are caught.
///
/// # Panics
///
/// If that code takes the lock again, which would deadlock.
pub(crate) fn locked(keeper: &Mutex<Keeper>) -> MutexGuard<'_, Keeper> {
    assert!(
        !IN_USERS_CODE.get(),
        "a keyed server's factory, decoder or merge function cannot query this node's keys"
    );
    keeper.lock().unwrap_or_else(PoisonError::into_inner)
}

thread_local! {
    static IN_USERS_CODE: Cell<bool> = const { Cell::new(false) };
}

/// Runs user code under the keeper's lock.
pub(crate) fn under_lock<T>(body: impl FnOnce() -> T) -> T {
    struct Leave;
    impl Drop for Leave {
        fn drop(&mut self) {
            IN_USERS_CODE.set(false);
        }
    }
    IN_USERS_CODE.set(true);
    let _leave = Leave;
    body()
}

impl Keeper {
    /// # Panics
    ///
    /// Outside a tokio runtime. Requests to other members run on the current one.
    pub(crate) fn new(shared: Arc<Shared>) -> Arc<Mutex<Self>> {
        let machine = Machine::new(shared.system.node().clone(), shared.run, Limits::default());
        let begun = Instant::now();
        Arc::new_cyclic(|me: &Weak<Mutex<Self>>| {
            Mutex::new(Self {
                machine,
                slots: Slots::new(Arc::clone(&shared), me.clone()),
                incoming: Incoming::default(),
                outgoing: Outgoing::new(shared.system.clone(), me.clone()),
                shared,
                begun,
                is_ticking: false,
                look_at: begun,
            })
        })
    }

    /// Passes inputs to the machine, and executes its actions. Their immediate results are its next inputs.
    pub(crate) fn input(&mut self, inputs: impl IntoIterator<Item = Input>) {
        let mut following = VecDeque::new();
        for first in inputs {
            let mut next = Some(first);
            while let Some(input) = next {
                for action in self.machine.handle(self.begun.elapsed(), input) {
                    following.extend(self.act(action));
                }
                // A key has not ended if its server could not start for one message, and has started for the next.
                following.retain(|input| !matches!(input, Input::Ended(key, _) if self.slots.has(key)));
                next = following.pop_front();
            }
        }
        self.outgoing.send();
        let has_owners = self.machine.members().placement.owner("").is_some();
        let status =
            Status { counts: self.machine.counts(), may_leave: self.machine.may_leave(), has_owners };
        self.shared.show(status);
        if !self.machine.is_settled() && !std::mem::replace(&mut self.is_ticking, true) {
            self.shared.unsettled.notify_one();
        }
    }

    fn act(&mut self, action: Action) -> Option<Input> {
        match action {
            Action::Request { to, request } => self.outgoing.add(to, request),
            Action::Answer(reply, answer) => self.incoming.answer(reply, answer),
            Action::Start(key, state) => self.slots.start(key, &state),
            Action::Deliver(key, message) => return self.slots.deliver(key, message),
            Action::Drain(key) => return self.slots.drain(key),
            Action::Merge(key, state) => self.slots.merge(key, state),
            Action::Redirect(message, Some(owner)) => message.message.not_owner(&owner),
            // All members are leaving, but a new one may join.
            Action::Redirect(message, None) => message.message.refuse(Refusal::Draining),
            Action::Refuse(message) => message.message.refuse(Refusal::Overloaded),
            Action::Unagreed(key) => {
                tracing::warn!(
                    key = key.to_string(),
                    "a keyed server starts although members disagree on its owner"
                );
                self.shared.report(Event::Unagreed { key });
            }
            Action::Lost(key) => self.shared.report(Event::Lost { key, exit: Exit::Killed }),
            Action::NodeLost(node) => self.shared.report(Event::NodeLost { node }),
        }
        None
    }

    /// A key's server has ended, after handling `handled` messages.
    pub(crate) fn ended(&mut self, key: Key, state: Result<State, Exit>, handled: u64) {
        let ended = self.slots.ended(key, state, handled);
        self.input(ended);
    }

    /// Handles a tick, and returns the time until the next.
    pub(crate) fn tick(&mut self) -> Duration {
        self.input([Input::Tick]);
        let now = Instant::now();
        self.incoming.expire(now);
        if self.look_at <= now {
            let (expired, interval) = self.slots.sweep(now);
            self.look_at = now + interval;
            self.input(expired);
        }
        self.is_ticking = !self.machine.is_settled();
        if self.is_ticking { TICK } else { self.look_at - now }
    }

    pub(crate) fn machine(&self) -> &Machine<Waiting, ReplyAt> {
        &self.machine
    }

    /// The keys of a kind on this node.
    pub(crate) fn of_kind(&self, kind: &str) -> Vec<String> {
        self.slots.of_kind(kind)
    }

    /// Stops sending requests to other members.
    pub(crate) fn stop(&mut self) {
        self.outgoing.stop();
    }
}
