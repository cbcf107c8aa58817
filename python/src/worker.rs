//! A worker whose tasks are written in Python. Its heartbeats and its reaction to signals need no thread of Python's.

use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use clusterluck::durable::Value;
use clusterluck::worker::{self, Failure, Running};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use tokio::io::AsyncReadExt;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::errors::Error;
use crate::peer::{Peer, seconds};
use crate::serving::Work;
use crate::workflows::value;

/// A worker that takes tasks.
#[pyclass(frozen, module = "clusterluck._native")]
pub(crate) struct Worker {
    peer: Py<Peer>,
    running: Arc<Running>,
    begun: tokio::sync::Mutex<mpsc::Receiver<Begun>>,
}

/// An attempt on its way to Python.
struct Begun {
    attempt: worker::Attempt,
    /// The kind, the input and the trace.
    work: Work,
    outcome: oneshot::Sender<Outcome>,
}

type Outcome = Result<Value, Failure>;

#[pymethods]
impl Worker {
    /// Starts it. Each kind of tasks comes with its slots.
    #[new]
    fn new(
        py: Python<'_>,
        peer: Py<Peer>,
        kinds: Vec<(String, u32)>,
        name: Option<String>,
    ) -> PyResult<Self> {
        // Further attempts wait in their slots.
        let (python, begun) = mpsc::channel(1);
        let mut worker = worker::Worker::new();
        if let Some(name) = name {
            worker = worker.name(name);
        }
        for (kind, slots) in kinds {
            let python = python.clone();
            let task = kind.clone();
            let function = move |input, attempt| run_in_python(python.clone(), task.clone(), input, attempt);
            worker = worker.foreign(&kind, function).slots_for(&kind, slots);
        }
        let shared = peer.get().shared()?;
        shared.forward_log();
        let started = shared.host.wait(py, async { worker.start(&shared.sender.durable()) })?;
        let running = started.map_err(|error| PyValueError::new_err(error.to_string()))?;
        Ok(Self { peer, running: Arc::new(running), begun: begun.into() })
    }

    /// Waits for an attempt. It raises an exception when the client is closed.
    fn next(&self, py: Python<'_>) -> PyResult<Option<(Attempt, Work)>> {
        let next = async { self.begun.lock().await.recv().await };
        let begun = self.peer.get().shared()?.host.wait_aside(py, next)?;
        Ok(begun.map(|Begun { attempt, work, outcome }| {
            (Attempt { peer: self.peer.clone_ref(py), attempt, outcome: Mutex::new(Some(outcome)) }, work)
        }))
    }

    /// Returns how many tasks it has interrupted.
    fn drain(&self, py: Python<'_>, within: Option<f64>) -> PyResult<usize> {
        let within = within.map(seconds).transpose()?.unwrap_or(Duration::MAX);
        self.peer.get().shared()?.host.wait(py, drain(&self.running, within))
    }

    /// Like `drain`, from the first signal until the second.
    fn drain_at(&self, py: Python<'_>, signals: &Signals) -> PyResult<usize> {
        let host = &self.peer.get().shared()?.host;
        let socket = signals.reader.try_clone()?;
        let numbers = signals.numbers.clone();
        let running = Arc::clone(&self.running);
        let (sender, drained) = oneshot::channel();
        host.spawn(async move { drop(sender.send(drain_at(&running, socket, &numbers).await)) })?;
        Ok(host.wait(py, drained)?.map_err(|_| Error::new_err("the worker's client was closed"))??)
    }
}

/// The socket for `signal.set_wakeup_fd`. The interpreter writes each signal's number to it, also while a task holds the GIL.
#[pyclass(frozen, module = "clusterluck._native")]
pub(crate) struct Signals {
    /// Those that stop the worker.
    numbers: Vec<u8>,
    reader: UnixStream,
    writer: UnixStream,
}

#[pymethods]
impl Signals {
    #[new]
    fn new(numbers: Vec<u8>) -> PyResult<Self> {
        let (reader, writer) = UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        writer.set_nonblocking(true)?;
        Ok(Self { numbers, reader, writer })
    }

    fn fileno(&self) -> i32 {
        self.writer.as_raw_fd()
    }
}

