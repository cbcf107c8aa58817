//! A supervisor's children.

use std::fmt;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use tokio_util::task::TaskTracker;

use crate::context::Cx;
use crate::error::StartError;
use crate::exit::{Exit, Stop};
use crate::lock::Lock;
use crate::monitor::{Place, Subject, Watch};
use crate::pid::Pid;
use crate::process::{self, AnyProcess};
use crate::server::{GenServer, InitError};
use crate::spawn::Spawn;
use crate::supervisor::{Backoff, Restart, Supervisor};
use crate::system::System;

/// Specifies how a [`Supervisor`](crate::Supervisor) starts and restarts one child.
pub struct Child {
    pub(super) name: Option<String>,
    pub(super) restart: Restart,
    shutdown: Option<Duration>,
    pub(super) backoff: Option<Backoff>,
    start: Arc<Start>,
}

type Start = dyn Fn(Parent, Option<String>, Launched) -> Starting + Send + Sync;
pub(super) type Starting = Pin<Box<dyn Future<Output = Result<AnyServer, StartError>> + Send>>;

/// What a child needs of its supervisor.
struct Parent {
    pid: Pid,
    system: System,
    dependents: TaskTracker,
}

/// Holds a server from its launch until its `init` has succeeded, so that a cancelled start can wait for its exit.
pub(super) type Launched = Arc<Mutex<Option<AnyServer>>>;

impl Child {
    /// A child registered as `name`. `factory` creates its state on each start.
    pub fn new<S, F>(name: impl AsRef<str>, factory: F) -> Self
    where
        S: GenServer,
        F: Fn() -> S + Send + Sync + 'static,
    {
        let factory = Arc::new(factory);
        Self::of(Some(name.as_ref()), move |parent, name, launched| {
            let factory = Arc::clone(&factory);
            Box::pin(async move { start(parent, name, launched, factory()).await })
        })
    }

    /// A child without a name.
    pub fn unnamed<S, F>(factory: F) -> Self
    where
        S: GenServer,
        F: Fn() -> S + Send + Sync + 'static,
    {
        Self { name: None, ..Self::new("", factory) }
    }

    /// A child registered as `name`, with an asynchronous, fallible `factory`. Use it for a server that opens a connection, for
    /// example.
    pub fn with<S, F, Made>(name: impl AsRef<str>, factory: F) -> Self
    where
        S: GenServer,
        F: Fn() -> Made + Send + Sync + 'static,
        Made: Future<Output = Result<S, InitError>> + Send + 'static,
    {
        let factory = Arc::new(factory);
        Self::of(Some(name.as_ref()), move |parent, name, launched| {
            let factory = Arc::clone(&factory);
            Box::pin(async move {
                let server = factory().await.map_err(|source| StartError::Init { source })?;
                start(parent, name, launched, server).await
            })
        })
    }

    fn of(
        name: Option<&str>,
        start: impl Fn(Parent, Option<String>, Launched) -> Starting + Send + Sync + 'static,
    ) -> Self {
        let name = name.map(str::to_owned);
        Self { name, restart: Restart::default(), shutdown: None, backoff: None, start: Arc::new(start) }
    }

    /// Sets the restart policy. Default [`Restart::Permanent`].
    #[must_use]
    pub fn restart(mut self, restart: Restart) -> Self {
        self.restart = restart;
        self
    }

    /// Delays the child's restarts. By default it has its [supervisor's](crate::Supervisor::backoff) backoff, or restarts immediately.
    #[must_use]
    pub fn backoff(mut self, backoff: Backoff) -> Self {
        self.backoff = Some(backoff);
        self
    }

    /// Sets how long the child may take to stop, after which it is killed.
    ///
    /// By default it has 5 s when it is restarted or removed. When its supervisor is stopped or the system shuts down, only the
    /// deadline of that stop applies.
    #[must_use]
    pub fn shutdown(mut self, within: Duration) -> Self {
        self.shutdown = Some(within);
        self
    }

