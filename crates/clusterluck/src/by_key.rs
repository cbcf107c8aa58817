//! The address of a key, for a service that runs one server on each node.

mod call;
mod cast;

pub use call::{HolderCall, HolderCallError};
pub use cast::{ReplicaCast, ReplicaCastError};

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use genserver::methods::{Address, Calls, Casts};
use genserver::{Addr, GenServer, HandleCall, HandleCast, Request, Wire};
use hashring::RingKey;
use netkernel::{Kernel, Net, NodeId};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::client::{Client, WeakClient};
use crate::cluster::{Cluster, WeakCluster};

impl Cluster {
    /// The gen_server named `name` on the node that owns `key`. Nothing is sent.
    ///
    /// ```
    /// use std::collections::HashMap;
    ///
    /// use clusterluck::prelude::*;
    ///
    /// #[derive(Default)]
    /// struct Shard(HashMap<String, u64>);
    ///
    /// #[clusterluck::server]
    /// impl Shard {
    ///     #[cast]
    ///     async fn put(&mut self, key: String, value: u64) {
    ///         self.0.insert(key, value);
    ///     }
    ///
    ///     async fn get(&self, key: String) -> Option<u64> {
    ///         self.0.get(&key).copied()
    ///     }
    /// }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let cluster = Cluster::builder("one").cookie(Cookie::generate()?).start().await?;
    ///
    /// cluster.spawn("shard", Shard::default()).await?; // on each node
    /// let key = String::from("user:42");
    /// let shard = cluster.by_key::<Shard>("shard", &key);
    /// shard.put(key.clone(), 7).await?;
    /// assert_eq!(shard.get(key).idempotent().await?, Some(7));
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn by_key<S: GenServer>(&self, name: &str, key: impl RingKey) -> ByKey<S> {
        ByKey::new(Origin::Node(self.downgrade()), self.kernel(), name, key.ring_key().as_ref())
    }

    /// Short for [`by_key`](Self::by_key)`(name, key).with_replicas(count).call(message)`.
    pub fn call_holder<S, M>(
        &self,
        key: impl RingKey,
        count: usize,
        name: &str,
        message: M,
    ) -> HolderCall<S, M>
    where
        S: HandleCall<M>,
        M: Request + Wire + Clone,
    {
        self.by_key(name, key).with_replicas(count).call(message)
    }
}

impl Client {
    /// The gen_server named `name` on the node that owns `key`, as for [`Cluster::by_key`]. From its first message on, the client keeps a
    /// session with each of the key's replicas.
    #[must_use]
    pub fn by_key<S: GenServer>(&self, name: &str, key: impl RingKey) -> ByKey<S> {
        ByKey::new(Origin::Client(self.downgrade()), self.kernel(), name, key.ring_key().as_ref())
    }

    /// Short for [`by_key`](Self::by_key)`(name, key).with_replicas(count).call(message)`.
    pub fn call_holder<S, M>(
        &self,
        key: impl RingKey,
        count: usize,
        name: &str,
        message: M,
    ) -> HolderCall<S, M>
    where
        S: HandleCall<M>,
        M: Request + Wire + Clone,
    {
        self.by_key(name, key).with_replicas(count).call(message)
    }
}

/// The server of one name on the owner of a key, from [`Cluster::by_key`] or [`Client::by_key`]. It has the server's typed methods.
///
/// Each message uses the current ring, and fails over among the key's first three replicas. Those that are up and connected are tried
/// first, each once. No state moves between them: a replica knows only what it was sent.
///
/// It does not keep its node or client alive, so a server may store it.
pub struct ByKey<S> {
    origin: Origin,
    kernel: Kernel,
    name: Arc<str>,
    key: Arc<[u8]>,
    replicas: usize,
    server: PhantomData<fn(S)>,
}

#[derive(Clone)]
enum Origin {
    Node(WeakCluster),
    Client(WeakClient),
}

impl<S: GenServer> ByKey<S> {
    fn new(origin: Origin, kernel: &Kernel, name: &str, key: &[u8]) -> Self {
        let kernel = kernel.clone();
        Self { origin, kernel, name: name.into(), key: key.into(), replicas: REPLICAS, server: PhantomData }
    }

    /// Sets how many replicas may be tried. Default 3. With 1, or 0, only the owner is.
    #[must_use]
    pub fn with_replicas(mut self, count: usize) -> Self {
        self.replicas = count.max(1);
        self
    }

    /// Sends a request and waits for its reply. The next replica is tried only if the previous one has certainly not executed the
    /// request, or if the request is [idempotent](HolderCall::idempotent).
    pub fn call<M>(&self, message: M) -> HolderCall<S, M>
    where
        S: HandleCall<M>,
        M: Request + Wire + Clone,
    {
        HolderCall::new(self.candidates(), message)
    }

