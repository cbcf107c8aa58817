//! How a request reaches a run, whose start may still be on its way, and which may have a receipt for an older form of it.

use std::future::IntoFuture;
use std::time::Duration;

use durable::seams::absence::AbsenceCall;
use durable::seams::messaging::MessagingCall;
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

/// A caller's value, and the forms under which earlier releases have stored its receipts.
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
        let older = self.unmarked.clone().map(|value| run.call(message(value)));
        Command { older, ..Command::of(self.call(run, message)) }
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
            Some(compact) => call.or_older_form(run.call(message(compact.clone()))),
            None => call,
        }
    }
}

/// A request to a run. Await it. It is retried until its timeout, and takes effect at most once, as a [`DurableCall`] does.
#[derive(Debug)]
#[must_use = "nothing is sent unless it is awaited"]
pub struct Command<T> {
    call: Result<Call<T>, Error>,
    /// As release 0.1.4 sent `call`. Its receipt may be stored under the same idempotency key.
    older: Option<DurableCall<Result<T, Error>>>,
    /// It waits for the run's start first, if `call` would succeed without a run.
    lookup: Option<Box<DurableCall<Result<Payload, Error>>>>,
    is_start: bool,
}

#[derive(Debug)]
enum Call<T> {
    Plain(DurableCall<Result<T, Error>>),
    /// Its reply has field names, and the function reads it.
    Named(DurableCall<Result<Payload, Error>>, Read<T>),
}

type Read<T> = fn(&Payload) -> Result<T, Error>;

impl<T> Command<T> {
    pub(crate) fn of(call: DurableCall<Result<T, Error>>) -> Self {
        Self { call: Ok(Call::Plain(call)), older: None, lookup: None, is_start: false }
    }

    /// For a reply with field names. `older` only asks for a stored receipt.
    pub(super) fn named(
        call: DurableCall<Result<Payload, Error>>,
        read: Read<T>,
        older: DurableCall<Result<T, Error>>,
    ) -> Self {
        Self { call: Ok(Call::Named(call, read)), older: Some(older), lookup: None, is_start: false }
    }

    pub(super) fn failed(error: Error) -> Self {
        Self { call: Err(error), older: None, lookup: None, is_start: false }
    }

    /// It starts a run or a schedule, so its key may have expired.
    pub(super) fn starting(self) -> Self {
        Self { is_start: true, ..self }
    }

    /// Waits first for a start that is on its way to the run.
    pub(super) fn after_lookup(self, lookup: DurableCall<Result<Payload, Error>>) -> Self {
        Self { lookup: Some(Box::new(lookup)), ..self }
    }

    /// As [`DurableCall::timeout`].
    pub fn timeout(self, timeout: Duration) -> Self {
        let call = self.call.map(|call| match call {
            Call::Plain(call) => Call::Plain(call.timeout(timeout)),
            Call::Named(call, read) => Call::Named(call.timeout(timeout), read),
        });
        let older = self.older.map(|call| call.timeout(timeout));
        let lookup = self.lookup.map(|call| Box::new(call.timeout(timeout)));
        Self { call, older, lookup, ..self }
    }

    /// As [`DurableCall::idempotency_key`], for a signal that its sender may repeat.
    ///
    /// That of a signal lasts as long as its run: through restarts, and after its end until it expires.
    /// [`Error::NotFound`], [`Error::Backlog`] and [`Error::Invalid`] leave the key unused, so that a repetition can succeed.
    /// A run that is deleted or expires frees its idempotency keys for the next run, except that of the deletion itself.
    pub fn idempotency_key(self, key: impl Into<String>) -> Self {
        let key = key.into();
        let older = self.older.map(|call| call.idempotency_key(&key));
        let call = self.call.map(|call| match call {
            Call::Plain(call) => Call::Plain(call.idempotency_key(key)),
            Call::Named(call, read) => Call::Named(call.idempotency_key(key), read),
        });
        Self { call, older, ..self }
    }
}

impl<T: 'static> IntoFuture for Command<T> {
    type Output = Result<T, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let call = self.call.map(|call| match call {
            Call::Plain(call) => after_start(call),
            Call::Named(call, read) => {
                let reply = after_start(call);
                Box::pin(async move { Ok(reply.await?.and_then(|payload| read(&payload))) })
            }
        });
        let older = self.older.map(IntoFuture::into_future);
        let lookup = self.lookup.map(|call| after_start(*call));
        let is_start = self.is_start;
        Box::pin(async move {
            if let Some(lookup) = lookup {
                let _present_or_not = lookup.await.map_err(|error| match error {
                    // The command itself was not sent.
                    durable::Error::Unknown { reason } => durable::Error::Unavailable { reason },
                    error => error,
                })?;
            }
            let convert = |error: Error| if is_start { error.of_start() } else { error };
            let older = match (call?.await, older) {
                (Err(durable::Error::IdempotencyKeyReused), Some(older)) => older,
                (reply, _) => return reply?.map_err(convert),
            };
            older.await?.map_err(convert)
        })
    }
}
