//! What the leaders on one node share: the kinds and streams, the counters, and the queue of messages to groups.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use genserver::{System, Tagged};
use groups::Groups;
use keyed::Key;
use netkernel::Net;
use netkernel::host::{Tasks, watch};
use tokio::sync::{Mutex, mpsc};

use crate::build_id::build_of_program;
use crate::client::Client;
use crate::effects::Publication;
use crate::error::{Error, SpawnError};
use crate::format::encoding;
use crate::format::registers::KIND_PREFIX;
use crate::format::rows::changes::Subject;
use crate::format::rows::collections::Header;
use crate::format::value_type::ValueType;
use crate::kind::{AnyKind, INBOX};
use crate::log_limit::LogLimit;
use crate::status::{Collection, Counts, StoredState};
use crate::stream::Declared;
use crate::sync::locked;

pub(crate) struct Node {
    pub(crate) system: System,
    pub(crate) client: Arc<Client>,
    pub(crate) tasks: Tasks,
    pub(crate) turns: AtomicU64,
    pub(crate) failed_turns: AtomicU64,
    pub(crate) log_limit: LogLimit,
    dropped_publications: AtomicU64,
    /// Held while an item runs that is suspected of ending the process.
    pub(crate) suspects: Mutex<()>,
    kinds: watch::Sender<Kinds>,
    /// By the prefix of the kinds that they [stand in](crate::seams::hosting::HostingService::stand_in) for.
    stand_ins: std::sync::Mutex<BTreeMap<&'static str, Arc<dyn AnyKind>>>,
    streams: watch::Sender<Streams>,
    registers: Arc<dyn AnyKind>,
    /// The types of the declared registers' values, by the registers' name.
    register_types: std::sync::Mutex<BTreeMap<&'static str, ValueType>>,
    groups: Groups,
    /// Its task starts with the first publication. When it is full, publications are dropped and counted.
    publications: OnceLock<mpsc::Sender<Publication>>,
}

type Kinds = BTreeMap<String, Arc<dyn AnyKind>>;
type Streams = BTreeMap<String, Arc<Declared>>;

impl Node {
    pub(crate) fn new(client: Arc<Client>, groups: Groups, registers: Arc<dyn AnyKind>) -> Self {
        Self {
            system: client.system.clone(),
            tasks: client.system.tasks("the durable store"),
            client,
            turns: 0.into(),
            failed_turns: 0.into(),
            log_limit: LogLimit::default(),
            dropped_publications: 0.into(),
            suspects: Mutex::default(),
            kinds: watch::Sender::new(Kinds::new()),
            stand_ins: std::sync::Mutex::default(),
            streams: watch::Sender::new(Streams::new()),
            registers,
            register_types: std::sync::Mutex::default(),
            groups,
            publications: OnceLock::new(),
        }
    }

    pub(crate) fn add_kind(&self, kind: &str, how: Arc<dyn AnyKind>) -> Result<(), SpawnError> {
        if kind.starts_with(KIND_PREFIX) || Key::new(kind, "any").is_err() {
            return Err(SpawnError::Name { kind: kind.to_owned() });
        }
        SpawnError::check_names(how.indexes())?;
        // The program's file is read now, and not while the node serves a report or a turn.
        drop(build_of_program());
        for index in how.indexes() {
            if let Some(fingerprint) = how.fingerprint(index) {
                locked(&self.client.indexes)
                    .entry((kind.to_owned(), index.to_owned()))
                    .or_insert(fingerprint);
            }
        }
        let is_new = self.kinds.send_if_modified(|kinds| {
            !kinds.contains_key(kind) && kinds.insert(kind.to_owned(), how).is_none()
        });
        if is_new { Ok(()) } else { Err(SpawnError::AlreadySpawned { kind: kind.to_owned() }) }
    }

    pub(crate) fn builds(&self) -> Vec<(String, String)> {
        let kinds = self.kinds.borrow();
        kinds.iter().filter_map(|(name, kind)| Some((name.clone(), kind.options().build()?))).collect()
    }

    pub(crate) fn kind(&self, kind: &str) -> Result<Arc<dyn AnyKind>, Error> {
        if kind.starts_with(KIND_PREFIX) {
            return Ok(Arc::clone(&self.registers));
        }
        let unknown = || Error::UnknownKind { kind: kind.to_owned(), node: self.system.node().clone() };
        self.kinds.borrow().get(kind).cloned().ok_or_else(unknown)
    }

    pub(crate) fn add_stand_in(&self, prefix: &'static str, how: Arc<dyn AnyKind>) {
        locked(&self.stand_ins).insert(prefix, how);
    }

    pub(crate) fn stand_in(&self, kind: &str) -> Option<Arc<dyn AnyKind>> {
        let stand_ins = locked(&self.stand_ins);
        stand_ins.iter().find(|(prefix, _)| kind.starts_with(**prefix)).map(|(_, how)| Arc::clone(how))
    }

    pub(crate) fn kind_or_stand_in(&self, kind: &str) -> Result<Arc<dyn AnyKind>, Error> {
        self.kind(kind).or_else(|unknown| self.stand_in(kind).ok_or(unknown))
    }

    /// How many stored messages may wait for a key.
    pub(crate) fn inbox_limit(&self, key: &Key) -> usize {
        self.kind(key.kind()).map_or(INBOX, |kind| kind.options().inbox)
    }

