//! A transaction, as its caller sends it.

use std::collections::BTreeMap;
use std::fmt;
use std::future::IntoFuture;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use genserver::{Callers, HandleCall, Tagged};
use keyed::Key;
use serde::{Deserialize, Serialize};

use super::calls::{Calls, Parts, Replies};
use super::conclusion::Conclusion;
use crate::client::Client;
use crate::client::address::DurableAddr;
use crate::error::Error;
use crate::format::registers::{KIND_PREFIX, without_names};
use crate::format::wire::{Decided, Delete, Part, TURN_BYTES_MAX};

/// Calls that take effect together, from [`Caller::atomically`](crate::Caller::atomically). Await it.
///
/// It is retried, and is cancel safe, as a [`DurableCall`](crate::DurableCall) is. After an [`Error`],
/// [`executed`](Error::executed) says whether it may have committed.
#[must_use = "nothing is sent unless it is awaited"]
pub struct Transaction<C> {
    client: Arc<Client>,
    calls: C,
    idempotency_key: Option<String>,
    timeout: Option<Duration>,
    pub(crate) callers: Option<Callers>,
    conclusion: Option<Result<Part, Error>>,
}

/// A handler has returned `Err`, so its transaction has committed nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("call {position} of the transaction was refused, and nothing was committed: {reply:?}")]
#[non_exhaustive]
pub struct Refused<R> {
    /// The place of its call among all calls, from 0 and in the order in which they were written.
    pub position: usize,
    /// Its reply. For a tuple of calls it is a tuple, in which only that call's place is `Some`.
    pub reply: R,
}

impl<C> Transaction<C> {
    pub(crate) fn new(client: Arc<Client>, calls: C) -> Self {
        Self { client, calls, idempotency_key: None, timeout: None, callers: None, conclusion: None }
    }

    /// How long to wait for its keys, and to retry. Default 5 s, at most 30 minutes. It also limits each handler.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// As [`DurableCall::idempotency_key`](crate::DurableCall::idempotency_key). A refusal is remembered too.
    ///
    /// It belongs to the transaction's last key. So a transaction with other keys may not notice that it was used.
    pub fn idempotency_key(mut self, key: impl Into<String>) -> Self {
        self.idempotency_key = Some(key.into());
        self
    }

    /// Adds a last call, which brings the replies of all others to `key`. That server can thus store them in the same commit, and
    /// reject a repetition however much later. If it rejects the [`Conclusion`], the error is [`Error::RolledBack`].
    pub fn concluded_by<S: HandleCall<Conclusion>>(mut self, key: &DurableAddr<S>, ticket: u64) -> Self {
        self.conclusion = Some(key.call(Conclusion::new(ticket)).part());
        self
    }
}

impl<C: Calls> Transaction<C> {
    /// The key and the message of each call, in the order in which they were written. Nothing is sent.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] or [`Error::TooLarge`] for a transaction that no retry can make valid, such as one with a key twice.
    pub fn messages(&self) -> Result<Vec<(Key, Tagged)>, Error> {
        let mut parts = Parts::default();
        self.calls.add_to(&mut parts)?;
        let (count, mut parts) = (parts.parts.len(), parts.parts);
        parts.extend(self.conclusion.clone().transpose()?);
        lock_order(&parts)?;
        // Journals have the hashes of these bytes.
        Ok(parts
            .into_iter()
            .take(count)
            .map(Part::without_keep)
            .map(|part| (part.key, part.message))
            .collect())
    }
}

