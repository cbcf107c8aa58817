//! The runtime behind a client or a node, and how Python's threads wait in it.

use std::pin::pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::Duration;

use pyo3::prelude::*;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::AbortHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::errors::CallFailed;
use crate::serving::trace_here;

/// How many forks lie between this process and the one that loaded the module.
static FORKS: AtomicU64 = AtomicU64::new(0);

pub(crate) fn forks() -> u64 {
    FORKS.load(Ordering::Relaxed)
}

/// Lets the signals that have no handler end a container's process 1.
#[pyfunction]
pub(crate) fn obey_signals() {
    clusterluck::control::first_process::obey_signals();
}

/// Records that this process is a forked child. The threads of every runtime stayed in the parent.
#[pyfunction]
pub(crate) fn forked() {
    FORKS.fetch_add(1, Ordering::Relaxed);
}

pub(crate) struct Host {
    runtime: Mutex<Option<Runtime>>,
    handle: Handle,
    tasks: TaskTracker,
    closed: CancellationToken,
    /// Python's threads that wait in here.
    waiting: AtomicUsize,
    forks: u64,
}

impl Host {
    pub(crate) fn new(threads: usize) -> PyResult<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(threads)
            .thread_name("clusterluck")
            .enable_all()
            .build()?;
        Ok(Self {
            handle: runtime.handle().clone(),
            runtime: Mutex::new(Some(runtime)),
            tasks: TaskTracker::new(),
            closed: CancellationToken::new(),
            waiting: AtomicUsize::new(0),
            forks: forks(),
        })
    }

    /// Whether it was created before this process was forked. If so, it must not be used, because its threads' locks stay
    /// locked.
    pub(crate) fn is_of_parent(&self) -> bool {
        self.forks != forks()
    }

    /// Runs work in the background, until it completes or this is closed.
    #[expect(
        clippy::disallowed_methods,
        reason = "a call reports its panic, and a dead exporter fails its probes"
    )]
    pub(crate) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) -> PyResult<AbortHandle> {
        let work = trace_here().run(work);
        Ok(self.tasks.spawn_on(work, self.handle()?).abort_handle())
    }

    /// The runtime, if it may be used.
    fn handle(&self) -> PyResult<&Handle> {
        if self.is_of_parent() {
            return Err(of_parent());
        }
        if self.closed.is_cancelled() { Err(failed("it is closed", "no")) } else { Ok(&self.handle) }
    }

    /// Waits without the GIL, and checks for signals meanwhile, so that Ctrl-C ends the wait.
    pub(crate) fn wait<T: Send>(&self, py: Python<'_>, work: impl Future<Output = T> + Send) -> PyResult<T> {
        self.wait_and_look(py, trace_here().run(work), SIGNALS_EVERY)
    }

    /// Like `wait`, in a thread that receives no signals from Python.
    pub(crate) fn wait_aside<T: Send>(
        &self,
        py: Python<'_>,
        work: impl Future<Output = T> + Send,
    ) -> PyResult<T> {
        self.wait_and_look(py, work, Duration::MAX)
    }

    /// The thread parks itself. `Handle::block_on` would need a timer of the runtime for each check, and every call would
    /// wake the runtime once more to set it.
    fn wait_and_look<T: Send>(
        &self,
        py: Python<'_>,
        work: impl Future<Output = T> + Send,
        look_every: Duration,
    ) -> PyResult<T> {
        let handle = self.handle()?;
        // Released once the thread has the GIL again, because `close` waits for that.
        let _waiting = Waiting::new(&self.waiting);
        let mut work = pin!(self.closed.run_until_cancelled(work));
        let waker = Waker::from(Arc::new(Parked(thread::current())));
        loop {
            let polled = py.detach(|| {
                let (_inside, mut context) = (handle.enter(), Context::from_waker(&waker));
                let polled = work.as_mut().poll(&mut context);
                if polled.is_ready() {
                    return polled;
                }
                thread::park_timeout(look_every);
                work.as_mut().poll(&mut context)
            });
            match polled {
                Poll::Ready(done) => return done.ok_or_else(|| failed("it was closed mid-call", "maybe")),
                Poll::Pending => py.check_signals()?,
            }
        }
    }

    /// Runs the shutdown, releases all waiting threads, and stops the runtime. A second call has no effect.
    pub(crate) fn close(&self, py: Python<'_>, shutdown: impl Future<Output = ()> + Send + 'static) {
        let Some(runtime) = self.runtime.lock().unwrap_or_else(PoisonError::into_inner).take() else {
            return;
        };
        py.detach(|| {
            let shutdown = runtime.spawn(shutdown);
            // A panic there has been reported, and leaves nothing to wait for.
            let _ended = runtime.block_on(shutdown);
            self.closed.cancel();
            // An exiting interpreter stops its threads when they take the GIL, which must not happen in here.
            for _ in 0..LEAVE_WITHIN.as_millis() {
                if self.waiting.load(Ordering::Acquire) == 0 {
                    break;
                }
                thread::sleep(Duration::from_millis(1));
            }
            runtime.shutdown_timeout(LEAVE_WITHIN);
        });
    }
}

/// A thread that waits, to be woken.
struct Parked(Thread);

impl Wake for Parked {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Counts a thread that waits.
struct Waiting<'a>(&'a AtomicUsize);

impl<'a> Waiting<'a> {
    fn new(waiting: &'a AtomicUsize) -> Self {
        waiting.fetch_add(1, Ordering::AcqRel);
        Self(waiting)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

pub(crate) fn of_parent() -> PyErr {
    failed(
        "it belongs to the parent process: after a fork, use a `Client`, and create its iterators again",
        "no",
    )
}

/// Raised as a failed call, because most operations of a client are calls.
fn failed(reason: &'static str, executed: &'static str) -> PyErr {
    CallFailed::new_err((reason, executed))
}

/// Imperceptible to a user, and ten checks a second cost nothing.
const SIGNALS_EVERY: Duration = Duration::from_millis(100);
/// Released threads need the GIL, which another thread may hold for a while.
const LEAVE_WITHIN: Duration = Duration::from_secs(1);