    /// A stored state and its collections, for an operator.
    pub(crate) fn show(&self, key: &Key, stored: &Tagged) -> (StoredState, Vec<Collection>) {
        let tree = encoding::tree_of(stored);
        let headers = tree.iter().flat_map(Header::all_in).take(COLLECTIONS_MAX);
        let collections = headers.map(|(field, header)| Collection::of(field, header)).collect();
        let typed = self.kind(key.kind()).ok().and_then(|kind| kind.to_json(&self.system, stored));
        let state = StoredState {
            tag: encoding::tag_of(stored).to_owned(),
            version: stored.version,
            bytes: stored.body.len(),
            json: typed
                .or_else(|| tree.map(|tree| tree.to_string()))
                .filter(|json| json.len() <= JSON_BYTES_MAX),
        };
        (state, collections)
    }

    pub(crate) fn add_registers(&self, name: &'static str, of: ValueType) {
        // The program's file is read now, and not in a turn.
        drop(build_of_program());
        locked(&self.register_types).insert(name, of);
    }

    pub(crate) fn register_type(&self, name: &str) -> Option<ValueType> {
        locked(&self.register_types).get(name).copied()
    }

    /// The declared type with this [`build`](ValueType::build).
    pub(crate) fn writer_type(&self, build: u64) -> Option<ValueType> {
        locked(&self.register_types).values().copied().find(|of| of.build() == build)
    }

    /// Compares the type that a sender has declared for a key, if any, with this node's.
    pub(crate) fn check_type(&self, key: &Key, expected: Option<&str>) -> Result<(), Error> {
        let Some(expected) = expected else { return Ok(()) };
        let other = match key.kind().strip_prefix(KIND_PREFIX) {
            Some(name) => self.register_type(name).map(|of| of.tag).filter(|tag| *tag != expected),
            None => self.kinds.borrow().get(key.kind()).and_then(|kind| kind.tag_other_than(expected)),
        };
        let Some(declared) = other else { return Ok(()) };
        Err(Error::invalid(format_args!(
            "the sender has declared `{}` with the type `{expected:.64}`, and the node `{}` with the type `{declared}`",
            key.kind().trim_start_matches(KIND_PREFIX),
            self.system.node()
        )))
    }

    /// The names of the kinds that a program has spawned.
    pub(crate) fn kinds(&self) -> Vec<String> {
        self.kinds.borrow().keys().cloned().collect()
    }

    pub(crate) fn watch_kinds(&self) -> watch::Receiver<Kinds> {
        self.kinds.subscribe()
    }

    /// Each version after the first, up to that of each kind's state.
    pub(crate) fn kind_versions(&self) -> Vec<String> {
        let kinds = self.kinds.borrow();
        let versions = kinds.iter().flat_map(|(name, kind)| {
            (2..=kind.version()).rev().take(VERSIONS_MAX).map(move |version| (name, version))
        });
        versions.map(|(name, version)| format!("{name}/{version}")).collect()
    }

    pub(crate) fn add_stream(&self, name: &str, declared: Declared) -> Result<(), SpawnError> {
        declared.check_consumers()?;
        let mut result = Ok(());
        self.streams.send_if_modified(|streams| {
            let others = streams.keys().filter(|other| Subject::of(other).is_none());
            result = SpawnError::check_names(others.map(String::as_str).chain([name]));
            result.is_ok() && streams.insert(name.to_owned(), Arc::new(declared)).is_none()
        });
        result
    }

    pub(crate) fn add_feed(&self, subject: Subject<'_>, declared: Declared) -> Result<(), SpawnError> {
        declared.check_consumers()?;
        SpawnError::check_names([subject.kind])?;
        let name = subject.stream();
        // The keys of its events would otherwise lie among those of the kind's own feed.
        let is_valid = subject.field.is_none_or(|field| field.starts_with(|first: char| !first.is_control()));
        let is_new = is_valid
            && self.streams.send_if_modified(|streams| {
                !streams.contains_key(&name) && streams.insert(name.clone(), Arc::new(declared)).is_none()
            });
        if is_new { Ok(()) } else { Err(SpawnError::Declaration { name }) }
    }

    pub(crate) fn stream(&self, name: &str) -> Option<Arc<Declared>> {
        self.streams.borrow().get(name).cloned()
    }

    pub(crate) fn watch_streams(&self) -> watch::Receiver<Streams> {
        self.streams.subscribe()
    }

    pub(crate) fn net(&self) -> &dyn Net {
        &**self.system.net().expect("the client has checked it")
    }

    pub(crate) fn publish(&self, publication: Publication) {
        let publications = self.publications.get_or_init(|| {
            let (groups, (sender, mut receiver)) =
                (self.groups.clone(), mpsc::channel::<Publication>(PUBLICATIONS_MAX));
            let panics = self.system.panics();
            self.tasks.spawn(async move {
                while let Some(publication) = receiver.recv().await {
                    // It runs the user's `Serialize`.
                    panics.contain("a publication to a group", publication(groups.clone())).await;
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

/// They travel in every heartbeat. Beyond this, no build has all versions, and leadership prefers none.
const VERSIONS_MAX: usize = 32;
const PUBLICATIONS_MAX: usize = 16_384;
/// A reply with a state has to fit into one message of the mesh.
const JSON_BYTES_MAX: usize = 3 << 20;
const COLLECTIONS_MAX: usize = 1_000;
