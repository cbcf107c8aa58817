//! Feeds of changes: their declaration, their consumers in Python, and their batches in JSON.

use std::sync::Arc;

use clusterluck::durable::seams::foreign::ForeignStore;
use clusterluck::durable::{ChangeBatch, ChangeReader, Feed, RowChange, SpawnError, Store, Value, WhenFull};
use clusterluck::genserver::JsonFailure;
use pyo3::prelude::*;
use serde_json::json;

use crate::calls::Failure;
use crate::peer::seconds;
use crate::serving::{BEGINS_WITHIN, Queue, Work};
use crate::state;
use crate::store::NULL;

/// A `Feed` of Python. Times are in seconds.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
pub(crate) struct Settings {
    /// The collection that it follows. `None` for the states.
    field: Option<String>,
    consumers: Vec<String>,
    /// Further consumers, which handle `complete`.
    mirrors: Vec<String>,
    limit: Option<u64>,
    refuses: bool,
    keep: f64,
    timeout: f64,
}

/// A feed that is ready to be declared.
pub(crate) enum Declaration {
    States(Feed<Value>),
    Rows(String, Feed<Row>),
}

/// An outside reader.
pub(crate) enum Reader {
    States(ChangeReader<Value>),
    Rows(ChangeReader<Row>),
}

type Row = RowChange<Value, Value>;

impl Declaration {
    pub(crate) fn new(queue: &Arc<Queue>, kind: &str, settings: &Settings) -> PyResult<Self> {
        Ok(match &settings.field {
            None => Self::States(feed(queue, kind, settings, state::delivered)?),
            Some(field) => Self::Rows(field.clone(), feed(queue, kind, settings, row)?),
        })
    }

    pub(crate) fn declare(self, store: &Store, kind: &str) -> Result<(), SpawnError> {
        match self {
            Self::States(feed) => store.declare_changes(kind, feed),
            Self::Rows(field, feed) => store.declare_row_changes((kind, &field), feed),
        }
    }
}

impl Reader {
    pub(crate) fn after(self, cursor: &str) -> Self {
        match self {
            Self::States(reader) => Self::States(reader.after(cursor)),
            Self::Rows(reader) => Self::Rows(reader.after(cursor)),
        }
    }

    /// The next batch, after its cursor. `None` if there is none, and it does not wait.
    pub(crate) async fn next(&mut self, waits: bool) -> Result<Option<String>, Failure> {
        match self {
            Self::States(reader) => read(reader, waits, state::delivered).await,
            Self::Rows(reader) => read(reader, waits, row).await,
        }
    }
}

fn feed<T: 'static>(
    queue: &Arc<Queue>,
    kind: &str,
    settings: &Settings,
    to_json: fn(&T) -> String,
) -> PyResult<Feed<T>> {
    let timeout = seconds(settings.timeout)?;
    // `Queue::ask` enforces the limit, because the store would also count the wait for a thread.
    let mut feed = Feed::new().keep(seconds(settings.keep)?).timeout(timeout.saturating_add(BEGINS_WITHIN));
    if let Some(bytes) = settings.limit {
        feed = feed.limit(bytes);
    }
    if settings.refuses {
        feed = feed.when_full(WhenFull::Refuse);
    }
    for name in settings.consumers.iter().chain(&settings.mirrors) {
        let (queue, kind) = (Arc::clone(queue), kind.to_owned());
        let consumer = json!([settings.field, name]);
        let consume = move |batch: ChangeBatch<T>| {
            let input = format!("[{consumer},{}]", batch_to_json(&batch, to_json));
            let (queue, work) = (Arc::clone(&queue), Work::new("consume", 0, kind.clone(), Some(input)));
            async move {
                queue.ask(work, timeout).await.map(drop).map_err(|failure| match failure {
                    JsonFailure::Failed { reason } => reason,
                    failure => failure.to_string(),
                })
            }
        };
        let is_mirror = settings.mirrors.contains(name);
        feed = if is_mirror { feed.mirror(name, consume) } else { feed.consumer(name, consume) };
    }
    Ok(feed)
}

async fn read<T: Send>(
    reader: &mut ChangeReader<T>,
    waits: bool,
    to_json: fn(&T) -> String,
) -> Result<Option<String>, Failure> {
    let batch = if waits { Some(reader.next().await?) } else { reader.next_stored().await? };
    Ok(batch.map(|batch| format!("[{},{}]", json!(reader.cursor()), batch_to_json(&batch, to_json))))
}

/// Its changes, `complete` and `has_gap`. A change is a key, a version and a value.
fn batch_to_json<T>(batch: &ChangeBatch<T>, to_json: fn(&T) -> String) -> String {
    let changes = Vec::from_iter(batch.changes.iter().map(|change| {
        let value = change.value.as_ref().map_or_else(|| NULL.to_owned(), to_json);
        format!("[{},{},{value}]", json!(change.key), change.version)
    }));
    format!("[[{}],{},{}]", changes.join(","), json!(batch.complete), batch.has_gap)
}

fn row(change: &Row) -> String {
    match change {
        RowChange::Set(key, value) => format!(r#"["set",{key:#},{value:#}]"#),
        RowChange::Removed(key) => format!(r#"["removed",{key:#}]"#),
        RowChange::DroppedBefore(number) => format!(r#"["dropped",{number}]"#),
    }
}
