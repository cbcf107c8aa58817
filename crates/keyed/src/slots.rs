//! The servers of a node's keys: running, stopping, or deactivated.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use genserver::Exit;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::events::Event;
use crate::keeper::{Input, Keeper, locked};
use crate::key::Key;
use crate::kind::{AnyServer, Merged, PendingState, busier};
use crate::proto::{State, TICK};
use crate::shared::{Shared, Waiting};

/// The servers and states of a node's keys. A method that ends a key returns the input for the machine.
pub(crate) struct Slots {
    shared: Arc<Shared>,
    keeper: Weak<Mutex<Keeper>>,
    keys: BTreeMap<Key, Slot>,
    /// The last key that the current sweep has checked.
    looked: Option<Key>,
    /// Whether it was already logged that servers end because their node stops.
    has_logged_stop: bool,
    /// The states that stopping keys wait for, at most one for each key.
    pending: JoinSet<()>,
    runtime: Handle,
}

/// Notifies the keeper when a key's server ends.
pub(crate) struct Watch {
    keeper: Weak<Mutex<Keeper>>,
    key: Key,
}

impl Watch {
    pub(crate) fn key(&self) -> &Key {
        &self.key
    }

    pub(crate) fn ended(self, state: Result<State, Exit>, handled: u64) {
        if let Some(keeper) = self.keeper.upgrade() {
            locked(&keeper).ended(self.key, state, handled);
        }
    }

    /// The server has ended, and its key keeps stopping until its state is there.
    pub(crate) fn ends_after(self, state: PendingState, handled: u64) {
        if let Some(keeper) = self.keeper.upgrade() {
            locked(&keeper).slots.end_after(self.key, state, handled);
        }
    }
}

enum Slot {
    Running(Box<Running>),
    Stopping(Box<Stopping>),
    /// It is deactivated, and only its state is kept. It has had no message since that time.
    Asleep(Box<[u8]>, Instant),
}

impl Slot {
    /// Keeps a copy without spare capacity, because most states stay here for long.
    fn asleep(state: &State) -> Self {
        Self::Asleep(state[..].into(), Instant::now())
    }
}

struct Running {
    server: Arc<dyn AnyServer>,
    /// Its initial state, until it has handled a message. That state is kept if `init` fails.
    before: Option<State>,
    /// Messages that arrived after it ended, and before the keeper was notified.
    late: Vec<Waiting>,
    handled: u64,
    idle_since: Instant,
}

#[derive(Default)]
struct Stopping {
    /// The server's initial state, which is kept if it fails before it has handled a message.
    before: Option<State>,
    /// Messages that arrived while it was stopping.
    waiting: Vec<Waiting>,
    /// States of other servers of the key, to be merged with this one's.
    others: Vec<State>,
    /// Whether it moves to another member.
    is_moving: bool,
    /// For an idle server: how many messages it had handled, and since when.
    idle: Option<(u64, Instant)>,
}

impl Slots {
    pub(crate) fn new(shared: Arc<Shared>, keeper: Weak<Mutex<Keeper>>) -> Self {
        let (pending, runtime) = (JoinSet::new(), Handle::current());
        Self { shared, keeper, keys: BTreeMap::new(), looked: None, has_logged_stop: false, pending, runtime }
    }

    /// A key has arrived with its state. Its server starts with the next message.
    pub(crate) fn start(&mut self, key: Key, state: &State) {
        self.keys.insert(key, Slot::asleep(state));
    }

    /// Delivers a message to the key's server, and starts the server if necessary.
    pub(crate) fn deliver(&mut self, key: Key, message: Waiting) -> Option<Input> {
        let state = match self.keys.get_mut(&key) {
            Some(Slot::Running(running)) => {
                running.late.extend(message.deliver(&*running.server).err());
                return None;
            }
            Some(Slot::Stopping(stopping)) => {
                stopping.waiting.push(message);
                return None;
            }
            Some(Slot::Asleep(state, since)) => {
                *since = Instant::now();
                Some(State::copy_from_slice(state))
            }
            None => None,
        };
        self.wake(key, state, [message])
    }

