//! The state of one child.

use std::time::Duration;

use netcore::host;
use tokio::time::Instant;

use super::attempt::Attempt;
use super::child::{AnyServer, Child, ChildInfo};
use super::{Restart, Supervisor};
use crate::context::Cx;
use crate::error::StartError;
use crate::exit::Exit;
use crate::monitor::MonitorRef;
use crate::pid::Pid;
use crate::reply::ReplyTo;

/// A child and the server that runs for it now.
pub(super) struct Supervised {
    pub(super) child: Child,
    pub(super) restarts: u64,
    /// Its current or latest instance.
    pub(super) last_pid: Option<Pid>,
    /// The caller of [`StartChild`](super::StartChild), until the first start has ended.
    pub(super) caller: Option<ReplyTo<Result<Pid, StartError>>>,
    state: State,
    /// The earliest time of its next start, while it waits for one.
    due: Option<Instant>,
    /// Exits and failed starts since it was last healthy.
    failures: u32,
    /// It was found to have ended by itself, as intended.
    finished: bool,
}

enum State {
    Stopped,
    Starting(Attempt),
    Running { server: AnyServer, monitor: MonitorRef, since: Instant },
}

impl Supervised {
    pub(super) fn new(child: Child) -> Self {
        Self {
            child,
            restarts: 0,
            last_pid: None,
            caller: None,
            state: State::Stopped,
            due: None,
            failures: 0,
            finished: false,
        }
    }

    pub(super) fn has_monitor(&self, wanted: MonitorRef) -> bool {
        matches!(self.state, State::Running { monitor, .. } if monitor == wanted)
    }

    pub(super) fn has_attempt(&self, number: u64) -> bool {
        matches!(&self.state, State::Starting(attempt) if attempt.number == number)
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.due.is_some()
    }

    /// Whether a stopped child is removed instead of restarted with its siblings.
    pub(super) fn is_over(&self) -> bool {
        match self.child.restart {
            Restart::Permanent => false,
            Restart::Transient => self.finished,
            Restart::Temporary => self.last_pid.is_some(),
        }
    }

    /// Counts a failure, and returns the delay before the next start.
    pub(super) fn count_failure(&mut self) -> Duration {
        let Some(backoff) = self.child.backoff else { return Duration::ZERO };
        let delay = backoff.delay(self.failures, host::random());
        self.failures = self.failures.saturating_add(1);
        delay
    }

    /// A sibling's failure never shortens the child's own delay.
    pub(super) fn wait_until(&mut self, due: Instant) {
        self.due = self.due.max(Some(due));
    }

    /// Begins the delayed start, if the child waits for one that has not begun.
    pub(super) fn attempt(&mut self, cx: &mut Cx<Supervisor>) {
        if let (State::Stopped, Some(due)) = (&self.state, self.due) {
            self.state = State::Starting(Attempt::begin(&self.child, due, cx));
        }
    }

    pub(super) fn started(&mut self, server: AnyServer, cx: &mut Cx<Supervisor>) {
        self.last_pid = Some(server.pid().clone());
        self.due = None;
        self.state = State::Running { monitor: cx.monitor(&server), server, since: Instant::now() };
    }

    /// The supervisor gets no further message about the current instance or attempt.
    pub(super) fn unwatch(&self, cx: &mut Cx<Supervisor>) {
        match &self.state {
            State::Stopped => {}
            State::Starting(attempt) => cx.detach_stream(attempt.stream),
            State::Running { monitor, .. } => cx.demonitor(*monitor),
        }
    }

    /// Stops the server or its start, and waits for its end. `has_deadline` is that of [`Child::stop`].
    pub(super) async fn stop(&mut self, has_deadline: bool) {
        let stop = self.child.stop(has_deadline);
        let exit = match std::mem::replace(&mut self.state, State::Stopped) {
            State::Stopped => return,
            State::Starting(attempt) => attempt.cancel(stop).await,
            State::Running { server, since, .. } => {
                if self.child.backoff.is_some_and(|backoff| since.elapsed() >= backoff.reset_after) {
                    self.failures = 0;
                }
                Some(server.stop(stop).await)
            }
        };
        // It had already exited, and the supervisor had not yet been notified.
        self.finished = exit == Some(Exit::Normal);
    }

    pub(super) fn info(&self) -> ChildInfo {
        ChildInfo {
            name: self.child.name.clone(),
            pid: self.last_pid.clone().filter(|_| matches!(self.state, State::Running { .. })),
            restart: self.child.restart,
            restarts: self.restarts,
            last_pid: self.last_pid.clone(),
            restart_in: self.due.map(|due| due.saturating_duration_since(Instant::now())),
        }
    }
}
