//! An ordered map in a durable server's state.

use std::any::type_name;
use std::borrow::Borrow;
use std::fmt;
use std::marker::PhantomData;
use std::ops::RangeBounds;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use values::keys::place::Places;
use values::keys::{self, Class, KeyModel};
use values::stored::Place;

use super::elements;
use super::handle::Handle;
use super::range::Rows;
use crate::error::Error;
use crate::format::encoding::ordered;
use crate::format::encoding::trust::Trust;
use crate::format::rows::collections::Header;
use crate::format::sort_key::MapKey;

/// An ordered map of any size, as a field of a durable server's state. A turn reads and writes only the entries that it uses.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() {
/// let mut cart = durable::Map::<String, u32>::default();
/// cart.insert("tea".to_owned(), 2).await;
/// cart.insert("mug".to_owned(), 1).await;
/// assert_eq!(cart.get("tea").await, Some(2));
/// assert_eq!(cart.range(..).take(1).await, [("mug".to_owned(), 1)]);
/// # }
/// ```
///
/// Equal keys are one key, and a range has the order of their values. So a key is a [`SortKey`](crate::names::SortKey): wrap a `Decimal`
/// in [`ByNumber`](crate::ByNumber) and a timestamp in [`ByTime`](crate::ByTime), use [`Descending`](crate::Descending) for `Reverse`,
/// and derive that trait for your own types. Variants sort in the order of their declaration, and are found under their aliases.
/// [`AsStored`](crate::AsStored) compares any other key by its bytes. A key has at most 1,024 of them, and cannot be a struct with
/// several named fields.
///
/// Changes commit with their turn. If an entry cannot be read or stored, the turn is rolled back and its caller gets the error.
/// A map that is dropped or replaced is deleted. It cannot be part of a reply, a message or another collection's element.
/// Outside a durable server it lives in memory, as above.
///
/// # Panics
///
/// If it is used after a turn has taken it out of its state, or if it fails outside a turn.
pub struct Map<K: MapKey, V> {
    handle: Handle,
    entries: PhantomData<fn() -> (K, V)>,
}

impl<K: MapKey, V> Map<K, V> {
    /// The number of entries.
    #[must_use]
    pub fn len(&self) -> u64 {
        let Header::Map { len, .. } = self.handle.core().header else { unreachable!("it is a map") };
        len
    }

    /// Whether it has no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Removes all entries, in one small write. Their rows are deleted in the background.
    pub fn clear(&mut self) {
        let mut core = self.handle.change();
        (core.header, core.stored) = (EMPTY, None);
        core.changes.clear();
    }

    /// `had` is whether the key has an entry now.
    fn set(&self, key: Bytes, value: Option<Bytes>, had: bool) {
        let core = &mut *self.handle.change();
        let Header::Map { len, .. } = &mut core.header else { unreachable!("it is a map") };
        *len = len.saturating_add(value.is_some().into()).saturating_sub(had.into());
        match value {
            Some(_) => core.gaps.inserted(&key),
            None => core.gaps.removed(&key),
        }
        match value {
            None if core.stored.is_none() => core.changes.remove(&key),
            value => core.changes.insert(key, value),
        }
    }
}

impl<K: MapKey + Serialize + DeserializeOwned, V: Serialize + DeserializeOwned> Map<K, V> {
    /// The value of a key.
    pub async fn get<Q: Serialize + ?Sized>(&self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let (key, stored) = self.find(ordered::encode(key).ok()?).await;
        Some(self.handle.settled(&key, &stored?).await)
    }