/// One attempt. It keeps its slot until it has an outcome, or is dropped.
#[pyclass(frozen, module = "clusterluck._native")]
pub(crate) struct Attempt {
    peer: Py<Peer>,
    attempt: worker::Attempt,
    outcome: Mutex<Option<oneshot::Sender<Outcome>>>,
}

#[pymethods]
impl Attempt {
    #[getter]
    fn idempotency_key(&self) -> &str {
        self.attempt.idempotency_key()
    }

    #[getter]
    fn number(&self) -> u32 {
        self.attempt.number()
    }

    #[getter]
    fn run(&self) -> &str {
        self.attempt.run()
    }

    #[getter]
    fn operation(&self) -> &str {
        self.attempt.operation()
    }

    #[getter]
    fn tenant(&self) -> &str {
        self.attempt.tenant()
    }

    #[getter]
    fn timeout(&self) -> f64 {
        self.attempt.timeout().as_secs_f64()
    }

    /// As JSON.
    fn checkpoint(&self) -> PyResult<Option<String>> {
        let value = self
            .attempt
            .checkpoint::<Value>()
            .map_err(|failure| PyValueError::new_err(failure.to_string()))?;
        Ok(value.map(|value| format!("{value:#}")))
    }

    /// Why it must stop, if it must.
    fn stop_reason(&self) -> PyResult<Option<String>> {
        // A forked child would never learn of a stop.
        self.peer.get().shared()?;
        Ok(self.attempt.check().err().map(|failure| failure.message().to_owned()))
    }

    /// Returns why the value was rejected, if it was.
    fn emit(&self, py: Python<'_>, json: &str) -> PyResult<Option<String>> {
        let value = value(json)?;
        let emitted = self.peer.get().shared()?.host.wait_aside(py, self.attempt.emit(&value))?;
        Ok(emitted.err().map(|failure| failure.message().to_owned()))
    }

    fn succeed(&self, json: &str) -> PyResult<()> {
        self.end(Ok(value(json)?));
        Ok(())
    }

    /// `sort` is `transient`, `permanent` or `refused`.
    fn fail(&self, message: &str, sort: &str, retry_after: Option<f64>) -> PyResult<()> {
        self.end(Err(match (sort, retry_after) {
            ("permanent", _) => Failure::permanent(message),
            ("refused", _) => Failure::refused(message),
            (_, Some(delay)) => Failure::new(message).retry_after(seconds(delay)?),
            (_, None) => Failure::new(message),
        }));
        Ok(())
    }
}

impl Attempt {
    fn end(&self, outcome: Outcome) {
        if let Some(sender) = self.outcome.lock().unwrap_or_else(PoisonError::into_inner).take() {
            let _the_worker_may_have_stopped = sender.send(outcome);
        }
    }
}

async fn run_in_python(
    python: mpsc::Sender<Begun>,
    kind: String,
    input: Value,
    attempt: worker::Attempt,
) -> Outcome {
    let (outcome, ended) = oneshot::channel();
    let work = Work::new("task", 0, kind, Some(format!("{input:#}")));
    // If that fails, `outcome` is dropped.
    drop(python.send(Begun { attempt, work, outcome }).await);
    ended.await.unwrap_or_else(|_| Err(Failure::new("its Python thread has ended without an outcome")))
}

async fn drain(running: &Running, within: Duration) -> usize {
    running.drain(within).await.err().map_or(0, |unfinished| unfinished.tasks)
}

async fn drain_at(running: &Running, socket: UnixStream, numbers: &[u8]) -> std::io::Result<usize> {
    let mut socket = tokio::net::UnixStream::from_std(socket)?;
    while !numbers.contains(&socket.read_u8().await?) {}
    let first = Instant::now();
    tracing::info!("draining; a second signal interrupts the running tasks");
    let mut drained = std::pin::pin!(drain(running, Duration::MAX));
    loop {
        let number = tokio::select! {
            interrupted = &mut drained => return Ok(interrupted),
            number = socket.read_u8() => number?,
        };
        if numbers.contains(&number) && first.elapsed() >= SAME_SIGNAL_WITHIN {
            return Ok(drain(running, Duration::ZERO).await);
        }
    }
}

/// A terminal and a wrapper process often both send a signal.
const SAME_SIGNAL_WITHIN: Duration = Duration::from_millis(300);
