//! The durable store as a layer of a node: it opens the files, reopens them after a failure, and stops.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use genserver::{GenServer, System, Wire};
use groups::Groups;
use keyed::{Key, Owners};
use netkernel::host::Tasks;
use netkernel::{Dispatch, Net, NodeId, Peer, Refusal, Responder, Role, ServerName};
use tokio::sync::{OnceCell, mpsc};

use crate::disk::{self, Disk};
use crate::effects::Publication;
use crate::error::{Error, OpenError, SpawnError};
use crate::kind::{AnyKind, Kind};
use crate::node::Node;
use crate::registers::{KIND_PREFIX, Register};
use crate::router::Router;
use crate::settings::{Settings, Topology};
use crate::status::{Problem, Status};
use crate::store::{Caller, Store};
use crate::sync::locked;
use crate::wire::{Greeting, Operation, Reply, Request};

/// This layer on one node. Clones share it. Nothing runs until the store is [opened](Self::open).
///
/// Dropping the last clone closes the store, even while a [`Store`] exists.
#[derive(Clone)]
pub struct Service {
    shared: Arc<Shared>,
    _owner: Arc<Owner>,
}

/// Closes the store when the last [`Service`] is dropped. The running node and [`Shared`] refer to each other, so they would
/// otherwise outlive a runtime that ends without a shutdown, and keep the files locked.
struct Owner(Arc<Shared>);

impl Drop for Owner {
    fn drop(&mut self) {
        self.0.tasks.stop();
        if let Phase::Running(node) = self.0.close() {
            node.abort();
        }
    }
}

/// The dependencies of a [`Service`].
pub struct Parts {
    /// The node's gen_servers. It must have a network.
    pub system: System,
    /// The groups that [`publish`](crate::DurableCx::publish) sends to.
    pub groups: Groups,
    /// The members, for placing replicas.
    pub topology: Arc<dyn Topology>,
    /// The members, for finding leaders. This node should come first.
    pub members: Arc<dyn Owners>,
    /// The store keeps its files in the folder `durable` there.
    pub data_dir: Option<PathBuf>,
}

pub(crate) struct Shared {
    pub(crate) me: NodeId,
    pub(crate) system: System,
    pub(crate) net: Arc<dyn Net>,
    pub(crate) router: Arc<Router>,
    pub(crate) topology: Arc<dyn Topology>,
    pub(crate) kinds: Mutex<BTreeMap<String, Arc<dyn AnyKind>>>,
    pub(crate) counts: Counters,
    registers: Arc<dyn AnyKind>,
    groups: Groups,
    folder: Option<PathBuf>,
    phase: Mutex<Phase>,
    /// Set by the first `open` that succeeds.
    opened: OnceCell<Opened>,
    tasks: Tasks,
}

struct Opened {
    settings: Settings,
    /// When it is full, publications are dropped and counted.
    publications: mpsc::Sender<Publication>,
}

#[derive(Default)]
pub(crate) struct Counters {
    pub(crate) turns: AtomicU64,
    pub(crate) failed_turns: AtomicU64,
    dropped_publications: AtomicU64,
}

#[derive(Clone)]
enum Phase {
    /// No program has opened the store, or the node has stopped.
    Closed,
    Running(Arc<Node>),
    Failed(Problem),
}

impl Service {
    /// # Panics
    ///
    /// Panics outside a tokio runtime, or if the system has no network.
    #[must_use]
    pub fn new(Parts { system, groups, topology, members, data_dir }: Parts) -> Self {
        let router = Router::new(system.clone(), members);
        let shared = Arc::new(Shared {
            me: system.node().clone(),
            net: Arc::clone(system.net().expect("the router has checked it")),
            system,
            router,
            topology,
            kinds: Mutex::default(),
            counts: Counters::default(),
            registers: Arc::new(Kind::new(|_| Register::default())),
            groups,
            folder: data_dir.as_deref().map(disk::folder_in),
            phase: Mutex::new(Phase::Closed),
            opened: OnceCell::new(),
            tasks: Tasks::on_current_runtime(),
        });
        Self { _owner: Arc::new(Owner(Arc::clone(&shared))), shared }
    }

    /// The receiver of messages to [`server_name`](crate::server_name).
    #[must_use]
    pub fn dispatch(&self) -> Arc<dyn Dispatch> {
        Arc::new(Inbox(Arc::downgrade(&self.shared)))
    }

    /// Calls the store, whether or not this node has opened it.
    #[must_use]
    pub fn caller(&self) -> Caller {
        Caller(Arc::clone(&self.shared.router))
    }

