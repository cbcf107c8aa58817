//! Keyed servers and cluster-wide names.

use genserver::{Addr, CallError, GenServer, Wire};
use keyed::{Keyed, Kind, SpawnError};
use layers::names::{self, Names};

use crate::client::Client;
use crate::cluster::Cluster;

impl Cluster {
    /// Runs a kind of servers: one for each key, on the key's owner, started by its first message. When the ring changes they
    /// move with their state. Every member that may own keys calls this once, right after it has started,
    /// or declares the kind with [`Builder::keyed`](crate::Builder::keyed).
    ///
    /// ```
    /// # use clusterluck::genserver::*;
    /// # use clusterluck::{Cluster, netkernel::Cookie};
    /// # use serde::{Deserialize, Serialize};
    /// #[derive(Serialize, Deserialize)]
    /// struct Put(String);
    /// impl Request for Put {
    ///     type Reply = usize;
    /// }
    /// impl Wire for Put {
    ///     const TAG: &'static str = "put";
    /// }
    ///
    /// #[derive(Default, Serialize, Deserialize)]
    /// struct Cart {
    ///     items: Vec<String>,
    /// }
    /// impl Wire for Cart {
    ///     const TAG: &'static str = "cart"; // what moves has a version, as messages have
    /// }
    /// impl GenServer for Cart {
    ///     fn routes(routes: &mut Routes<Self>) {
    ///         routes.call::<Put>();
    ///     }
    /// }
    /// impl HandleCall<Put> for Cart {
    ///     async fn call(&mut self, Put(item): Put, reply: ReplyTo<usize>, _cx: &mut Cx<Self>) -> Outcome {
    ///         self.items.push(item);
    ///         reply.send(self.items.len())
    ///     }
    /// }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let cluster = Cluster::builder("one").cookie(Cookie::generate()?).start().await?;
    /// let carts = cluster.spawn_keyed("carts", |_key: &str| Cart::default())?;
    /// assert_eq!(carts.key("user:42").call(Put("apple".into())).await?, 1);
    /// assert_eq!(carts.key("user:42").call(Put("pear".into())).await?, 2);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// During a partition, both sides run a key; see [`keyed`](crate::keyed) for the guarantees.
    ///
    /// # Errors
    ///
    /// [`SpawnError`]
    pub fn spawn_keyed<S: GenServer + Wire>(
        &self,
        kind: &str,
        how: impl Into<Kind<S>>,
    ) -> Result<Keyed<S>, SpawnError> {
        self.keyed_servers().spawn(kind, how)
    }

    /// The servers of a kind that other members run.
    #[must_use]
    pub fn keyed<S: GenServer>(&self, kind: &str) -> Keyed<S> {
        self.keyed_servers().keyed(kind)
    }

    /// Starts the cluster-wide name registry. Every member that may own keys calls this once, right after it has started, as
    /// with [`spawn_keyed`](Self::spawn_keyed).
    ///
    /// ```
    /// # use clusterluck::genserver::GenServer;
    /// # use clusterluck::{Cluster, netkernel::Cookie};
    /// # struct Billing;
    /// # impl GenServer for Billing {}
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let cluster = Cluster::builder("one").cookie(Cookie::generate()?).start().await?;
    /// let names = cluster.spawn_names()?;
    /// let billing = cluster.servers().spawn_unnamed(Billing).await?;
    /// names.register("billing", &billing).await?; // until it exits
    /// assert_eq!(names.whereis("billing").await?, Some(billing.addr()));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// A name is **not a lock**: in a partition, each side may register a server under it. After the partition heals, one
    /// server keeps the name, and the other is [notified](Names::register_and_notify).
    ///
    /// # Errors
    ///
    /// [`SpawnError`]: [`AlreadyKept`](SpawnError::AlreadyKept) the second time.
    pub fn spawn_names(&self) -> Result<Names, SpawnError> {
        let names = Names::spawn(self.servers(), self.keyed_servers())?;
        self.run(names.clone().reclaim(self.events()));
        self.declared_names().get_or_init(|| names.clone());
        Ok(names)
    }

    /// This node's name registry, if [`Builder::names`](crate::Builder::names) or [`spawn_names`](Self::spawn_names) has started
    /// it.
    #[must_use]
    pub fn names(&self) -> Option<Names> {
        self.declared_names().get().cloned()
    }
}

impl Client {
    /// The server that has a cluster-wide name, as [`Names::whereis`] finds it on a member. The server type `S` is not checked.
    ///
    /// # Errors
    ///
    /// [`CallError`] of the name's owner on the ring. It is `NoProc` if the members have not [declared](crate::Builder::names) names.
    pub async fn whereis<S: GenServer>(&self, name: &str) -> Result<Option<Addr<S>>, CallError> {
        let pid = names::find(&self.keyed(names::KIND), name).await?;
        Ok(pid.map(|pid| self.addr_of(&pid)))
    }
}
