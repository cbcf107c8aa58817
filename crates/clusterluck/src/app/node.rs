//! The handle of a running app.

use std::ops::Deref;

use durable::names::Name;
use durable::{Calls, Store, Transaction};

use crate::cluster::Cluster;

/// A node that runs an [`App`](super::App). It dereferences to its [`Cluster`]. Clones share it, and dropping the last one stops it.
#[derive(Debug, Clone)]
#[must_use = "the node stops when it is dropped"]
pub struct Node {
    cluster: Cluster,
    store: Store,
}

impl Node {
    pub(super) fn of(cluster: Cluster) -> Self {
        Self { store: cluster.layers().durable.service.store().expect("the app has opened it"), cluster }
    }

    /// The handle of a [declared name](durable::names). Nothing is sent.
    pub fn get<N: Name>(&self, name: N) -> N::Handle {
        self.store.get(name)
    }

    /// Runs calls to several keys as [one transaction](durable::Caller::atomically): all their turns commit, or none.
    ///
    /// ```
    /// # use clusterluck::app::prelude::*;
    /// # #[derive(Default, Serialize, Deserialize, Wire)]
    /// # struct Account(u64);
    /// # #[clusterluck::server]
    /// # impl Account {
    /// #     async fn withdraw(&mut self, cents: u64) -> Result<u64, String> { self.0.checked_sub(cents).ok_or_else(String::new) }
    /// #     async fn deposit(&mut self, cents: u64) { self.0 += cents }
    /// # }
    /// const ACCOUNTS: Server<Account> = Server::named("accounts");
    ///
    /// async fn transfer(node: &Node, cents: u64) -> Result<bool, durable::Error> {
    ///     let accounts = node.get(ACCOUNTS);
    ///     let calls = (accounts.key("ada").withdraw(cents), accounts.key("bob").deposit(cents));
    ///     Ok(node.atomically(calls).await?.is_ok()) // false if `withdraw` has returned `Err`
    /// }
    /// ```
    pub fn atomically<C: Calls>(&self, calls: C) -> Transaction<C> {
        self.store.atomically(calls)
    }

    /// The durable store, for its readiness, status, backups and replication factor.
    #[must_use]
    pub fn store(&self) -> &Store {
        &self.store
    }
}

impl Deref for Node {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}
