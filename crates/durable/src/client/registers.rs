//! Registers: plain linearizable keys, as a kind of durable servers that every node has.

use std::fmt;
use std::future::IntoFuture;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use genserver::{System, Tagged, Wire};
use tokio::time::Instant;
use values::cbor::outline::Outline;
use values::cbor::{self, Form};
use values::stored::{Place, decode, defaults, forms, untyped_fields};

use super::watch::Watch;
use crate::client::Client;
use crate::client::address::{Durable, DurableAddr};
use crate::client::barrier::outside_turn;
use crate::client::call::DurableCall;
use crate::client::scan::Scan;
use crate::error::Error;
use crate::format::refusals::Refusals;
use crate::format::registers::{Get, KIND_PREFIX, Keep, Put, Register};
use crate::format::rows::Expiring;
use crate::format::value_type::ValueType;
use crate::format::wire::Part;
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

    /// Like [`of`](Self::of), with the write that stores its defaults if they may be other ones next time.
    fn settled(system: &System, register: Register) -> Result<(Self, Option<Put>), Error> {
        let (stored, version) = (register.clone(), register.version);
        let read = Self::of(system, register)?;
        let settle = |(named, value): (&[u8], &T)| {
            let (_, ignored) = cbor::decode::<T>(named).ok()?;
            defaults::may_vary(named, value, &ignored)
                .then(|| forms::replace_at(Place::Unchanged, named, value, Form::Readable))
        };
        let Some(named) = system.scope(|| stored.named().zip(read.value()).and_then(settle)) else {
            return Ok((read, None));
        };
        let mut put = Put { value: stored.value, expected: Some(version), ..Put::default() };
        put.set_named(named.map_err(Error::rolled_back)?);
        Ok((read, Some(put)))
    }

    /// Decodes a row, or its absence.
    pub(crate) fn of_row(system: &System, row: Option<&[u8]>) -> Result<Self, Error> {
        Self::of(system, row.map(register_in).transpose()?.unwrap_or_default())
    }
}

fn register_in(row: &[u8]) -> Result<Register, Error> {
    let state = postcard::from_bytes::<Expiring<Tagged>>(row);
    state.and_then(|state| postcard::from_bytes(&state.value.body)).map_err(|_| Error::UnreadableReply)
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
    /// If the value lacks a field with a random default, this stores that default. The key then has a new version.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`], or [`Error::UnreadableState`] if the value is of another type.
    pub async fn get(&self, key: &str) -> Result<Read<T>, Error> {
        let (client, to) = (self.servers.parts().0, self.servers.key(key));
        let deadline = client.deadline(None);
        loop {
            let register = read_untyped(&to, deadline).await?;
            let (read, settling) = Read::settled(&client.system, register)?;
            let Some(put) = settling else { return Ok(read) };
            // A handler may store a default too, because that is a part of the read.
            match outside_turn(prepare(&to, put).timeout(left(deadline)).into_future()).await {
                Ok(Ok(version)) => return Ok(Read { version, ..read }),
                Ok(Err(_)) => {}
                Err(error) if error == Error::read_only() => return Ok(read),
                Err(error) => return Err(error),
            }
        }
    }

    /// Like [`get`](Self::get), as a call that can be part of a [transaction](crate::Caller::atomically).
    pub fn read(&self, key: &str) -> DurableCall<Read<T>> {
        self.servers.key(key).prepare(Get, Some(|| Refusals::None), |system, reply, _| {
            Read::of(system, postcard::from_bytes(reply).map_err(|_| Error::UnreadableReply)?)
        })
    }

    /// Sets a key. Awaited, it returns the new version.
    ///
    /// Stored fields that `T` lacks are kept. If they may belong to a struct that this value replaces, the error is [`Error::RolledBack`].
    #[expect(
        clippy::needless_pass_by_value,
        reason = "as `Table::set` takes it, so that `\"text\".into()` works"
    )]
    pub fn set(&self, key: &str, value: T) -> Write {
        let client = self.servers.parts().0;
        let (put, outline) = match Put::outlined(&client.system, &value) {
            Ok((put, outline)) => (Ok(put), outline),
            Err(reason) => (Err(Error::invalid(reason)), None),
        };
        let typed = outline.map(|outline| Typed { outline, of: ValueType::of::<T>() });
        Write { put, typed, ..self.remove(key) }
    }

    /// Removes a key. Awaited, it returns [`Version::ABSENT`].
    pub fn remove(&self, key: &str) -> Write {
        Write {
            to: self.servers.key(key),
            put: Ok(Put::default()),
            typed: None,
            idempotency_key: None,
            timeout: None,
        }
    }

    /// The keys that begin with `prefix` and their values, in key order. They are read in pages, and are not one snapshot.
    ///
    /// It stores a random default, as [`get`](Self::get) does.
    pub fn scan(&self, prefix: &str) -> Entries<T> {
        let (client, kind) = self.servers.parts();
        let scan = Scan::new(client.for_handle(), kind, prefix, true);
        Entries { scan, servers: self.servers.clone(), unsettled: None, value: PhantomData }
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
    pub(crate) put: Result<Put, Error>,
    typed: Option<Typed>,
    idempotency_key: Option<String>,
    timeout: Option<Duration>,
}

