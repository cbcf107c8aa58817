//! The store on a node that keeps replicas.

use std::sync::Arc;
use std::time::SystemTime;

use shards::{Archive, FactorError, Host, Recovery, SplitError};

use crate::client::caller::Caller;
use crate::error::Error;
use crate::node::Node;
use crate::past::{self, Chosen, Past, PastError};
use crate::serving::Leaders;
use crate::status::{DueItem, Status};

/// The durable store on a node that keeps replicas. It dereferences to its [`Caller`]. Cloning is cheap.
#[derive(Clone)]
pub struct Store {
    node: Arc<Node>,
    leaders: Arc<Leaders>,
    host: Host,
    caller: Caller,
}

impl Store {
    pub(crate) fn new(node: Arc<Node>, leaders: Arc<Leaders>, host: Host) -> Self {
        Self { caller: Caller(Arc::clone(&node.client)), node, leaders, host }
    }

    pub(crate) fn node(&self) -> &Node {
        &self.node
    }

    pub(crate) fn leaders(&self) -> &Leaders {
        &self.leaders
    }

    /// Founds the store, as `clusterluck durable init` does. A founder waits for that if it has no seeds and other machines can reach it.
    ///
    /// **Do not call it at every start**: a founder that has lost its folder would found a second store.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if this node has a store or is not the founder, or if a member or the archive may have one.
    pub async fn init(&self) -> Result<(), Error> {
        Ok(self.host.init(self.node.system.time_allowed(None)).await?)
    }

    /// Changes the replication factor to 1, 3 or 5, while calls go on. It returns when that is committed, and the replicas then move
    /// in the background. **With 1, the loss of any node's disk loses data.**
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] for another factor, and for one above the number of members.
    /// After [`Error::Unknown`] it may still change.
    pub async fn set_replication_factor(&self, copies: u8) -> Result<(), Error> {
        let within = self.node.system.time_allowed(None);
        self.host.set_replication_factor(copies, within).await.map_err(|error| match error {
            FactorError::Store(error) => error.into(),
            refusal => Error::invalid(refusal),
        })
    }

    /// Begins to split a shard that has this [depth](crate::ShardStatus::depth), while calls go on. It does nothing if the shard is
    /// beyond that. **A split cannot be undone.** [`status`](Self::status) shows its progress. After a change of leader, call it again.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] without room on a disk, or beyond 256 shards. The shard goes on serving.
    pub async fn split(&self, shard: u16, depth: u8) -> Result<(), Error> {
        self.host.split(shard, depth, self.node.system.time_allowed(None)).await.map_err(not_split)
    }

    /// Changes whether the shards split by themselves as the cluster or its data grows.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`], after which some shards may have changed.
    pub async fn set_growing(&self, grows: bool) -> Result<(), Error> {
        self.host.set_growing(grows, self.node.system.time_allowed(None)).await.map_err(not_split)
    }

    /// Reads keys of a kind from the [archive](crate::Settings::archive), as they were at a time. Nothing changes until they are
    /// [put back](crate::PastKey::put_back).
    ///
    /// ```
    /// # use std::time::SystemTime;
    /// use durable::{Chosen, PastError, Store};
    ///
    /// async fn undo(store: &Store, before_the_deploy: SystemTime) -> Result<(), PastError> {
    ///     let past = store.read_past("prices", Chosen::Prefix("acme/"), before_the_deploy).await?;
    ///     for key in &past.keys {
    ///         if !key.compare(1).await?.is_empty() {
    ///             key.put_back().await?;
    ///         }
    ///     }
    ///     Ok(())
    /// }
    /// ```
    ///
    /// It waits for the archive to get a time of the last seconds. It reads each shard's log since its last image before that time.
    ///
    /// # Errors
    ///
    /// [`PastError`], also if the keys have more than 128 MiB.
    pub async fn read_past(&self, kind: &str, keys: Chosen<'_>, time: SystemTime) -> Result<Past, PastError> {
        past::read(&self.node, &self.host, (kind, keys), time).await
    }

    /// Makes this node's [archive](crate::Settings::archive) that of the store, in place of one that is lost or given up. All shards
    /// upload a full copy there, and **nodes that have another archive upload nothing**.
    ///
    /// Returns that archive. If this node has none, the store no longer expects one.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`], also if the archive cannot be used or has another store. It may have taken effect, and is safe to repeat.
    pub async fn switch_archive(&self) -> Result<Option<Archive>, Error> {
        self.host.switch_archive(self.node.system.time_allowed(None)).await?;
        Ok(self.host.archive().cloned())
    }

    /// Ends the read-only state of a restored store. **All reminders, messages, consumers and workflows that are due then run.**
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`]. Some shards may have changed, and it is safe to repeat.
    pub async fn make_writable(&self) -> Result<(), Error> {
        Ok(self.host.make_writable(self.node.system.time_allowed(None)).await?)
    }

    /// The store as this node sees it. `None` after the node has stopped.
    #[must_use]
    pub fn status(&self) -> Option<Status> {
        let mut status = Status::new(self.host.status()?, self.node.counts());
        self.leaders.report(&mut status);
        Some(status)
    }

    /// Reads the reminders and messages that are due now, on the writable shards that this node leads. Of each shard it returns
    /// the 64 oldest reminders, the newest, and the first messages of up to 64 inboxes. A test can check with it that none is left.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if this node's files have failed or do not answer.
    pub async fn due_items(&self) -> Result<Vec<DueItem>, Error> {
        match tokio::time::timeout(self.node.system.time_allowed(None), self.leaders.due_items()).await {
            Ok(Ok(items)) => Ok(items),
            _ => Err(Error::unavailable("this node cannot read its files")),
        }
    }

    /// The shards that have permanently lost their quorum. A voter is lost if its node was removed from the ring, or answers
    /// without it.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if a member does not answer, because it may have a replica.
    pub async fn lost_shards(&self) -> Result<Vec<Recovery>, Error> {
        Ok(self.host.lost_shards().await?)
    }

    /// Recreates each of the [lost shards](Self::lost_shards) from its most advanced replica.
    ///
    /// **Their last writes may be lost, and their messages lost or duplicated.**
    ///
    /// # Errors
    ///
    /// As for `lost_shards`. Shards that were recovered before the error stay recovered.
    pub async fn recover_accepting_loss(&self) -> Result<Vec<Recovery>, Error> {
        Ok(self.host.recover_accepting_loss().await?)
    }
}

fn not_split(error: SplitError) -> Error {
    match error {
        SplitError::Store(error) => error.into(),
        refusal => Error::invalid(refusal),
    }
}

impl std::ops::Deref for Store {
    type Target = Caller;

    fn deref(&self) -> &Caller {
        &self.caller
    }
}

impl std::fmt::Debug for Store {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Store").field("node", self.node.system.node()).finish_non_exhaustive()
    }
}
