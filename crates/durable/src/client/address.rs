//! The addresses of durable servers: kinds, and single keys.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use genserver::signature::{Signature, Signatures};
use genserver::{
    GenServer, HandleCall, HandleCast, JsonCast, JsonFailure, JsonRequest, Request, System, Tagged, Wire,
};
use keyed::Key;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use shards::{KeyHash, StoreInfo};
use values::stored;

use crate::client::call::{Decode, DurableCall};
use crate::client::follow::Follower;
use crate::client::query::Query;
use crate::client::scan::{Keys, Scan};
use crate::client::{Client, DeclaredTag, Target};
use crate::error::Error;
use crate::format::refusals::Refusals;
use crate::format::rows::reminders::{NEVER_MS, SET_ASIDE, STANDBY_MS};
use crate::format::sort_key::MapKey;
use crate::format::wire::{Delete, Details, Discard, Operation, Retried, Table};
use crate::schedule::since_1970;
use crate::status::{Inspected, Pending};

/// A kind of durable servers, with one server for each key. Cloning is cheap.
pub struct Durable<S> {
    pub(super) client: Arc<Client>,
    pub(super) kind: Arc<str>,
    pub(crate) declared: DeclaredTag,
    server: PhantomData<fn(S)>,
}

impl<S> Durable<S> {
    pub(crate) fn new(client: Arc<Client>, kind: &str) -> Self {
        Self { client, kind: kind.into(), declared: None, server: PhantomData }
    }

    /// Has the leaders reject its messages, unless the kind's type has this tag.
    pub(crate) fn expecting(self, tag: &'static str) -> Self {
        Self { declared: Some(tag), ..self }
    }

    /// The server of a key of 1 to 255 bytes. Nothing is sent. Messages to another key fail as [`Error::Invalid`].
    pub fn key(&self, name: impl AsRef<str>) -> DurableAddr<S> {
        let key = Key::new(&self.kind, name.as_ref()).map_err(Error::from);
        DurableAddr { client: self.client.for_handle(), key, declared: self.declared, server: PhantomData }
    }

    /// A server in the same shard as `other`, so that a [transaction](crate::Caller::atomically) over both is one write.
    ///
    /// Its key is `name` with a suffix such as `@3f`, which depends only on the two keys. It stays beside `other` in a store with
    /// any number of shards. So always reach it through this method, or by its whole key.
    pub fn key_beside<T>(&self, name: impl AsRef<str>, other: &DurableAddr<T>) -> DurableAddr<S> {
        // Every number of shards divides the highest.
        let finest = StoreInfo { id: 0, shards: 256, copies: 1 };
        let key = other.parsed().and_then(|other| {
            let mut keys =
                (0_u32..).map(|number| Key::new(&self.kind, &format!("{}@{number:x}", name.as_ref())));
            let is_beside = |key: &Key| finest.shard_of(key.as_str()) == finest.shard_of(other.as_str());
            Ok(keys.find(|key| key.as_ref().map_or(true, is_beside)).expect("one in 256 keys is")?)
        });
        DurableAddr { client: self.client.for_handle(), key, declared: self.declared, server: PhantomData }
    }

    /// The stored keys that begin with `prefix`, in order. They are read in pages, and are not one snapshot.
    pub fn keys(&self, prefix: &str) -> Keys {
        Keys(Scan::new(self.client.for_handle(), &self.kind, prefix, false))
    }

    /// The entries of a [`Map`](crate::Map) in a key's state, or of a [`Log`](crate::Log) with `K` as `u64`. No handler runs.
    ///
    /// `field` is the name of the collection's field, or a path such as `carts.open`. A key without collections has no entries.
    ///
    /// This is for a name that is known only at run time. Otherwise use a [`Field`](crate::names::Field), which has the types.
    pub fn rows<K: MapKey + DeserializeOwned, V: DeserializeOwned>(
        &self,
        key: impl AsRef<str>,
        field: &str,
    ) -> Query<K, V, K::Order> {
        let table = self.key(key).key.map(|key| Table::Collection { key, field: field.to_owned() });
        Query::new(self.client.for_handle(), table)
    }

