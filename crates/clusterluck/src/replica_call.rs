//! A call to the replicas of a key.

use std::fmt;
use std::future::IntoFuture;
use std::pin::Pin;
use std::time::Duration;

use genserver::{Addr, CallError, GenServer, HandleCall, Request, Wire};
use netkernel::{Executed, NodeId};
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;
use tokio::time::Instant;

use crate::client::Client;
use crate::cluster::Cluster;

impl Cluster {
    /// Calls the gen_server named `name` on a replica of the key: on its owner or, if that is unavailable, on the
    /// next of up to `count` replicas. Await it for the reply.
    ///
    /// Replicas that are up and connected are tried first, each once. The next is tried only if the previous replica has
    /// certainly not executed the request, or if the request is [idempotent](HolderCall::idempotent).
    ///
    /// ```
    /// # use clusterluck::genserver::*;
    /// # use clusterluck::{Cluster, netkernel::Cookie};
    /// # use serde::{Deserialize, Serialize};
    /// # #[derive(Clone, Serialize, Deserialize)] struct Get(String);
    /// # impl Request for Get { type Reply = Option<u64>; }
    /// # impl Wire for Get { const TAG: &'static str = "get"; }
    /// # struct Shard;
    /// # impl GenServer for Shard { fn routes(routes: &mut Routes<Self>) { routes.call::<Get>(); } }
    /// # impl HandleCall<Get> for Shard {
    /// #     async fn call(&mut self, _: Get, reply: ReplyTo<Option<u64>>, _: &mut Cx<Self>) -> Outcome {
    /// #         reply.send(Some(7))
    /// #     }
    /// # }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let cluster = Cluster::builder("one").cookie(Cookie::generate()?).start().await?;
    /// # cluster.spawn("shard", Shard).await?;
    /// let request = Get("user:42".into());
    /// let found = cluster.call_holder::<Shard, _>(b"user:42", 3, "shard", request).idempotent().await?;
    /// assert_eq!(found, Some(7));
    /// # Ok(())
    /// # }
    /// ```
    pub fn call_holder<S, M>(&self, key: &[u8], count: usize, name: &str, message: M) -> HolderCall<S, M>
    where
        S: HandleCall<M>,
        M: Request + Wire + Clone,
    {
        let mut replicas = self.replicas_of_key::<S>(key, count.max(1), name);
        replicas.sort_by_key(|replica| !(replica.up && self.kernel().is_connected(replica.addr.node())));
        HolderCall::new(replicas.into_iter().map(|replica| replica.addr).collect(), message)
    }
}

impl Client {
    /// Calls the gen_server named `name` on a replica of the key, as [`Cluster::call_holder`] does. A session is kept with
    /// each of the replicas from now on.
    pub fn call_holder<S, M>(&self, key: &[u8], count: usize, name: &str, message: M) -> HolderCall<S, M>
    where
        S: HandleCall<M>,
        M: Request + Wire + Clone,
    {
        let mut holders = self.addrs_of_key::<S>(key, count.max(1), name);
        holders.sort_by_key(|holder| !self.kernel().is_connected(holder.node()));
        HolderCall::new(holders, message)
    }
}

/// A call to the replicas of a key, from [`Cluster::call_holder`] or [`Client::call_holder`]. Await it.
///
/// # Cancel safety
///
/// As for a [`Call`](genserver::Call): if it is dropped before it completes, the request may have been executed.
#[must_use = "nothing is sent unless it is awaited"]
pub struct HolderCall<S, M> {
    /// In the order in which they are tried.
    holders: Vec<Addr<S>>,
    message: M,
    timeout: Duration,
    is_idempotent: bool,
}

impl<S, M> HolderCall<S, M> {
    fn new(holders: Vec<Addr<S>>, message: M) -> Self {
        Self { holders, message, timeout: TIMEOUT, is_idempotent: false }
    }

    /// How long to wait for a reply from any replica. Default 5 s. In a handler, the handler's deadline also applies.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Marks the request as safe to execute twice, like a read: the next replica is tried even if the previous may
    /// have executed it. Each gets an equal share of the remaining time.
    pub fn idempotent(mut self) -> Self {
        self.is_idempotent = true;
        self
    }
}

impl<S, M> HolderCall<S, M>
where
    S: HandleCall<M>,
    M: Request + Wire + Clone,
    M::Reply: Serialize + DeserializeOwned,
{
    async fn run(self) -> Result<M::Reply, HolderCallError> {
        let begun = Instant::now();
        let mut tried = Vec::new();
        for (at, holder) in self.holders.iter().enumerate() {
            let left = self.timeout.saturating_sub(begun.elapsed());
            if left.is_zero() && !tried.is_empty() {
                break;
            }
            let sharing = if self.is_idempotent { self.holders.len() - at } else { 1 };
            let part = left / u32::try_from(sharing).unwrap_or(u32::MAX);
            let error = match holder.call(self.message.clone()).timeout(part).await {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            let executed = error.executed();
            tried.push((holder.node().clone(), error));
            if executed == Executed::Yes || (executed == Executed::Maybe && !self.is_idempotent) {
                break;
            }
        }
        Err(if tried.is_empty() { HolderCallError::NoHolder } else { HolderCallError::Unanswered { tried } })
    }
}

impl<S, M> IntoFuture for HolderCall<S, M>
where
    S: HandleCall<M>,
    M: Request + Wire + Clone + Sync,
    M::Reply: Serialize + DeserializeOwned,
{
    type Output = Result<M::Reply, HolderCallError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

impl<S: GenServer, M> fmt::Debug for HolderCall<S, M> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("HolderCall").field("holders", &self.holders).finish_non_exhaustive()
    }
}

/// Why no replica of a key answered.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum HolderCallError {
    /// The ring is empty: this node is in no ring, for example after its removal, or all members have weight 0.
    #[error("the key has no replica: the ring is empty")]
    NoHolder,
    /// Every replica that was tried failed.
    #[error("no replica of the key answered: {}", listed(tried))]
    Unanswered {
        /// The replicas tried, in order, each with its error.
        tried: Vec<(NodeId, CallError)>,
    },
}

impl HolderCallError {
    /// Whether any replica may have executed the request.
    #[must_use]
    pub fn executed(&self) -> Executed {
        let Self::Unanswered { tried } = self else { return Executed::No };
        let any = |executed| tried.iter().any(|(_, error)| error.executed() == executed);
        let first = [Executed::Yes, Executed::Maybe].into_iter().find(|executed| any(*executed));
        first.unwrap_or(Executed::No)
    }
}

fn listed(tried: &[(NodeId, CallError)]) -> String {
    let each = tried.iter().map(|(node, error)| format!("`{node}`: {error}"));
    each.collect::<Vec<_>>().join("; ")
}

/// The same as for a call to one server.
const TIMEOUT: Duration = Duration::from_secs(5);
