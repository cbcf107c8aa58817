//! gen_servers whose handlers are written in Python.
//!
//! A server forwards its messages to the inbox of its Python object. A Python thread takes the whole inbox, and handles and
//! answers each message in turn. Many waiting callers therefore need no wake-up each.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use clusterluck::durable::seams::hosting::InTurn;
use clusterluck::genserver::trace;
use clusterluck::genserver::{
    Callers, Cx, Exit, GenServer, HandleCall, HandleCast, JsonFailure, JsonRequest, Outcome, ReplyTo, Routes,
};
use clusterluck::netkernel::trace::Trace;
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use tokio::sync::{Notify, Semaphore, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use crate::{host, rows};

/// An answer in JSON.
pub(crate) type Answer = Result<String, JsonFailure>;

/// A job for Python.
#[pyclass(frozen, module = "clusterluck._native")]
pub(crate) struct Work {
    /// `call`, `cast`, `begin`, `save`, `rest`, `merge`, `turn`, `rewrite`, `check`, `consume`, `task` or `log`.
    #[pyo3(get)]
    verb: &'static str,
    /// The number of the Python object that it is for, or the level of what is logged.
    #[pyo3(get)]
    server: u64,
    /// The message's tag, or the kind of keyed or durable servers.
    #[pyo3(get)]
    name: String,
    /// The key of a server that begins.
    #[pyo3(get)]
    pub(crate) key: String,
    /// In JSON: the message, the state to begin from, two states to merge, or the input of a turn or a consumer. Or a line for the log.
    #[pyo3(get)]
    text: Option<String>,
    asker: Mutex<Option<Asker>>,
    trace: Trace,
    /// The servers that wait for a turn, its own included.
    pub(crate) callers: Callers,
    /// Set for a durable handler.
    pub(crate) turn: Option<InTurn>,
    /// The way to a turn's collections.
    pub(crate) rows: Option<mpsc::Sender<rows::Request>>,
    /// Notified when a thread begins work that has a time limit.
    begins: Option<Arc<Notify>>,
}

/// The context variable of `_context.py`.
static CURRENT: PyOnceLock<Py<PyAny>> = PyOnceLock::new();

/// Prepares [`trace_here`], [`callers_here`] and [`turn_here`].
pub(crate) fn import_context(py: Python<'_>) -> PyResult<()> {
    CURRENT.import(py, "clusterluck._context", "work").map(drop)
}

/// The trace of the messages that this thread or task of Python sends.
pub(crate) fn trace_here() -> Trace {
    read_current(|work| work.trace.clone()).unwrap_or(Trace::NONE)
}

/// The servers that wait for the calls that this thread or task of Python makes.
pub(crate) fn callers_here() -> Callers {
    // A task may outlive the handler that has started it.
    read_current(|work| work.is_awaited().then(|| work.callers.clone())).flatten().unwrap_or_default()
}

/// The durable turn that waits for the requests that this thread or task of Python makes.
pub(crate) fn turn_here() -> Option<InTurn> {
    read_current(|work| work.turn.filter(|_| work.is_awaited())).flatten()
}

/// Reads the work of the running handler. Only a thread that holds the interpreter's lock may call it.
fn read_current<T>(read: impl FnOnce(&Work) -> T) -> Option<T> {
    Python::attach(|py| {
        let current = CURRENT.get(py)?.bind(py).call_method0(intern!(py, "get")).ok()?;
        current.cast::<Work>().ok().map(|work| read(work.get()))
    })
}

/// The caller that waits for the answer.
enum Asker {
    Caller(ReplyTo<Answer>),
    Server(oneshot::Sender<Answer>),
}

#[pymethods]
impl Work {
    /// Starts its time limit.
    fn begun(&self) {
        if let Some(begins) = &self.begins {
            begins.notify_one();
        }
    }

    /// Whether its server has stopped waiting for it, so that its result will be discarded.
    #[getter]
    fn is_abandoned(&self) -> bool {
        let asker = self.asker.lock().unwrap_or_else(PoisonError::into_inner);
        matches!(&*asker, Some(Asker::Server(server)) if server.is_closed())
    }

    fn done(&self, text: String) {
        self.answer(Ok(text));
    }

    /// The handler raised an exception.
    fn failed(&self, reason: String) {
        self.answer(Err(JsonFailure::Failed { reason }));
    }

    /// The message was not executed.
    fn refused(&self, reason: String) {
        self.answer(Err(JsonFailure::Refused { reason }));
    }

    /// The message was executed, but its reply cannot be encoded.
    fn unwritable(&self, reason: String) {
        self.answer(Err(JsonFailure::Reply { reason }));
    }
}

impl Work {
    pub(crate) fn new(verb: &'static str, server: u64, name: String, text: Option<String>) -> Self {
        let (key, asker) = (String::new(), Mutex::default());
        Self {
            verb,
            server,
            name,
            key,
            text,
            asker,
            trace: trace::capture(),
            callers: Callers::default(),
            turn: None,
            rows: None,
            begins: None,
        }
    }

    /// Whether a server still waits for its answer.
    fn is_awaited(&self) -> bool {
        let asker = self.asker.lock().unwrap_or_else(PoisonError::into_inner);
        matches!(&*asker, Some(Asker::Server(server)) if !server.is_closed())
    }

    fn asked_by(self, asker: Asker) -> Self {
        Self { asker: Mutex::new(Some(asker)), ..self }
    }

    fn answer(&self, answer: Answer) {
        match self.asker.lock().unwrap_or_else(PoisonError::into_inner).take() {
            Some(Asker::Caller(reply)) => drop(reply.send(answer)),
            // It may have ended meanwhile.
            Some(Asker::Server(server)) => drop(server.send(answer)),
            None => {}
        }
    }

    /// Whether it was cancelled before it began.
    fn is_in_vain(&self) -> bool {
        match &*self.asker.lock().unwrap_or_else(PoisonError::into_inner) {
            Some(Asker::Caller(reply)) => reply.is_cancelled(),
            Some(Asker::Server(server)) => server.is_closed(),
            None => false,
        }
    }
}

/// The queued work of one Python object.
pub(crate) struct Inbox {
    waiting: Mutex<Waiting>,
    room: Semaphore,
}

#[derive(Default)]
struct Waiting {
    works: Vec<Work>,
    /// A thread has it, or it is on its way to one. No other may take anything from it.
    is_taken: bool,
}

impl Inbox {
    fn new() -> Arc<Self> {
        Arc::new(Self { waiting: Mutex::default(), room: Semaphore::new(WAITING_MAX) })
    }

    /// Queues work. Returns whether a thread must be notified.
    fn put(&self, work: Work) -> bool {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.works.push(work);
        !std::mem::replace(&mut waiting.is_taken, true)
    }

    /// Takes all queued work. If there is none, it releases the inbox.
    fn take(&self) -> Vec<Work> {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        let works = std::mem::take(&mut waiting.works);
        waiting.is_taken = !works.is_empty();
        drop(waiting);
        self.room.add_permits(works.len());
        works
    }
}

/// One inbox, for the thread that has it.
#[pyclass(frozen, module = "clusterluck._native")]
pub(crate) struct Turn {
    inbox: Arc<Inbox>,
    queue: Arc<Queue>,
    has_begun: AtomicBool,
}

#[pymethods]
impl Turn {
    /// Takes the queued work. If there is none, the turn ends, and other threads may take the inbox.
    fn take(&self) -> Vec<Work> {
        let others_wait = self.queue.sender.capacity() < QUEUED_MAX;
        if self.has_begun.swap(true, Ordering::Relaxed)
            && others_wait
            && self.queue.sender.try_send(Arc::clone(&self.inbox)).is_ok()
        {
            return Vec::new();
        }
        loop {
            let mut works = self.inbox.take();
            let count = works.len();
            works.retain(|work| !work.is_in_vain());
            if count == 0 || !works.is_empty() {
                return works;
            }
        }
    }
}

/// The inboxes that wait for Python's threads.
pub(crate) struct Queue {
    sender: mpsc::Sender<Arc<Inbox>>,
    receiver: tokio::sync::Mutex<mpsc::Receiver<Arc<Inbox>>>,
    closed: CancellationToken,
    forks: u64,
    idle: AtomicUsize,
    numbers: AtomicU64,
    ended: Mutex<Vec<u64>>,
}

impl Queue {
    pub(crate) fn new() -> Arc<Self> {
        let (sender, receiver) = mpsc::channel(QUEUED_MAX);
        Arc::new(Self {
            sender,
            receiver: tokio::sync::Mutex::new(receiver),
            closed: CancellationToken::new(),
            forks: host::forks(),
            idle: AtomicUsize::new(0),
            numbers: AtomicU64::new(1),
            ended: Mutex::default(),
        })
    }

    /// Queues a log line. Work has priority, so the line is dropped under load.
    pub(crate) fn log(&self, level: u64, line: String) {
        if self.sender.capacity() > QUEUED_MAX / 2 {
            let inbox = Inbox::new();
            inbox.put(Work::new("log", level, String::new(), Some(line)));
            let _closed = self.sender.try_send(inbox);
        }
    }

    /// Whether there are threads to take anything: after a fork they are not in the child.
    pub(crate) fn is_open(&self) -> bool {
        self.forks == host::forks() && !self.closed.is_cancelled()
    }

    /// Closes the queue, and releases all waiting threads.
    pub(crate) fn close(&self) {
        self.closed.cancel();
    }

    /// A number for a new object of Python's.
    pub(crate) fn number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    /// Runs a job in Python that belongs to no object. Its time limit starts when a thread begins it, so that a busy node
    /// fails no healthy job.
    pub(crate) async fn ask(&self, work: Work, limit: Duration) -> Answer {
        let (inbox, begins) = (Inbox::new(), Arc::new(Notify::new()));
        let work = Work { begins: Some(Arc::clone(&begins)), ..work };
        let late = async {
            if tokio::time::timeout(BEGINS_WITHIN, begins.notified()).await.is_err() {
                return format!("no handler thread was free for {BEGINS_WITHIN:?}");
            }
            tokio::time::sleep(limit).await;
            format!("the handler exceeded its time limit of {limit:?}")
        };
        tokio::select! {
            biased;
            answer = self.ask_in(&inbox, work) => answer,
            reason = late => Err(JsonFailure::Failed { reason }),
        }
    }

    /// Cancel safe, unlike `put`: it queues the work only when it can also notify a thread.
    async fn ask_in(&self, inbox: &Arc<Inbox>, work: Work) -> Answer {
        let (answer, answered) = oneshot::channel();
        let asked = async {
            let room = inbox.room.acquire().await.expect("it is never closed");
            let place = self.sender.reserve().await.ok()?;
            room.forget();
            if inbox.put(work.asked_by(Asker::Server(answer))) {
                place.send(Arc::clone(inbox));
            } else {
                drop(place);
            }
            answered.await.ok()
        };
        let closing = || JsonFailure::Failed { reason: "its node is closing".to_owned() };
        self.closed.run_until_cancelled(asked).await.flatten().ok_or_else(closing)?
    }

    /// Waits for capacity in the inbox, and notifies a thread. Once the node is closed, dropping the work fails its caller.
    async fn put(&self, inbox: &Arc<Inbox>, work: Work) {
        inbox.room.acquire().await.expect("it is never closed").forget();
        if inbox.put(work) {
            drop(self.sender.send(Arc::clone(inbox)).await);
        }
    }

    /// The next inbox, for one thread, and how many others are free.
    pub(crate) async fn next(self: &Arc<Self>) -> Option<(Turn, usize)> {
        struct Idle<'a>(&'a AtomicUsize);
        impl Drop for Idle<'_> {
            fn drop(&mut self) {
                self.0.fetch_sub(1, Ordering::Relaxed);
            }
        }
        self.idle.fetch_add(1, Ordering::Relaxed);
        let idle = Idle(&self.idle);
        let inbox = self.receiver.lock().await.recv().await?;
        drop(idle);
        let turn = Turn { inbox, queue: Arc::clone(self), has_begun: AtomicBool::new(false) };
        Some((turn, self.idle.load(Ordering::Relaxed)))
    }

    /// The objects that Python may forget.
    pub(crate) fn ended(&self) -> MutexGuard<'_, Vec<u64>> {
        self.ended.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A Python object that handles messages.
