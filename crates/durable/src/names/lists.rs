//! The lists that have states, or the rows of all keys.

use genserver::{GenServer, Wire};
use serde::de::DeserializeOwned;

use super::changes::decode_state;
use super::{FieldReader, MapKey, Server};
use crate::client::address::Durable;
use crate::client::listed;
use crate::client::query::Query;
use crate::collections::{Log, Map};

impl<S: Wire> Durable<S> {
    /// The stored keys in order, each with its state. No handler runs.
    ///
    /// The [`Map`]s and [`Log`]s of such a state only have their lengths, and reading a row panics. [`FieldReader::scan`] has the rows.
    pub fn scan(&self) -> Query<String, S> {
        self.scan_states(|system, key, value| listed::of_key(system, key, value, decode_state::<S>))
    }
}

impl<K: DeserializeOwned, O> Query<K, String, O> {
    /// Gives each entry of an index the state of its key, which has that entry. No handler runs. `kind` is the kind of the index.
    ///
    /// The states are as those of a [`scan`](Durable::scan).
    pub fn with_states<S: GenServer + Wire>(self, kind: Server<S>) -> Query<K, (String, S), O> {
        self.with_states_of(Some(kind.name()))
    }

    pub(crate) fn with_states_of<S: Wire>(self, kind: Option<&str>) -> Query<K, (String, S), O> {
        self.joined(kind, |system, key, value| listed::of_entry(system, key, value, decode_state::<S>))
    }
}

impl<K: MapKey + DeserializeOwned, V: DeserializeOwned> FieldReader<Map<K, V>> {
    /// The entries of this map in all keys, each with the name of its key. They ascend by that name.
    pub fn scan(&self) -> Query<String, (K, V)> {
        self.servers.scan_rows(self.field.name)
    }
}

impl<T: DeserializeOwned> FieldReader<Log<T>> {
    /// The entries of this log in all keys, each with the name of its key and its number. They ascend by both.
    pub fn scan(&self) -> Query<String, (u64, T)> {
        self.servers.scan_rows(self.field.name)
    }
}
