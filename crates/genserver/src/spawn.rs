//! Starting a server.

use std::fmt;
use std::future::IntoFuture;
use std::pin::Pin;
use std::sync::Arc;

use netcore::ServerName;
use netcore::statistics::Subject;
use tokio::sync::oneshot;
use tokio_util::task::TaskTracker;

use crate::address::LocalAddr;
use crate::error::StartError;
use crate::exit::{Ended, Exit};
use crate::pid::Pid;
use crate::process::{self, AnyProcess, Options, Process, Role, Then};
use crate::resources::Resources;
use crate::runloop::{self, Started};
use crate::scope;
use crate::server::GenServer;
use crate::system::{DIRECT, GRACE, System};
use crate::taken::Urgency;
use crate::trace::Traced;

/// A server to be started, from [`System::spawn`]. Await it.
#[must_use = "nothing is started unless it is awaited"]
pub struct Spawn<S: GenServer> {
    system: System,
    name: Option<String>,
    server: S,
    options: Options,
    then: Option<Then<S>>,
    role: Option<Role>,
    resources: Resources,
    subject: Option<Arc<Subject>>,
    /// The dependents of its supervisor.
    siblings: Option<TaskTracker>,
}

impl<S: GenServer> Spawn<S> {
    pub(crate) fn new(system: System, name: Option<String>, server: S) -> Self {
        let mailbox_messages = system.config().mailbox_messages;
        let options = Options { mailbox_messages, supervisor: None, listed: true };
        Self {
            system,
            name,
            server,
            options,
            then: None,
            role: None,
            resources: Resources::default(),
            subject: None,
            siblings: None,
        }
    }

    /// Sets the mailbox capacity in messages, overriding the [`Config`](crate::Config). Zero counts as one.
    pub fn mailbox(mut self, messages: usize) -> Self {
        self.options.mailbox_messages = messages.max(1);
        self
    }

    /// Gives the server the values that [`Cx::resource`](crate::Cx::resource) returns.
    pub fn resources(mut self, resources: Resources) -> Self {
        self.resources = resources;
        self
    }

    /// Omits the server from [`System::servers`]. This is for higher layers that run very many servers, and report them separately.
    pub fn unlisted(mut self) -> Self {
        self.options.listed = false;
        self
    }

    /// Sets the name that log lines use instead of the pid, such as the key of an unnamed server.
    pub fn logged_as(mut self, role: impl fmt::Display + Send + Sync + 'static) -> Self {
        self.role = Some(Box::new(role));
        self
    }

    /// Counts its calls with those of a kind of servers, in [`System::statistics`]. Its [role](Self::logged_as) is `kind/key`.
    pub fn counted_as(mut self, layer: &'static str, kind: &str) -> Self {
        self.subject = Some(self.system.statistics().subject(layer, kind));
        self
    }

    /// Runs `then` with the server's result once it has exited. This is for higher layers that keep servers' states. It runs
    /// on the server's task, before any other message there, and must not block. It does not run if the server never starts.
    ///
    /// ```
    /// # use genserver::*;
    /// # use std::time::Duration;
    /// struct Counter(u64);
    /// impl GenServer for Counter {}
    /// # impl HandleCast<u64> for Counter {
    /// #     async fn cast(&mut self, number: u64, _: &mut Cx<Self>) -> Outcome { self.0 += number; Outcome::Continue }
    /// # }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let system = System::local();
    /// let (sender, counted) = tokio::sync::oneshot::channel();
    /// let counter = system.spawn("counter", Counter(0)).on_end(|ended| drop(sender.send(ended.state))).await?;
    /// counter.cast(7).await?;
    /// counter.reclaim(Duration::from_secs(5));
    /// assert_eq!(counted.await??.0, 7);
    /// # Ok(())
    /// # }
    /// ```
    pub fn on_end(mut self, then: impl FnOnce(Ended<S>) + Send + Sync + 'static) -> Self {
        self.then = Some(Box::new(then));
        self
    }

    /// Starts the server without waiting for its `init`: messages wait in its mailbox until that is done. If it fails, they
    /// end with [`Exited`](crate::CallError::Exited), not executed.
    ///
    /// # Errors
    ///
    /// [`StartError`], except for those of `init`; the server is not running.
    pub fn begin(self) -> Result<LocalAddr<S>, StartError> {
        self.launch(None).map(LocalAddr::new)
    }

    pub(crate) fn supervised(mut self, supervisor: Pid, siblings: TaskTracker) -> Self {
        self.siblings = Some(siblings);
        self.options.supervisor = Some(supervisor);
        self
    }

    /// Runs the server's task, which tells `started` how the start went.
    fn launch(self, started: Option<Started>) -> Result<Arc<Process<S>>, StartError> {
        let Self { system, name, server, options, then, role, resources, subject, siblings } = self;
        let name = name.map(checked).transpose()?;
        let routes = system.routes::<S>()?;
        let pid = Pid::new(system.node().clone(), system.incarnation(), system.number(), name);
        let process = Process::new(pid, system.clone(), routes, options, then, role);
        if let Some(subject) = subject {
            process.subject.get_or_init(|| subject);
        }
        system.register(process.clone())?;
        if started.is_some() {
            process.block(process.pid.number(), scope::blocked());
        }
        let life = runloop::run(Arc::clone(&process), server, resources, started, Traced::now());
        system.run_server(Box::pin(life), siblings.as_ref());
        Ok(process)
    }

    /// Starts the server, and waits for its `init`. `launched` gets the server before that wait.
    pub(crate) async fn start(
        self,
        launched: impl FnOnce(Arc<Process<S>>),
    ) -> Result<LocalAddr<S>, StartError> {
        let system = self.system.clone();
        let (started, starting) = oneshot::channel();
        let process = self.launch(Some(started))?;
        launched(Arc::clone(&process));
        let unfinished = Unfinished(&process);
        match tokio::time::timeout(system.config().start_timeout, starting).await {
            Ok(Ok(outcome)) => {
                std::mem::forget(unfinished);
                outcome.map(|()| LocalAddr::new(process))
            }
            // The runtime has dropped the task.
            Ok(Err(_)) => Err(StartError::Exited { exit: Exit::Killed }),
            Err(_elapsed) => {
                drop(unfinished);
                // The name has to be free before the starter knows, unless `init` never awaits.
                let _ended = tokio::time::timeout(GRACE, process::when_ended(&system, &*process)).await;
                Err(StartError::Timeout)
            }
        }
    }
}

/// A server that has not started yet. Dropped, it ends: its starter is gone.
struct Unfinished<'a, S: GenServer>(&'a Process<S>);

impl<S: GenServer> Drop for Unfinished<'_, S> {
    fn drop(&mut self) {
        self.0.mailbox.stop(Urgency::Now);
    }
}

/// # Cancel safety
///
/// If the future is dropped, the server is stopped, or never started.
impl<S: GenServer> IntoFuture for Spawn<S> {
    type Output = Result<LocalAddr<S>, StartError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.start(drop))
    }
}

fn checked(name: String) -> Result<ServerName, StartError> {
    if name.starts_with(DIRECT) {
        return Err(StartError::Reserved { name });
    }
    ServerName::new(&name).map_err(|source| StartError::Name { name, source })
}

impl<S: GenServer> fmt::Debug for Spawn<S> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Spawn").field("name", &self.name).finish_non_exhaustive()
    }
}