pub(crate) struct Object {
    queue: Arc<Queue>,
    inbox: Arc<Inbox>,
    number: u64,
}

impl Object {
    pub(crate) fn new(queue: &Arc<Queue>, number: u64) -> Self {
        Self { queue: Arc::clone(queue), inbox: Inbox::new(), number }
    }

    /// Passes on a message whose caller Python answers.
    pub(crate) async fn call(&self, JsonRequest { tag, text, .. }: JsonRequest, reply: ReplyTo<Answer>) {
        let work = Work::new("call", self.number, tag, Some(text));
        self.queue.put(&self.inbox, work.asked_by(Asker::Caller(reply))).await;
    }

    pub(crate) async fn cast(&self, JsonRequest { tag, text, .. }: JsonRequest) {
        self.queue.put(&self.inbox, Work::new("cast", self.number, tag, Some(text))).await;
    }

    /// Runs a job on the object after its queued work: `begin`, `save` or `rest`.
    pub(crate) async fn ask(
        &self,
        verb: &'static str,
        kind: &str,
        key: &str,
        text: Option<String>,
    ) -> Answer {
        let mut work = Work::new(verb, self.number, kind.to_owned(), text);
        work.key = key.to_owned();
        self.queue.ask_in(&self.inbox, work).await
    }
}

