//! A client or a node, as a Python object.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use clusterluck::durable::Archive;
use clusterluck::durable::seams::hosting::HostingService;
use clusterluck::durable::{OpenError, Stream, Value};
use clusterluck::genserver::JsonRequest;
use clusterluck::netkernel::host::catch_panic;
use clusterluck::netkernel::{Net, NodeId, ServerName};
use clusterluck::service::{Exporter, RunError};
use clusterluck::table::Json;
use clusterluck::{Client, Cluster};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;

use crate::calls::{Failure, Message, Outcome, Place, Sender};
use crate::errors::{DeployRefused, Error};
use crate::host::{self, Host};
use crate::serving::{Object, Queue, Served, Turn, Work};
use crate::tables::Table;
use crate::{changes, durable, keyed, logs, rows};

/// A client or a node.
#[pyclass(frozen, module = "clusterluck._native")]
pub(crate) struct Peer {
    /// Its id in the cluster.
    #[pyo3(get)]
    id: String,
    /// A node's advertised address.
    #[pyo3(get)]
    address: String,
    /// `None` only during the drop.
    shared: Option<Arc<Shared>>,
}

/// The state that background work shares.
pub(crate) struct Shared {
    pub(crate) host: Host,
    pub(crate) sender: Sender,
    queue: Arc<Queue>,
    finished: Finished,
}

/// Work that an event loop waits for.
#[pyclass(frozen, module = "clusterluck._native")]
pub(crate) struct UnderWay(AbortHandle);

#[pymethods]
impl UnderWay {
    /// Cancels the work.
    fn cancel(&self) {
        self.0.abort();
    }
}

type Settings = BTreeMap<String, String>;

#[pymethods]
impl Peer {
    /// Connects a client, and waits until it knows the ring.
    #[staticmethod]
    fn connect(py: Python<'_>, seeds: Vec<String>, settings: Settings, within: f64) -> PyResult<Self> {
        let mut builder = Client::builder().within(seconds(within)?);
        builder = seeds.into_iter().fold(builder, clusterluck::client::Builder::seed);
        for (name, value) in settings {
            builder = match name.as_str() {
                "cookie_file" => builder.cookie_file(value),
                "cookie" => builder.cookie(
                    value.parse().map_err(|error| Error::new_err(format!("CLUSTERLUCK_COOKIE: {error}")))?,
                ),
                "keys_file" => builder.keys_file(value),
                "tls" => builder.tls(value),
                "ring" => builder.ring(value),
                name => return Err(PyValueError::new_err(format!("a client has no setting `{name}`"))),
            };
        }
        Self::start_on(py, 1, async { Ok(Sender::Client(builder.connect().await.map_err(failed)?)) })
    }

    /// Connects a client from the environment variables of a worker.
    #[staticmethod]
    fn connect_from(py: Python<'_>, variables: Vec<(OsString, OsString)>, within: f64) -> PyResult<Self> {
        let builder = clusterluck::client::Builder::from_vars(variables).map_err(failed)?;
        let builder = builder.within(seconds(within)?);
        Self::start_on(py, 1, async { Ok(Sender::Client(builder.connect().await.map_err(failed)?)) })
    }

    /// Starts a node. `within`: how long it may take to meet another, if that is to be waited for. `store`: the founder, shards
    /// and replication factor of the durable store, if the node opens it.
    #[staticmethod]
    fn start(
        py: Python<'_>,
        id: String,
        meet: Vec<String>,
        weight: Option<u32>,
        settings: Settings,
        store: Option<(String, u16, u8)>,
        within: Option<f64>,
    ) -> PyResult<Self> {
        let mut builder = meet.into_iter().fold(Cluster::builder(id), clusterluck::Builder::meet);
        if let Some(weight) = weight {
            builder = builder.weight(weight);
        }
        for (name, value) in settings {
            builder = match name.as_str() {
                "cookie_file" => builder.cookie_file(value),
                "listen" => builder.listen(value),
                "advertise" => builder.advertise(value),
                "tls" => builder.tls(value),
                "ring" => builder.ring(value),
                "zone" => builder.zone(value),
                "data_dir" => builder.data_dir(value),
                "archive" => builder.archive(
                    value.parse::<Archive>().map_err(|error| PyValueError::new_err(error.to_string()))?,
                ),
                "in_memory" => builder.in_memory(),
                "hold_store_version" => builder.hold_store_version(value == "true"),
                name => return Err(PyValueError::new_err(format!("a node has no setting `{name}`"))),
            };
        }
        Self::start_node(py, builder, store, within)
    }

