//! The state that a node's keeper, its sessions and its callers share.

use std::collections::HashMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock, RwLockReadGuard};
use std::time::Duration;

use genserver::{Exit, System, Undecoded};
use netcore::host::watch;
use netcore::{NodeId, Refusal};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, broadcast};
use tokio::time::Instant;

use crate::address::Owners;
use crate::events::{EVENTS_KEPT, Event};
use crate::key::Key;
use crate::kind::{AnyKind, AnyServer};
use crate::placement::Members;
use crate::proto::Counts;

/// The state that the keeper, the network and callers share.
pub(crate) struct Shared {
    pub(crate) system: System,
    pub(crate) run: u64,
    pub(crate) members: watch::Sender<Members>,
    pub(crate) kinds: RwLock<HashMap<String, Kept>>,
    /// The running servers. Messages for them bypass the keeper.
    pub(crate) running: RwLock<HashMap<Key, Arc<dyn AnyServer>>>,
    pub(crate) status: watch::Sender<Status>,
    /// Set when the node stops: how many messages it has rejected since.
    pub(crate) refused: OnceLock<AtomicU64>,
    /// The keeper needs frequent ticks.
    pub(crate) unsettled: Notify,
    pub(crate) is_cut_off: OnceLock<Box<IsCutOff>>,
    /// `None` once the node has stopped.
    events: Mutex<Option<broadcast::Sender<Event>>>,
}

/// A kind that is registered on this node.
#[derive(Clone)]
pub(crate) struct Kept {
    pub(crate) kind: Arc<dyn AnyKind>,
    /// The budget for messages that wait for a server.
    pub(crate) room: Arc<Semaphore>,
    /// When it was registered.
    pub(crate) since: Instant,
}

/// The status of a node's keys.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Status {
    pub(crate) counts: Counts,
    pub(crate) may_leave: bool,
    /// Whether any member may own keys.
    pub(crate) has_owners: bool,
}

/// A message whose key has no running server, and its share of the budget.
pub(crate) struct Waiting {
    pub(crate) message: Undecoded,
    pub(crate) room: Option<OwnedSemaphorePermit>,
}

impl Shared {
    pub(crate) fn new(system: System, run: u64) -> Self {
        Self {
            system,
            run,
            members: watch::Sender::new(Members::none()),
            kinds: RwLock::default(),
            running: RwLock::default(),
            status: watch::Sender::default(),
            refused: OnceLock::new(),
            unsettled: Notify::new(),
            is_cut_off: OnceLock::new(),
            events: Mutex::new(Some(broadcast::Sender::new(EVENTS_KEPT))),
        }
    }

    pub(crate) fn kinds(&self) -> RwLockReadGuard<'_, HashMap<String, Kept>> {
        self.kinds.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn kind(&self, name: &str) -> Option<Arc<dyn AnyKind>> {
        self.kinds().get(name).map(|kept| Arc::clone(&kept.kind))
    }

    pub(crate) fn shortest(&self, time: impl Fn(&dyn AnyKind) -> Duration) -> Duration {
        self.kinds().values().map(|kept| time(&*kept.kind)).min().unwrap_or(Duration::MAX)
    }

    pub(crate) fn running_of(&self, kind: &str) -> Vec<Arc<dyn AnyServer>> {
        let running = self.running.read().unwrap_or_else(PoisonError::into_inner);
        running.iter().filter(|(key, _)| key.kind() == kind).map(|(_, server)| Arc::clone(server)).collect()
    }

    /// Messages for the key go to this server from now on.
    pub(crate) fn run(&self, key: Key, server: Arc<dyn AnyServer>) {
        self.running.write().unwrap_or_else(PoisonError::into_inner).insert(key, server);
    }

    /// Messages for the key go to the keeper from now on.
    pub(crate) fn rest(&self, key: &Key) {
        let mut running = self.running.write().unwrap_or_else(PoisonError::into_inner);
        let server = running.remove(key);
        // Most keys are deactivated, and capacity for all of them would add a quarter to their memory.
        if running.len() < running.capacity() / 4 {
            let room = 2 * running.len();
            running.shrink_to(room);
        }
        drop(running);
        drop(server);
    }

    pub(crate) fn report(&self, event: Event) {
        // An error means that there is no subscriber.
        let _nobody = self.events().as_ref().map(|events| events.send(event));
    }

    /// Closes the event stream. Readers still get the remaining events.
    pub(crate) fn end_events(&self) {
        *self.events() = None;
    }

    pub(crate) fn events(&self) -> MutexGuard<'_, Option<broadcast::Sender<Event>>> {
        self.events.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn show(&self, status: Status) {
        // The counts change with every new key, and no task waits for them.
        self.status.send_if_modified(|known| {
            let before = std::mem::replace(known, status);
            (before.may_leave, before.has_owners) != (status.may_leave, status.has_owners)
        });
    }

    pub(crate) fn deliver(&self, key: &str, message: Undecoded) -> Result<(), Undecoded> {
        let server = self.running.read().unwrap_or_else(PoisonError::into_inner).get(key).cloned();
        match server {
            Some(server) => server.deliver(message),
            None => Err(message),
        }
    }
}

/// Finds owners by this node's view of the members.
impl Owners for Shared {
    fn owner(&self, name: &str, _nth: usize) -> Option<NodeId> {
        self.members.borrow().placement.owner(name).cloned()
    }

    fn is_cut_off(&self, node: &NodeId) -> bool {
        self.is_cut_off.get().is_some_and(|is_cut_off| is_cut_off(node))
    }
}

type IsCutOff = dyn Fn(&NodeId) -> bool + Send + Sync;

impl Waiting {
    /// Returns the message if the server has ended or is about to.
    pub(crate) fn deliver(self, server: &dyn AnyServer) -> Result<(), Self> {
        let Self { message, room } = self;
        server.deliver(message).map_err(|message| Self { message, room })
    }

    pub(crate) fn no_proc(self) {
        self.message.refuse(Refusal::NoProc);
    }

    pub(crate) fn failed(self, exit: &Exit) {
        self.message.failed(exit);
    }
}

/// This layer, in the reports of panics.
pub(crate) const PART: &str = "the keyed layer";
