//! Supervisors.

mod attempt;
mod backoff;
mod child;
mod intensity;
mod strategy;
mod supervised;

pub use backoff::Backoff;
pub use child::{Child, ChildInfo};
pub use strategy::{Restart, Strategy};

use std::error::Error as _;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use attempt::Attempted;
use intensity::Intensity;
use supervised::Supervised;
use tokio::time::Instant;

use crate::chain::Callers;
use crate::context::Cx;
use crate::error::StartError;
use crate::exit::Exit;
use crate::message::{Outcome, Request};
use crate::monitor::{Down, DownReason, Info, MonitorRef};
use crate::pid::Pid;
use crate::reply::ReplyTo;
use crate::server::{GenServer, HandleCall, HandleCast, InitError};
use crate::system::System;

/// A server that starts its children in order, restarts them when they exit, and stops them in reverse order.
///
/// ```
/// # use genserver::*;
/// # struct Worker;
/// # impl GenServer for Worker {}
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), StartError> {
/// use std::time::Duration;
///
/// let pool = Supervisor::new(Strategy::OneForOne)
///     .intensity(3, Duration::from_secs(5))
///     .child(Child::new("worker-1", || Worker))
///     .child(Child::new("worker-2", || Worker).restart(Restart::Transient));
///
/// let system = System::local();
/// system.spawn("pool", pool).await?;
/// assert!(system.whereis::<Worker>("worker-1").is_some());
/// # Ok(())
/// # }
/// ```
///
/// A restarted child is a new server from its factory. Address it by name, which is unregistered until the restart
/// ([`System::wait_for`](crate::System::wait_for)). If restarts exceed the intensity, the supervisor stops all children and
/// fails, which escalates to its own supervisor. Manage children at run time with [`StartChild`], [`StopChild`] and [`Children`].
///
/// The supervisor handles no message while it waits for a child to start or stop. That child's calls to it fail as
/// [`Cycle`](crate::CallError::Cycle). Make such a call in [`Cx::spawn`].
///
/// Restarts are immediate by default. Give a [`Backoff`] to a child that depends on something that can be away, such as a database.
pub struct Supervisor {
    strategy: Strategy,
    intensity: Intensity,
    /// The default intensity would end any backoff at its second attempt, so it only limits children without one.
    has_default_intensity: bool,
    backoff: Option<Backoff>,
    starts_in_background: bool,
    /// Whether a child may wait for a start. No handler may then await a start: it would block the delayed ones, which it may need.
    has_delays: bool,
    /// In the order they were started.
    children: Vec<Supervised>,
}

/// Starts one more child of a running [`Supervisor`], after the others. It starts immediately, even if others wait for a restart.
///
/// A child that fails this start is not added.
#[derive(Debug)]
pub struct StartChild(pub Child);

impl Request for StartChild {
    type Reply = Result<Pid, StartError>;
}

/// Stops and removes a child of a running [`Supervisor`]. Replies whether the child existed.
///
/// The reply comes when the child has ended. If the caller is that child or a server below it, the reply comes before.
///
/// For a child that waits for a restart, give its [latest instance](ChildInfo::last_pid).
#[derive(Debug)]
pub struct StopChild(pub Pid);

impl Request for StopChild {
    type Reply = bool;
}

/// Like [`StopChild`], by the child's name, which stays the same across restarts.
#[derive(Debug)]
pub struct StopNamedChild(pub String);

impl Request for StopNamedChild {
    type Reply = bool;
}

/// Lists the children of a running [`Supervisor`], in the order they were started.
#[derive(Debug)]
pub struct Children;

impl Request for Children {
    type Reply = Vec<ChildInfo>;
}

impl Supervisor {
    /// A supervisor without children. The default [`intensity`](Self::intensity) is one restart in five seconds, and does not
    /// count children with a [`Backoff`].
    #[must_use]
    pub fn new(strategy: Strategy) -> Self {
        Self {
            strategy,
            intensity: Intensity::default(),
            has_default_intensity: true,
            backoff: None,
            starts_in_background: false,
            has_delays: false,
            children: Vec::new(),
        }
    }

    /// Allows at most `restarts` restarts in any `window`, with or without a [`Backoff`].
    #[must_use]
    pub fn intensity(mut self, restarts: usize, window: Duration) -> Self {
        self.intensity = Intensity::new(restarts, window);
        self.has_default_intensity = false;
        self
    }

    /// Sets the backoff of all children that have none of [their own](Child::backoff), including those that are added later.
    #[must_use]
    pub fn backoff(mut self, backoff: Backoff) -> Self {
        self.backoff = Some(backoff);
        self
    }

    /// Starts the supervisor without waiting for its children, and treats a failed first start like a failed restart. With a
    /// [`Backoff`], a program can then start while its database is away. Under [`Strategy::OneForOne`] the children start concurrently.
    ///
    /// By default the supervisor fails to start if a child does.
    #[must_use]
    pub fn start_in_background(mut self) -> Self {
        self.starts_in_background = true;
        self
    }

    /// Adds a child, to be started after those added before.
    #[must_use]
    pub fn child(mut self, child: Child) -> Self {
        self.children.push(Supervised::new(child));
        self
    }

    /// Starts the child at `position`.
    async fn start(&mut self, position: usize, cx: &mut Cx<Self>) -> Result<Pid, StartError> {
        let supervised = &mut self.children[position];
        let server = supervised.child.start_now(cx).await?;
        let pid = server.pid().clone();
        supervised.started(server, cx);
        Ok(pid)
    }

    /// Stops the children in `range`, the last first.
    async fn stop(&mut self, range: Range<usize>, cx: &mut Cx<Self>) {
        for supervised in self.children[range].iter_mut().rev() {
            supervised.unwatch(cx);
            supervised.stop(cx.system().is_stopping()).await;
        }
    }

    /// Stops the children in `range`, and removes those that are not to be restarted. Returns the range of the others.
    async fn stop_for_restart(&mut self, range: Range<usize>, cx: &mut Cx<Self>) -> Range<usize> {
        self.stop(range.clone(), cx).await;
        let removed = self.children.extract_if(range.clone(), |supervised| supervised.is_over()).count();
        range.start..range.end - removed
    }

    async fn remove(&mut self, position: usize, cx: &mut Cx<Self>) {
        self.stop(position..position + 1, cx).await;
        self.children.remove(position);
        self.attempt_waiting(cx);
    }

    async fn remove_on_request(
        &mut self,
        position: Option<usize>,
        reply: ReplyTo<bool>,
        cx: &mut Cx<Self>,
    ) -> Outcome {
        let Some(position) = position else { return reply.send(false) };
        let waits = |child| Callers::current().iter().any(|caller| cx.system().is_in_tree(caller, child));
        if self.children[position].last_pid.as_ref().is_some_and(waits) {
            // The child cannot stop before it has the reply.
            let outcome = reply.send(true);
            self.remove(position, cx).await;
            return outcome;
        }
        self.remove(position, cx).await;
        reply.send(true)
    }

    /// Applies the restart strategy after the child at `position` has exited, or its delayed start has failed.
    async fn restart(&mut self, position: usize, cx: &mut Cx<Self>) -> Outcome {
        self.stop(position..position + 1, cx).await;
        let range = self.strategy.affected(position, self.children.len());
        if !self.has_delays {
            return self.restart_now(range, cx).await;
        }
        let failed = &mut self.children[position];
        let is_limited = failed.child.backoff.is_none() || !self.has_default_intensity;
        if is_limited && !self.intensity.allows(Instant::now()) {
            return Outcome::fail(TOO_OFTEN);
        }
        let due = Instant::now() + failed.count_failure();
        let range = self.stop_for_restart(range, cx).await;
        self.start_at(due, range, cx);
        Outcome::Continue
    }

    /// Restarts children within this handler, so that no call to the supervisor finds them missing.
    async fn restart_now(&mut self, mut range: Range<usize>, cx: &mut Cx<Self>) -> Outcome {
        while self.intensity.allows(Instant::now()) {
            range = self.stop_for_restart(range, cx).await;
            match self.start_all(range.clone(), cx).await {
                // While the system shuts down nothing is started, and this server is about to be stopped.
                Ok(()) | Err(StartError::ShuttingDown) => return Outcome::Continue,
                Err(error) => log_failed_restart(cx.pid(), None, &error),
            }
        }
        Outcome::fail(TOO_OFTEN)
    }

    fn start_at(&mut self, due: Instant, range: Range<usize>, cx: &mut Cx<Self>) {
        for supervised in &mut self.children[range] {
            supervised.wait_until(due);
        }
        self.attempt_waiting(cx);
    }

    /// Begins the delayed start of each waiting child that depends on no other waiting child.
    fn attempt_waiting(&mut self, cx: &mut Cx<Self>) {
        for supervised in self.children.iter_mut().filter(|supervised| supervised.is_waiting()) {
            supervised.attempt(cx);
            if self.strategy != Strategy::OneForOne {
                break;
            }
        }
    }

    async fn start_all(&mut self, range: Range<usize>, cx: &mut Cx<Self>) -> Result<(), StartError> {
        for position in range {
            self.start(position, cx).await?;
        }
        Ok(())
    }

    /// A child has ended.
    async fn ended(&mut self, monitor: MonitorRef, exit: &Exit, cx: &mut Cx<Self>) -> Outcome {
        let position = self.children.iter().position(|supervised| supervised.has_monitor(monitor));
        let Some(position) = position else { return Outcome::Continue };
        let supervised = &mut self.children[position];
        let is_restarted = match supervised.child.restart {
            Restart::Permanent => true,
            Restart::Transient => exit.is_failure(),
            Restart::Temporary => false,
        };
        if !is_restarted {
            self.children.remove(position);
            return Outcome::Continue;
        }
        supervised.restarts += 1;
        self.restart(position, cx).await
    }
}

impl GenServer for Supervisor {
    async fn init(&mut self, cx: &mut Cx<Self>) -> Result<(), InitError> {
        self.has_delays = self.starts_in_background;
        for Supervised { child, .. } in &mut self.children {
            child.backoff = child.backoff.or(self.backoff);
            self.has_delays |= child.backoff.is_some();
        }
        let all = 0..self.children.len();
        if self.starts_in_background {
            self.start_at(Instant::now(), all, cx);
            return Ok(());
        }
        let started = self.start_all(all.clone(), cx).await;
        if started.is_err() {
            self.stop(all, cx).await;
        }
        Ok(started?)
    }

    async fn info(&mut self, info: Info, cx: &mut Cx<Self>) -> Outcome {
        match info {
            Info::Down(Down { monitor, reason: DownReason::Exited(exit), .. }) => {
                self.ended(monitor, &exit, cx).await
            }
            _ => Outcome::Continue,
        }
    }

    async fn terminate(mut self, why: Exit) {
        let has_deadline =
            why == Exit::Shutdown || System::in_scope().is_some_and(|system| system.is_stopping());
        for supervised in self.children.iter_mut().rev() {
            supervised.stop(has_deadline).await;
        }
    }
}

impl HandleCast<Attempted> for Supervisor {
    async fn cast(&mut self, Attempted { number, result }: Attempted, cx: &mut Cx<Self>) -> Outcome {
        let position = self.children.iter().rposition(|supervised| supervised.has_attempt(number));
        let position = position.expect("a cancelled attempt has no result");
        let supervised = &mut self.children[position];
        match (result, supervised.caller.take()) {
            (Ok(server), caller) => {
                let pid = server.pid().clone();
                supervised.started(server, cx);
                if self.strategy != Strategy::OneForOne {
                    self.attempt_waiting(cx);
                }
                if let Some(caller) = caller {
                    return caller.send(Ok(pid));
                }
            }
            (Err(error), Some(caller)) => {
                self.remove(position, cx).await;
                return caller.send(Err(error));
            }
            (Err(StartError::ShuttingDown), None) => {}
            (Err(error), None) if is_permanent(&error) => return Outcome::fail(error),
            (Err(error), None) => {
                log_failed_restart(cx.pid(), supervised.child.name.as_deref(), &error);
                if supervised.child.restart != Restart::Temporary {
                    return self.restart(position, cx).await;
                }
                self.remove(position, cx).await;
            }
        }
        Outcome::Continue
    }
}

impl HandleCall<StartChild> for Supervisor {
    async fn call(
        &mut self,
        StartChild(mut child): StartChild,
        reply: ReplyTo<Result<Pid, StartError>>,
        cx: &mut Cx<Self>,
    ) -> Outcome {
        child.backoff = child.backoff.or(self.backoff);
        self.has_delays |= child.backoff.is_some();
        if !self.has_delays {
            self.children.push(Supervised::new(child));
            let started = self.start(self.children.len() - 1, cx).await;
            if started.is_err() {
                self.children.pop();
            }
            return reply.send(started);
        }
        // A waiting child is not in the registry, but needs its name back.
        if let Some(name) = &child.name
            && self.children.iter().any(|other| other.is_waiting() && other.child.name == child.name)
        {
            return reply.send(Err(StartError::AlreadyRegistered { name: name.clone() }));
        }
        let mut supervised = Supervised::new(child);
        supervised.caller = Some(reply);
        supervised.wait_until(Instant::now());
        supervised.attempt(cx);
        self.children.push(supervised);
        Outcome::Continue
    }
}

impl HandleCall<StopChild> for Supervisor {
    async fn call(&mut self, StopChild(pid): StopChild, reply: ReplyTo<bool>, cx: &mut Cx<Self>) -> Outcome {
        let of_pid = |supervised: &Supervised| supervised.last_pid.as_ref() == Some(&pid);
        self.remove_on_request(self.children.iter().position(of_pid), reply, cx).await
    }
}

impl HandleCall<StopNamedChild> for Supervisor {
    async fn call(
        &mut self,
        StopNamedChild(name): StopNamedChild,
        reply: ReplyTo<bool>,
        cx: &mut Cx<Self>,
    ) -> Outcome {
        let of_name = |supervised: &Supervised| supervised.child.name.as_ref() == Some(&name);
        self.remove_on_request(self.children.iter().position(of_name), reply, cx).await
    }
}

impl HandleCall<Children> for Supervisor {
    async fn call(&mut self, _: Children, reply: ReplyTo<Vec<ChildInfo>>, _cx: &mut Cx<Self>) -> Outcome {
        reply.send(self.children.iter().map(Supervised::info).collect())
    }
}

impl fmt::Debug for Supervisor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let children = self.children.iter().map(|supervised| &supervised.child);
        formatter
            .debug_struct("Supervisor")
            .field("strategy", &self.strategy)
            .field("children", &children.collect::<Vec<_>>())
            .finish_non_exhaustive()
    }
}

/// No retry can correct a name or a route.
fn is_permanent(error: &StartError) -> bool {
    matches!(error, StartError::Name { .. } | StartError::Reserved { .. } | StartError::Route { .. })
}

fn log_failed_restart(supervisor: &Pid, child: Option<&str>, error: &StartError) {
    tracing::warn!(
        supervisor = supervisor.to_string(),
        child,
        error = error.to_string(),
        cause = error.source().map(ToString::to_string),
        "a child could not be restarted"
    );
}

const TOO_OFTEN: &str = "its children were restarted too often";
