//! Which page of a list a request wants, and its answer.

use std::ops::Bound;

use durable::names::{ElementText, SortKey};
use durable::seams::tools::{ParsedPrefix, ToolsQuery};
use durable::{Error, Query};
use futures_util::future::{OptionFuture, join};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::endpoint::Answer;
use crate::openapi::Operation;
use crate::problem::{self, Cause, Problem, to_json};
use crate::query;
use crate::request::Request;

#[derive(Deserialize)]
#[serde(default)]
pub(super) struct Paging {
    #[serde(skip)]
    prefix: Vec<Element>,
    #[serde(skip)]
    from: Option<Element>,
    #[serde(skip)]
    to: Option<Element>,
    #[serde(skip)]
    starts_with: Option<String>,
    pub(super) after: Option<String>,
    pub(super) limit: usize,
    pub(super) reverse: bool,
    /// The most rows to count.
    count: Option<u64>,
}

/// An element of a key, as a request has it.
#[derive(Clone)]
struct Element(String);

#[derive(Serialize)]
pub(super) struct Page<T> {
    pub(super) items: Vec<T>,
    pub(super) next: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) total: Option<u64>,
}

/// Narrows a query to the rows that a request asks for. None of them is outside its first `prefix`.
type Select<K, V> = fn(&Paging, Query<K, V>) -> Result<Query<K, V>, Problem>;

impl Paging {
    pub(super) fn of(request: &Request) -> Result<Self, Problem> {
        let uri = &request.head.uri;
        let paging = Self {
            prefix: query::all(uri, PREFIX)?.into_iter().map(Element).collect(),
            from: query::one(uri, FROM)?.map(Element),
            to: query::one(uri, TO)?.map(Element),
            starts_with: query::one(uri, STARTS_WITH)?,
            ..request.query()?
        };
        if !(1..=ITEMS_MAX).contains(&paging.limit) {
            return Err(Problem::new(Cause::InvalidRequest, format!("`limit` is from 1 to {ITEMS_MAX}")));
        }
        if paging.count.is_some_and(|limit| !(1..=COUNT_MAX).contains(&limit)) {
            return Err(Problem::new(Cause::InvalidRequest, format!("`count` is from 1 to {COUNT_MAX}")));
        }
        Ok(paging)
    }

    pub(super) async fn answer<K: DeserializeOwned, V, T: Serialize>(
        query: Query<K, V>,
        select: Select<K, V>,
        item: impl Fn((K, V)) -> T,
        request: Request,
    ) -> Answer {
        let paging = Self::of(&request)?;
        let mut query = select(&paging, query)?;
        if paging.reverse {
            query = query.rev();
        }
        if let Some(cursor) = &paging.after {
            query = query.after(cursor);
        }
        // The rows need not be `Send`, so they are written before anything else is awaited.
        let total = OptionFuture::from(paging.count.map(|limit| query.count_up_to(limit)));
        let items = async {
            let rows = query.take(paging.limit).await.map_err(|error| paging.problem(error))?;
            let json =
                |row| Ok(RawValue::from_string(to_json(&item(row))?).expect("serde_json has written it"));
            rows.into_iter().map(json).collect::<Result<Vec<_>, Problem>>()
        };
        let (items, total) = in_time(&request, join(items, total)).await?;
        let (items, total) = (items?, total.transpose().map_err(|error| paging.problem(error))?);
        let next = query.cursor().filter(|_| items.len() == paging.limit);
        Ok(problem::json(
            serde_json::to_string(&Page { items, next, total }).expect("it has only JSON and texts"),
        ))
    }

    /// For an index or a map.
    pub(super) fn select_elements<K: SortKey, V>(&self, query: Query<K, V>) -> Result<Query<K, V>, Problem> {
        let mut query = query.parsed_prefix(&self.prefix::<K>(usize::MAX)?);
        let bound = |name: &str, element: &Option<Element>| {
            let elements =
                element.as_ref().map(|element| [&self.prefix[..], std::slice::from_ref(element)].concat());
            let unfit = || {
                Problem::new(
                    Cause::InvalidRequest,
                    format!("`{name}` does not fit the element after the `prefix`"),
                )
            };
            elements.map(|elements| ParsedPrefix::of::<K>(&elements).ok_or_else(unfit)).transpose()
        };
        if self.from.is_some() || self.to.is_some() {
            query = query.parsed_range(bound(FROM, &self.from)?.as_ref(), bound(TO, &self.to)?.as_ref());
        }
        Ok(self.starts_with.iter().fold(query, |query, text| query.starts_with(text)))
    }

