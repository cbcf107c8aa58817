//! The store as a layer of a node: it opens the files, reopens them after a failure, and stops.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use netkernel::host::Tasks;
use netkernel::{Dispatch, Net, NodeId, Peer, Refusal, Responder, Role, ServerName};
use tokio::sync::OnceCell;

use crate::disk::{self, Disk};
use crate::error::{Error, FactorError, OpenError};
use crate::format::{Answer, Greeting, Request};
use crate::leader::Application;
use crate::replica::{Context, Node, Recovery};
use crate::router::Router;
use crate::settings::{Settings, Topology};
use crate::status::{Problem, Status};
use crate::sync::locked;

/// Keeps the replicas of one node. Clones share them. Nothing runs until the store is [opened](Self::open).
///
/// The files stay locked until [`shutdown`](Self::shutdown) or [`abort`](Self::abort), even if all clones are dropped.
#[derive(Clone)]
pub struct Host(Arc<Shared>);

struct Shared {
    me: NodeId,
    net: Arc<dyn Net>,
    router: Arc<Router>,
    topology: Arc<dyn Topology>,
    folder: Option<PathBuf>,
    phase: Mutex<Phase>,
    /// Those of the first `open` that succeeds.
    settings: OnceCell<Settings>,
    tasks: Tasks,
}

#[derive(Clone)]
enum Phase {
    /// No program has opened the store, or the node has stopped.
    Closed,
    Running(Arc<Node>),
    Failed(Problem),
}

impl Host {
    /// A host that keeps its files in the folder `durable` of the data directory. `router` is the one of this node's callers.
    ///
    /// # Panics
    ///
    /// Panics outside a tokio runtime.
    #[must_use]
    pub fn new(
        net: Arc<dyn Net>,
        router: Arc<Router>,
        topology: Arc<dyn Topology>,
        data_dir: Option<&Path>,
    ) -> Self {
        Self(Arc::new(Shared {
            me: net.local().id,
            net,
            router,
            topology,
            folder: data_dir.map(disk::folder_in),
            phase: Mutex::new(Phase::Closed),
            settings: OnceCell::new(),
            tasks: Tasks::on_current_runtime(),
        }))
    }

    /// The receiver of messages to [`server_name`](crate::server_name).
    #[must_use]
    pub fn dispatch(&self) -> Arc<dyn Dispatch> {
        Arc::new(Inbox(Arc::downgrade(&self.0)))
    }

    /// Opens this node's files, so that it keeps replicas. It does not wait for other nodes. If the store is open already, the
    /// arguments of that call stay, and other shards or another replication factor are an error.
    ///
    /// # Errors
    ///
    /// [`OpenError`]
    pub async fn open(&self, settings: Settings, application: Arc<dyn Application>) -> Result<(), OpenError> {
        let shared = &self.0;
        settings.check()?;
        if shared.tasks.is_stopped() {
            return Err(OpenError::Stopped);
        }
        let start = || async {
            let node = shared.start(&settings, &application).await?;
            shared.tasks.spawn(Arc::clone(shared).supervise(node, settings.clone(), application));
            Ok::<_, OpenError>(settings.clone())
        };
        settings.check_against(shared.settings.get_or_try_init(start).await?)
    }

    /// Whether an [`open`](Self::open) has succeeded.
    #[must_use]
    pub fn was_opened(&self) -> bool {
        self.0.settings.initialized()
    }

    /// The store as this node sees it. `None` if no program has opened it here.
    #[must_use]
    pub fn status(&self) -> Option<Status> {
        match self.0.phase() {
            Phase::Closed => None,
            Phase::Running(node) => Some(node.status()),
            Phase::Failed(problem) => Some(Status { problems: vec![problem], ..Status::default() }),
        }
    }

    /// Whether the data directory has files of a store, open or not. It blocks.
    #[must_use]
    pub fn has_files(&self) -> bool {
        self.0.folder.as_deref().is_some_and(disk::has_files)
    }

    /// The shards that have permanently lost their quorum.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if a member does not answer, because it may have a replica.
    pub async fn lost_shards(&self) -> Result<Vec<Recovery>, Error> {
        self.0.node()?.recover(true).await
    }

    /// Recreates each of the [lost shards](Self::lost_shards) from its most advanced replica. **Their last writes may be lost.**
    ///
    /// # Errors
    ///
    /// As for `lost_shards`. Shards that were recovered before the error stay recovered.
    pub async fn recover_accepting_loss(&self) -> Result<Vec<Recovery>, Error> {
        self.0.node()?.recover(false).await
    }

