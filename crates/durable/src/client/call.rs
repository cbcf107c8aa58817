//! One message to a durable server, until it is sent.

use std::fmt;
use std::future::IntoFuture;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use genserver::signature::{Signature, Signatures};
use genserver::{Callers, System, Tagged};
use keyed::Key;
use tokio::time::Instant;

use crate::client::{self, Client, DeclaredTag};
use crate::error::Error;
use crate::format::refusals::Refusals;
use crate::format::signed;
use crate::format::wire::Part;

pub(crate) type Decode<R> = fn(&System, &Bytes, &Signature) -> Result<R, Error>;

/// A message to a durable server. Await it.
///
/// It is retried through lost connections and changes of leader until its deadline, and takes effect at most once. It is
/// not retried after three leaders went down during it, because its handler may be the cause.
///
/// In a durable handler it may only read: one that would change anything fails as [`Error::Invalid`]. Use [`send`](crate::DurableCx::send) there.
///
/// # Cancel safety
///
/// If the future is dropped, the message may still take effect, once.
#[must_use = "nothing is sent unless it is awaited"]
pub struct DurableCall<R> {
    pub(crate) client: Arc<Client>,
    pub(crate) message: Result<(Key, Tagged), Error>,
    pub(crate) signatures: Signatures,
    /// The form that an earlier release sent. Its receipt may be stored under the same idempotency key.
    pub(crate) older: Option<Box<(Tagged, Signatures)>>,
    /// `None` for a cast.
    pub(crate) refusals: Option<fn() -> Refusals>,
    pub(crate) idempotency_key: Option<String>,
    pub(crate) timeout: Option<Duration>,
    pub(crate) callers: Option<Callers>,
    pub(crate) declared: DeclaredTag,
    /// Its turn fails if it would change anything.
    pub(crate) is_read: bool,
    pub(crate) decode: Decode<R>,
}

impl<R> DurableCall<R> {
    /// How long to retry. Default 5 s, at most 30 minutes. In a handler, the handler's deadline applies too.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Makes the same message with the same idempotency key take effect once, whichever process sends it. Every such call gets the
    /// first reply, for a day or the kind's [`idempotency_ttl`](crate::Kind::idempotency_ttl).
    /// An idempotency key has 1 to 255 bytes, and belongs to one durable key.
    pub fn idempotency_key(mut self, key: impl Into<String>) -> Self {
        self.idempotency_key = Some(key.into());
        self
    }

    /// The call as a part of a transaction.
    pub(crate) fn part(&self) -> Result<Part, Error> {
        if self.idempotency_key.is_some() || self.timeout.is_some() {
            return Err(Error::invalid(
                "give the idempotency key and the timeout to the transaction, not to its calls",
            ));
        }
        let (key, message) = self.message.clone()?;
        Ok(Part {
            key,
            message,
            is_cast: self.refusals.is_none(),
            refusals: self.refusals.map_or(Refusals::None, |of| of()),
        })
    }

    pub(crate) fn decode(&self, system: &System, reply: &Bytes) -> Result<R, Error> {
        let (signature, reply) = signed::unframe(reply.clone());
        (self.decode)(system, &reply, &signature)
    }

    pub(crate) fn copy_until(&self, deadline: Instant) -> Self {
        Self {
            client: self.client.for_handle(),
            message: self.message.clone(),
            signatures: self.signatures.clone(),
            older: self.older.clone(),
            idempotency_key: self.idempotency_key.clone(),
            timeout: Some(deadline.saturating_duration_since(Instant::now())),
            callers: self.callers.clone(),
            ..*self
        }
    }
}

/// A call without its types.
#[derive(Debug)]
pub struct PreparedCall {
    pub(crate) part: Part,
    pub(crate) signatures: Signatures,
    pub(crate) declared: DeclaredTag,
    pub(crate) trace: Bytes,
}

impl PreparedCall {
    /// With its kind.
    #[must_use]
    pub fn key(&self) -> &str {
        self.part.key.as_str()
    }

    /// The size of its message.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.part.message.body.len()
    }
}

impl<R: 'static> IntoFuture for DurableCall<R> {
    type Output = Result<R, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        let Self {
            client,
            message,
            signatures,
            older,
            refusals,
            idempotency_key,
            timeout,
            callers,
            declared,
            is_read,
            decode,
        } = self;
        let deadline = client.deadline(timeout);
        Box::pin(async move {
            // Read here, because only the task that polls the call waits for it.
            let ((key, message), callers) = (message?, callers.unwrap_or_else(Callers::current));
            let request = client::Request {
                key,
                message,
                signatures,
                older,
                is_cast: refusals.is_none(),
                idempotency_key,
                callers,
                declared,
                is_read,
            };
            let (signature, reply) = signed::unframe(client.call(request, deadline).await?);
            decode(&client.system, &reply, &signature)
        })
    }
}

impl<R> fmt::Debug for DurableCall<R> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("DurableCall").field("timeout", &self.timeout).finish_non_exhaustive()
    }
}