    /// Starts a server. If that fails, any existing state is kept for a node that can decode it.
    fn wake(
        &mut self,
        key: Key,
        state: Option<State>,
        messages: impl IntoIterator<Item = Waiting>,
    ) -> Option<Input> {
        let kind = self.shared.kind(key.kind());
        let watch = Watch { keeper: Weak::clone(&self.keeper), key: key.clone() };
        let started = kind.map(|kind| kind.start(&self.shared.system, watch, state.as_ref()));
        let server = match started {
            Some(Ok(server)) => server,
            failed => {
                match failed {
                    Some(Err(exit)) => self.cannot_start(&key, &exit, messages),
                    _ => messages.into_iter().for_each(Waiting::no_proc),
                }
                return state.is_none().then(|| Input::Ended(key, State::new()));
            }
        };
        let late = messages.into_iter().filter_map(|message| message.deliver(&*server).err()).collect();
        self.shared.run(key.clone(), Arc::clone(&server));
        let running = Running { server, before: state, late, handled: 0, idle_since: Instant::now() };
        self.keys.insert(key, Slot::Running(Box::new(running)));
        None
    }

    fn cannot_start(&mut self, key: &Key, exit: &Exit, messages: impl IntoIterator<Item = Waiting>) {
        if !self.ends_with_its_node() {
            tracing::error!(key = key.to_string(), exit = exit.to_string(), "a keyed server cannot start");
        }
        messages.into_iter().for_each(|message| message.failed(exit));
    }

    /// Stops the server of a key that moves to another member. Its state is an input for the machine.
    pub(crate) fn drain(&mut self, key: Key) -> Option<Input> {
        match self.keys.get_mut(&key) {
            Some(Slot::Running(_)) => {
                self.stop(&key, Stopping { is_moving: true, ..Stopping::default() });
            }
            Some(Slot::Stopping(stopping)) => stopping.is_moving = true,
            Some(Slot::Asleep(..)) | None => {
                let state = match self.keys.remove(&key) {
                    Some(Slot::Asleep(state, _)) => state.into(),
                    _ => State::new(),
                };
                return Some(Input::Ended(key, state));
            }
        }
        None
    }

    /// Merges the state of a second server that ran on another node.
    pub(crate) fn merge(&mut self, key: Key, other: State) {
        self.shared.report(Event::Merged { key: key.clone() });
        match self.keys.get_mut(&key) {
            Some(Slot::Running(_)) => {
                self.stop(&key, Stopping { others: vec![other], ..Stopping::default() });
            }
            Some(Slot::Stopping(stopping)) => stopping.others.push(other),
            Some(Slot::Asleep(state, _)) => {
                let state = std::mem::take(state).into();
                match self.merged(&key, state, other) {
                    Merged::Now(merged) => drop(self.keys.insert(key, Slot::asleep(&merged))),
                    Merged::Later(merged) => self.await_merge(key, merged, Stopping::default()),
                }
            }
            None => self.start(key, &other),
        }
    }

    fn merged(&self, key: &Key, one: State, other: State) -> Merged {
        match self.shared.kind(key.kind()) {
            _ if one.is_empty() => Merged::Now(other),
            Some(kind) => kind.merge(&self.shared.system, key, one, other),
            None => Merged::Now(busier(one, other)),
        }
    }

    /// Treats the key like one whose server stops, with the merged state as that server's.
    fn await_merge(&mut self, key: Key, merged: PendingState, then: Stopping) {
        self.keys.insert(key.clone(), Slot::Stopping(Box::new(then)));
        self.end_after(key, merged, 0);
    }

