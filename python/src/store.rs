//! Calls to durable servers; registers, collections, indexes, streams and feeds from outside.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use clusterluck::durable::seams::foreign::{ForeignCall, ForeignWrite};
use clusterluck::durable::{
    Caller, Change, DurableCall, Entries, Events, Follower, Keys, Read, Transaction, Value, Version, Watch,
    Write,
};
use clusterluck::genserver::{JsonCast, JsonRequest};
use clusterluck::table::Json;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use serde_json::json;

use crate::calls::{self, Outcome};
use crate::changes;
use crate::deploys::{self, Check};
use crate::durable::Class;
use crate::errors::Error;
use crate::lists::Listing;
use crate::peer::{Peer, UnderWay, seconds};
use crate::serving::{callers_here, turn_here};
use crate::transactions::{self, Described};
use crate::workflows;

/// The cluster's durable store, as a client or a node calls it.
#[pyclass(frozen, module = "clusterluck._native")]
pub(crate) struct Store(Py<Peer>);

/// An idempotency key, and the timeout in seconds.
pub(crate) type Options = (Option<String>, f64);

#[pymethods]
impl Store {
    #[new]
    fn new(peer: Py<Peer>) -> Self {
        Self(peer)
    }

    /// Waits until every shard accepts calls.
    fn ready(&self, py: Python<'_>, within: f64) -> PyResult<Job> {
        let (caller, within) = (self.caller()?, seconds(within)?);
        Ok(Job::new(py, &self.0, async move { Ok(caller.ready(within).await.map(|()| NULL.to_owned())?) }))
    }

    /// Sends a message to the server of a kind and a key.
    fn call(
        &self,
        py: Python<'_>,
        to: (String, String),
        message: (String, String),
        is_cast: bool,
        options: Options,
    ) -> PyResult<Job> {
        let ((kind, key), (tag, text), (idempotency_key, timeout)) = (to, message, options);
        let (server, timeout) = (self.caller()?.kind::<()>(&kind).key(key), seconds(timeout)?);
        let (request, callers) = (JsonRequest { tag, version: None, text }, callers_here());
        Ok(Job::new(py, &self.0, async move {
            if is_cast {
                let cast = server.cast_json(JsonCast(request)).timeout(timeout).waited_for_by(callers);
                idempotency_key.into_iter().fold(cast, DurableCall::idempotency_key).await?;
                return Ok(NULL.to_owned());
            }
            let call = server.call_json(request).timeout(timeout).waited_for_by(callers);
            Ok(idempotency_key.into_iter().fold(call, DurableCall::idempotency_key).await??)
        }))
    }

    /// Runs a transaction. [`transactions::run`] describes the result.
    fn atomically(&self, py: Python<'_>, parts: Vec<Described>, options: Options) -> PyResult<Job> {
        let ((idempotency_key, timeout), caller) = (options, self.caller()?);
        let keys = parts.iter().map(|(_, (_, key), ..)| key.clone()).collect();
        let parts =
            parts.into_iter().map(|part| transactions::part(&caller, part)).collect::<PyResult<_>>()?;
        let transaction = caller.atomically(parts).timeout(seconds(timeout)?).waited_for_by(callers_here());
        let transaction = idempotency_key.into_iter().fold(transaction, Transaction::idempotency_key);
        Ok(Job::new(py, &self.0, transactions::run(transaction, keys)))
    }

    /// The key for a kind and a name that is in the shard of another kind and key.
    fn key_beside(&self, named: (String, String), other: (String, String)) -> PyResult<String> {
        let (((kind, name), (other_kind, other_key)), caller) = ((named, other), self.caller()?);
        let server =
            caller.kind::<()>(&kind).key_beside(name, &caller.kind::<()>(&other_kind).key(other_key));
        let invalid =
            || PyValueError::new_err("a kind or key is malformed: a key has 1 to 255 bytes, with its suffix");
        Ok(server.key().ok_or_else(invalid)?.name().to_owned())
    }

    /// Rolls back the running turn of a key. The result says whether there was one.
    fn end_turn(&self, py: Python<'_>, kind: &str, key: String) -> PyResult<Job> {
        let kind = self.caller()?.kind::<()>(kind);
        Ok(Job::new(py, &self.0, async move { Ok(kind.end_turn(&key).await?.to_string()) }))
    }

    /// Retries the failing items of a key, or of the whole kind. The result is their number.
    fn retry_failing(&self, py: Python<'_>, kind: &str, key: Option<String>) -> PyResult<Job> {
        let kind = self.caller()?.kind::<()>(kind);
        Ok(Job::new(py, &self.0, async move {
            Ok(match key {
                Some(key) => kind.retry_failing(&key).await?.to_string(),
                None => kind.retry_all_failing().await?.to_string(),
            })
        }))
    }

