//! Registers: plain linearizable keys, as a kind of durable servers that every node has.

use std::fmt;
use std::future::IntoFuture;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use genserver::{System, Tagged, Wire};

use super::watch::Watch;
use crate::client::Client;
use crate::client::address::{Durable, DurableAddr};
use crate::client::call::DurableCall;
use crate::client::scan::Scan;
use crate::error::Error;
use crate::format::refusals::Refusals;
use crate::format::registers::{Get, KIND_PREFIX, Put, Register};
use crate::format::rows::Expiring;
use crate::version::Version;

/// Keys with values of one type. Each key is linearizable, and a write is on a quorum of disks when it returns.
pub struct Registers<T> {
    servers: Durable<Register>,
    value: PhantomData<fn(T) -> T>,
}

/// The value of a register, if it has one, and its version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Read<T> {
    value: Option<T>,
    version: Version,
}

impl<T> Read<T> {
    /// The value.
    pub fn value(&self) -> Option<&T> {
        self.value.as_ref()
    }

    /// The value.
    pub fn into_value(self) -> Option<T> {
        self.value
    }

    /// The version, for [`Write::if_version`].
    pub fn version(&self) -> Version {
        self.version
    }
}

impl<T: Wire> Read<T> {
    fn of(system: &System, Register { value, version, names }: Register) -> Result<Self, Error> {
        let decode = |value: Tagged| {
            let decoded = value.is::<T>().then(|| names.read(system, &value)).flatten();
            decoded.ok_or(Error::UnreadableState { tag: value.tag, version: value.version })
        };
        Ok(Self { value: value.map(decode).transpose()?, version })
    }

    /// Decodes a row, or its absence.
    pub(crate) fn of_row(system: &System, row: Option<&[u8]>) -> Result<Self, Error> {
        let decode = |row| postcard::from_bytes(&postcard::from_bytes::<Expiring<Tagged>>(row)?.value.body);
        Self::of(system, row.map(decode).transpose().map_err(|_| Error::UnreadableReply)?.unwrap_or_default())
    }
}

impl<T: Wire> Registers<T> {
    pub(crate) fn new(client: Arc<Client>, name: &str) -> Self {
        Self { servers: Durable::new(client, &format!("{KIND_PREFIX}{name}")), value: PhantomData }
    }

    pub(crate) fn expecting_its_type(self) -> Self {
        Self { servers: self.servers.expecting(T::TAG), ..self }
    }

    /// Reads a key. It sees every write that has returned before.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`], or [`Error::UnreadableState`] if the value is of another type.
    pub async fn get(&self, key: &str) -> Result<Read<T>, Error> {
        self.read(key).await
    }

    /// Like [`get`](Self::get), as a call that can be part of a [transaction](crate::Caller::atomically).
    pub fn read(&self, key: &str) -> DurableCall<Read<T>> {
        self.servers.key(key).prepare(Get, Some(|| Refusals::None), |system, reply| {
            Read::of(system, postcard::from_bytes(reply).map_err(|_| Error::UnreadableReply)?)
        })
    }

    /// Sets a key. Awaited, it returns the new version.
    #[expect(
        clippy::needless_pass_by_value,
        reason = "as `Table::set` takes it, so that `\"text\".into()` works"
    )]
    pub fn set(&self, key: &str, value: T) -> Write {
        let put = Put::of(&self.servers.parts().0.system, &value).map_err(Error::invalid);
        Write { to: self.servers.key(key), put, idempotency_key: None, timeout: None }
    }

    /// Removes a key. Awaited, it returns [`Version::ABSENT`].
    pub fn remove(&self, key: &str) -> Write {
        Write { to: self.servers.key(key), put: Ok(Put::default()), idempotency_key: None, timeout: None }
    }

    /// The keys that begin with `prefix` and their values, in key order. They are read in pages, and are not one snapshot.
    pub fn scan(&self, prefix: &str) -> Entries<T> {
        let (client, kind) = self.servers.parts();
        Entries { scan: Scan::new(Arc::clone(client), kind, prefix, true), value: PhantomData }
    }

    /// Reports every later change of the keys that begin with `prefix`, or that it has missed some.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`]
    pub async fn watch(&self, prefix: &str) -> Result<Watch<T>, Error> {
        let (client, kind) = self.servers.parts();
        Watch::start(client, format!("{kind}/{prefix}")).await
    }
}

/// A write to a register. Await it.
///
/// It is retried, and is cancel safe, as a [`DurableCall`] is.
#[derive(Debug)]
#[must_use = "nothing is written unless it is awaited"]
pub struct Write {
    to: DurableAddr<Register>,
    put: Result<Put, Error>,
    idempotency_key: Option<String>,
    timeout: Option<Duration>,
}

impl Write {
    /// Writes only if the key still has this version. Otherwise the error is [`Error::Conflict`].
    pub fn if_version(mut self, version: Version) -> Self {
        self.put = self.put.map(|put| Put { expected: Some(version), ..put });
        self
    }

    /// Writes only if the key has no value. Otherwise the error is [`Error::Conflict`].
    pub fn if_absent(self) -> Self {
        self.if_version(Version::ABSENT)
    }

    /// As [`DurableCall::idempotency_key`].
    pub fn idempotency_key(mut self, key: impl Into<String>) -> Self {
        self.idempotency_key = Some(key.into());
        self
    }

    /// As [`DurableCall::timeout`].
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Its reply is the new version, or the one that was not expected.
    pub(crate) fn call(&self) -> Result<DurableCall<Result<Version, Version>>, Error> {
        let call = self.to.prepare(self.put.clone()?, Some(|| Refusals::Result), |_, reply| {
            postcard::from_bytes(reply).map_err(|_| Error::UnreadableReply)
        });
        let call = self.idempotency_key.iter().fold(call, DurableCall::idempotency_key);
        Ok(self.timeout.into_iter().fold(call, DurableCall::timeout))
    }
}

impl IntoFuture for Write {
    type Output = Result<Version, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.call()?.await?.map_err(|current| Error::Conflict { current }) })
    }
}

/// Keys and values, from [`Registers::scan`].
#[must_use = "nothing is read until `next` is awaited"]
pub struct Entries<T> {
    scan: Scan,
    value: PhantomData<fn() -> T>,
}

impl<T: Wire> Entries<T> {
    /// Begins after this key, for example after the last one of the previous page.
    pub fn after(self, key: &str) -> Self {
        Self { scan: self.scan.after(key), ..self }
    }

    /// The next key and its value, or `None` at the end. It is cancel safe.
    ///
    /// # Errors
    ///
    /// After [`Error::Unavailable`] the next call continues at the same place, and after [`Error::UnreadableState`] at the next key.
    pub async fn next(&mut self) -> Result<Option<(String, Read<T>)>, Error> {
        let Some((key, row)) = self.scan.next().await? else { return Ok(None) };
        Ok(Some((key, Read::of_row(&self.scan.client.system, Some(&row))?)))
    }
}

impl<T> Clone for Registers<T> {
    fn clone(&self) -> Self {
        Self { servers: self.servers.clone(), value: PhantomData }
    }
}

impl<T> fmt::Debug for Registers<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Registers").field(&self.servers).finish()
    }
}

impl<T> fmt::Debug for Entries<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Entries").field(&self.scan).finish()
    }
}