    /// Opens this node's files, so that it keeps replicas. It does not wait for other nodes. If the store is open already, the
    /// settings of that call stay, and other shards or another replication factor are an error.
    ///
    /// # Errors
    ///
    /// [`OpenError`]
    pub async fn open(&self, settings: Settings) -> Result<Store, OpenError> {
        settings.check()?;
        if self.shared.tasks.is_stopped() {
            return Err(OpenError::Stopped);
        }
        let shared = &self.shared;
        let start = || async {
            let node = shared.start(&settings).await?;
            let (sender, mut receiver) = mpsc::channel::<Publication>(PUBLICATIONS_MAX);
            let groups = shared.groups.clone();
            shared.tasks.spawn(async move {
                while let Some(publication) = receiver.recv().await {
                    publication(groups.clone()).await;
                }
            });
            shared.tasks.spawn(Arc::clone(shared).supervise(node, settings.clone()));
            Ok::<_, OpenError>(Opened { settings: settings.clone(), publications: sender })
        };
        settings.check_against(&shared.opened.get_or_try_init(start).await?.settings)?;
        Ok(Store::new(Arc::clone(shared)))
    }

    /// As [`Store::spawn`], but the store may be opened later.
    ///
    /// # Errors
    ///
    /// [`SpawnError`]
    pub fn declare<S: GenServer + Wire>(&self, kind: &str, how: Kind<S>) -> Result<(), SpawnError> {
        self.shared.add_kind(kind, Arc::new(how))
    }

    /// The store, if a program has opened it on this node.
    #[must_use]
    pub fn store(&self) -> Option<Store> {
        self.shared.opened.initialized().then(|| Store::new(Arc::clone(&self.shared)))
    }

    /// Whether a program has spawned this kind on this node.
    #[must_use]
    pub fn runs(&self, kind: &str) -> bool {
        locked(&self.shared.kinds).contains_key(kind)
    }

    /// The kinds that a program has spawned on this node, without the internal ones.
    #[must_use]
    pub fn kinds(&self) -> Vec<String> {
        locked(&self.shared.kinds).keys().filter(|kind| !kind.starts_with('$')).cloned().collect()
    }

    /// The store as this node sees it. `None` if no program has opened it here.
    #[must_use]
    pub fn status(&self) -> Option<Status> {
        let mut status = match self.shared.phase() {
            Phase::Closed => return None,
            Phase::Running(node) => node.status(),
            Phase::Failed(problem) => Status { problems: vec![problem], ..Status::default() },
        };
        let Counters { turns, failed_turns, dropped_publications } = &self.shared.counts;
        status.counts.turns = turns.load(Ordering::Relaxed);
        status.counts.failed_turns = failed_turns.load(Ordering::Relaxed);
        status.counts.dropped_publications = dropped_publications.load(Ordering::Relaxed);
        Some(status)
    }

    /// Whether the data directory has files of a store, open or not. It blocks.
    #[must_use]
    pub fn has_files(&self) -> bool {
        self.shared.folder.as_deref().is_some_and(disk::has_files)
    }

    /// Hands the leadership of all shards to other voters, and stops campaigning. Returns false if it still leads some after
    /// `within`.
    pub async fn hand_over(&self, within: Duration) -> bool {
        match self.shared.phase() {
            Phase::Running(node) => tokio::time::timeout(within, node.hand_over()).await.is_ok(),
            _ => true,
        }
    }

    /// Stops all replicas and closes the files. All acknowledged writes are already on disk.
    pub async fn shutdown(&self) {
        self.shared.tasks.end().await;
        if let Phase::Running(node) = self.shared.close() {
            node.stop().await;
        }
    }
}

impl Shared {
    async fn start(self: &Arc<Self>, settings: &Settings) -> Result<Arc<Node>, OpenError> {
        let folder = self.folder.clone().ok_or(OpenError::NoDataDir)?;
        let me = self.me.clone();
        let opened = netkernel::host::blocking(move || Disk::open(&folder, &me)).await;
        let opened = opened.unwrap_or_else(|error| Err(OpenError::Disk { reason: error.to_string() }));
        let (disk, machines) = opened.inspect_err(|error| {
            *locked(&self.phase) = Phase::Failed(Problem::Disk { reason: error.to_string() });
        })?;
        let node = Node::start(Arc::clone(self), settings.clone(), disk, machines).await;
        {
            let mut phase = locked(&self.phase);
            if !self.tasks.is_stopped() {
                *phase = Phase::Running(Arc::clone(&node));
                return Ok(node);
            }
        }
        node.stop().await;
        Err(OpenError::Stopped)
    }