    /// Starts a node from the environment variables of `clusterluck start`.
    #[staticmethod]
    fn start_from(
        py: Python<'_>,
        variables: Vec<(OsString, OsString)>,
        within: Option<f64>,
    ) -> PyResult<Self> {
        Self::start_node(py, clusterluck::Builder::from_vars(variables).map_err(failed)?, None, within)
    }

    /// The grace period in seconds, if the environment has set one.
    fn grace(&self) -> PyResult<Option<f64>> {
        Ok(self.node()?.1.run_settings().0.map(|grace| grace.as_secs_f64()))
    }

    /// Serves metrics and probes until the node is closed, if the environment has set an address for them.
    fn export(&self, py: Python<'_>) -> PyResult<()> {
        let (shared, cluster) = self.node()?;
        let (_, _, Some(address)) = cluster.run_settings() else { return Ok(()) };
        let unusable = |error| Error::new_err(format!("cannot serve metrics at {address}: {error}"));
        let mut exporter = shared.host.wait(py, Exporter::bind(&address))?.map_err(unusable)?;
        shared.host.spawn(async move { exporter.serve(&cluster).await }).map(drop)
    }

    /// The members by id, each with its address.
    fn members(&self) -> PyResult<Vec<(String, String)>> {
        let ring = self.shared()?.sender.ring();
        Ok(ring.nodes().map(|node| (node.id.to_string(), node.address.to_string())).collect())
    }

    fn owners(&self, key: &[u8], count: usize) -> PyResult<Vec<String>> {
        let ring = self.shared()?.sender.ring();
        Ok(ring.replicas(key, count).map(|node| node.id.to_string()).collect())
    }

    /// Sends a message, and waits for the reply.
    fn call(
        &self,
        py: Python<'_>,
        to: To,
        message: (String, String),
        is_cast: bool,
        timeout: f64,
    ) -> PyResult<String> {
        let (shared, message) = (self.shared()?, self::message(to, message, is_cast, timeout)?);
        Ok(shared.host.wait(py, shared.sender.clone().send(message))??)
    }

    /// Sends a message. Its reply is among those that have [`finished`](Self::finished).
    fn begin(
        &self,
        number: u64,
        to: To,
        message: (String, String),
        is_cast: bool,
        timeout: f64,
    ) -> PyResult<UnderWay> {
        let (shared, message) = (self.shared()?, self::message(to, message, is_cast, timeout)?);
        shared.begin(number, shared.sender.clone().send(message))
    }

    /// A file descriptor that becomes readable when work has finished.
    #[getter]
    fn bell(&self) -> PyResult<i32> {
        Ok(self.shared()?.finished.heard.as_raw_fd())
    }

    /// The results since the last call.
    fn finished(&self, py: Python<'_>) -> PyResult<Vec<Told>> {
        let finished = self.shared()?.finished.take();
        let told = finished.into_iter().map(|(number, outcome)| match outcome {
            Ok(reply) => (number, Some(reply), None),
            Err(failure) => (number, None, Some(PyErr::from(failure).into_value(py).into_any())),
        });
        Ok(told.collect())
    }

    /// A number for an object that is to handle messages.
    fn number(&self) -> PyResult<u64> {
        Ok(self.shared()?.queue.number())
    }