    /// Deletes the failing items of a key. The result is their number.
    fn discard_failing(&self, py: Python<'_>, kind: &str, key: String) -> PyResult<Job> {
        let server = self.caller()?.kind::<()>(kind).key(key);
        Ok(Job::new(py, &self.0, async move { Ok(server.discard_failing().await?.to_string()) }))
    }

    /// Deletes a key. The result says whether it had a state.
    fn delete(&self, py: Python<'_>, to: (String, String), timeout: f64) -> PyResult<Job> {
        let (server, timeout) = (self.caller()?.kind::<()>(&to.0).key(to.1), seconds(timeout)?);
        Ok(Job::new(py, &self.0, async move { Ok(server.delete().timeout(timeout).await?.to_string()) }))
    }

    /// Deletes the keys with a prefix. The result is their number.
    fn delete_prefix(&self, py: Python<'_>, kind: &str, prefix: String) -> PyResult<Job> {
        let kind = self.caller()?.kind::<()>(kind);
        Ok(Job::new(py, &self.0, async move { Ok(kind.delete_prefix(&prefix).await?.to_string()) }))
    }

    /// Applies a JSON merge patch to the state of a kind and a key.
    fn patch(&self, py: Python<'_>, to: (String, String), json: String) -> PyResult<Job> {
        let server = self.caller()?.kind::<()>(&to.0).key(to.1);
        Ok(Job::new(py, &self.0, async move {
            server.patch(&json).await?;
            Ok(NULL.to_owned())
        }))
    }

    /// Rewrites all states and rows of a kind in its current class.
    fn migrate(&self, py: Python<'_>, kind: &str) -> PyResult<Job> {
        let kind = self.caller()?.kind::<()>(kind);
        Ok(Job::new(py, &self.0, async move { Ok(deploys::migration(&kind.migrate().await?)) }))
    }

    /// Counts the keys of a kind by version.
    fn versions(&self, py: Python<'_>, kind: &str) -> PyResult<Job> {
        let kind = self.caller()?.kind::<()>(kind);
        Ok(Job::new(py, &self.0, async move { Ok(deploys::migration(&kind.versions().await?)) }))
    }

    /// Accepts a refused change of a kind.
    fn accept(&self, py: Python<'_>, kind: String, id: String) -> PyResult<Job> {
        let caller = self.caller()?;
        Ok(Job::new(py, &self.0, async move {
            caller.accept(&kind, &id).await?;
            Ok(NULL.to_owned())
        }))
    }

    /// Begins to read all stored values of these kinds with their classes.
    fn check_deploy(
        &self,
        py: Python<'_>,
        kinds: Vec<(String, Class)>,
        retired: Vec<String>,
    ) -> PyResult<Check> {
        Check::start(py, &self.0, kinds, retired)
    }

    /// The result says whether it was the consumer's next event.
    fn skip_event(&self, py: Python<'_>, stream: String, consumer: String, event: String) -> PyResult<Job> {
        let caller = self.caller()?;
        Ok(Job::new(py, &self.0, async move {
            Ok(caller.skip_event(&stream, &consumer, &event).await?.to_string())
        }))
    }

    /// Has the consumer of a feed get all keys again.
    fn rescan(&self, py: Python<'_>, feed: String, consumer: String) -> PyResult<Job> {
        let caller = self.caller()?;
        Ok(Job::new(py, &self.0, async move {
            caller.rescan(&feed, &consumer).await?;
            Ok(NULL.to_owned())
        }))
    }

    /// Reads a register, as its value and its version.
    fn get(&self, py: Python<'_>, name: &str, key: String) -> PyResult<Job> {
        let registers = self.caller()?.registers::<Json>(name);
        Ok(Job::new(py, &self.0, async move { Ok(entry(&key, &registers.get(&key).await?)) }))
    }

    /// Sets a register, or removes it. The result is its new version.
    fn put(
        &self,
        py: Python<'_>,
        to: (String, String),
        value: Option<&str>,
        classes: Option<String>,
        expected: Option<u64>,
        options: Options,
    ) -> PyResult<Job> {
        let ((name, key), (idempotency_key, timeout)) = (to, options);
        let value = value.map(str::parse::<Json>).transpose();
        let value = value.map_err(|error| PyValueError::new_err(error.to_string()))?;
        let (registers, timeout) = (self.caller()?.registers::<Json>(&name), seconds(timeout)?);
        Ok(Job::new(py, &self.0, async move {
            let write = value.map_or_else(
                || registers.remove(&key),
                |value| registers.set(&key, value).with_classes(classes),
            );
            let write = expected.map(Version).into_iter().fold(write.timeout(timeout), Write::if_version);
            Ok(idempotency_key.into_iter().fold(write, Write::idempotency_key).await?.to_string())
        }))
    }

