//! The definitions of all tables that were dropped or changed. Every node stores them, and syncs them with its peers.
//!
//! Two catalogs merge by keeping the later [`Definition`] of each name. Entries are never removed, so a node that returns
//! after any time learns of a drop from the first member that it reaches.

mod creating;
mod guard;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use genserver::{Locate, System};
use netcore::host::{self, watch};
use netcore::{CallError, NodeId, Refusal, Responder, Role};
use storage::Directory;
use tokio::sync::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use self::guard::Guard;
use crate::definition::Definition;
use crate::health::causes;
use crate::sessions::{Session, next};
use crate::settings::{Settings, is_name};
use crate::store::{StoreError, failed};
use crate::wire::{CatalogCall, catalog, encode};

/// By the table's name.
pub(crate) type Definitions = BTreeMap<String, Definition>;

/// How each peer has answered.
pub(crate) type Synced = BTreeMap<NodeId, Result<(), CallError>>;

/// One node's catalog.
pub(crate) struct Catalog {
    pub(crate) system: System,
    folder: Option<Directory>,
    /// A definition is on disk before it appears here.
    pub(crate) definitions: watch::Sender<Definitions>,
    /// Whether the file has been read. It is locked while the file is in use.
    is_loaded: Arc<Mutex<bool>>,
    has_synced: AtomicBool,
    /// The ring. `None` before the node knows it.
    pub(crate) placing: watch::Sender<Option<Arc<dyn Locate>>>,
    /// The number of members that a ring needs before a table is founded in it.
    pub(crate) founders: AtomicUsize,
    guard: std::sync::Mutex<Guard>,
    /// The generation and settings of each dropped table that was opened, and is not created yet.
    wanted: std::sync::Mutex<BTreeMap<String, (u64, Settings)>>,
}

impl Catalog {
    pub(crate) fn new(system: System, folder: Option<Directory>) -> Arc<Self> {
        Arc::new(Self {
            system,
            folder,
            definitions: watch::Sender::default(),
            is_loaded: Arc::default(),
            has_synced: AtomicBool::new(false),
            placing: watch::Sender::default(),
            founders: AtomicUsize::new(0),
            guard: std::sync::Mutex::default(),
            wanted: std::sync::Mutex::default(),
        })
    }

    pub(crate) fn get(&self, table: &str) -> Option<Definition> {
        self.definitions.borrow().get(table).cloned()
    }

    /// Whether any peer has answered since this node started.
    pub(crate) fn has_synced(&self) -> bool {
        self.has_synced.load(Ordering::Acquire)
    }

