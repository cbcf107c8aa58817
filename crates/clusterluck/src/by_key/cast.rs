//! A cast to the replicas of a key.

use std::fmt;
use std::future::IntoFuture;
use std::pin::Pin;
use std::time::Duration;

use genserver::{CastFailure, HandleCast, Wire};
use netkernel::NodeId;
use tokio::time::Instant;

use super::{Candidates, TIMEOUT, listed};

/// A cast to the replicas of a key, from [`ByKey::cast`](crate::ByKey::cast). Await it. At most one replica gets the message.
///
/// # Cancel safety
///
/// If it is dropped before it completes, nothing was sent.
#[must_use = "nothing is sent unless it is awaited"]
pub struct ReplicaCast<S, M> {
    candidates: Candidates<S>,
    message: M,
    timeout: Duration,
}

impl<S, M> ReplicaCast<S, M> {
    pub(super) fn new(candidates: Candidates<S>, message: M) -> Self {
        Self { candidates, message, timeout: TIMEOUT }
    }

    /// How long to wait for capacity. Default 5 s. In a handler, the handler's deadline also applies.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }
}

impl<S: HandleCast<M>, M: Wire> ReplicaCast<S, M> {
    async fn run(self) -> Result<(), ReplicaCastError<M>> {
        let Self { candidates, mut message, timeout } = self;
        let begun = Instant::now();
        let mut tried = Vec::new();
        for replica in candidates.in_order(timeout).await {
            let node = replica.node().clone();
            let left = timeout.saturating_sub(begun.elapsed());
            if left.is_zero() && !tried.is_empty() {
                break;
            }
            // The link would accept the message, and drop it unless the node returns soon.
            if !candidates.kernel.is_connected(&node) {
                tried.push((node.clone(), CastFailure::NotConnected { node }));
                continue;
            }
            let Err(error) = replica.cast(message).timeout(left).await else { return Ok(()) };
            tried.push((node, error.reason().clone()));
            message = error.into_message();
        }
        Err(ReplicaCastError { tried, message })
    }
}

impl<S: HandleCast<M>, M: Wire> IntoFuture for ReplicaCast<S, M> {
    type Output = Result<(), ReplicaCastError<M>>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

impl<S, M> fmt::Debug for ReplicaCast<S, M> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("ReplicaCast")
            .field("replicas", &self.candidates.replicas)
            .finish_non_exhaustive()
    }
}

/// No replica of a key has accepted a cast. Nothing was sent.
pub struct ReplicaCastError<M> {
    tried: Vec<(NodeId, CastFailure)>,
    message: M,
}

impl<M> ReplicaCastError<M> {
    /// The replicas tried, in order, each with its reason. There are none if the ring is empty.
    pub fn tried(&self) -> &[(NodeId, CastFailure)] {
        &self.tried
    }

    /// Returns the unsent message.
    pub fn into_message(self) -> M {
        self.message
    }
}

impl<M> fmt::Debug for ReplicaCastError<M> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ReplicaCastError").field("tried", &self.tried).finish_non_exhaustive()
    }
}

impl<M> fmt::Display for ReplicaCastError<M> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.tried.is_empty() {
            return formatter.write_str("the key has no replica: the ring is empty");
        }
        write!(formatter, "no replica of the key accepted the cast: {}", listed(&self.tried))
    }
}

impl<M> std::error::Error for ReplicaCastError<M> {}
