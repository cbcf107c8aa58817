//! The tasks of one replica end together when one of them panics.
//!
//! openraft watches only its main task. After a panic in another, a leader would keep its term, and no longer apply entries or
//! replicate to a follower. A stopped replica is visible, and its owner restarts it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::task::{AbortHandle, JoinHandle};

use crate::BoxFuture;

/// The running tasks of a replica. `None` after a panic.
#[derive(Clone)]
struct Linked(Arc<Mutex<Option<Vec<AbortHandle>>>>);

tokio::task_local! {
    static CURRENT: Linked;
}

/// Links the tasks that `start` spawns, and all that those spawn.
pub(super) fn scope<F: Future>(start: F) -> impl Future<Output = F::Output> {
    CURRENT.scope(Linked(Arc::new(Mutex::new(Some(Vec::new())))), start)
}

/// Starts a task with `start`, and links it to the current one. Outside a [`scope`] it serves one request of its caller.
pub(super) fn spawn<T: 'static>(
    task: BoxFuture<'static, T>,
    start: fn(BoxFuture<'static, T>) -> JoinHandle<T>,
) -> JoinHandle<T> {
    let Ok(linked) = CURRENT.try_with(Linked::clone) else { return start(task) };
    let guard = AbortOnPanic(linked.clone());
    let handle = start(Box::pin(CURRENT.scope(linked.clone(), async move {
        let _guard = guard;
        task.await
    })));
    linked.add(handle.abort_handle());
    handle
}

impl Linked {
    fn add(&self, task: AbortHandle) {
        if let Some(tasks) = &mut *self.tasks() {
            tasks.retain(|task| !task.is_finished());
            tasks.push(task);
        } else {
            task.abort();
        }
    }

    fn tasks(&self) -> MutexGuard<'_, Option<Vec<AbortHandle>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct AbortOnPanic(Linked);

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let tasks = self.0.tasks().take();
            for task in tasks.unwrap_or_default() {
                task.abort();
            }
        }
    }
}
