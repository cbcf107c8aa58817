//! The `Log` and `Map` fields of Python's durable servers. They stay in Rust, and Python sends each operation here.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt::Display;
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::str::FromStr;
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll, Waker};

use clusterluck::durable::seams::tools::JsonBounds;
use clusterluck::durable::{Log, Map, Rows, Value};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::{mpsc, oneshot};

use crate::errors::Error;

#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum Collection {
    Log(Log<Value>),
    Map(Map<Value, Value>),
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Shape {
    Log,
    Map,
}

/// The collections of one turn, by the numbers that Python knows them by. One that Python has created begins at its first use.
#[derive(Default)]
pub(crate) struct Slots(pub(crate) BTreeMap<usize, Collection>);

/// An operation in JSON, and the way to its result.
pub(crate) type Request = (String, oneshot::Sender<Result<String, String>>);

/// Keys and values are in JSON.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Operation {
    Len,
    Clear,
    Get(String),
    Page(Page),
    Numbers,
    Push(String),
    DropBefore(u64),
    KeepLast(u64),
    Insert(String, String),
    Remove(String),
}

/// A range of keys, which are in JSON.
#[derive(Clone, Deserialize)]
pub(crate) struct Bounds {
    start: Option<String>,
    stop: Option<String>,
    prefix: Option<String>,
    pub(crate) is_reversed: bool,
    is_literal: bool,
}

#[derive(Deserialize)]
struct Page {
    #[serde(flatten)]
    bounds: Bounds,
    /// The last key of the page before. A later page goes beyond a prefix, and Python stops there.
    after: Option<String>,
    limit: usize,
}

pub(crate) type Failure = Box<dyn std::error::Error + Send + Sync>;

impl Slots {
    /// Runs the operations of a turn's handler.
    pub(crate) async fn serve(&mut self, mut requests: mpsc::Receiver<Request>) -> Infallible {
        while let Some((request, answer)) = requests.recv().await {
            let _interrupted = answer.send(self.execute(&request).await);
        }
        std::future::pending().await
    }

    /// Runs an operation, and returns its result in JSON. After an error nothing has changed.
    async fn execute(&mut self, request: &str) -> Result<String, String> {
        let (slot, shape, operation) = serde_json::from_str(request).map_err(|error| error.to_string())?;
        let collection = self.0.entry(slot).or_insert_with(|| Collection::new(shape));
        let result = collection.execute(operation).await;
        result.map(|result| result.to_string()).map_err(|error| error.to_string())
    }
}

impl Collection {
    pub(crate) fn new(shape: Shape) -> Self {
        match shape {
            Shape::Log => Self::Log(Log::default()),
            Shape::Map => Self::Map(Map::default()),
        }
    }

    pub(crate) fn shape(&self) -> Shape {
        match self {
            Self::Log(_) => Shape::Log,
            Self::Map(_) => Shape::Map,
        }
    }

    async fn execute(&mut self, operation: Operation) -> Result<serde_json::Value, Failure> {
        let text = |value: Option<Value>| json!(value.map(|value| format!("{value:#}")));
        Ok(match (self, operation) {
            (Self::Log(log), Operation::Len) => json!(log.len()),
            (Self::Log(log), Operation::Clear) => json!(log.clear()),
            (Self::Log(log), Operation::Get(number)) => text(log.get(number.parse()?).await),
            (Self::Log(log), Operation::Page(page)) => page.read(log.range(page.range::<u64>()?)).await,
            (Self::Log(log), Operation::Numbers) => json!([log.numbers().start, log.numbers().end]),
            (Self::Log(log), Operation::Push(entry)) => json!(log.push(entry.parse()?)),
            (Self::Log(log), Operation::DropBefore(number)) => json!(log.drop_before(number)),
            (Self::Log(log), Operation::KeepLast(count)) => json!(log.keep_last(count)),
            (Self::Map(map), Operation::Len) => json!(map.len()),
            (Self::Map(map), Operation::Clear) => json!(map.clear()),
            (Self::Map(map), Operation::Get(key)) => text(map.get(&key.parse::<Value>()?).await),
            (Self::Map(map), Operation::Page(page)) => match (page.bounds.prefix()?, &page.after) {
                (Some(prefix), None) => page.read(map.prefix(&prefix)).await,
                _ => page.read(map.range(page.range::<Value>()?)).await,
            },
            (Self::Map(map), Operation::Insert(key, value)) => {
                json!(map.insert(key.parse()?, value.parse()?).await)
            }
            (Self::Map(map), Operation::Remove(key)) => json!(map.remove(&key.parse::<Value>()?).await),
            _ => return Err("this collection has no such operation".into()),
        })
    }
}