    /// Changes the replication factor to 1, 3 or 5. It returns when that is committed, and the replicas then move in the background.
    ///
    /// # Errors
    ///
    /// [`FactorError`]
    pub async fn set_replication_factor(&self, copies: u8, within: Duration) -> Result<(), FactorError> {
        self.0.node()?.set_factor(copies, within).await
    }

    /// Hands the leadership of all shards to other voters, and stops campaigning. Returns false if it still leads some after
    /// `within`.
    pub async fn hand_over(&self, within: Duration) -> bool {
        match self.0.phase() {
            Phase::Running(node) => tokio::time::timeout(within, node.hand_over()).await.is_ok(),
            _ => true,
        }
    }

    /// Stops all replicas and closes the files. All acknowledged writes are already on disk.
    pub async fn shutdown(&self) {
        self.0.tasks.end().await;
        if let Phase::Running(node) = self.0.close() {
            node.stop().await;
        }
    }

    /// Like [`shutdown`](Self::shutdown), without waiting and without a last checkpoint.
    pub fn abort(&self) {
        self.0.tasks.stop();
        if let Phase::Running(node) = self.0.close() {
            node.abort();
        }
    }
}

impl Shared {
    async fn start(
        &self,
        settings: &Settings,
        application: &Arc<dyn Application>,
    ) -> Result<Arc<Node>, OpenError> {
        let folder = self.folder.clone().ok_or(OpenError::NoDataDir)?;
        let me = self.me.clone();
        let opened = netkernel::host::blocking(move || Disk::open(&folder, &me)).await;
        let opened = opened.unwrap_or_else(|error| Err(OpenError::Disk { reason: error.to_string() }));
        let (disk, machines) = opened.inspect_err(|error| {
            *locked(&self.phase) = Phase::Failed(Problem::Disk { reason: error.to_string() });
        })?;
        let context = Context {
            me: self.me.clone(),
            net: Arc::clone(&self.net),
            router: Arc::clone(&self.router),
            topology: Arc::clone(&self.topology),
            application: Arc::clone(application),
        };
        let node = Node::start(context, settings.clone(), disk, machines).await;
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
    async fn supervise(
        self: Arc<Self>,
        mut node: Arc<Node>,
        settings: Settings,
        application: Arc<dyn Application>,
    ) {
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
                if let Ok(node) = self.start(&settings, &application).await {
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

    fn node(&self) -> Result<Arc<Node>, Error> {
        match self.phase() {
            Phase::Running(node) => Ok(node),
            _ => Err(self.closed()),
        }
    }
}

struct Inbox(Weak<Shared>);

impl Dispatch for Inbox {
    fn cast(&self, from: &Arc<Peer>, _server: &ServerName, body: Bytes) -> Result<(), Refusal> {
        let heartbeat = postcard::take_from_bytes(&body).ok().filter(|_| from.role == Role::Node);
        let (heartbeat, trailer) = heartbeat.ok_or(Refusal::NoProc)?;
        if let Some(Phase::Running(node)) = self.0.upgrade().map(|shared| shared.phase()) {
            node.hear(&from.node.id, heartbeat, postcard::from_bytes(trailer).ok());
        }
        Ok(())
    }

    fn call(&self, from: &Arc<Peer>, _server: &ServerName, body: Bytes, responder: Responder) {
        let (Some(shared), Ok((request, rest))) = (self.0.upgrade(), postcard::take_from_bytes(&body)) else {
            return responder.refuse(Refusal::NoProc);
        };
        if !matches!(request, Request::Lead { .. } | Request::Map) && from.role != Role::Node {
            return responder.refuse(Refusal::NotAllowed);
        }
        match (shared.phase(), request) {
            (Phase::Running(node), request) => node.handle(from, request, rest, responder),
            (_, Request::Hello(_)) => {
                let has_files = shared.folder.as_deref().is_some_and(disk::has_files);
                Answer::done(&Greeting::Closed { has_files }).send(responder);
            }
            _ => Answer::Retry { leader: None, cause: shared.closed() }.send(responder),
        }
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Host").field("folder", &self.0.folder).finish_non_exhaustive()
    }
}

const REOPEN_MIN: Duration = Duration::from_secs(1);
const REOPEN_MAX: Duration = Duration::from_secs(30);
