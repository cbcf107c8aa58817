//! A call to the replicas of a key.

use std::fmt;
use std::future::IntoFuture;
use std::pin::Pin;
use std::time::Duration;

use genserver::{CallError, GenServer, HandleCall, Request, Wire};
use netkernel::{Executed, NodeId};
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;
use tokio::time::Instant;

use super::{Candidates, TIMEOUT, listed};

/// A call to the replicas of a key, from [`ByKey::call`](crate::ByKey::call). Await it.
///
/// # Cancel safety
///
/// As for a [`Call`](genserver::Call): if it is dropped before it completes, the request may have been executed.
#[must_use = "nothing is sent unless it is awaited"]
pub struct HolderCall<S, M> {
    candidates: Candidates<S>,
    message: M,
    timeout: Duration,
    is_idempotent: bool,
}

impl<S, M> HolderCall<S, M> {
    pub(super) fn new(candidates: Candidates<S>, message: M) -> Self {
        Self { candidates, message, timeout: TIMEOUT, is_idempotent: false }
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
        let Self { candidates, message, timeout, is_idempotent } = self;
        let begun = Instant::now();
        let replicas = candidates.in_order(timeout).await;
        let mut tried = Vec::new();
        for (at, replica) in replicas.iter().enumerate() {
            let left = timeout.saturating_sub(begun.elapsed());
            if left.is_zero() && !tried.is_empty() {
                break;
            }
            let sharing = if is_idempotent { replicas.len() - at } else { 1 };
            let part = left / u32::try_from(sharing).unwrap_or(u32::MAX);
            let error = match replica.call(message.clone()).timeout(part).await {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            let executed = error.executed();
            tried.push((replica.node().clone(), error));
            if executed == Executed::Yes || (executed == Executed::Maybe && !is_idempotent) {
                break;
            }
        }
        Err(if tried.is_empty() { HolderCallError::NoHolder } else { HolderCallError::Unanswered { tried } })
    }
}

impl<S, M> IntoFuture for HolderCall<S, M>
where
    S: HandleCall<M>,
    M: Request + Wire + Clone,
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
        formatter
            .debug_struct("HolderCall")
            .field("replicas", &self.candidates.replicas)
            .finish_non_exhaustive()
    }
}

/// Why no replica of a key answered.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum HolderCallError {
    /// The ring is empty: this node is in no ring, for example after its removal, or all members have weight 0. Or the last handle of
    /// the node or client was dropped.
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