    pub(crate) fn guard(&self) -> MutexGuard<'_, Guard> {
        locked(&self.guard)
    }

    /// Stores a definition that this node has created, unless a later one is known.
    pub(crate) async fn insert(&self, table: &str, definition: Definition) -> Result<(), StoreError> {
        let call = CatalogCall::Merge(Definitions::from([(table.to_owned(), definition)]));
        self.store(call, false).await
    }

    /// Guards a table that is about to be served. An entry that was rejected because of its file is checked again.
    pub(crate) async fn protect(
        &self,
        table: &str,
        definition: Definition,
        has_keys: bool,
    ) -> Result<(), StoreError> {
        let rejected = {
            // An entry that was admitted earlier is published before the table serves.
            let _file = self.is_loaded.lock().await;
            let mut guard = self.guard();
            guard.open(table, definition, has_keys);
            guard.rejected.remove_entry(table)
        };
        self.apply(CatalogCall::Merge(rejected.into_iter().collect())).await
    }

    /// Asks one node to store a definition, unless it has one of that version. So of concurrent proposals to the same node,
    /// only one is ever applied anywhere.
    pub(crate) async fn propose(
        &self,
        arbiter: &NodeId,
        table: &str,
        definition: Definition,
    ) -> Result<Synced, StoreError> {
        let call = CatalogCall::Propose { table: table.to_owned(), definition };
        if arbiter == self.system.node() {
            return self.apply(call).await.map(|()| Synced::new());
        }
        self.call(std::slice::from_ref(arbiter), &call).await
    }

    /// Exchanges catalogs with all connected nodes.
    pub(crate) async fn sync(&self) -> Result<Synced, StoreError> {
        self.sync_with(&self.peers()).await
    }

    async fn sync_with(&self, nodes: &[NodeId]) -> Result<Synced, StoreError> {
        self.apply(CatalogCall::Merge(Definitions::new())).await?;
        let call = CatalogCall::Merge(self.definitions.borrow().clone());
        self.call(nodes, &call).await
    }

    /// Every reply is a catalog, which is merged.
    async fn call(&self, nodes: &[NodeId], call: &CatalogCall) -> Result<Synced, StoreError> {
        let mut synced = Synced::new();
        let Some(net) = self.system.net() else { return Ok(synced) };
        for (node, reply) in net.multicall(nodes, &catalog(), &encode(call), ANSWERED_WITHIN).await {
            let malformed = |_| CallError::from(Refusal::NoReply);
            let outcome = match reply.and_then(|reply| postcard::from_bytes(&reply).map_err(malformed)) {
                Ok(definitions) => Ok(self.apply(CatalogCall::Merge(definitions)).await?),
                Err(error) => Err(error),
            };
            self.has_synced.fetch_or(outcome.as_ref().err().is_none_or(lacks_catalog), Ordering::Release);
            synced.insert(node, outcome);
        }
        Ok(synced)
    }

    /// Answers a peer, once its definitions are on disk.
    pub(crate) async fn answer(&self, body: &[u8], responder: Responder) {
        let Ok(call) = postcard::from_bytes(body) else { return responder.refuse(Refusal::NoReply) };
        match self.apply(call).await {
            Ok(()) => responder.reply(encode(&*self.definitions.borrow())),
            Err(error) => {
                tracing::error!(error = causes(&error), "the catalog of tables cannot be stored");
                responder.refuse(Refusal::NoReply);
            }
        }
    }

    /// Syncs with each node that connects, and with all nodes after a change. It never returns.
    pub(crate) async fn replicate(&self) {
        let mut sessions = self.system.net().map(|net| net.events());
        let mut definitions = self.definitions.subscribe();
        let mut pending: BTreeSet<NodeId> = self.peers().into_iter().collect();
        loop {
            let nodes: Vec<NodeId> = self.peers().into_iter().filter(|node| pending.contains(node)).collect();
            let synced = self.sync_with(&nodes).await;
            match self.create_wanted().await.and(synced) {
                Ok(synced) => pending.retain(|node| {
                    synced
                        .get(node)
                        .is_some_and(|outcome| outcome.as_ref().is_err_and(|error| !lacks_catalog(error)))
                }),
                Err(error) => {
                    tracing::error!(error = causes(&error), "the catalog of tables cannot be stored");
                }
            }
            let is_done = pending.is_empty() && locked(&self.wanted).is_empty();
            host::select! {
                Ok(()) = definitions.changed() => pending.extend(self.peers()),
                session = next(&mut sessions) => match session {
                    Session::Began(node) => pending.extend([node]),
                    Session::Missed => pending.extend(self.peers()),
                    Session::Ended(_) => {}
                },
                () = tokio::time::sleep(RETRY_AFTER), if !is_done => {}
            }
        }
    }

    /// Waits until the file is no longer being written.
    pub(crate) async fn close(&self) {
        drop(self.is_loaded.lock().await);
    }

    pub(crate) fn peers(&self) -> Vec<NodeId> {
        let peers = self.system.net().map_or_default(|net| net.peers()).into_iter();
        peers.filter(|peer| peer.connected && peer.role == Some(Role::Node)).map(|peer| peer.id).collect()
    }

    async fn apply(&self, call: CatalogCall) -> Result<(), StoreError> {
        self.store(call, true).await
    }

    async fn store(&self, call: CatalogCall, is_guarded: bool) -> Result<(), StoreError> {
        let mut is_loaded = Arc::clone(&self.is_loaded).lock_owned().await;
        if let Some(folder) = self.folder.as_ref().filter(|_| !*is_loaded) {
            let path = folder.path().join(FILE);
            let stored = host::blocking(move || read(&path)).await.unwrap_or(Err(StoreError::Panicked))?;
            self.definitions.send_replace(stored);
            *is_loaded = true;
        }
        let mut definitions = self.definitions.borrow().clone();
        let Some(mut later) = later(&definitions, call) else { return Ok(()) };
        if is_guarded {
            let (files, me) = (self.files().await?, self.system.node());
            let mut guard = self.guard();
            later.retain(|table, later| guard.admits(me, &files, table, definitions.get(table), later));
        }
        if later.is_empty() {
            return Ok(());
        }
        definitions.extend(later);
        let Some(folder) = self.folder.clone() else {
            self.definitions.send_replace(definitions);
            return Ok(());
        };
        // The lock and the publication go with the write, which continues if this future is dropped.
        let published = self.definitions.clone();
        let stored = host::blocking(move || {
            let previous = published.borrow().clone();
            folder.create().map_err(failed)?;
            write_or_roll_back(&folder.path().join(FILE), &previous, &definitions)?;
            published.send_replace(definitions);
            drop(is_loaded);
            Ok(())
        });
        stored.await.unwrap_or(Err(StoreError::Panicked))
    }

    /// The names of all files in the folder of tables.
    async fn files(&self) -> Result<BTreeSet<String>, StoreError> {
        let Some(folder) = self.folder.clone() else {
            return Ok(BTreeSet::new());
        };
        let listed = host::blocking(move || {
            folder.create().map_err(failed)?;
            Ok(storage::list(folder.path()).map_err(failed)?.into_iter().collect())
        });
        listed.await.unwrap_or(Err(StoreError::Panicked))
    }
}