    fn end_after(&mut self, key: Key, state: PendingState, handled: u64) {
        while self.pending.try_join_next().is_some() {}
        let watch = Watch { keeper: Weak::clone(&self.keeper), key };
        let end = Box::pin(async move { watch.ended(state.await, handled) });
        self.pending.spawn_on(self.shared.system.panics().vital(crate::shared::PART, end), &self.runtime);
    }

    /// Asks a running server to stop.
    fn stop(&mut self, key: &Key, mut then: Stopping) {
        let Some(Slot::Running(running)) = self.keys.remove(key) else { return };
        // From now on messages go through the keeper, and wait or are redirected.
        self.shared.rest(key);
        then.waiting.extend(running.late);
        then.before = running.before;
        self.keys.insert(key.clone(), Slot::Stopping(Box::new(then)));
        running.server.reclaim();
    }

    /// A server has ended after handling `handled` messages, on request or by itself.
    pub(crate) fn ended(&mut self, key: Key, state: Result<State, Exit>, handled: u64) -> Vec<Input> {
        match self.keys.remove(&key) {
            Some(Slot::Stopping(stopping)) => self.reclaimed(key, state, handled, *stopping),
            Some(Slot::Running(running)) => {
                self.shared.rest(&key);
                self.failed(key, state.err().unwrap_or(Exit::Shutdown), handled, *running)
            }
            Some(asleep) => {
                self.keys.insert(key, asleep);
                Vec::new()
            }
            None => Vec::new(),
        }
    }

    fn reclaimed(
        &mut self,
        key: Key,
        state: Result<State, Exit>,
        handled: u64,
        stopping: Stopping,
    ) -> Vec<Input> {
        let Stopping { before, waiting, others, is_moving, idle } = stopping;
        let idle = idle.filter(|(before, _)| *before == handled && others.is_empty() && waiting.is_empty());
        let mut state =
            state.unwrap_or_else(|exit| match before.filter(|_| handled == 0 && exit.is_failure()) {
                Some(before) => {
                    tracing::error!(
                        key = key.to_string(),
                        exit = exit.to_string(),
                        "a keyed server cannot start"
                    );
                    before
                }
                None => {
                    self.lose(&key, exit);
                    State::new()
                }
            });
        let mut others = others.into_iter();
        while let Some(other) = others.next() {
            match self.merged(&key, state, other) {
                Merged::Now(merged) => state = merged,
                Merged::Later(merged) => {
                    let then =
                        Stopping { waiting, others: others.collect(), is_moving, ..Stopping::default() };
                    self.await_merge(key, merged, then);
                    return Vec::new();
                }
            }
        }
        if is_moving || state.is_empty() {
            return ended(&key, state, waiting);
        }
        let since = idle.map_or_else(Instant::now, |(_, since)| since);
        self.keys.insert(key.clone(), Slot::Asleep(state[..].into(), since));
        if waiting.is_empty() {
            return Vec::new();
        }
        self.wake(key, Some(state), waiting).into_iter().collect()
    }

    /// A server has ended by itself.
    fn failed(&mut self, key: Key, exit: Exit, handled: u64, running: Running) -> Vec<Input> {
        let Running { before, late, .. } = running;
        if exit.is_failure() && handled == 0 {
            self.cannot_start(&key, &exit, late);
            return match before {
                Some(before) => {
                    self.keys.insert(key, Slot::asleep(&before));
                    Vec::new()
                }
                None => ended(&key, State::new(), Vec::new()),
            };
        }
        self.lose(&key, exit);
        ended(&key, State::new(), late)
    }

    /// Whether a server ends because its node stops. That is logged once for all servers.
    fn ends_with_its_node(&mut self) -> bool {
        let is_stopping = self.shared.system.is_stopping();
        if is_stopping && !std::mem::replace(&mut self.has_logged_stop, true) {
            let keys = self.keys.len() + 1;
            tracing::warn!(keys, "the node stops with keyed servers that no other member has taken over");
        }
        is_stopping
    }