    /// Starts a gen_server, whose messages are for the object of that number, and adds it to groups.
    fn serve(&self, py: Python<'_>, name: String, number: u64, groups: Vec<String>) -> PyResult<()> {
        let (shared, cluster) = self.node()?;
        let server = Served(Object::new(&shared.queue, number));
        // Before the start, so that a malformed name leaves no server behind.
        groups.iter().try_for_each(|group| ServerName::new(group).map(drop)).map_err(failed)?;
        shared.host.wait(py, async move {
            let server = cluster.spawn(&name, server).await.map_err(failed)?;
            groups.iter().try_for_each(|group| cluster.groups().join(group, &server)).map_err(failed)
        })?
    }

    /// Runs a kind of keyed servers.
    fn serve_keyed(&self, py: Python<'_>, kind: &str, merges: bool) -> PyResult<()> {
        let (shared, cluster) = self.node()?;
        let how = keyed::kind(&shared.queue, cluster.servers(), kind, merges);
        shared.host.wait(py, async { cluster.spawn_keyed(kind, how).map(drop) })?.map_err(failed)
    }

    /// Runs a kind of durable servers. It opens the store if that is not open yet.
    fn serve_durable(
        &self,
        py: Python<'_>,
        kind: &str,
        settings: durable::Settings,
        feeds: Vec<changes::Settings>,
    ) -> PyResult<()> {
        let (shared, cluster) = self.node()?;
        let how = durable::kind(&shared.queue, cluster.durable_store(), kind, settings)?;
        let feeds = feeds.iter().map(|feed| changes::Declaration::new(&shared.queue, kind, feed));
        let feeds = feeds.collect::<PyResult<Vec<_>>>()?;
        shared.host.wait(py, async {
            let store = cluster.open_store(None, |same| same).await.map_err(failed)?;
            // A turn that runs before its feed is declared would turn the feed off.
            for feed in feeds {
                feed.declare(&store, kind).map_err(failed)?;
            }
            cluster.durable_service().declare(kind, how).map_err(failed)
        })?
    }

    /// Declares that a kind or a field is gone on purpose.
    fn retire(&self, py: Python<'_>, name: &str) -> PyResult<()> {
        let (shared, cluster) = self.node()?;
        shared.host.wait(py, async { cluster.durable_service().retire(name) })
    }

    /// A node that is alone waits until the store has judged its kinds. `is_complete`: it has declared all of them.
    fn confirm(&self, py: Python<'_>, is_complete: bool) -> PyResult<()> {
        let (shared, cluster) = self.node()?;
        shared.host.wait(py, async { cluster.durable_service().confirm(is_complete).await })?.map_err(refused)
    }

    /// The declared kinds of durable servers, without those that were refused.
    fn durable_kinds(&self) -> PyResult<Vec<String>> {
        Ok(self.node()?.1.durable_service().kinds())
    }

    /// Declares a stream of events. It opens the store if that is not open yet.
    fn declare_stream(&self, py: Python<'_>, name: &str, limit: u64) -> PyResult<()> {
        let (shared, cluster) = self.node()?;
        shared.host.wait(py, async {
            cluster.open_store(None, |same| same).await.map_err(failed)?;
            cluster
                .durable_service()
                .declare_stream(name, Stream::<Value>::new().limit(limit))
                .map_err(failed)
        })?
    }

    /// Runs an operation on a collection of a turn.
    fn rows(&self, py: Python<'_>, work: &Work, request: String) -> PyResult<String> {
        self.shared()?.host.wait(py, rows::ask(work.rows.as_ref(), request))?
    }

    /// Opens a table of values in JSON.
    fn table(slf: &Bound<'_, Self>, name: &str, copies: usize) -> PyResult<Table> {
        let (shared, cluster) = slf.get().node()?;
        let opening = async { cluster.table::<Json>(name).copies(copies).open().await };
        let table = shared.host.wait(slf.py(), opening)?.map_err(failed)?;
        Ok(Table::new(slf.clone().unbind(), table))
    }

