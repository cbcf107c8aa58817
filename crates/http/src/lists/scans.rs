//! Pages of a kind's states, and of the rows of all its keys.

use durable::names::{Field, FieldReader, MapKey, Server};
use durable::{Log, Map, Query};
use genserver::{GenServer, Wire};
use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::paging::{Paging, describe, describe_selection};
use super::{Item, SCANS};
use crate::api::{Action, Api};
use crate::endpoint::Endpoint;
use crate::openapi::Operation;
use crate::schemas::{Described, schema};

/// A [`Map`] or a [`Log`], for [`Api::scan_rows`].
pub trait Collection: Sized + 'static {
    /// The key of a row, or the number of an entry.
    type Entry: Serialize;
    /// A row.
    type Value: Serialize;

    #[doc(hidden)]
    fn scan(reader: &FieldReader<Self>) -> Query<String, (Self::Entry, Self::Value)>;
}

impl Api {
    /// Lists `GET /scans/{kind}`, which returns a page of keys with what `show` makes of their states. Nothing else of a state is sent.
    ///
    /// It has the parameters of an [`index`](Self::index), and the elements of a key end at its slashes. So `prefix=acme` selects the
    /// keys that begin with `acme/`, and [`authorize`](Self::authorize) gets `acme`.
    pub fn scan<S: GenServer + Wire, T: Serialize + JsonSchema + 'static>(
        mut self,
        server: Server<S>,
        show: fn(S) -> T,
    ) -> Self {
        let describe = |operation: &mut Operation<'_>| {
            let item = json!({"key": {"type": "string"}, "state": operation.output(schema::<T>())});
            describe(("scan", MEANING), &item, true, operation);
            describe_selection(operation);
        };
        let store = self.store.clone();
        let item = move |(key, state)| Item::<(), (), T> {
            key: Some(key),
            entry: None,
            value: None,
            state: Some(show(state)),
        };
        let serve =
            move |request| Paging::answer(store.get(server).scan(), Paging::select_keys, item, request);
        self.add(Endpoint::new(Action::List, &[SCANS, server.name()], describe, serve));
        self
    }

    /// Lists `GET /scans/{kind}/{field}`, which returns a page of a collection's rows in all keys. It selects keys as [`scan`](Self::scan) does.
    pub fn scan_rows<C: Collection>(mut self, collection: impl Described<Field<C>>) -> Self {
        let (field, entry, value) = collection.with_schemas();
        let describe = move |operation: &mut Operation<'_>| {
            let (entry, value) = (operation.output(entry), operation.output(value));
            let item = json!({"key": {"type": "string"}, "entry": entry, "value": value});
            describe((&format!("scan_{}", field.name()), MEANING), &item, false, operation);
            describe_selection(operation);
        };
        let store = self.store.clone();
        let item = |(key, (entry, value))| Item::<_, _, ()> {
            key: Some(key),
            entry: Some(entry),
            value: Some(value),
            state: None,
        };
        let serve =
            move |request| Paging::answer(C::scan(&store.get(field)), Paging::select_keys, item, request);
        self.add(Endpoint::new(Action::List, &[SCANS, field.kind(), field.name()], describe, serve));
        self
    }
}

impl<K, V> Collection for Map<K, V>
where
    K: MapKey + Serialize + DeserializeOwned + 'static,
    V: Serialize + DeserializeOwned + 'static,
{
    type Entry = K;
    type Value = V;

    fn scan(reader: &FieldReader<Self>) -> Query<String, (K, V)> {
        reader.scan()
    }
}

impl<T: Serialize + DeserializeOwned + 'static> Collection for Log<T> {
    type Entry = u64;
    type Value = T;

    fn scan(reader: &FieldReader<Self>) -> Query<String, (u64, T)> {
        reader.scan()
    }
}

const MEANING: &str = "Each `prefix` fixes a further part of the keys, up to a slash. `from`, `to` and `starts_with` apply to the rest.";