    /// After a failure of the files nothing in memory is trusted. The node stops its replicas, and restarts them from the disk.
    async fn supervise(self: Arc<Self>, mut node: Arc<Node>, settings: Settings) {
        let mut pause = REOPEN_MIN;
        loop {
            let started = tokio::time::Instant::now();
            let problem = node.failure().await;
            tracing::error!(
                ?problem,
                "the durable store has stopped on this node; the other replicas continue to serve"
            );
            *locked(&self.phase) = Phase::Failed(problem.clone());
            node.stop().await;
            if problem == Problem::RestoredFolder {
                return;
            }
            if started.elapsed() > REOPEN_MAX {
                pause = REOPEN_MIN;
            }
            node = loop {
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(REOPEN_MAX);
                if let Ok(node) = self.start(&settings).await {
                    break node;
                }
            };
            tracing::info!("the durable store is open again");
        }
    }

    /// Returns the phase before.
    fn close(&self) -> Phase {
        std::mem::replace(&mut *locked(&self.phase), Phase::Closed)
    }

    fn phase(&self) -> Phase {
        locked(&self.phase).clone()
    }

    fn closed(&self) -> Error {
        match self.phase() {
            Phase::Failed(_) => {
                Error::unavailable(format_args!("the durable store has failed on `{}`", self.me))
            }
            _ => Error::unavailable(format_args!("the durable store is not open on `{}`", self.me)),
        }
    }

    pub(crate) fn node(&self) -> Result<Arc<Node>, Error> {
        match self.phase() {
            Phase::Running(node) => Ok(node),
            _ => Err(self.closed()),
        }
    }

    pub(crate) fn add_kind(&self, kind: &str, how: Arc<dyn AnyKind>) -> Result<(), SpawnError> {
        if kind.starts_with(KIND_PREFIX) || Key::new(kind, "any").is_err() {
            return Err(SpawnError::Name { kind: kind.to_owned() });
        }
        let mut kinds = locked(&self.kinds);
        if kinds.contains_key(kind) {
            return Err(SpawnError::AlreadySpawned { kind: kind.to_owned() });
        }
        kinds.insert(kind.to_owned(), how);
        Ok(())
    }

    pub(crate) fn kind(&self, kind: &str) -> Result<Arc<dyn AnyKind>, Error> {
        if kind.starts_with(KIND_PREFIX) {
            return Ok(Arc::clone(&self.registers));
        }
        let unknown = || Error::UnknownKind { kind: kind.to_owned(), node: self.me.clone() };
        locked(&self.kinds).get(kind).cloned().ok_or_else(unknown)
    }

    pub(crate) fn publish(&self, publication: Publication) {
        if self.opened.get().is_none_or(|opened| opened.publications.try_send(publication).is_err()) {
            self.counts.dropped_publications.fetch_add(1, Ordering::Relaxed);
        }
    }
}

struct Inbox(Weak<Shared>);

impl Dispatch for Inbox {
    fn cast(&self, from: &Arc<Peer>, _server: &ServerName, body: Bytes) -> Result<(), Refusal> {
        let presence =
            postcard::from_bytes(&body).ok().filter(|_| from.role == Role::Node).ok_or(Refusal::NoProc)?;
        if let Some(Phase::Running(node)) = self.0.upgrade().map(|shared| shared.phase()) {
            node.hear(&from.node.id, presence);
        }
        Ok(())
    }

    fn call(&self, from: &Arc<Peer>, _server: &ServerName, body: Bytes, responder: Responder) {
        let (Some(shared), Ok(request)) = (self.0.upgrade(), postcard::from_bytes::<Request>(&body)) else {
            return responder.refuse(Refusal::NoProc);
        };
        let is_for_members = matches!(
            request,
            Request::Hello(_)
                | Request::Replica { .. }
                | Request::Lead { operation: Operation::Deliver { .. }, .. }
        );
        if is_for_members && from.role != Role::Node {
            return responder.refuse(Refusal::NotAllowed);
        }
        match (shared.phase(), request) {
            (Phase::Running(node), request) => node.handle(&from.node.id, request, responder),
            (_, Request::Hello(_)) => {
                let has_files = shared.folder.as_deref().is_some_and(disk::has_files);
                Reply::done(&Greeting::Closed { has_files }).send(responder);
            }
            _ => Reply::Retry { leader: None, cause: shared.closed() }.send(responder),
        }
    }
}

impl fmt::Debug for Service {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Service").field("folder", &self.shared.folder).finish_non_exhaustive()
    }
}

impl fmt::Debug for Parts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Parts").field("data_dir", &self.data_dir).finish_non_exhaustive()
    }
}

const PUBLICATIONS_MAX: usize = 16_384;
const REOPEN_MIN: Duration = Duration::from_secs(1);
const REOPEN_MAX: Duration = Duration::from_secs(30);
