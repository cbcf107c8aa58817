//! Tasks that end together.

use tokio::runtime::Handle;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use crate::BoxFuture;

/// The tasks of a layer. They run until they are stopped. Clones share the tasks.
#[derive(Debug, Clone)]
pub struct Tasks {
    running: TaskTracker,
    stop: CancellationToken,
    runtime: Handle,
}

/// Stops [`Tasks`] when it is dropped, so that a cancelled start leaves none running.
#[derive(Debug)]
#[must_use = "dropping it stops the tasks"]
pub struct StopGuard(DropGuard);

impl Tasks {
    /// Creates an empty set of tasks on the current runtime.
    ///
    /// # Panics
    ///
    /// Panics outside a tokio runtime.
    #[must_use]
    pub fn on_current_runtime() -> Self {
        Self { running: TaskTracker::new(), stop: CancellationToken::new(), runtime: Handle::current() }
    }

    /// Runs a task until it ends, or until the tasks are stopped.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(Box::pin(task));
    }

    /// Not generic, because tokio compiles hundreds of functions for each type of task.
    fn spawn_boxed(&self, task: BoxFuture<'static, ()>) {
        let stop = self.stop.clone();
        let task = async move {
            super::select! {
                biased;
                () = stop.cancelled() => {}
                () = task => {}
            }
        };
        self.running.spawn_on(task, &self.runtime);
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
        self.running.close();
        self.running.wait().await;
    }
}

impl StopGuard {
    /// Leaves the tasks running.
    pub fn disarm(self) {
        self.0.disarm();
    }
}