    /// Whether a key has a value.
    pub async fn contains_key<Q: Serialize + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        let Ok(key) = ordered::encode(key) else { return false };
        self.find(key).await.1.is_some()
    }

    /// Sets the value of a key, and returns whether the key is new. Fields of the old value that this build does not know are kept.
    /// They stay with the key, and do not follow a value that is inserted elsewhere.
    ///
    /// The turn fails if those fields may belong to a value that this one replaces. To edit such a row, [`get`](Self::get) it first. Its
    /// texts can change only if it has a field `id`. To replace it, [`remove`](Self::remove) it first.
    pub async fn insert(&mut self, key: K, value: V) -> bool {
        self.store(key, value, Trust::None).await
    }

    pub(crate) async fn store(&mut self, key: K, value: V, trust: Trust) -> bool {
        let encoded = keys::encode(&key).and_then(|key| Ok((key, elements::encode(&value, trust)?)));
        let Ok((key, mut encoded)) = encoded.inspect_err(|reason| self.handle.reject(reason)) else {
            return false;
        };
        let (key, old) = self.find(key).await;
        if let Some(old) = old.as_ref().filter(|old| **old != encoded) {
            let (_, ignored) = self.handle.decode::<V>(old).await;
            if !ignored.is_empty() {
                let was_read = self.handle.core().partly_read.contains(&key);
                let place = if was_read { Place::Value } else { Place::Nested };
                match elements::replace(place, old, &value) {
                    Ok(full) => encoded = full,
                    Err(reason) => return self.handle.fail(Error::rolled_back(reason)).await,
                }
            }
        }
        if old.as_ref() != Some(&encoded) {
            self.set(key, Some(encoded), old.is_some());
        }
        old.is_none()
    }

    /// Removes a key, and returns whether it had a value. That value need not be readable.
    pub async fn remove<Q: Serialize + ?Sized>(&mut self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        let Ok(key) = ordered::encode(key) else { return false };
        let (key, old) = self.find(key).await;
        let had = old.is_some();
        if had {
            self.set(key, None, true);
        }
        had
    }

    /// The entries with keys in a range.
    pub fn range(&self, keys: impl RangeBounds<K>) -> Rows<'_, K, V, K::Order> {
        Rows::in_range(&self.handle, &keys)
    }

    /// The entries whose key is a tuple that begins with this value, or with the elements of this tuple.
    pub fn prefix<P: Serialize + ?Sized>(&self, first: &P) -> Rows<'_, K, V, K::Order> {
        Rows::with_prefix(&self.handle, first)
    }

    /// Removes up to `limit` entries and returns them, in their stored order. It works even where ranges and lookups fail, so it can
    /// move the entries to a map with another type of key. Move a large map in several turns.
    pub async fn drain(&mut self, limit: usize) -> Vec<(K, V)> {
        let mut entries = Vec::new();
        for (key, value) in self.handle.first_rows(ordered::all(), limit).await {
            match ordered::decode(&key).and_then(|(key, _)| Ok((key, elements::decode(&value)?))) {
                Ok(entry) => entries.push(entry),
                Err(reason) => return self.handle.unreadable::<(K, V), _>(&reason).await,
            }
            self.set(key, None, true);
        }
        entries
    }

    /// The bytes under which a key is stored or would be, and its value. A row keeps its bytes, so that an earlier build finds it too.
    async fn find(&self, key: Bytes) -> (Bytes, Option<Bytes>) {
        let model = KeyModel::of::<K>();
        if matches!(model.class, Class::Plain | Class::Converting) {
            if let Some(value) = self.handle.get(&key).await {
                return (key, Some(value));
            }
        } else {
            // A map that has rows for both `0.0` and `-0.0` gives each its own.
            for signed in self.or_fail(model.signs(&key)).await {
                if let Some((stored, value)) = self.find_by_any_name(&model, &signed).await {
                    return (stored, Some(value));
                }
            }
            if !model.is_as_stored() {
                // An equal key may have other bytes if a hand-written `impl SortKey` is wrong.
                self.or_fail(Places::new(model).of(&key)).await;
            }
        }
        self.handle.check_keys(model.class, keys::check::<K>).await;
        (key, None)
    }

    async fn find_by_any_name(&self, model: &KeyModel, key: &Bytes) -> Option<(Bytes, Bytes)> {
        let mut found = None;
        for named in self.or_fail(model.names(key)).await {
            let Some(value) = self.handle.get(&named).await else { continue };
            if found.replace((named, value)).is_some() {
                let reason = format!(
                    "a key of the type `{}` has two rows, one of them under an alias: merge them into a new map with `drain`",
                    type_name::<K>()
                );
                return self.handle.refuse_keys(reason).await;
            }
        }
        found
    }

    async fn or_fail<T>(&self, result: Result<T, String>) -> T {
        match result {
            Ok(value) => value,
            Err(reason) => self.handle.fail(Error::rolled_back(reason)).await,
        }
    }
}

impl<K: MapKey, V> Default for Map<K, V> {
    fn default() -> Self {
        Self { handle: Handle::new(EMPTY), entries: PhantomData }
    }
}

impl<K: MapKey, V> Serialize for Map<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.handle.serialize(serializer)
    }
}

impl<'de, K: MapKey, V> Deserialize<'de> for Map<K, V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self {
            handle: Handle::deserialize(deserializer, EMPTY, type_name::<Self>())?,
            entries: PhantomData,
        })
    }
}

impl<K: MapKey, V> fmt::Debug for Map<K, V> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Map").field("len", &self.len()).finish_non_exhaustive()
    }
}

const EMPTY: Header = Header::Map { id: 0, len: 0 };
