//! The endpoints of indexes, maps and scans, which answer in pages.

mod paging;
mod scans;
#[cfg(feature = "workflow")]
mod views;

use axum::http::Uri;
use durable::Map;
use durable::names::{Field, Index, SortKey};
use genserver::{GenServer, Wire};
use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use self::paging::{PREFIX, Paging, describe, describe_selection};
pub use self::scans::Collection;
use crate::api::{Action, Api};
use crate::endpoint::Endpoint;
use crate::openapi::Operation;
use crate::problem::Problem;
use crate::query;
use crate::request::Request;
use crate::schemas::{Described, schema};

/// An item of a page. It has the fields of its list.
#[derive(Serialize)]
struct Item<E, V, S> {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    entry: Option<E>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<V>,
    #[serde(skip_serializing_if = "Option::is_none")]
    state: Option<S>,
}

impl Api {
    /// Lists `GET /indexes/{kind}/{index}`, which returns a page of keys with their indexed values.
    ///
    /// Each parameter `prefix` fixes a further element of the value. [`authorize`](Self::authorize) gets the first one as its key, with
    /// [`Action::List`]. So let the values begin with their tenant. `from`, `to` and `starts_with` apply to the next element.
    pub fn index<S: 'static, K: SortKey>(mut self, index: impl Described<Index<S, K>>) -> Self {
        let (index, value, _) = index.with_schemas();
        let describe = move |operation: &mut Operation<'_>| {
            let item = json!({"key": {"type": "string"}, "value": operation.output(value)});
            describe_elements(index.name(), &item, operation);
        };
        let store = self.store.clone();
        let item =
            |(value, key)| Item::<(), K, ()> { key: Some(key), entry: None, value: Some(value), state: None };
        let serve = move |request| Paging::answer(store.get(index), Paging::select_elements, item, request);
        self.add(Endpoint::new(Action::List, &[INDEXES, index.kind().name(), index.name()], describe, serve));
        self
    }

    /// Like [`index`](Self::index), and each item also has what `show` makes of its key's state. Nothing else of that state is sent.
    pub fn index_with<S: GenServer + Wire, K: SortKey, T: Serialize + JsonSchema + 'static>(
        mut self,
        index: impl Described<Index<S, K>>,
        show: fn(S) -> T,
    ) -> Self {
        let (index, value, _) = index.with_schemas();
        let describe = move |operation: &mut Operation<'_>| {
            let (value, state) = (operation.output(value), operation.output(schema::<T>()));
            describe_elements(
                index.name(),
                &json!({"key": {"type": "string"}, "value": value, "state": state}),
                operation,
            );
        };
        let store = self.store.clone();
        let item = move |(value, (key, state))| Item::<(), K, T> {
            key: Some(key),
            entry: None,
            value: Some(value),
            state: Some(show(state)),
        };
        let serve = move |request| {
            Paging::answer(store.get(index).with_states(index.kind()), Paging::select_elements, item, request)
        };
        self.add(Endpoint::new(Action::List, &[INDEXES, index.kind().name(), index.name()], describe, serve));
        self
    }

    /// Lists a map as `GET /servers/{kind}/{key}/{field}`, which returns a page of its rows. It has the parameters of an [`index`](Self::index).
    ///
    /// [`authorize`](Self::authorize) gets the server's key, with [`Action::Read`].
    pub fn rows<K: SortKey, V: Serialize + DeserializeOwned + 'static>(
        mut self,
        map: impl Described<Field<Map<K, V>>>,
    ) -> Self {
        let (map, entry, value) = map.with_schemas();
        let describe = move |operation: &mut Operation<'_>| {
            let item = json!({"entry": operation.output(entry), "value": operation.output(value)});
            describe_elements(map.name(), &item, operation);
        };
        let store = self.store.clone();
        let item = |(entry, value)| Item::<K, V, ()> {
            key: None,
            entry: Some(entry),
            value: Some(value),
            state: None,
        };
        let serve = move |request: Request| {
            Paging::answer(store.get(map).rows(&request.key), Paging::select_elements, item, request)
        };
        self.add(Endpoint::new(Action::Read, &["servers", map.kind(), map.name()], describe, serve));
        self
    }
}

/// What `authorize` gets as the key.
pub(crate) fn first_prefix(uri: &Uri) -> Result<String, Problem> {
    Ok(query::all(uri, PREFIX)?.into_iter().next().unwrap_or_default())
}

fn describe_elements(name: &str, properties: &serde_json::Value, operation: &mut Operation<'_>) {
    let meaning = "Each `prefix` fixes a further element of the listed values. `from`, `to` and `starts_with` apply to the next one.";
    describe((&format!("list_{name}"), meaning), properties, true, operation);
    describe_selection(operation);
}

pub(crate) const SECTIONS: [&str; 3] = [INDEXES, SCANS, VIEWS];
const INDEXES: &str = "indexes";
const SCANS: &str = "scans";
const VIEWS: &str = "views";
