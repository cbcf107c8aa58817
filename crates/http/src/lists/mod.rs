//! The endpoints of indexes, which answer in pages.

#[cfg(feature = "workflow")]
mod views;

use axum::http::Uri;
use durable::names::{ElementText, Index, SortKey};
use durable::seams::tools::{ParsedPrefix, ToolsQuery};
use durable::{Error, Query};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::api::{Action, Api};
use crate::endpoint::{Answer, Endpoint};
use crate::openapi::Operation;
use crate::problem::{self, Cause, Problem, to_json};
use crate::query;
use crate::request::Request;
use crate::schemas::Described;

/// Which page a request wants.
#[derive(Deserialize)]
#[serde(default)]
struct Paging {
    #[serde(skip)]
    prefix: Vec<Element>,
    after: Option<String>,
    limit: usize,
    reverse: bool,
}

/// One `prefix` of a request.
struct Element(String);

#[derive(Serialize)]
struct Page<T> {
    items: Vec<T>,
    next: Option<String>,
}

#[derive(Serialize)]
struct Row<K> {
    key: String,
    value: K,
}

impl Api {
    /// Lists `GET /indexes/{kind}/{index}`, which returns a page of keys with their indexed values.
    ///
    /// Each parameter `prefix` fixes a further element of the value. [`authorize`](Self::authorize) gets the first one as its key, with
    /// [`Action::List`]. So let the values begin with their tenant.
    pub fn index<S: 'static, K: SortKey>(mut self, index: impl Described<Index<S, K>>) -> Self {
        let (index, value, _) = index.with_schemas();
        let describe = move |operation: &mut Operation<'_>| {
            let row = json!({"key": {"type": "string"}, "value": operation.output(value)});
            describe(index.name(), &row, operation);
        };
        let store = self.store.clone();
        let serve = move |request| rows(store.get(index), request);
        self.add(Endpoint::new(Action::List, &[INDEXES, index.kind().name(), index.name()], describe, serve));
        self
    }
}

/// What `authorize` gets as the key.
pub(crate) fn first_prefix(uri: &Uri) -> Result<String, Problem> {
    Ok(query::all(uri, PREFIX)?.into_iter().next().unwrap_or_default())
}

async fn rows<K: SortKey>(mut query: Query<K, String>, request: Request) -> Answer {
    let paging = Paging::of(&request)?;
    query = query.parsed_prefix(&paging.prefix::<K>(usize::MAX)?);
    if paging.reverse {
        query = query.rev();
    }
    if let Some(cursor) = &paging.after {
        query = query.after(cursor);
    }
    let rows = in_time(&request, query.take(paging.limit)).await?.map_err(|error| paging.problem(error))?;
    let next = query.cursor().filter(|_| rows.len() == paging.limit);
    let items = rows.into_iter().map(|(value, key)| Row { key, value }).collect();
    Ok(problem::json(to_json(&Page { items, next })?))
}

/// A page takes several reads, each with its own timeout.
async fn in_time<T>(request: &Request, read: impl Future<Output = T>) -> Result<T, Problem> {
    let read = tokio::time::timeout(request.wait_max.max(request.timeout), read).await;
    read.map_err(|_| Problem::new(Cause::Unavailable, "the store has not answered in time"))
}

/// `properties` are those of an item.
fn describe(index: &str, properties: &Value, operation: &mut Operation<'_>) {
    operation.named(
        &format!("list_{index}"),
        "A page of the index. Each `prefix` fixes a further element of the indexed value. Pass `next` as `after`, until it is null.",
    );
    operation.parameter("query", PREFIX, &json!({"type": "array", "items": {"type": "string"}}));
    operation.parameter("query", "after", &json!({"type": "string"}));
    let limit = json!({"type": "integer", "minimum": 1, "maximum": ITEMS_MAX, "default": ITEMS});
    operation.parameter("query", "limit", &limit);
    operation.parameter("query", "reverse", &json!({"type": "boolean"}));
    let required = properties.as_object().map(|properties| Vec::from_iter(properties.keys()));
    let item = json!({"type": "object", "properties": properties, "required": required});
    let page = json!({"items": {"type": "array", "items": item}, "next": {"type": ["string", "null"]}});
    operation
        .returns("The page.", &json!({"type": "object", "properties": page, "required": ["items", "next"]}));
}

impl Paging {
    fn of(request: &Request) -> Result<Self, Problem> {
        let prefix = query::all(&request.head.uri, PREFIX)?.into_iter().map(Element).collect();
        let paging = Self { prefix, ..request.query()? };
        if !(1..=ITEMS_MAX).contains(&paging.limit) {
            return Err(Problem::new(Cause::InvalidRequest, format!("`limit` is from 1 to {ITEMS_MAX}")));
        }
        Ok(paging)
    }

    fn prefix<K: SortKey>(&self, elements_max: usize) -> Result<ParsedPrefix, Problem> {
        ParsedPrefix::of::<K>(&self.prefix[..self.prefix.len().min(elements_max)]).ok_or_else(|| {
            Problem::new(Cause::InvalidRequest, "no value of this index can begin with that `prefix`, which is an element of a plain tuple or a whole value")
        })
    }

    fn problem(&self, error: Error) -> Problem {
        match error {
            Error::Invalid { .. } if self.after.is_some() => {
                Problem::new(Cause::InvalidRequest, "`after` is no cursor of this index")
            }
            error => error.into(),
        }
    }
}

impl Default for Paging {
    fn default() -> Self {
        Self { prefix: Vec::new(), after: None, limit: ITEMS, reverse: false }
    }
}

impl ElementText for Element {
    /// As a string first, so that a `String` is exactly the text that was authorized.
    fn parse<T: DeserializeOwned>(&self) -> Option<T> {
        serde_json::from_str(&json!(self.0).to_string()).or_else(|_| serde_json::from_str(&self.0)).ok()
    }
}

pub(crate) const SECTIONS: [&str; 2] = [INDEXES, VIEWS];
const INDEXES: &str = "indexes";
const VIEWS: &str = "views";
const PREFIX: &str = "prefix";
const ITEMS: usize = 20;
/// Each view may have 16 KiB.
const ITEMS_MAX: usize = 100;
