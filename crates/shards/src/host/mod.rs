//! The store as a layer of a node: it opens the files, reopens or replaces them after a failure, and stops.

mod inbox;
mod supervision;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use netkernel::host::Tasks;
use netkernel::{Dispatch, Net, NodeId};
use storage::Directory;
use tokio::sync::OnceCell;

use self::inbox::Inbox;
use crate::archive::Archive;
use crate::error::{Error, FactorError, OpenError, SplitError};
use crate::format::{Flag, ShardId};
use crate::leader::Application;
use crate::replica::{self, Node, Recovery};
use crate::router::Router;
use crate::settings::{Settings, Topology};
use crate::status::{Problem, Status};
use crate::sync::locked;
use crate::{copies, disk};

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
    data_dir: Option<Directory>,
    folder: Option<PathBuf>,
    /// Missing files have vanished then, and are not created again.
    expects_files: AtomicBool,
    phase: Mutex<Phase>,
    /// Those of the first `open` that succeeds.
    settings: OnceCell<Settings>,
    tasks: Tasks,
    /// Held while the files are opened.
    opening: tokio::sync::RwLock<()>,
    /// Held while the supervisor opens or closes the files. Cancelling it then would leave them locked.
    supervising: tokio::sync::Mutex<()>,
    rebuilds: AtomicU64,
    is_copy: Arc<AtomicBool>,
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
            tasks: Tasks::new("the durable store", net.panics()),
            net,
            router,
            topology,
            data_dir: data_dir.map(Directory::new),
            folder: data_dir.map(disk::folder_in),
            expects_files: AtomicBool::new(false),
            phase: Mutex::new(Phase::Closed),
            settings: OnceCell::new(),
            opening: tokio::sync::RwLock::new(()),
            supervising: tokio::sync::Mutex::new(()),
            rebuilds: AtomicU64::new(0),
            is_copy: Arc::default(),
        }))
    }

    /// The receiver of messages to [`server_name`](crate::server_name).
    #[must_use]
    pub fn dispatch(&self) -> Arc<dyn Dispatch> {
        Arc::new(Inbox(Arc::downgrade(&self.0)))
    }

    /// Opens this node's files, so that it keeps replicas. It does not wait for other nodes. If the store is open already, the
    /// arguments of that call stay, and other shards, another replication factor or another archive are an error.
    ///
    /// Damaged files are an error only on the sole member of a cluster. Otherwise they are a [`Problem::Damaged`] until they are rebuilt.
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
            let node = match shared.start(&settings, &application).await {
                Ok(node) => Some(node),
                Err(OpenError::Damaged { .. }) if !shared.is_alone() => None,
                Err(error) => return Err(error),
            };
            shared.expects_files.store(true, Ordering::Relaxed);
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

    /// Whether the files that it has opened are a copy, and it has not [adopted](Self::adopt_copy) them yet.
    #[must_use]
    pub fn is_copy(&self) -> bool {
        self.0.is_copy.load(Ordering::Relaxed)
    }

    /// Treats its files as the original from now on.
    pub async fn adopt_copy(&self) {
        if let Some(folder) = self.0.folder.clone().filter(|_| self.0.is_copy.swap(false, Ordering::Relaxed))
        {
            let _a_copy_at_the_next_start = netkernel::host::blocking(move || copies::mark(&folder)).await;
        }
    }

    /// Whether it is opening its files. That takes a while if it copies the rows of an old or restored store.
    #[must_use]
    pub fn is_opening(&self) -> bool {
        self.0.opening.try_read().is_err()
    }

    /// The store as this node sees it. `None` if no program has opened it here.
    #[must_use]
    pub fn status(&self) -> Option<Status> {
        let mut status = match self.0.phase() {
            Phase::Closed => return None,
            Phase::Running(node) => {
                let mut status = replica::status(&node);
                replica::describe_disk(&node, &mut status);
                replica::describe_archive(&node, &mut status);
                status
            }
            Phase::Failed(problem) => Status { problems: vec![problem], ..Status::default() },
        };
        status.disk.rebuilds = self.0.rebuilds.load(Ordering::Relaxed);
        Some(status)
    }

    /// The members that were heard recently and have a [kind](crate::Application::kinds), sorted. This node may be among them.
    /// There are none unless the store is open here.
    #[must_use]
    pub fn members_with(&self, kind: &str) -> Vec<NodeId> {
        match self.0.phase() {
            Phase::Running(node) => replica::members_with(&node, kind),
            Phase::Closed | Phase::Failed(_) => Vec::new(),
        }
    }

    /// Whether it has met its seeds, and knows no other member.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.0.is_alone()
    }

    /// The version of its files. `None` unless they are open, and belong to a store.
    #[must_use]
    pub fn version(&self) -> Option<u32> {
        self.0.node().ok()?.store_version()
    }

    /// Sends its next heartbeat at once, because the application's [kinds](Application::kinds) have changed.
    pub fn announce(&self) {
        if let Phase::Running(node) = self.0.phase() {
            node.announce();
        }
    }

    /// Whether the data directory has files of a store, open or not. It blocks.
    #[must_use]
    pub fn has_files(&self) -> bool {
        self.0.has_files()
    }

    /// Founds the store on a founder that [may miss members](Topology::may_miss_members).
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if this node has a store, or still waits for something else after `within`.
    pub async fn init(&self, within: Duration) -> Result<(), Error> {
        replica::init(&*self.0.node()?, within).await
    }

    /// The shards that have permanently lost their quorum.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if a member does not answer, because it may have a replica.
    pub async fn lost_shards(&self) -> Result<Vec<Recovery>, Error> {
        let node = self.0.node()?;
        replica::recover(&node, true).await
    }

    /// Recreates each of the [lost shards](Self::lost_shards) from its most advanced replica. **Their last writes may be lost.**
    ///
    /// # Errors
    ///
    /// As for `lost_shards`. Shards that were recovered before the error stay recovered.
    pub async fn recover_accepting_loss(&self) -> Result<Vec<Recovery>, Error> {
        let node = self.0.node()?;
        replica::recover(&node, false).await
    }

    /// Changes the replication factor to 1, 3 or 5. It returns when that is committed, and the replicas then move in the background.
    ///
    /// # Errors
    ///
    /// [`FactorError`]
    pub async fn set_replication_factor(&self, copies: u8, within: Duration) -> Result<(), FactorError> {
        let node = self.0.node()?;
        replica::set_factor(&node, copies, within).await
    }

    /// Begins to split a shard that has this [depth](crate::ShardStatus::depth), and does nothing if it has a greater one. **A split
    /// cannot be undone.** The [status](crate::ShardStatus::split) shows its progress. After a change of leader, ask again.
    ///
    /// # Errors
    ///
    /// [`SplitError`]
    pub async fn split(&self, shard: ShardId, depth: u8, within: Duration) -> Result<(), SplitError> {
        let node = self.0.node()?;
        replica::request_split(&node, shard, depth, within).await
    }

    /// Changes whether the shards split by themselves, as those of a [growing](Settings::growing) store do.
    ///
    /// # Errors
    ///
    /// [`SplitError`]. Some shards may have changed.
    pub async fn set_growing(&self, grows: bool, within: Duration) -> Result<(), SplitError> {
        let node = self.0.node()?;
        replica::set_flag(&node, Flag::Grows, grows, within).await
    }

    /// Ends the read-only state of a restored store. **All that is due then runs.**
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`]. Some shards may have changed, and it is safe to repeat.
    pub async fn make_writable(&self, within: Duration) -> Result<(), Error> {
        let node = self.0.node()?;
        replica::set_flag(&node, Flag::ReadOnly, false, within).await.map_err(|error| match error {
            SplitError::Refused { reason, .. } => Error::Unavailable { reason },
            SplitError::Store(error) => error,
        })
    }

    /// The archive that this node has opened the store with.
    #[must_use]
    pub fn archive(&self) -> Option<&Archive> {
        self.0.settings.get()?.archive.as_ref()
    }

    /// Makes this node's [archive](Self::archive) that of the store, in place of one that is lost or given up. All shards upload new
    /// images there, and **nodes that have another archive upload nothing**. If this node has none, the store no longer expects one.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`], also if the archive cannot be used or has another store. It may have taken effect, and is safe to repeat.
    pub async fn switch_archive(&self, within: Duration) -> Result<(), Error> {
        let node = self.0.node()?;
        replica::switch_archive(&node, within).await
    }

    /// Has the archive get the present moment within seconds, which takes an idle store up to a minute. It does not wait for that.
    pub fn archive_now(&self) {
        if let Phase::Running(node) = self.0.phase() {
            replica::archive_now(&node);
        }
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
        let _supervising = self.0.supervising.lock().await;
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
    fn others(&self) -> Vec<NodeId> {
        self.topology.members().into_iter().filter(|member| *member != self.me).collect()
    }

    fn is_alone(&self) -> bool {
        self.topology.has_met_seeds() && self.others().is_empty()
    }

    fn has_files(&self) -> bool {
        self.folder.as_deref().is_some_and(disk::has_files)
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

impl fmt::Debug for Host {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Host").field("folder", &self.0.folder).finish_non_exhaustive()
    }
}