    fn meet(&self, py: Python<'_>, address: &str) -> PyResult<()> {
        let (shared, cluster) = self.node()?;
        shared.host.wait(py, async { cluster.meet(address).await.map(drop) })?.map_err(failed)
    }

    fn leave(&self, py: Python<'_>) -> PyResult<()> {
        let (shared, cluster) = self.node()?;
        shared.host.wait(py, async { cluster.leave(false).await.map(drop) })?.map_err(failed)
    }

    /// The next inbox for a thread of Python's, and how many other threads wait for one.
    fn work(&self, py: Python<'_>) -> PyResult<Option<(Turn, usize)>> {
        let shared = self.shared()?;
        shared.host.wait_aside(py, shared.queue.next())
    }

    /// The objects whose servers have exited.
    fn ended(&self) -> PyResult<Vec<u64>> {
        Ok(std::mem::take(&mut *self.shared()?.queue.ended()))
    }

    /// Closes it gracefully. Every later operation raises an exception.
    ///
    /// `is_exit`: a signal has asked the process to stop, so a node leaves the ring if the environment says so.
    #[pyo3(signature = (within, is_exit = false))]
    fn close(&self, py: Python<'_>, within: f64, is_exit: bool) -> PyResult<()> {
        let (shared, within) = (self.any_shared(), seconds(within)?);
        if shared.host.is_of_parent() {
            return Ok(());
        }
        let (sender, queue) = (shared.sender.clone(), Arc::clone(&shared.queue));
        let (not_left, mut error) = oneshot::channel();
        shared.host.close(py, async move {
            match sender {
                Sender::Client(client) => drop(client.shutdown(within).await),
                Sender::Node(cluster) if is_exit && cluster.run_settings().1 => {
                    if let (Err(error), _) = cluster.leave_and_shutdown(within).await {
                        drop(not_left.send(RunError::NotLeft(error)));
                    }
                }
                Sender::Node(cluster) => drop(cluster.shutdown(within).await),
            }
            queue.close();
        });
        error.try_recv().map_or(Ok(()), |error| Err(failed(error)))
    }
}

impl Peer {
    fn start_node(
        py: Python<'_>,
        builder: clusterluck::Builder,
        store: Option<(String, u16, u8)>,
        within: Option<f64>,
    ) -> PyResult<Self> {
        let within = within.map(seconds).transpose()?;
        let builder = builder.defer_readiness();
        Self::start_on(py, 2, async move {
            let cluster = match within {
                Some(within) => builder.start_joined(within).await,
                None => builder.start().await,
            };
            let cluster = cluster.map_err(failed)?;
            if let Some((founder, shards, copies)) = store
                && let Err(error) = cluster
                    .open_store(Some(founder.as_ref()), |store| store.shards(shards).copies(copies))
                    .await
            {
                cluster.shutdown(Duration::ZERO).await;
                return Err(failed(error));
            }
            cluster.set_starting(false);
            Ok(Sender::Node(cluster))
        })
    }

    fn start_on(
        py: Python<'_>,
        threads: usize,
        start: impl Future<Output = PyResult<Sender>> + Send,
    ) -> PyResult<Self> {
        let (host, finished) = (Host::new(threads)?, Finished::new()?);
        let sender = host.wait(py, start)??;
        let queue = Queue::new();
        if let Sender::Node(_) = &sender {
            logs::take(&queue);
        }
        let local = sender.kernel().local();
        let shared = Arc::new(Shared { host, sender, queue, finished });
        Ok(Self { id: local.id.to_string(), address: local.address.to_string(), shared: Some(shared) })
    }

    /// Raises an exception in the child of a fork.
    pub(crate) fn shared(&self) -> PyResult<&Arc<Shared>> {
        let shared = self.any_shared();
        if shared.host.is_of_parent() { Err(host::of_parent()) } else { Ok(shared) }
    }

    fn any_shared(&self) -> &Arc<Shared> {
        self.shared.as_ref().expect("it is taken only as it is dropped")
    }