    /// Sends a message to the first replica that accepts it. As any remote [`Cast`](genserver::Cast), it is lost if the link then
    /// breaks, or if that node has no such server.
    pub fn cast<M>(&self, message: M) -> ReplicaCast<S, M>
    where
        S: HandleCast<M>,
        M: Wire,
    {
        ReplicaCast::new(self.candidates(), message)
    }

    fn candidates(&self) -> Candidates<S> {
        let Self { name, key, replicas, .. } = self;
        let replicas = match &self.origin {
            Origin::Node(node) => node.upgrade().map(|node| {
                let replicas = node.replicas_of_key(key, *replicas, name);
                replicas.into_iter().map(|replica| (replica.addr, replica.up)).collect()
            }),
            Origin::Client(client) => client.upgrade().map(|client| {
                let known = client.known();
                let ids = known.ring.replicas(key, *replicas).map(|member| &member.id);
                ids.map(|id| (client.addr(id, name), known.is_up(id))).collect()
            }),
        };
        Candidates { kernel: self.kernel.clone(), replicas: replicas.unwrap_or_default() }
    }
}

impl<S: GenServer> Address for ByKey<S> {
    type Server = S;
}

impl<S, M> Calls<M> for ByKey<S>
where
    S: HandleCall<M>,
    M: Request<Reply: Serialize + DeserializeOwned> + Wire + Clone,
{
    type Pending = HolderCall<S, M>;

    fn pending(address: &Self, message: M) -> Self::Pending {
        address.call(message)
    }
}

#[diagnostic::do_not_recommend]
impl<S: HandleCast<M>, M: Wire> Casts<M> for ByKey<S> {
    type Pending = ReplicaCast<S, M>;

    fn pending(address: &Self, message: M) -> Self::Pending {
        address.cast(message)
    }
}

impl<S> Clone for ByKey<S> {
    fn clone(&self) -> Self {
        Self {
            origin: self.origin.clone(),
            kernel: self.kernel.clone(),
            name: Arc::clone(&self.name),
            key: Arc::clone(&self.key),
            ..*self
        }
    }
}

impl<S> fmt::Debug for ByKey<S> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = String::from_utf8_lossy(&self.key);
        formatter.debug_struct("ByKey").field("name", &self.name).field("key", &key).finish_non_exhaustive()
    }
}

/// The replicas that one message may go to.
struct Candidates<S> {
    kernel: Kernel,
    /// The owner first, each with whether it is up.
    replicas: Vec<(Addr<S>, bool)>,
}

impl<S: GenServer> Candidates<S> {
    /// The order in which to try them, for a message with this timeout.
    ///
    /// A client or node that has just started is still dialing the owner. Skipping it would send the first messages of a key to
    /// another replica than the later ones.
    async fn in_order(&self, timeout: Duration) -> Vec<Addr<S>> {
        let timeout = genserver::remaining().map_or(timeout, |remaining| remaining.min(timeout));
        let deadline = Instant::now() + FIRST_SESSION_MAX.min(timeout / 2);
        for (addr, _) in self.replicas.iter().filter(|(_, is_up)| *is_up) {
            if self.kernel.is_connected(addr.node()) || connects_by(&self.kernel, addr.node(), deadline).await
            {
                break;
            }
        }
        let is_available = |(addr, is_up): &&(Addr<S>, bool)| *is_up && self.kernel.is_connected(addr.node());
        let (first, last): (Vec<_>, Vec<_>) = self.replicas.iter().partition(is_available);
        first.into_iter().chain(last).map(|(addr, _)| addr.clone()).collect()
    }
}

/// Waits for the result of the first attempt to connect to a node, if that is in progress. Returns whether it is connected.
async fn connects_by(kernel: &Kernel, node: &NodeId, deadline: Instant) -> bool {
    let mut events = kernel.events();
    let is_first_attempt = || {
        kernel
            .peers()
            .iter()
            .any(|peer| peer.id == *node && peer.role.is_none() && peer.last_failure.is_none())
    };
    while is_first_attempt() {
        if let Err(_) | Ok(Ok(None)) = tokio::time::timeout_at(deadline, events.recv()).await {
            break;
        }
    }
    kernel.is_connected(node)
}

/// The replicas that were tried, each with its error.
fn listed(tried: &[(NodeId, impl fmt::Display)]) -> String {
    let each = tried.iter().map(|(node, error)| format!("`{node}`: {error}"));
    each.collect::<Vec<_>>().join("; ")
}

/// As for calls by key from Python.
const REPLICAS: usize = 3;
/// The same as for a message to one server.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Longer than a handshake between continents. A silent host delays each message by this much, until its first dial has timed out.
const FIRST_SESSION_MAX: Duration = Duration::from_secs(1);