    /// For a scan. The elements of a key end at its slashes.
    pub(super) fn select_keys<V>(&self, query: Query<String, V>) -> Result<Query<String, V>, Problem> {
        let start = String::from_iter(self.prefix.iter().map(|Element(text)| format!("{text}/")));
        let key = |Element(rest): &Element| format!("{start}{rest}");
        let from = self.from.as_ref().map(key).map_or(Bound::Unbounded, Bound::Included);
        let to = self.to.as_ref().map(key).map_or(Bound::Unbounded, Bound::Excluded);
        Ok(query
            .range((from, to))
            .starts_with(&format!("{start}{}", self.starts_with.as_deref().unwrap_or_default())))
    }

    pub(super) fn prefix<K: SortKey>(&self, elements_max: usize) -> Result<ParsedPrefix, Problem> {
        ParsedPrefix::of::<K>(&self.prefix[..self.prefix.len().min(elements_max)]).ok_or_else(|| {
            Problem::new(Cause::InvalidRequest, "no value of this list can begin with that `prefix`, which is an element of a plain tuple or a whole value")
        })
    }

    pub(super) fn problem(&self, error: Error) -> Problem {
        let causes = [
            self.after.as_ref().map(|_| "`after` is no cursor of this list"),
            self.starts_with.as_ref().map(|_| "the element for `starts_with` is no text"),
        ];
        let causes = Vec::from_iter(causes.into_iter().flatten());
        match error {
            Error::Invalid { .. } if !causes.is_empty() => {
                Problem::new(Cause::InvalidRequest, causes.join(", or "))
            }
            error => error.into(),
        }
    }
}

impl Default for Paging {
    fn default() -> Self {
        Self {
            prefix: Vec::new(),
            from: None,
            to: None,
            starts_with: None,
            after: None,
            limit: ITEMS,
            reverse: false,
            count: None,
        }
    }
}

impl ElementText for Element {
    /// As a string first, so that a `String` is exactly the text that was authorized.
    fn parse<T: DeserializeOwned>(&self) -> Option<T> {
        serde_json::from_str(&json!(self.0).to_string()).or_else(|_| serde_json::from_str(&self.0)).ok()
    }
}

/// A page takes several reads, each with its own timeout.
pub(super) async fn in_time<T>(request: &Request, read: impl Future<Output = T>) -> Result<T, Problem> {
    let read = tokio::time::timeout(request.wait_max.max(request.timeout), read).await;
    read.map_err(|_| Problem::new(Cause::Unavailable, "the store has not answered in time"))
}

/// `properties` are those of an item.
pub(super) fn describe(
    (name, meaning): (&str, &str),
    properties: &Value,
    can_reverse: bool,
    operation: &mut Operation<'_>,
) {
    operation
        .named(name, &format!("A page of the list. {meaning} Pass `next` as `after`, until it is null."));
    operation.parameter("query", PREFIX, &json!({"type": "array", "items": {"type": "string"}}));
    operation.parameter("query", "after", &json!({"type": "string"}));
    let limit = json!({"type": "integer", "minimum": 1, "maximum": ITEMS_MAX, "default": ITEMS});
    operation.parameter("query", "limit", &limit);
    if can_reverse {
        operation.parameter("query", "reverse", &json!({"type": "boolean"}));
    }
    let required = properties.as_object().map(|properties| Vec::from_iter(properties.keys()));
    let item = json!({"type": "object", "properties": properties, "required": required});
    let page = json!({"items": {"type": "array", "items": item}, "next": {"type": ["string", "null"]}});
    operation
        .returns("The page.", &json!({"type": "object", "properties": page, "required": ["items", "next"]}));
}

/// Adds ranges and counts to a list that is [described](describe).
pub(super) fn describe_selection(operation: &mut Operation<'_>) {
    for name in [FROM, TO, STARTS_WITH] {
        operation.parameter("query", name, &json!({"type": "string"}));
    }
    let meaning = "Adds `total`, the number of all selected rows up to this limit.";
    operation.parameter(
        "query",
        "count",
        &json!({"type": "integer", "minimum": 1, "maximum": COUNT_MAX, "description": meaning}),
    );
    operation.returned()["properties"]["total"] = json!({"type": "integer"});
}

pub(super) const PREFIX: &str = "prefix";
const FROM: &str = "from";
const TO: &str = "to";
const STARTS_WITH: &str = "starts_with";
const ITEMS: usize = 20;
/// Each view may have 16 KiB.
const ITEMS_MAX: usize = 100;
/// Anyone who may read a list can ask for this work with each request.
const COUNT_MAX: u64 = 100_000;
