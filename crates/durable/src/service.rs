//! Durable servers as a layer of a node.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use genserver::{MessageInfo, System};
use groups::Groups;
use keyed::Owners;
use netkernel::Dispatch;
use shards::{Host, OpenError, Settings, Topology};

use crate::changes::epochs;
use crate::client::Client;
use crate::client::admission::Stage;
use crate::client::caller::Caller;
use crate::node::Node;
use crate::registers;
use crate::schemas::admission;
use crate::serving::Leaders;
use crate::status::Status;
use crate::store::Store;

/// This layer on one node. Clones share it. Nothing runs until the store is [opened](Self::open).
///
/// Dropping the last clone closes the store, even while a [`Store`] exists.
#[derive(Clone)]
pub struct Service(Arc<Owner>);

/// Closes the store when it is dropped. Its tasks would otherwise outlive a runtime that ends without a shutdown, and keep the
/// files locked.
struct Owner {
    node: Arc<Node>,
    leaders: Arc<Leaders>,
    host: Arc<Host>,
    is_admitting: AtomicBool,
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.node.tasks.stop();
        self.host.abort();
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

impl Service {
    /// # Panics
    ///
    /// Panics outside a tokio runtime, or if the system has no network.
    #[must_use]
    pub fn new(Parts { system, groups, topology, members, data_dir }: Parts) -> Self {
        let client = Client::new(system, members);
        let net = Arc::clone(client.system.net().expect("the client has checked it"));
        let host = Arc::new(Host::new(net, Arc::clone(&client.router), topology, data_dir.as_deref()));
        client.host.get_or_init(|| Arc::downgrade(&host));
        let node = Arc::new(Node::new(client, groups, registers::kind()));
        let weak = Arc::downgrade(&node);
        let resources =
            move |kind: &str| Some(weak.upgrade()?.declared_kind(kind)?.options().resources.clone());
        node.client.resources.get_or_init(|| Box::new(resources));
        Self(Arc::new(Owner {
            leaders: Arc::new(Leaders::new(Arc::clone(&node))),
            node,
            host,
            is_admitting: AtomicBool::new(false),
        }))
    }

    /// The receiver of messages to [`server_name`](crate::server_name).
    #[must_use]
    pub fn dispatch(&self) -> Arc<dyn Dispatch> {
        self.0.host.dispatch()
    }

    /// Calls the store, whether or not this node has opened it.
    #[must_use]
    pub fn caller(&self) -> Caller {
        Caller(Arc::clone(&self.0.node.client))
    }

    /// Opens this node's files, so that it keeps replicas. It does not wait for other nodes. If the store is open already, the
    /// settings of that call stay, and other shards, another replication factor or another archive are an error.
    ///
    /// The declared kinds run once the store has accepted their types. A node that is alone waits for that, and fails if they
    /// are refused. Any other reports [`Problem::Refused`](crate::Problem::Refused).
    ///
    /// # Errors
    ///
    /// [`OpenError`]
    pub async fn open(&self, settings: Settings) -> Result<Store, OpenError> {
        let is_first = !self.0.is_admitting.load(Ordering::Relaxed);
        let store = self.open_unconfirmed(settings).await?;
        if is_first && let Err(refused) = self.await_verdict(self.0.node.client.admission.holds_any()).await {
            self.shutdown().await;
            return Err(refused);
        }
        Ok(store)
    }

    pub(crate) async fn open_unconfirmed(&self, settings: Settings) -> Result<Store, OpenError> {
        let Owner { node, leaders, host, .. } = &*self.0;
        values::assumptions::verify()
            .map_err(|changed| OpenError::Dependency { reason: changed.to_string() })?;
        host.open(settings, Arc::clone(leaders) as _).await?;
        if !self.0.is_admitting.swap(true, Ordering::Relaxed) {
            // Python declares its kinds later, and the command line has none.
            node.amend(|schemas| {
                schemas.is_complete = !schemas.by_name.is_empty();
                false
            });
            node.tasks.spawn(admission::run(Arc::clone(node), Host::clone(host)));
        }
        if host.is_copy() {
            node.tasks.spawn(epochs::adopt_copy(self.caller(), Host::clone(host)));
        }
        Ok(Store::new(Arc::clone(node), Arc::clone(leaders), Host::clone(host)))
    }

