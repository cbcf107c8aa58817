//! How a request reaches a run, whose leader may have an earlier release and whose start may still be on its way.

use std::future::IntoFuture;
use std::time::Duration;

use durable::{DurableAddr, DurableCall};
use genserver::{HandleCall, Request, Wire};
use netkernel::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::format::error::Error;
use crate::format::payload::Payload;
use crate::format::wire::{Launch, Start};
use crate::server::Server;

/// Sends a call that fails as [`Error::NotFound`] only if no committed turn has sent the run's start.
pub(super) fn after_start<T: 'static>(
    call: DurableCall<Result<T, Error>>,
) -> BoxFuture<'static, Result<Result<T, Error>, durable::Error>> {
    call.confirming_absence(START_TAGS, |reply| matches!(reply, Err(Error::NotFound)))
}

/// Those of the messages that create a run.
pub(super) const START_TAGS: &[&str] = &[Start::TAG, Launch::TAG];

/// A caller's value, for a store whose version is not known yet.
pub(crate) struct Forms {
    pub(super) newest: Payload,
    /// If it is another.
    pub(super) compact: Option<Payload>,
    /// The newest without its marks, if it has any.
    pub(super) unmarked: Option<Payload>,
}

impl Forms {
    pub(super) fn command<M, T>(
        &self,
        run: &DurableAddr<Server>,
        message: impl Fn(Payload) -> M,
    ) -> Command<T>
    where
        Server: HandleCall<M>,
        M: Request<Reply = Result<T, Error>> + Wire,
        T: Serialize + DeserializeOwned,
    {
        let unmarked = self.unmarked.clone().map(|value| run.call(message(value)));
        Command { unmarked, ..Command::of(self.call(run, message)) }
    }

    pub(super) fn call<M>(
        &self,
        run: &DurableAddr<Server>,
        message: impl Fn(Payload) -> M,
    ) -> DurableCall<M::Reply>
    where
        Server: HandleCall<M>,
        M: Request<Reply: Serialize + DeserializeOwned> + Wire,
    {
        let call = run.call(message(self.newest.clone()));
        match &self.compact {
            Some(compact) => call.or_below_version_3(run.call(message(compact.clone()))),
            None => call,
        }
    }
}

/// A request to a run. Await it. It is retried until its timeout, and takes effect at most once, as a [`DurableCall`] does.
#[derive(Debug)]
#[must_use = "nothing is sent unless it is awaited"]
pub struct Command<T> {
    call: Result<DurableCall<Result<T, Error>>, Error>,
    /// It is sent in place of `call`, unless the leader's release lacks it.
    newer: Option<Newer<T>>,
    /// As release 0.1.4 would have sent `call`. Its receipt may be under the same idempotency key.
    unmarked: Option<DurableCall<Result<T, Error>>>,
    /// It waits for the run's start first, if `call` would succeed without a run.
    lookup: Option<Box<DurableCall<Result<Payload, Error>>>>,
}

/// A call, and how its reply is read.
type Newer<T> = (DurableCall<Result<Payload, Error>>, Read<T>);
type Read<T> = fn(&Payload) -> Result<T, Error>;

impl<T> Command<T> {
    pub(crate) fn of(call: DurableCall<Result<T, Error>>) -> Self {
        Self::checked(Ok(call))
    }

    fn checked(call: Result<DurableCall<Result<T, Error>>, Error>) -> Self {
        Self { call, newer: None, unmarked: None, lookup: None }
    }

    pub(super) fn failed(error: Error) -> Self {
        Self::checked(Err(error))
    }

    /// Sends `call` in its place, unless the leader's release lacks that.
    pub(super) fn preferring(self, call: DurableCall<Result<Payload, Error>>, read: Read<T>) -> Self {
        Self { newer: Some((call, read)), ..self }
    }

    /// Waits first for a start that is on its way to the run.
    pub(super) fn after_lookup(self, lookup: DurableCall<Result<Payload, Error>>) -> Self {
        Self { lookup: Some(Box::new(lookup)), ..self }
    }

    /// As [`DurableCall::timeout`].
    pub fn timeout(self, timeout: Duration) -> Self {
        let newer = self.newer.map(|(call, read)| (call.timeout(timeout), read));
        let unmarked = self.unmarked.map(|call| call.timeout(timeout));
        let lookup = self.lookup.map(|call| Box::new(call.timeout(timeout)));
        Self { call: self.call.map(|call| call.timeout(timeout)), newer, unmarked, lookup }
    }

    /// As [`DurableCall::idempotency_key`], for a signal that its sender may repeat.
    ///
    /// [`Error::NotFound`], [`Error::Backlog`] and [`Error::Invalid`] leave the key unused, so that a repetition can succeed.
    /// A run that is deleted or expires frees its idempotency keys for the next run, except that of the deletion itself.
    pub fn idempotency_key(self, key: impl Into<String>) -> Self {
        let key = key.into();
        let newer = self.newer.map(|(call, read)| (call.idempotency_key(&key), read));
        let unmarked = self.unmarked.map(|call| call.idempotency_key(&key));
        Self { call: self.call.map(|call| call.idempotency_key(key)), newer, unmarked, lookup: self.lookup }
    }
}

impl<T: 'static> IntoFuture for Command<T> {
    type Output = Result<T, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let call = self.call.map(after_start);
        let newer = self.newer.map(|(call, read)| (after_start(call), read));
        let unmarked = self.unmarked.map(IntoFuture::into_future);
        let lookup = self.lookup.map(|call| after_start(*call));
        Box::pin(async move {
            if let Some(lookup) = lookup {
                let _present_or_not = lookup.await.map_err(|error| match error {
                    // The command itself was not sent.
                    durable::Error::Unknown { reason } => durable::Error::Unavailable { reason },
                    error => error,
                })?;
            }
            if let Some((newer, read)) = newer {
                match newer.await {
                    // The leader runs an earlier release, or the older message has used the idempotency key.
                    Err(durable::Error::Invalid { .. } | durable::Error::IdempotencyKeyReused) => {}
                    reply => return read(&reply??),
                }
            }
            let unmarked = match (call?.await, unmarked) {
                (Err(durable::Error::IdempotencyKeyReused), Some(unmarked)) => unmarked,
                (reply, _) => return reply?,
            };
            unmarked.await?
        })
    }
}