    /// The entries of a [`Log`](crate::Log) in a key's state from a number on, and those that later turns append.
    /// `field` is as for [`rows`](Self::rows).
    ///
    /// This is for a name that is known only at run time. Otherwise use a [`Field`](crate::names::Field), which has the type.
    pub fn follow<T: DeserializeOwned>(&self, key: impl AsRef<str>, field: &str, from: u64) -> Follower<T> {
        Follower::new(self.client.for_handle(), self.key(key).key, field, from)
    }

    /// The values of an [index](crate::Kind::index), each with the name of a key that has it.
    ///
    /// This is for a name that is known only at run time. Otherwise use an [`Index`](crate::names::Index), which has the type.
    pub fn index<V: MapKey + DeserializeOwned>(&self, name: &str) -> Query<V, String, V::Order> {
        Query::new(
            self.client.for_handle(),
            Ok(Table::Index { kind: self.kind.to_string(), name: name.to_owned() }),
        )
    }

    /// Retries a key's failing reminders and its failing message now, including those that are held back or set aside. Returns
    /// how many there are, without waiting for their turns.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`], or [`Error::Invalid`] for a malformed key.
    pub async fn retry_failing(&self, key: impl AsRef<str>) -> Result<u64, Error> {
        let key = Key::new(&self.kind, key.as_ref())?;
        let store = self.client.store(self.client.deadline(None)).await?;
        self.retry_in(Target::Key(store.id, KeyHash::of(key.as_str())), Some(&key)).await
    }

    /// Like [`retry_failing`](Self::retry_failing), for all keys of the kind.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`]. The items of some shards may have been retried.
    pub async fn retry_all_failing(&self) -> Result<u64, Error> {
        loop {
            let (shards, mut count) = (self.client.shards(self.client.deadline(None)).await?, Ok(0));
            for route in shards.routes() {
                let Ok(earlier) = count else { break };
                count = self.retry_in(route.into(), None).await.map(|items| earlier + items);
            }
            if count.is_ok() || !self.client.is_outdated(&shards) {
                return count;
            }
        }
    }

    async fn retry_in(&self, to: Target, key: Option<&Key>) -> Result<u64, Error> {
        let (mut count, mut from) = (0, Some(Bytes::new()));
        while let Some(first) = from {
            let operation = Operation::Retry { kind: self.kind.to_string(), key: key.cloned(), from: first };
            let Retried { items, next } = self.client.ask(to, &operation, self.client.deadline(None)).await?;
            (count, from) = (count + items, next);
        }
        Ok(count)
    }

    /// Ends the turn that a key is running, as its [time limit](crate::Kind::turn_timeout) would. Returns false if it runs none.
    ///
    /// The turn is rolled back. A reminder or stored message then counts as failing, and is retried.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`], or [`Error::Invalid`] for a malformed key.
    pub async fn end_turn(&self, key: impl AsRef<str>) -> Result<bool, Error> {
        let key = Key::new(&self.kind, key.as_ref())?;
        self.client.ask_about(&key, &Operation::EndTurn(key.clone())).await
    }

    /// Commits or aborts the prepared turn of a key whose transaction has lost its decision in a
    /// [forced recovery](crate::Store::recover_accepting_loss). Returns false if the key is not locked.
    ///
    /// **Look at the transaction's other keys first.** The wrong choice leaves it half done.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] while its home can still decide it, or [`Error::Unavailable`].
    pub async fn resolve_prepared(&self, key: impl AsRef<str>, commits: bool) -> Result<bool, Error> {
        let key = Key::new(&self.kind, key.as_ref())?;
        self.client.ask_about(&key, &Operation::Settle { key: key.clone(), commits }).await
    }

    pub(crate) fn parts(&self) -> (&Arc<Client>, &str) {
        (&self.client, &self.kind)
    }
}

/// The durable server of one key. It can be sent in messages, and kept in a state.
pub struct DurableAddr<S> {
    pub(crate) client: Arc<Client>,
    key: Result<Key, Error>,
    pub(crate) declared: DeclaredTag,
    server: PhantomData<fn(S)>,
}

