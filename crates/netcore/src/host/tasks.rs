//! Tasks that end together, and whose panics are seen.

use std::sync::Arc;

use tokio::runtime::Handle;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::running::Running;
use super::{Panics, catch_panic};
use crate::BoxFuture;

/// The tasks of a layer. They run until they are stopped. Clones share the tasks.
///
/// A panic in one of them is the node's [failure](Panics::failure), unless they are [supervised](Self::supervised).
#[derive(Debug, Clone)]
pub struct Tasks {
    running: Arc<Running>,
    stop: CancellationToken,
    runtime: Handle,
    part: &'static str,
    panics: Panics,
    /// If they are supervised: cancelled by their first panic.
    alarm: Option<CancellationToken>,
}

/// Stops [`Tasks`] when it is dropped, so that a cancelled start leaves none running.
#[derive(Debug)]
#[must_use = "dropping it stops the tasks"]
pub struct StopGuard(DropGuard);

enum OnPanic {
    Fail,
    Restart(CancellationToken),
    Continue,
}

impl Tasks {
    /// Creates an empty set of tasks on the current runtime. `part` names them in the node's `panics`.
    ///
    /// # Panics
    ///
    /// Panics outside a tokio runtime.
    #[must_use]
    pub fn new(part: &'static str, panics: Panics) -> Self {
        Self {
            running: Arc::default(),
            stop: CancellationToken::new(),
            runtime: Handle::current(),
            part,
            panics,
            alarm: None,
        }
    }

    /// Runs a task until it ends, or until the tasks are stopped.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(Box::pin(task), self.alarm.clone().map_or(OnPanic::Fail, OnPanic::Restart));
    }

    /// Like [`spawn`](Self::spawn), for a task that only serves one request. Its panic fails that request, and nothing else.
    pub fn spawn_request(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(Box::pin(task), OnPanic::Continue);
    }

    /// Not generic, because tokio compiles hundreds of functions for each type of task.
    #[expect(clippy::disallowed_methods, reason = "this is the spawn that reports panics")]
    fn spawn_boxed(&self, task: BoxFuture<'static, ()>, on_panic: OnPanic) {
        let stop = self.stop.clone();
        let (part, panics) = (self.part, self.panics.clone());
        let counted = self.running.add();
        let task = async move {
            let _counted = counted;
            let has_panicked = super::select! {
                biased;
                () = stop.cancelled() => false,
                ended = catch_panic(part, task) => ended.is_none(),
            };
            if has_panicked {
                match on_panic {
                    OnPanic::Fail => panics.fail(part),
                    OnPanic::Restart(alarm) => {
                        panics.count(part);
                        alarm.cancel();
                    }
                    OnPanic::Continue => panics.count(part),
                }
            }
        };
        self.runtime.spawn(task);
    }

    /// A [child](Self::child) whose owner awaits [`panicked`](Self::panicked), and then restarts its work with new tasks.
    #[must_use]
    pub fn supervised(&self) -> Self {
        Self { alarm: Some(CancellationToken::new()), ..self.child() }
    }

    /// Waits until one of these [supervised](Self::supervised) tasks has panicked. For others it waits for the node's failure. It is cancel safe.
    pub async fn panicked(&self) {
        match &self.alarm {
            Some(alarm) => alarm.cancelled().await,
            None => self.panics.failed().await,
        }
    }

    /// Tasks that can be stopped earlier. Ending `self` also ends them, and waits for them.
    #[must_use]
    pub fn child(&self) -> Self {
        Self { stop: self.stop.child_token(), ..self.clone() }
    }

    /// Stops all tasks at their next `await`, and does not wait for that.
    pub fn stop(&self) {
        self.stop.cancel();
    }

    /// Whether they were stopped.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.stop.is_cancelled()
    }

    /// Waits until they are stopped.
    pub async fn stopped(&self) {
        self.stop.cancelled().await;
    }

    /// A guard that stops the tasks, unless it is disarmed.
    pub fn guard(&self) -> StopGuard {
        StopGuard(self.stop.clone().drop_guard())
    }

    /// Stops all tasks, and waits for them.
    pub async fn end(&self) {
        self.stop.cancel();
        self.wait().await;
    }

    /// Waits until no task is left, and stops none.
    pub async fn wait(&self) {
        self.running.wait().await;
    }
}

impl StopGuard {
    /// Leaves the tasks running.
    pub fn disarm(self) {
        self.0.disarm();
    }
}