    /// `has_deadline` says that the supervisor is itself killed at a deadline, and its children with it.
    pub(super) fn stop(&self, has_deadline: bool) -> Stop {
        Stop::graceful(self.shutdown.unwrap_or(if has_deadline { Duration::MAX } else { SHUTDOWN }))
    }

    /// Starts it within the supervisor's handler.
    pub(super) fn start_now(
        &self,
        cx: &Cx<Supervisor>,
    ) -> impl Future<Output = Result<AnyServer, StartError>> + use<> {
        let launched = Launched::default();
        let starting = self.start(cx, Arc::clone(&launched));
        async move {
            let started = starting.await;
            // After a timeout, its `init` or a task may still be running.
            let unfinished = launched.locked().take();
            if let Some(server) = unfinished {
                server.stop(Stop::Now).await;
            }
            started
        }
    }

    pub(super) fn start(
        &self,
        cx: &Cx<Supervisor>,
        launched: Launched,
    ) -> impl Future<Output = Result<AnyServer, StartError>> + use<> {
        let parent = Parent {
            pid: cx.pid().clone(),
            system: cx.system().clone(),
            dependents: cx.dependents().clone(),
        };
        let mut starting = (self.start)(parent, self.name.clone(), launched);
        // A factory is the user's, and runs in the supervisor: its panic is the child's failure.
        poll_fn(move |context| {
            catch_unwind(AssertUnwindSafe(|| starting.as_mut().poll(context))).unwrap_or_else(|payload| {
                Poll::Ready(Err(StartError::Exited { exit: Exit::panicked(&*payload) }))
            })
        })
    }
}

async fn start<S: GenServer>(
    Parent { pid, system, dependents }: Parent,
    name: Option<String>,
    launched: Launched,
    server: S,
) -> Result<AnyServer, StartError> {
    let spawn = Spawn::new(system.clone(), name, server).supervised(pid, dependents);
    spawn.start(|process| *launched.locked() = Some(AnyServer { system, process })).await?;
    Ok(launched.locked().take().expect("a server is launched before it starts"))
}

/// A child's server, of any type. Dropped, it ends the server at once: a child never outlives its supervisor.
pub(super) struct AnyServer {
    system: System,
    process: Arc<dyn AnyProcess>,
}

impl AnyServer {
    pub(super) fn pid(&self) -> &Pid {
        self.process.pid()
    }

    /// Stops the server and waits for its end.
    pub(super) async fn stop(self, stop: Stop) -> Exit {
        process::stop(&self.system, &*self.process, stop).await
    }
}

impl Drop for AnyServer {
    fn drop(&mut self) {
        self.process.stop(Stop::Now);
    }
}

impl Watch for AnyServer {
    fn subject(&self) -> Subject {
        Subject(Place::Here(Arc::clone(&self.process)))
    }
}

impl crate::monitor::sealed::Sealed for AnyServer {}

/// A child of a supervisor, as [`Children`](crate::Children) lists it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChildInfo {
    /// The name it is registered under.
    pub name: Option<String>,
    /// The server that runs for it now. `None` while it waits for a restart.
    pub pid: Option<Pid>,
    /// The restart policy.
    pub restart: Restart,
    /// The number of restarts caused by its own exits.
    pub restarts: u64,
    /// Its current or latest instance, which [`StopChild`](crate::StopChild) accepts. `None` before its first start.
    pub last_pid: Option<Pid>,
    /// The rest of its [`Backoff`] delay. It is zero while the child starts or waits for an earlier sibling, and `None` while it runs.
    pub restart_in: Option<Duration>,
}

impl fmt::Debug for Child {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Child")
            .field("name", &self.name)
            .field("restart", &self.restart)
            .field("backoff", &self.backoff)
            .finish_non_exhaustive()
    }
}

/// As in Erlang.
const SHUTDOWN: Duration = Duration::from_secs(5);