impl<S: GenServer> DurableAddr<S> {
    /// Sends a request. The reply comes after the turn is on a quorum of disks.
    pub fn call<M>(&self, message: M) -> DurableCall<M::Reply>
    where
        S: HandleCall<M>,
        M: Request<Reply: Serialize + DeserializeOwned> + Wire,
    {
        let mut call = self.prepare_signed(message, Some(Refusals::of::<M::Reply>), decode_reply);
        call.signatures.reply = Signature::of_type::<M::Reply>();
        call
    }

    /// Sends a message that takes effect exactly once. It succeeds when the message is on a quorum of disks, before its turn.
    /// It is [`Overloaded`](Error::Overloaded) while the key's [mailbox](crate::Kind::mailbox) is full.
    pub fn cast<M: Wire>(&self, message: M) -> DurableCall<()>
    where
        S: HandleCast<M>,
    {
        self.prepare_signed(message, None, |_, _, _| Ok(()))
    }
}

impl<S> DurableAddr<S> {
    /// Like [`call`](Self::call), with a message and a reply in JSON. The leader needs the feature `json` of `genserver`.
    pub fn call_json(&self, message: JsonRequest) -> DurableCall<Result<String, JsonFailure>> {
        self.prepare(message, Some(|| Refusals::Json), |system, reply, _| {
            system.decode_reply::<JsonRequest>(reply).map_err(|_| Error::UnreadableReply)
        })
    }

    /// Like [`cast`](Self::cast), with a message in JSON.
    pub fn cast_json(&self, JsonCast(message): JsonCast) -> DurableCall<()> {
        self.prepare(message, None, |_, _, _| Ok(()))
    }

    /// The key's stored state, reminders and waiting messages, for an operator. No handler runs.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`], or [`Error::Invalid`] for a malformed key.
    pub async fn inspect(&self) -> Result<Inspected, Error> {
        let key = self.parsed()?;
        let reply = self.client.send_about(&key, &Operation::Inspect(key.clone()), None).await?;
        let (mut inspected, trailer) =
            postcard::take_from_bytes::<Inspected>(&reply).map_err(|_| Error::UnreadableReply)?;
        let Details { collections, messages } = postcard::from_bytes(trailer).unwrap_or_default();
        inspected.collections = collections;
        inspected.pending.iter_mut().zip(messages).for_each(|(pending, json)| pending.json = json);
        inspected.pending.iter_mut().for_each(Pending::interpret);
        Ok(inspected)
    }

    /// Deletes the key's reminders whose last turn has failed, and its first message if that has failed. **They never take
    /// effect.** The later messages are then handled. Returns how many were deleted.
    ///
    /// It ends a running retry of such an item. Behind any other turn that hangs it fails as [`Error::Unavailable`]: see
    /// [`Durable::end_turn`].
    pub fn discard_failing(&self) -> DurableCall<u64> {
        self.prepare(Discard, Some(|| Refusals::None), |_, reply, _| {
            postcard::from_bytes(reply).map_err(|_| Error::UnreadableReply)
        })
    }

    /// Deletes the key's state, collections, index entries, reminders and messages that are set aside, and the replies under its
    /// idempotency keys. No handler runs. Returns whether it had a state.
    ///
    /// It waits until the key's inbox is empty. The key is then absent, or has its first state. Events that it has emitted stay in their streams.
    pub fn delete(&self) -> DurableCall<bool> {
        self.prepare(Delete, Some(|| Refusals::None), |_, reply, _| {
            postcard::from_bytes(reply).map_err(|_| Error::UnreadableReply)
        })
    }

    /// The key. `None` if it is malformed.
    #[must_use]
    pub fn key(&self) -> Option<&Key> {
        self.key.as_ref().ok()
    }

    pub(crate) fn parsed(&self) -> Result<Key, Error> {
        self.key.clone()
    }