fn locked<T>(mutex: &std::sync::Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether a node runs a release without catalogs, or a program without tables.
pub(crate) fn lacks_catalog(error: &CallError) -> bool {
    matches!(error, CallError::Refused(Refusal::NoProc))
}

/// The entries of a call that supersede the known ones, if there are any.
fn later(known: &Definitions, call: CatalogCall) -> Option<Definitions> {
    let mut later = match call {
        CatalogCall::Merge(definitions) => definitions,
        CatalogCall::Propose { table, definition } => {
            let is_free = known.get(&table).is_none_or(|known| known.version() < definition.version());
            is_free.then_some((table, definition)).into_iter().collect()
        }
    };
    later.retain(|table, definition| {
        is_name(table)
            && definition.is_valid()
            && known.get(table).is_none_or(|known| definition.supersedes(known))
    });
    (!later.is_empty()).then_some(later)
}

/// A write may fail after it has replaced the file. The caller gets the first error.
fn write_or_roll_back(path: &Path, previous: &Definitions, changed: &Definitions) -> Result<(), StoreError> {
    let written = write(path, changed);
    if written.is_err() {
        let _rolled_back = write(path, previous);
    }
    written
}

/// The format, the definitions, and a checksum of both.
fn write(path: &Path, definitions: &Definitions) -> Result<(), StoreError> {
    let content = encode(&(FORMAT, definitions));
    storage::replace(path, &[&content[..], &xxh3_64(&content).to_le_bytes()].concat()).map_err(failed)
}

fn read(path: &Path) -> Result<Definitions, StoreError> {
    if !storage::exists(path) {
        return Ok(Definitions::new());
    }
    let bytes = storage::read(path).map_err(failed)?;
    let damaged = || StoreError::Damaged { path: path.to_owned(), reason: "a wrong checksum".to_owned() };
    let checked =
        bytes.split_last_chunk().filter(|(content, sum)| xxh3_64(content) == u64::from_le_bytes(**sum));
    match postcard::take_from_bytes(checked.ok_or_else(damaged)?.0).map_err(|_| damaged())? {
        (FORMAT, definitions) => postcard::from_bytes(definitions).map_err(|_| damaged()),
        (format, _) => Err(StoreError::LaterFormat { path: path.to_owned(), format, newest: FORMAT }),
    }
}

/// This many entries fit into one message.
pub(crate) const ENTRIES_MAX: usize = 10_000;
/// A drop names its members, so the size of all entries is limited too.
pub(crate) const BYTES_MAX: usize = 2 << 20;
const FORMAT: u64 = 1;
/// A peer may have to write its file first.
const ANSWERED_WITHIN: Duration = Duration::from_secs(2);
const RETRY_AFTER: Duration = Duration::from_secs(1);
const FILE: &str = "catalog";

#[cfg(test)]
mod tests {
    use super::*;

    fn people(generation: u64, revision: u64, copies: u8) -> Definitions {
        let settings = Settings { tag: "string".to_owned(), copies };
        let definition = Definition { generation, revision, settings, members: BTreeSet::new() };
        Definitions::from([("people".to_owned(), definition)])
    }

    #[test]
    fn a_drop_wins_over_every_change_and_loses_against_the_next_creation() {
        assert_eq!(later(&people(0, 9, 5), CatalogCall::Merge(people(1, 0, 3))), Some(people(1, 0, 3)));
        assert_eq!(later(&people(1, 1, 1), CatalogCall::Merge(people(1, 0, 3))), None);
    }

    #[test]
    fn only_the_first_proposal_of_a_version_is_later() {
        let propose = |known: &Definitions, copies| {
            let (table, definition) = people(0, 2, copies).pop_first().unwrap();
            later(known, CatalogCall::Propose { table, definition })
        };
        assert_eq!(propose(&people(0, 1, 3), 2), Some(people(0, 2, 2)));
        assert_eq!(propose(&people(0, 2, 2), 4), None);
    }

    #[test]
    fn invalid_entries_of_a_peer_are_ignored() {
        let mut invalid = people(0, 1, 0);
        invalid.extend(people(1, 0, 3).into_values().map(|definition| ("../people".to_owned(), definition)));
        assert_eq!(later(&Definitions::new(), CatalogCall::Merge(invalid)), None);
    }

    #[test]
    fn a_failed_change_is_not_in_the_file() {
        let path = Path::new("/catalog");
        let previous = people(0, 0, 3);
        for steps in 0.. {
            let disk = storage::sim::Disk::new(steps);
            let _entered = disk.mount().enter();
            write(path, &previous).unwrap();
            disk.fail_once_after(steps);
            if write_or_roll_back(path, &previous, &people(1, 0, 3)).is_ok() {
                assert!(steps > 2, "the disk has failed too few steps");
                break;
            }
            assert_eq!(read(path).unwrap(), previous, "step {steps}");
        }
    }

    #[test]
    fn every_damaged_byte_of_the_file_is_detected() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("catalog");
        write(&path, &people(1, 0, 3)).unwrap();
        assert_eq!(read(&path).unwrap(), people(1, 0, 3));
        let bytes = std::fs::read(&path).unwrap();
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            for damaged in [&flipped[..], &bytes[..at]] {
                std::fs::write(&path, damaged).unwrap();
                assert!(matches!(read(&path), Err(StoreError::Damaged { .. })), "byte {at}");
            }
        }
    }
}