impl Bounds {
    fn prefix(&self) -> Result<Option<Value>, Failure> {
        Ok(self.prefix.as_deref().map(str::parse).transpose()?)
    }

    fn range<K: FromStr>(&self) -> Result<(Bound<K>, Bound<K>), K::Err> {
        let bound = |key: &Option<String>| key.as_deref().map(str::parse).transpose();
        let (start, stop) = (bound(&self.start)?, bound(&self.stop)?);
        Ok((start.map_or(Bound::Unbounded, Bound::Included), stop.map_or(Bound::Unbounded, Bound::Excluded)))
    }
}

impl From<Bounds> for JsonBounds {
    fn from(Bounds { start, stop, prefix, is_literal, .. }: Bounds) -> Self {
        let from = start.map_or(Bound::Unbounded, Bound::Included);
        let to = stop.map_or(Bound::Unbounded, Bound::Excluded);
        Self { prefix, from, to, is_literal }
    }
}

impl Page {
    fn range<K: FromStr>(&self) -> Result<(Bound<K>, Bound<K>), K::Err> {
        let (start, stop) = self.bounds.range()?;
        Ok(match self.after.as_deref().map(str::parse).transpose()? {
            Some(last) if self.bounds.is_reversed => (start, Bound::Excluded(last)),
            Some(last) => (Bound::Excluded(last), stop),
            None => (start, stop),
        })
    }

    /// Its keys and values, each as JSON text.
    async fn read<K: DeserializeOwned + Display>(&self, rows: Rows<'_, K, Value>) -> serde_json::Value {
        let rows = if self.bounds.is_reversed { rows.rev() } else { rows }.take(self.limit).await;
        rows.into_iter().map(|(key, value)| json!([format!("{key:#}"), format!("{value:#}")])).collect()
    }
}

/// Sends an operation to the turn that holds the collections, and waits for its result.
pub(crate) async fn ask(turn: Option<&mpsc::Sender<Request>>, request: String) -> PyResult<String> {
    let (answer, answered) = oneshot::channel();
    let asked = async {
        turn?.send((request, answer)).await.ok()?;
        answered.await.ok()
    };
    let ended = || {
        Error::new_err(
            "this turn has ended: a collection works only until its handler returns or is rolled back",
        )
    };
    asked.await.ok_or_else(ended)?.map_err(PyValueError::new_err)
}

/// A collection outside a turn.
#[pyclass(frozen, module = "clusterluck._native")]
pub(crate) struct Memory(Mutex<Slots>);

#[pymethods]
impl Memory {
    #[new]
    fn new() -> Self {
        Self(Mutex::default())
    }

    fn execute(&self, request: &str) -> PyResult<String> {
        let mut slots = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let poll = || pin!(slots.execute(request)).poll(&mut Context::from_waker(Waker::noop()));
        // With no turn to roll back, a collection panics when it is read after an invalid write.
        match catch_unwind(AssertUnwindSafe(poll)) {
            Ok(Poll::Ready(result)) => result.map_err(PyValueError::new_err),
            _ => Err(PyValueError::new_err(
                "a key of this collection is too long, or a value is nested too deeply",
            )),
        }
    }
}