    /// For a message of this crate, which is the same in all builds. `refusals` is `None` for a cast.
    pub(crate) fn prepare<M: Wire, R>(
        &self,
        message: M,
        refusals: Option<fn() -> Refusals>,
        decode: Decode<R>,
    ) -> DurableCall<R> {
        DurableCall { signatures: Signatures::default(), ..self.prepare_signed(message, refusals, decode) }
    }

    fn prepare_signed<M: Wire, R>(
        &self,
        message: M,
        refusals: Option<fn() -> Refusals>,
        decode: Decode<R>,
    ) -> DurableCall<R> {
        let encoded = move |key| {
            Ok((key, encode(&self.client.system, &message, refusals.is_none()).map_err(Error::invalid)?))
        };
        let (message, signature) = match self.parsed().and_then(encoded) {
            Ok((key, (message, signature))) => (Ok((key, message)), signature),
            Err(error) => (Err(error), Signature::default()),
        };
        DurableCall {
            client: self.client.for_handle(),
            message,
            signatures: Signatures { message: signature, reply: Signature::default() },
            older: None,
            refusals,
            idempotency_key: None,
            timeout: None,
            callers: None,
            declared: self.declared,
            is_read: false,
            decode,
        }
    }
}

/// A cast is stored, so its depth is checked.
fn encode<M: Wire>(system: &System, message: &M, is_cast: bool) -> Result<(Tagged, Signature), String> {
    if is_cast {
        stored::encode(message)?;
    }
    let (body, signature) = system
        .encode_call_signed(message)
        .map_err(|error| format!("`{}` cannot be encoded: {error}", M::TAG))?;
    Ok((Tagged { tag: M::TAG.to_owned(), version: M::VERSION, body }, signature))
}

fn decode_reply<R: Serialize + DeserializeOwned + 'static>(
    system: &System,
    reply: &Bytes,
    signature: &Signature,
) -> Result<R, Error> {
    system.decode_signed_reply(reply, signature).map_err(|mismatch| {
        if signature.is_empty() || signature.has_layout_of(&Signature::of_type::<R>()) {
            Error::UnreadableReply
        } else {
            Error::ReplyMismatch { reason: mismatch.to_string() }
        }
    })
}

impl<S> Serialize for DurableAddr<S> {
    fn serialize<T: Serializer>(&self, serializer: T) -> Result<T::Ok, T::Error> {
        self.key.as_ref().map_err(serde::ser::Error::custom)?.serialize(serializer)
    }
}

impl<'de, S> Deserialize<'de> for DurableAddr<S> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let key = Ok(Key::deserialize(deserializer)?);
        let client = Client::in_scope()
            .ok_or_else(|| D::Error::custom("only a node or a client can read a `DurableAddr`"))?;
        Ok(Self { client, key, declared: None, server: PhantomData })
    }
}

impl<S> Clone for Durable<S> {
    fn clone(&self) -> Self {
        Self {
            client: self.client.for_handle(),
            kind: Arc::clone(&self.kind),
            declared: self.declared,
            server: PhantomData,
        }
    }
}

impl<S> Clone for DurableAddr<S> {
    fn clone(&self) -> Self {
        Self {
            client: self.client.for_handle(),
            key: self.key.clone(),
            declared: self.declared,
            server: PhantomData,
        }
    }
}

impl<S> PartialEq for DurableAddr<S> {
    fn eq(&self, other: &Self) -> bool {
        self.key == other.key
    }
}

impl<S> Eq for DurableAddr<S> {}

impl<S> fmt::Debug for Durable<S> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Durable").field(&self.kind).finish()
    }
}

impl<S> fmt::Debug for DurableAddr<S> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("DurableAddr").field(&self.key()).finish()
    }
}

impl Pending {
    /// Recognises an item that is set aside. A leader sends it as it is stored.
    pub(crate) fn interpret(&mut self) {
        self.reminder.take_if(|name| name.starts_with(SET_ASIDE));
        self.is_set_aside =
            self.due.take_if(|due| since_1970(*due) == Duration::from_millis(NEVER_MS)).is_some();
        self.due.take_if(|due| since_1970(*due) == Duration::from_millis(STANDBY_MS));
    }
}