    fn node(&self) -> PyResult<(&Arc<Shared>, Cluster)> {
        let shared = self.shared()?;
        match &shared.sender {
            Sender::Node(cluster) => Ok((shared, cluster.clone())),
            Sender::Client(_) => Err(Error::new_err("a client has no servers: start a node")),
        }
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        let shared = self.shared.take();
        if shared.as_ref().is_some_and(|shared| shared.host.is_of_parent()) {
            // Its threads do not exist here, and their locks stay locked.
            std::mem::forget(shared);
        }
    }
}

impl Shared {
    /// Has [`Peer::work`] return the lines of the log, as it does for a node.
    pub(crate) fn forward_log(&self) {
        logs::take(&self.queue);
    }

    pub(crate) fn begin(
        self: &Arc<Self>,
        number: u64,
        work: impl Future<Output = Outcome> + Send + 'static,
    ) -> PyResult<UnderWay> {
        let shared = Arc::clone(self);
        let work = async move {
            let outcome = catch_panic("a call", Box::pin(work)).await;
            shared.finished.put(number, outcome.unwrap_or_else(|| Err(Failure::panicked())));
        };
        Ok(UnderWay(self.host.spawn(work)?))
    }
}

/// A result for an event loop: its number, and a reply in JSON or an exception.
type Told = (u64, Option<String>, Option<Py<PyAny>>);

/// The completed work of an event loop, which is notified by a byte. Each call that it has begun adds one entry.
struct Finished {
    outcomes: Mutex<Vec<(u64, Outcome)>>,
    rings: UnixStream,
    heard: UnixStream,
}

impl Finished {
    fn new() -> PyResult<Self> {
        let (rings, heard) = UnixStream::pair()?;
        rings.set_nonblocking(true)?;
        heard.set_nonblocking(true)?;
        Ok(Self { outcomes: Mutex::default(), rings, heard })
    }

    fn put(&self, number: u64, outcome: Outcome) {
        let mut outcomes = self.outcomes.lock().unwrap_or_else(PoisonError::into_inner);
        outcomes.push((number, outcome));
        if outcomes.len() == 1 {
            // If the buffer is full, an unread byte already signals the loop.
            let _rung = (&self.rings).write(&[1]);
        }
    }

    fn take(&self) -> Vec<(u64, Outcome)> {
        // First, so that a later result signals again.
        let _silent = (&self.heard).read(&mut [0; 64]);
        std::mem::take(&mut *self.outcomes.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// A gen_server: its name, and `node`, `holder` or `keyed` with the node's id or the key.
type To = (String, String, Vec<u8>);

fn message(
    (server, how, at): To,
    (tag, text): (String, String),
    is_cast: bool,
    timeout: f64,
) -> PyResult<Message> {
    let text_of = |at| String::from_utf8(at).map_err(|_| PyValueError::new_err("expected a string"));
    let place = match how.as_str() {
        "node" => {
            Place::Node(NodeId::new(text_of(at)?).map_err(|error| PyValueError::new_err(error.to_string()))?)
        }
        "holder" => Place::Holder(at),
        _ => Place::Keyed(text_of(at)?),
    };
    let request = JsonRequest { tag, version: None, text };
    Ok(Message { server, place, request, is_cast, within: seconds(timeout)? })
}

pub(crate) fn seconds(seconds: f64) -> PyResult<Duration> {
    Duration::try_from_secs_f64(seconds)
        .map_err(|error| PyValueError::new_err(format!("{seconds} s: {error}")))
}

fn refused(error: OpenError) -> PyErr {
    match error {
        OpenError::Refused { .. } => DeployRefused::new_err(error.to_string()),
        error => failed(error),
    }
}

/// The error with all its causes.
fn failed(error: impl std::error::Error) -> PyErr {
    let mut reason = error.to_string();
    let mut source = error.source();
    while let Some(error) = source {
        let said = error.to_string();
        if !reason.contains(&said) {
            reason = format!("{reason}: {said}");
        }
        source = error.source();
    }
    Error::new_err(reason)
}