    /// The stored keys of a kind.
    fn keys(&self, py: Python<'_>, kind: &str, prefix: &str, after: Option<&str>) -> PyResult<Cursor> {
        let keys = self.caller()?.kind::<()>(kind).keys(prefix);
        Ok(Cursor::new(py, &self.0, Source::Keys(after.into_iter().fold(keys, Keys::after))))
    }

    /// The registers of a name, each as its key, its value and its version.
    fn scan(&self, py: Python<'_>, name: &str, prefix: &str, after: Option<&str>) -> PyResult<Cursor> {
        let entries = self.caller()?.registers::<Json>(name).scan(prefix);
        Ok(Cursor::new(py, &self.0, Source::Entries(after.into_iter().fold(entries, Entries::after))))
    }

    /// The changes of registers, as `scan` has them. An empty list stands for missed changes. The job starts the watch.
    fn watch(&self, py: Python<'_>, name: &str, prefix: String) -> PyResult<(Job, Cursor)> {
        let (registers, cursor) =
            (self.caller()?.registers::<Json>(name), Cursor::new(py, &self.0, Source::None));
        let buffer = Arc::clone(&cursor.buffer);
        let start = async move {
            let watch = registers.watch(&prefix).await?;
            *buffer.source.lock().await = Source::Changes(watch);
            Ok(NULL.to_owned())
        };
        Ok((Job::new(py, &self.0, start), cursor))
    }

    /// The rows of a list of a kind. [`Listing`] has the form of each.
    fn listing(&self, py: Python<'_>, kind: &str, request: &str) -> PyResult<Cursor> {
        let listing = Listing::new(&self.caller()?.kind::<()>(kind), request)?;
        Ok(Cursor::new(py, &self.0, Source::List(listing)))
    }

    /// The entries of a log of a kind and a key, each with its cursor and its number.
    fn follow(
        &self,
        py: Python<'_>,
        of: (String, String),
        field: &str,
        start: u64,
        after: Option<&str>,
    ) -> PyResult<Cursor> {
        let follower = self.caller()?.kind::<()>(&of.0).follow(&of.1, field, start);
        Ok(Cursor::new(py, &self.0, Source::Log(after.into_iter().fold(follower, Follower::after))))
    }

    /// The events of a stream, each as its cursor, its id, its key and its value.
    fn events(&self, py: Python<'_>, stream: &str, after: Option<&str>, waits: bool) -> PyResult<Cursor> {
        let events = after.into_iter().fold(self.caller()?.events(stream), Events::after);
        Ok(Cursor::new(py, &self.0, Source::Events { events, waits }))
    }

    /// The batches of the feed of a kind, or of its collection in a field, each with its cursor.
    fn changes(
        &self,
        py: Python<'_>,
        kind: &str,
        field: Option<&str>,
        after: Option<&str>,
        waits: bool,
    ) -> PyResult<Cursor> {
        let reader = match field {
            None => changes::Reader::States(self.caller()?.changes(kind)),
            Some(field) => changes::Reader::Rows(self.caller()?.row_changes(kind, field)),
        };
        let reader = after.into_iter().fold(reader, changes::Reader::after);
        Ok(Cursor::new(py, &self.0, Source::Feed { reader, waits }))
    }
}

impl Store {
    fn caller(&self) -> PyResult<Caller> {
        Ok(self.0.get().shared()?.sender.durable())
    }
}

/// A request that a thread or an event loop may wait for, once.
#[pyclass(frozen, module = "clusterluck._native")]
pub(crate) struct Job {
    peer: Py<Peer>,
    work: Mutex<Option<Work>>,
}

type Work = Pin<Box<dyn Future<Output = Outcome> + Send>>;

#[pymethods]
impl Job {
    /// Waits for its result, in JSON.
    fn run(&self, py: Python<'_>) -> PyResult<String> {
        Ok(self.peer.get().shared()?.host.wait(py, self.take()?)??)
    }

    /// The same, for [`Peer::finished`].
    fn begin(&self, number: u64) -> PyResult<UnderWay> {
        self.peer.get().shared()?.begin(number, self.take()?)
    }
}

impl Job {
    pub(crate) fn new(
        py: Python<'_>,
        peer: &Py<Peer>,
        work: impl Future<Output = Outcome> + Send + 'static,
    ) -> Self {
        let mut work: Work = Box::pin(work);
        if let Some(turn) = turn_here() {
            work = Box::pin(turn.run(work));
        }
        Self { peer: peer.clone_ref(py), work: Mutex::new(Some(work)) }
    }