    /// Reports a key whose state is lost, unless its server ended as intended.
    fn lose(&mut self, key: &Key, exit: Exit) {
        if exit.is_failure() && !self.ends_with_its_node() {
            tracing::error!(
                key = key.to_string(),
                exit = exit.to_string(),
                "a keyed server failed, and the key restarts empty"
            );
            self.shared.report(Event::Lost { key: key.clone(), exit });
        }
    }

    /// Deactivates idle servers, and deletes expired keys. Each call checks some of the keys. Returns the inputs for the machine,
    /// and the time until the next call.
    pub(crate) fn sweep(&mut self, now: Instant) -> (Vec<Input>, Duration) {
        let from = self.looked.take().map_or(Bound::Unbounded, Bound::Excluded);
        let (mut idle, mut expired, mut last) = (Vec::new(), Vec::new(), None);
        let shortest_life = self.shared.shortest(|kind| kind.delete_after());
        for (key, slot) in self.keys.range_mut((from, Bound::Unbounded)).take(LOOKS_MAX) {
            last = Some(key);
            if let Slot::Asleep(_, since) = slot
                && now.duration_since(*since) >= shortest_life
                && self
                    .shared
                    .kind(key.kind())
                    .is_some_and(|kind| now.duration_since(*since) >= kind.delete_after())
            {
                expired.push(key.clone());
            }
            let Slot::Running(running) = slot else { continue };
            let Some(kind) = self.shared.kind(key.kind()) else { continue };
            let info = running.server.info();
            if info.handled != running.handled || info.mailbox_messages > 0 || info.handling.is_some() {
                (running.handled, running.idle_since) = (info.handled, now);
                // A server that has handled nothing may be in its `init`, and fail.
                running.before.take_if(|_| info.handled > 0);
            } else if now.duration_since(running.idle_since) >= kind.idle() {
                idle.push((key.clone(), (running.handled, running.idle_since)));
            }
        }
        let last = last.cloned();
        self.looked = last.filter(|last| self.keys.last_key_value().is_some_and(|(key, _)| key != last));
        for (key, idle) in idle {
            self.stop(&key, Stopping { idle: Some(idle), ..Stopping::default() });
        }
        for key in &expired {
            self.keys.remove(key);
        }
        let interval = (self.shared.shortest(|kind| kind.idle()) / 4).clamp(LOOK_MIN, LOOK_MAX);
        let ended = expired.into_iter().map(|key| Input::Ended(key, State::new())).collect();
        (ended, if self.looked.is_some() { TICK } else { interval })
    }

    /// Whether the key has a server or a state here.
    pub(crate) fn has(&self, key: &Key) -> bool {
        self.keys.contains_key(key)
    }

    /// The state of a deactivated key.
    pub(crate) fn asleep(&self, key: &Key) -> Option<State> {
        if let Slot::Asleep(state, _) = self.keys.get(key)? {
            Some(State::copy_from_slice(state))
        } else {
            None
        }
    }

    /// The keys of a kind on this node.
    pub(crate) fn of_kind(&self, kind: &str) -> Vec<String> {
        self.keys.keys().filter(|key| key.kind() == kind).map(|key| key.name().to_owned()).collect()
    }
}

/// The inputs for the end of a key, and for the messages that arrived too late for its server.
fn ended(key: &Key, state: State, messages: Vec<Waiting>) -> Vec<Input> {
    let late = messages.into_iter().map(|message| Input::Message(key.clone(), message));
    std::iter::once(Input::Ended(key.clone(), state)).chain(late).collect()
}

/// Keys checked in one step of a sweep. It holds the keeper's lock for a millisecond at most.
const LOOKS_MAX: usize = 4_096;
/// The lower bound, for very short idle times as in tests.
const LOOK_MIN: Duration = Duration::from_millis(10);
/// The upper bound: long enough that an idle node rarely wakes up.
const LOOK_MAX: Duration = Duration::from_secs(10);