/// What a write knows about the type of a value that may have fields.
#[derive(Debug, Clone)]
struct Typed {
    outline: Outline,
    of: ValueType,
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
        let keep = self.typed.as_ref().map(|typed| Keep::OrAsk(typed.outline.clone()));
        let call = self.call_with(keep)?;
        Ok(self.timeout.into_iter().fold(call, DurableCall::timeout))
    }

    /// A copy, if its value may have fields.
    pub(super) fn mergeable(&self) -> Option<Self> {
        let typed = Some(self.typed.clone()?);
        Some(Self { to: self.to.clone(), put: self.put.clone(), typed, idempotency_key: None, timeout: None })
    }

    /// Its part of a transaction, merged with the register as it is now. The register `asking` has asked for that.
    ///
    /// `None` if its outline is enough, so that a concurrent write causes no retry.
    pub(super) async fn merged_part(&self, asking: &str, deadline: Instant) -> Result<Option<Part>, Error> {
        let (Some(Typed { outline, of }), Ok(put)) = (&self.typed, &self.put) else { return Ok(None) };
        let register = read_untyped(&self.to, deadline).await?;
        let stored = register.named().and_then(|named| decode(named).ok());
        let may_ask = self.to.key().is_some_and(|key| key.as_str() == asking)
            || stored.is_some_and(|stored| !untyped_fields(&stored, outline.whole()).is_empty());
        let types = put.value.as_ref().zip(register.value.as_ref());
        let is_same_type = types.is_some_and(|(new, old)| new.tag == old.tag && new.version == old.version);
        if !may_ask || !is_same_type || put.expected.is_some_and(|expected| expected != register.version) {
            return Ok(None);
        }
        let merged = of.merge(&self.to.client.system, &register, put).map_err(Error::rolled_back)?;
        self.call_with(Some(Keep::Merged(register.version, merged)))?.part().map(Some)
    }

    fn call_with(&self, keep: Option<Keep>) -> Result<DurableCall<Result<Version, Version>>, Error> {
        let call = prepare(&self.to, self.put.clone()?.keeping(keep).map_err(Error::invalid)?);
        Ok(self.idempotency_key.iter().fold(call, DurableCall::idempotency_key))
    }

    async fn send(mut self) -> Result<Version, Error> {
        let Some(Typed { outline, of }) = self.typed.take() else {
            return self.call()?.await?.map_err(|current| Error::Conflict { current });
        };
        let (put, client) = (self.put.as_ref().map_err(Error::clone)?, &self.to.client);
        let deadline = client.deadline(self.timeout);
        let merged_call = || async {
            let register = read_untyped(&self.to, deadline).await?;
            let merged = of.merge(&client.system, &register, put).map_err(Error::rolled_back)?;
            self.call_with(Some(Keep::Merged(register.version, merged)))
        };
        let mut call = match self.call_with(Some(Keep::OrAsk(outline))) {
            Ok(call) => call,
            // The outline does not fit.
            Err(_) => merged_call().await?,
        };
        loop {
            match call.timeout(left(deadline)).await? {
                Ok(version) => return Ok(version),
                Err(current) if put.expected.is_some_and(|expected| expected != current) => {
                    return Err(Error::Conflict { current });
                }
                Err(_) => call = merged_call().await?,
            }
        }
    }
}

fn prepare(to: &DurableAddr<Register>, put: Put) -> DurableCall<Result<Version, Version>> {
    let signature = put.signature.clone();
    let mut call = to.prepare(put, Some(|| Refusals::Result), |_, reply, _| {
        postcard::from_bytes(reply).map_err(|_| Error::UnreadableReply)
    });
    call.signatures.message = signature;
    call
}

fn read_untyped(from: &DurableAddr<Register>, deadline: Instant) -> DurableCall<Register> {
    let call = from.prepare(Get, Some(|| Refusals::None), |_, reply, _| {
        postcard::from_bytes(reply).map_err(|_| Error::UnreadableReply)
    });
    call.timeout(left(deadline))
}

fn left(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}

impl IntoFuture for Write {
    type Output = Result<Version, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}

/// Keys and values, from [`Registers::scan`].
#[must_use = "nothing is read until `next` is awaited"]
pub struct Entries<T> {
    scan: Scan,
    servers: Durable<Register>,
    /// The next key, while its random default is being stored.
    unsettled: Option<String>,
    value: PhantomData<fn() -> T>,
}

impl<T: Wire> Entries<T> {
    /// Begins after this key, for example after the last one of the previous page.
    pub fn after(self, key: &str) -> Self {
        Self { scan: self.scan.after(key), unsettled: None, ..self }
    }

    /// The next key and its value, or `None` at the end. It is cancel safe.
    ///
    /// # Errors
    ///
    /// After [`Error::Unavailable`] the next call continues at the same place, and after [`Error::UnreadableState`] at the next key.
    pub async fn next(&mut self) -> Result<Option<(String, Read<T>)>, Error> {
        loop {
            if let Some(key) = self.unsettled.clone() {
                let registers = Registers::<T> { servers: self.servers.clone(), value: PhantomData };
                let read = registers.get(&key).await;
                if !matches!(read, Err(Error::Unavailable { .. })) {
                    self.unsettled = None;
                }
                let read = read?;
                if read.value.is_some() {
                    return Ok(Some((key, read)));
                }
            }
            let Some((key, row)) = self.scan.next().await? else { return Ok(None) };
            match Read::settled(&self.scan.client.system, register_in(&row)?)? {
                (read, None) => return Ok(Some((key, read))),
                (_, Some(_)) => self.unsettled = Some(key),
            }
        }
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