    fn take(&self) -> PyResult<Work> {
        let work = self.work.lock().unwrap_or_else(PoisonError::into_inner).take();
        work.ok_or_else(|| Error::new_err("the request has already been made"))
    }
}

/// A sequence of keys, registers, changes, rows, events or runs. Waiting and taking are two steps, so a cancelled wait loses nothing.
#[pyclass(frozen, module = "clusterluck._native")]
pub(crate) struct Cursor {
    peer: Py<Peer>,
    buffer: Arc<Buffer>,
}

struct Buffer {
    source: tokio::sync::Mutex<Source>,
    items: Mutex<VecDeque<Outcome>>,
}

pub(crate) enum Source {
    /// A watch that has not started.
    None,
    Keys(Keys),
    Entries(Entries<Json>),
    Changes(Watch<Json>),
    List(Listing),
    Log(Follower<Value>),
    Events {
        events: Events<Value>,
        waits: bool,
    },
    Feed {
        reader: changes::Reader,
        waits: bool,
    },
    Runs(workflows::Source),
}

#[pymethods]
impl Cursor {
    /// The next item in JSON, which is `null` after the last one. `None` if the cursor has to be filled first.
    fn take(&self) -> PyResult<Option<String>> {
        // In the child of a fork the lock may be held forever.
        self.peer.get().shared()?;
        let item = self.buffer.items().pop_front();
        Ok(item.transpose()?)
    }

    /// Counts all rows of a list, up to a limit.
    fn count(&self, py: Python<'_>, limit: u64) -> Job {
        let buffer = Arc::clone(&self.buffer);
        Job::new(py, &self.peer, async move {
            let Source::List(listing) = &*buffer.source.lock().await else {
                return Err(calls::Failure::unsent("only a list can be counted".to_owned()));
            };
            Ok(listing.count_up_to(limit).await?.to_string())
        })
    }

    /// Waits until there is an item to take.
    fn fill(&self, py: Python<'_>) -> Job {
        let buffer = Arc::clone(&self.buffer);
        Job::new(py, &self.peer, async move {
            let mut source = buffer.source.lock().await;
            // An item of a feed is a whole batch.
            let items_max =
                if source.waits() || matches!(*source, Source::Feed { .. }) { 1 } else { ITEMS_MAX };
            while buffer.items().len() < items_max {
                let item = source.next().await;
                let is_last = !matches!(item, Ok(Some(_)));
                buffer.items().push_back(item.map(|item| item.unwrap_or_else(|| NULL.into())));
                if is_last {
                    break;
                }
            }
            Ok(NULL.to_owned())
        })
    }
}

impl Cursor {
    pub(crate) fn new(py: Python<'_>, peer: &Py<Peer>, source: Source) -> Self {
        let buffer = Arc::new(Buffer { source: source.into(), items: Mutex::default() });
        Self { peer: peer.clone_ref(py), buffer }
    }
}

impl Buffer {
    fn items(&self) -> MutexGuard<'_, VecDeque<Outcome>> {
        self.items.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Source {
    /// Whether it waits for items that do not exist yet.
    fn waits(&self) -> bool {
        matches!(
            self,
            Self::Changes(_)
                | Self::Log(_)
                | Self::Events { waits: true, .. }
                | Self::Runs(workflows::Source::Progress(_) | workflows::Source::Updates(_))
        )
    }

    async fn next(&mut self) -> Result<Option<String>, calls::Failure> {
        Ok(match self {
            Self::None => None,
            Self::Runs(runs) => runs.next().await?,
            Self::Feed { reader, waits } => reader.next(*waits).await?,
            Self::Keys(keys) => keys.next().await?.map(|key| Json::text(&key).to_string()),
            Self::Entries(entries) => entries.next().await?.map(|(key, read)| entry(&key, &read)),
            Self::Changes(watch) => Some(match watch.next().await? {
                Change::Written { key, read } => entry(&key, &read),
                _missed => "[]".to_owned(),
            }),
            Self::List(listing) => listing.next().await?,
            Self::Log(log) => {
                let (number, entry) = log.next().await?;
                Some(format!("[{},{number},{entry:#}]", json!(log.cursor())))
            }
            Self::Events { events, waits } => {
                let event = if *waits { Some(events.next().await?) } else { events.next_stored().await? };
                event.map(|event| {
                    format!(
                        "[{},{},{},{:#}]",
                        json!(events.cursor()),
                        json!(event.id),
                        json!(event.key),
                        event.value
                    )
                })
            }
        })
    }
}

pub(crate) fn entry(key: &str, read: &Read<Json>) -> String {
    format!("[{},{},{}]", Json::text(key), read.value().map_or(NULL, Json::as_str), read.version())
}

pub(crate) const NULL: &str = "null";
/// Registers may have a megabyte each.
const ITEMS_MAX: usize = 64;