    /// Declares that a kind, a workflow or some registers are gone on purpose. `kind.field` says that of a field, at any depth.
    ///
    /// A new name beside it is then no rename. Its data stays stored.
    pub fn retire(&self, name: &str) {
        self.0.node.amend(|schemas| schemas.retired.insert(name.to_owned()));
    }

    /// A node that is alone has nobody to serve in its place. One whose shards have no leaders goes on asking in the background.
    pub(crate) async fn await_verdict(&self, is_complete: bool) -> Result<(), OpenError> {
        let Owner { node, host, .. } = &*self.0;
        node.amend(|schemas| is_complete && !std::mem::replace(&mut schemas.is_complete, true));
        if !host.is_alone() || host.version().is_none() {
            return Ok(());
        }
        let deadline = tokio::time::Instant::now() + VERDICT_WITHIN;
        let Err(held) = node.client.admission.verdict(None, deadline).await else { return Ok(()) };
        match &held.stage {
            Stage::Refused(refusals)
                if is_complete || refusals.iter().any(|refusal| !refusal.is_undeclared) =>
            {
                node.withdraw(&held.names);
                Err(OpenError::Refused { reason: held.reason() })
            }
            Stage::Asking | Stage::Waiting(_) | Stage::Refused(_) => Ok(()),
        }
    }

    /// The store, if a program has opened it on this node.
    #[must_use]
    pub fn store(&self) -> Option<Store> {
        let Owner { node, leaders, host, .. } = &*self.0;
        host.was_opened().then(|| Store::new(Arc::clone(node), Arc::clone(leaders), Host::clone(host)))
    }

    /// Whether a program has spawned this kind on this node.
    #[must_use]
    pub fn runs(&self, kind: &str) -> bool {
        self.kinds().iter().any(|spawned| spawned == kind)
    }

    /// The messages that the servers of a kind accept, if this node has it.
    #[must_use]
    pub fn messages(&self, kind: &str) -> Option<Vec<MessageInfo>> {
        Some(self.0.node.declared_kind(kind)?.messages(&self.0.node.system))
    }

    /// The kinds that a program has spawned on this node, without the internal ones.
    #[must_use]
    pub fn kinds(&self) -> Vec<String> {
        self.0.node.declared_kinds()
    }

    /// Each spawned kind whose build is known, with that build: a hash of the program's file, or a workflow's `build_id`.
    #[must_use]
    pub fn builds(&self) -> Vec<(String, String)> {
        self.0.node.builds()
    }

    /// The store as this node sees it. `None` if no program has opened it here.
    #[must_use]
    pub fn status(&self) -> Option<Status> {
        let Owner { node, leaders, host, .. } = &*self.0;
        Store::new(Arc::clone(node), Arc::clone(leaders), Host::clone(host)).status()
    }

    pub(crate) fn node(&self) -> &Node {
        &self.0.node
    }

    /// Whether the data directory has files of a store, open or not. It blocks.
    #[must_use]
    pub fn has_files(&self) -> bool {
        self.0.host.has_files()
    }

    /// Whether it is opening those files. After a crash that verifies them, which takes a while if they are large.
    #[must_use]
    pub fn is_opening(&self) -> bool {
        self.0.host.is_opening()
    }

    /// Hands the leadership of all shards to other voters, and stops campaigning. Returns false if it still leads some after
    /// `within`.
    pub async fn hand_over(&self, within: Duration) -> bool {
        let began = tokio::time::Instant::now();
        self.0.leaders.prepare_to_stop(within).await;
        self.0.host.hand_over(within.saturating_sub(began.elapsed())).await
    }

    /// Waits for the steps of workflows that run on this node, and lets no further ones begin. Call it after
    /// [`hand_over`](Self::hand_over). Returns false if some still run after `within`.
    pub async fn finish_work(&self, within: Duration) -> bool {
        self.0.node.client.work.finish(within).await == 0
    }

    /// Stops all replicas and closes the files. All acknowledged writes are already on disk.
    pub async fn shutdown(&self) {
        self.0.leaders.prepare_to_stop(Duration::MAX).await;
        self.0.node.tasks.end().await;
        self.0.host.shutdown().await;
    }
}

impl fmt::Debug for Service {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Service").field(&self.0.host).finish()
    }
}

impl fmt::Debug for Parts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Parts").field("data_dir", &self.data_dir).finish_non_exhaustive()
    }
}

/// A node that is alone elects itself at once.
const VERDICT_WITHIN: Duration = Duration::from_secs(10);
