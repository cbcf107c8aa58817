//! What the leaders on one node share: the kinds, the counters, and the queue of messages to groups.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use genserver::System;
use groups::Groups;
use keyed::Key;
use netkernel::Net;
use netkernel::host::{Tasks, watch};
use tokio::sync::{Mutex, mpsc};

use crate::client::Client;
use crate::effects::Publication;
use crate::error::{Error, SpawnError};
use crate::kind::{AnyKind, Kind};
use crate::registers::{KIND_PREFIX, Register};
use crate::status::Counts;

pub(crate) struct Node {
    pub(crate) system: System,
    pub(crate) client: Arc<Client>,
    pub(crate) tasks: Tasks,
    pub(crate) turns: AtomicU64,
    pub(crate) failed_turns: AtomicU64,
    dropped_publications: AtomicU64,
    /// Held while an item runs that is suspected of ending the process.
    pub(crate) suspects: Mutex<()>,
    kinds: watch::Sender<Kinds>,
    registers: Arc<dyn AnyKind>,
    groups: Groups,
    /// Its task starts with the first publication. When it is full, publications are dropped and counted.
    publications: OnceLock<mpsc::Sender<Publication>>,
}

type Kinds = BTreeMap<String, Arc<dyn AnyKind>>;

impl Node {
    pub(crate) fn new(client: Arc<Client>, groups: Groups) -> Self {
        Self {
            system: client.system.clone(),
            client,
            tasks: Tasks::on_current_runtime(),
            turns: 0.into(),
            failed_turns: 0.into(),
            dropped_publications: 0.into(),
            suspects: Mutex::default(),
            kinds: watch::Sender::new(Kinds::new()),
            registers: Arc::new(Kind::new(|_| Register::default())),
            groups,
            publications: OnceLock::new(),
        }
    }

    pub(crate) fn add_kind(&self, kind: &str, how: Arc<dyn AnyKind>) -> Result<(), SpawnError> {
        if kind.starts_with(KIND_PREFIX) || Key::new(kind, "any").is_err() {
            return Err(SpawnError::Name { kind: kind.to_owned() });
        }
        let is_new = self.kinds.send_if_modified(|kinds| {
            !kinds.contains_key(kind) && kinds.insert(kind.to_owned(), how).is_none()
        });
        if is_new { Ok(()) } else { Err(SpawnError::AlreadySpawned { kind: kind.to_owned() }) }
    }

    pub(crate) fn kind(&self, kind: &str) -> Result<Arc<dyn AnyKind>, Error> {
        if kind.starts_with(KIND_PREFIX) {
            return Ok(Arc::clone(&self.registers));
        }
        let unknown = || Error::UnknownKind { kind: kind.to_owned(), node: self.system.node().clone() };
        self.kinds.borrow().get(kind).cloned().ok_or_else(unknown)
    }

    /// The names of the kinds that a program has spawned.
    pub(crate) fn kinds(&self) -> Vec<String> {
        self.kinds.borrow().keys().cloned().collect()
    }

    pub(crate) fn watch_kinds(&self) -> watch::Receiver<Kinds> {
        self.kinds.subscribe()
    }

    pub(crate) fn net(&self) -> &dyn Net {
        &**self.system.net().expect("the client has checked it")
    }

    pub(crate) fn publish(&self, publication: Publication) {
        let publications = self.publications.get_or_init(|| {
            let (groups, (sender, mut receiver)) =
                (self.groups.clone(), mpsc::channel::<Publication>(PUBLICATIONS_MAX));
            self.tasks.spawn(async move {
                while let Some(publication) = receiver.recv().await {
                    publication(groups.clone()).await;
                }
            });
            sender
        });
        if publications.try_send(publication).is_err() {
            self.dropped_publications.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn counts(&self) -> Counts {
        Counts {
            turns: self.turns.load(Ordering::Relaxed),
            failed_turns: self.failed_turns.load(Ordering::Relaxed),
            dropped_publications: self.dropped_publications.load(Ordering::Relaxed),
            ..Counts::default()
        }
    }
}

const PUBLICATIONS_MAX: usize = 16_384;