impl Drop for Object {
    fn drop(&mut self) {
        self.queue.ended().push(self.number);
    }
}

/// A named gen_server.
pub(crate) struct Served(pub(crate) Object);

impl GenServer for Served {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<JsonRequest>().cast::<JsonRequest>();
    }

    /// Its accepted messages are handled first.
    async fn terminate(self, _: Exit) {
        let _closing = self.0.ask("rest", "", "", None).await;
    }
}

impl HandleCall<JsonRequest> for Served {
    async fn call(&mut self, request: JsonRequest, reply: ReplyTo<Answer>, _: &mut Cx<Self>) -> Outcome {
        self.0.call(request, reply).await;
        Outcome::Continue
    }
}

impl HandleCast<JsonRequest> for Served {
    async fn cast(&mut self, request: JsonRequest, _: &mut Cx<Self>) -> Outcome {
        self.0.cast(request).await;
        Outcome::Continue
    }
}

/// How long a job may wait for a thread. It is long, because a backlog of healthy work must not fail.
pub(crate) const BEGINS_WITHIN: Duration = Duration::from_secs(30 * 60);
/// Inboxes that wait for a thread. Where there are more, their servers wait.
const QUEUED_MAX: usize = 1_024;
/// The batch size of a thread. The rest waits in the server's mailbox.
const WAITING_MAX: usize = 128;
