//! What the leaders on one node share: the kinds and streams, the counters, and the queue of messages to groups.

use std::collections::{BTreeMap, BTreeSet};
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
use crate::client::admission::Stage;
use crate::effects::Publication;
use crate::error::{Error, SpawnError};
use crate::foreign::{self, Foreign};
use crate::format::encoding;
use crate::format::registers::KIND_PREFIX;
use crate::format::rows::changes::Subject;
use crate::format::rows::collections::Header;
use crate::format::schema::Encoded;
use crate::format::value_type::ValueType;
use crate::kind::{AnyKind, INBOX};
use crate::log_limit::LogLimit;
use crate::program::{Kinds, Program};
use crate::status::{Collection, Counts, StoredState};
use crate::stream::Declared;
use crate::sync::locked;
use crate::verdict::Schemas;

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
    /// Held while a migration converts a page, so that all its shards together take one core at most.
    pub(crate) migrating: Mutex<()>,
    program: watch::Sender<Program>,
    /// Those of its kinds that the store has accepted.
    kinds: watch::Sender<Kinds>,
    /// By the prefix of the kinds that they [stand in](crate::seams::hosting::HostingService::stand_in) for.
    stand_ins: std::sync::Mutex<BTreeMap<&'static str, Arc<dyn AnyKind>>>,
    streams: watch::Sender<Streams>,
    registers: Arc<dyn AnyKind>,
    groups: Groups,
    /// Its task starts with the first publication. When it is full, publications are dropped and counted.
    publications: OnceLock<mpsc::Sender<Publication>>,
}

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
            migrating: Mutex::default(),
            program: watch::Sender::new(Program::default()),
            kinds: watch::Sender::new(Kinds::new()),
            stand_ins: std::sync::Mutex::default(),
            streams: watch::Sender::new(Streams::new()),
            registers,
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
        let keys = self.client.system.scope(|| how.declared_keys());
        locked(&self.client.key_models)
            .entry(kind.to_owned())
            .or_insert(Box::new(move |table| keys.model(table)));
        let is_new = self.program.send_if_modified(|program| {
            let is_new = !program.kinds.contains_key(kind);
            if is_new {
                self.hold(kind.to_owned());
                program.add_kind(kind, how);
            }
            is_new
        });
        if is_new { Ok(()) } else { Err(SpawnError::AlreadySpawned { kind: kind.to_owned() }) }
    }

    fn hold(&self, name: String) {
        self.client.admission.change(|held| {
            held.names.insert(name);
            held.stage = Stage::Asking;
        });
    }

    /// Runs the kinds of a program that the store has accepted.
    pub(crate) fn admit(&self, accepted: &Program) {
        self.kinds.send_replace(accepted.kinds.clone());
        self.client.admission.change(|held| {
            held.names.retain(|name| {
                !accepted.kinds.contains_key(name) && !accepted.schemas.by_name.contains_key(name)
            });
            held.stage = Stage::Asking;
        });
    }

    /// Takes refused declarations back.
    pub(crate) fn withdraw(&self, names: &BTreeSet<String>) {
        self.program.send_modify(|program| names.iter().for_each(|name| program.remove(name)));
        self.client.admission.change(|held| held.names.retain(|name| !names.contains(name)));
    }

    /// Changes what the program says besides its types, which is then judged again.
    pub(crate) fn amend(&self, amend: impl FnOnce(&mut Schemas) -> bool) {
        if self.program.send_if_modified(|program| amend(&mut program.schemas)) {
            self.client.admission.change(|held| held.stage = Stage::Asking);
        }
    }

    pub(crate) fn watch_program(&self) -> watch::Receiver<Program> {
        self.program.subscribe()
    }

    /// Of a declared kind or of declared registers.
    pub(crate) fn schema(&self, name: &str) -> Option<Encoded> {
        self.program.borrow().schemas.by_name.get(name).cloned()
    }

    /// Unlike [`kind`](Self::kind), also one that the store has yet to accept. It must take no turn.
    pub(crate) fn declared_kind(&self, kind: &str) -> Option<Arc<dyn AnyKind>> {
        self.program.borrow().kinds.get(kind).cloned()
    }

    pub(crate) fn declared_kinds(&self) -> Vec<String> {
        self.program.borrow().kinds.keys().cloned().collect()
    }

    pub(crate) fn builds(&self) -> Vec<(String, String)> {
        let program = self.program.borrow();
        program
            .kinds
            .iter()
            .filter_map(|(name, kind)| Some((name.clone(), kind.options().build()?)))
            .collect()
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
        let kind = self.kind(key.kind()).ok();
        let typed = kind.as_ref().and_then(|kind| Some((kind, kind.to_json(&self.system, stored)?)));
        let stored_version = u16::try_from(foreign::version_of(stored)).unwrap_or(u16::MAX);
        let (tag, version, json, headers) = match typed {
            Some((kind, json)) => {
                let version = if Foreign::of(&**kind).is_some() { stored_version } else { kind.version() };
                (kind.tag(), version, Some(json), kind.collections(&self.system, stored).unwrap_or_default())
            }
            None => {
                let json = encoding::tree_of(stored).map(|tree| tree.to_string());
                (encoding::tag_of(stored), stored_version, json, Header::all_of(stored))
            }
        };
        let collections = headers
            .into_iter()
            .take(COLLECTIONS_MAX)
            .map(|(field, header)| Collection::of(field, header))
            .collect();
        let json = json.filter(|json| json.len() <= JSON_BYTES_MAX);
        let state = StoredState { tag: tag.to_owned(), version, bytes: stored.body.len(), json };
        (state, collections)
    }

    pub(crate) fn add_registers(&self, name: &'static str, of: ValueType) {
        // The program's file is read now, and not in a turn.
        drop(build_of_program());
        self.program.send_modify(|program| {
            self.hold([KIND_PREFIX, name].concat());
            program.add_registers(name, of);
        });
    }

    pub(crate) fn register_type(&self, name: &str) -> Option<ValueType> {
        self.program.borrow().registers.get(name).copied()
    }

    /// The declared type with this [`build`](ValueType::build).
    pub(crate) fn writer_type(&self, build: u64) -> Option<ValueType> {
        self.program.borrow().registers.values().copied().find(|of| of.build() == build)
    }

    /// Compares the type that a sender has declared for a key, if any, with this node's.
    pub(crate) fn check_type(&self, key: &Key, expected: Option<&str>) -> Result<(), Error> {
        let Some(expected) = expected else { return Ok(()) };
        let other = match key.kind().strip_prefix(KIND_PREFIX) {
            // The other nodes' callers must not notice a refused type.
            Some(_) if self.client.admission.holds(key.kind()) => None,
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

    /// The names of the kinds that it runs.
    pub(crate) fn kinds(&self) -> Vec<String> {
        self.kinds.borrow().keys().cloned().collect()
    }

    pub(crate) fn watch_kinds(&self) -> watch::Receiver<Kinds> {
        self.kinds.subscribe()
    }

    /// Each version after the first, up to that of each kind's state, and each name that its fields have beside another.
    /// A build with all of them reads what the others write.
    pub(crate) fn kind_versions(&self) -> Vec<String> {
        let kinds = self.kinds.borrow();
        let mut all = Vec::new();
        for (name, kind) in kinds.iter() {
            let current = kind.options().schema.as_ref().map(|schema| &schema.current);
            let versions = (2..=current.map_or(kind.version().into(), |current| current.version)).rev();
            all.extend(versions.take(VERSIONS_MAX).map(|version| format!("{name}/{version}")));
            let members = current.iter().flat_map(|current| current.structure.members());
            let aliases = BTreeSet::from_iter(
                members.filter(|member| member.names.len() > 1).flat_map(|member| &member.names),
            );
            all.extend(aliases.into_iter().take(VERSIONS_MAX).map(|alias| format!("{name}/.{alias}")));
        }
        all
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
