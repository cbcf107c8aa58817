//! What a table can mirror, and how its rows are identified.
//!
//! A key is stored as its SHA-256. That has a fixed length and no NUL, and a tombstone does not keep the name of an erased person.

use clusterluck::durable::names::{Changes, Field, MapKey, Server};
use clusterluck::durable::{Log, Map, RowChange};
use clusterluck::genserver::Wire;
use ring::digest::{SHA256, digest};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A `Server`, or the `Field` of a `Map` or a `Log`. A [`Table`](crate::Table) follows its feed of changes.
pub trait Source: Copy + sealed::Sealed + 'static {
    /// The type of its feed.
    type Change: 'static;
    /// The key of a row in a `Map`, the number of an entry in a `Log`, or `()` for a state.
    type Entry: 'static;
    /// The state, or the value of the row.
    type Value: 'static;

    #[doc(hidden)]
    fn feed(self) -> Changes<Self::Change>;

    #[doc(hidden)]
    fn row_change(change: Self::Change) -> RowChange<Self::Entry, Self::Value>;

    /// Identifies a row within its key, in at most 32 bytes.
    #[doc(hidden)]
    fn entry_id(entry: &Self::Entry) -> Result<Vec<u8>, String>;
}

impl<S: Wire> Source for Server<S> {
    type Change = S;
    type Entry = ();
    type Value = S;

    fn feed(self) -> Changes<S> {
        self.changes()
    }

    fn row_change(state: S) -> RowChange<(), S> {
        RowChange::Set((), state)
    }

    fn entry_id((): &()) -> Result<Vec<u8>, String> {
        Ok(Vec::new())
    }
}

impl<K, V> Source for Field<Map<K, V>>
where
    K: MapKey + Serialize + DeserializeOwned + 'static,
    V: DeserializeOwned + 'static,
{
    type Change = RowChange<K, V>;
    type Entry = K;
    type Value = V;

    fn feed(self) -> Changes<Self::Change> {
        self.changes()
    }

    fn row_change(change: Self::Change) -> RowChange<K, V> {
        change
    }

    /// The store's own encoding decides which keys are equal.
    fn entry_id(key: &K) -> Result<Vec<u8>, String> {
        Ok(hash(&values::keys::ordered::encode(key)?).to_vec())
    }
}

impl<V: DeserializeOwned + 'static> Source for Field<Log<V>> {
    type Change = RowChange<u64, V>;
    type Entry = u64;
    type Value = V;

    fn feed(self) -> Changes<Self::Change> {
        self.changes()
    }

    fn row_change(change: Self::Change) -> RowChange<u64, V> {
        change
    }

    fn entry_id(number: &u64) -> Result<Vec<u8>, String> {
        Ok(log_entry_id(*number))
    }
}

/// These sort as the numbers do, so the dropped entries are one range.
pub(crate) fn log_entry_id(number: u64) -> Vec<u8> {
    number.to_be_bytes().to_vec()
}

pub(crate) fn hash(bytes: &[u8]) -> [u8; 32] {
    digest(&SHA256, bytes).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

mod sealed {
    use clusterluck::durable::names::{Field, Server};

    pub trait Sealed {}

    impl<S> Sealed for Server<S> {}
    impl<C> Sealed for Field<C> {}
}