impl<C: Calls> IntoFuture for Transaction<C> {
    type Output = Result<Result<C::Replies, Refused<C::Refusal>>, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        let Self { client, calls, idempotency_key, timeout, callers, conclusion } = self;
        let deadline = client.deadline(timeout);
        Box::pin(async move {
            let callers = callers.unwrap_or_else(Callers::current);
            let mut merged = BTreeMap::<usize, Part>::new();
            let (reply, count) = loop {
                let mut parts = Parts::default();
                calls.add_to(&mut parts)?;
                let count = parts.parts.len();
                parts.parts.extend(conclusion.clone().transpose()?);
                for (position, part) in &merged {
                    parts.parts[*position] = part.clone();
                }
                let mergeable = std::mem::take(&mut parts.mergeable);
                let error =
                    match client.transact(parts, idempotency_key.clone(), callers.clone(), deadline).await {
                        Ok(reply) => break (reply, count),
                        Err(error) => error,
                    };
                let Some(asking) = error.unmerged_key().filter(|_| !mergeable.is_empty()) else {
                    return Err(error);
                };
                for (position, write) in mergeable {
                    if let Some(part) = Box::pin(write.merged_part(asking, deadline)).await? {
                        merged.insert(position, part);
                    }
                }
            };
            let system = client.system.clone();
            match postcard::from_bytes(&reply).map_err(|_| Error::UnreadableReply)? {
                Decided::Committed(replies) => {
                    calls.replies(&mut Replies { system, rest: replies.into_iter() }).map(Ok)
                }
                Decided::Refused { position, reply } if usize::from(position) == count => {
                    let reason =
                        postcard::from_bytes::<Result<(), String>>(&reply).ok().and_then(Result::err);
                    Err(Error::rolled_back(reason.unwrap_or_default()))
                }
                Decided::Refused { position, reply } => {
                    let (position, mut before) = (usize::from(position), usize::from(position));
                    let refusal =
                        calls.refusal(&mut before, &mut Replies { system, rest: vec![reply].into_iter() });
                    let unreadable = || {
                        Error::rolled_back(format_args!(
                            "call {position} was refused, and its reply cannot be read"
                        ))
                    };
                    Ok(Err(Refused { position, reply: refusal.ok_or_else(unreadable)? }))
                }
            }
        })
    }
}

impl<C> fmt::Debug for Transaction<C> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Transaction").field("timeout", &self.timeout).finish_non_exhaustive()
    }
}

/// The places of a transaction's calls, in the order in which their keys are locked. The last key's shard is the home.
///
/// The order depends on the keys alone. A setting could differ between two builds, and a retry would then miss its receipt.
pub(crate) fn lock_order(parts: &[Part]) -> Result<Vec<usize>, Error> {
    if !(1..=KEYS_MAX).contains(&parts.len()) {
        return Err(Error::invalid(format_args!(
            "a transaction of {} calls: expected 1 to {KEYS_MAX}",
            parts.len()
        )));
    }
    if parts.iter().any(|part| part.message.is::<Delete>()) {
        return Err(Error::invalid(
            "`delete` cannot be in a transaction: call a handler that returns `Outcome::Stop`",
        ));
    }
    let bytes = parts
        .iter()
        .map(|part| without_names(&part.message).as_ref().unwrap_or(&part.message).body.len())
        .sum();
    if bytes > TURN_BYTES_MAX {
        return Err(Error::TooLarge { bytes, max: TURN_BYTES_MAX });
    }
    let mut order: Vec<_> = (0..parts.len()).collect();
    order.sort_by_key(|at| (is_contended(&parts[*at].key), parts[*at].key.as_str()));
    let twice = order
        .windows(2)
        .map(|pair| (&parts[pair[0]].key, &parts[pair[1]].key))
        .find(|(one, next)| one == next);
    if let Some((key, _)) = twice {
        return Err(Error::invalid(format_args!(
            "`{key}` is in the transaction twice: use one call for both"
        )));
    }
    order.sort_by_key(|at| parts[*at].message.is::<Conclusion>());
    Ok(order)
}

fn is_contended(key: &Key) -> bool {
    key.kind().trim_start_matches(KIND_PREFIX).starts_with(CONTENDED) || key.name().starts_with(CONTENDED)
}

const CONTENDED: char = '~';
/// Keys are locked one after the other, so each adds a round trip.
const KEYS_MAX: usize = 256;
