//! A count of running tasks. tokio-util's `TaskTracker` would add four crates to the build of every layer.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Notify;

#[derive(Debug, Default)]
pub(super) struct Running {
    count: AtomicUsize,
    none_left: Notify,
}

/// Counts as a running task until it is dropped.
pub(super) struct Counted(Arc<Running>);

impl Running {
    pub(super) fn add(self: &Arc<Self>) -> Counted {
        self.count.fetch_add(1, Ordering::SeqCst);
        Counted(Arc::clone(self))
    }

    pub(super) fn is_zero(&self) -> bool {
        self.count.load(Ordering::SeqCst) == 0
    }

    /// Waits until the count is zero.
    pub(super) async fn wait(&self) {
        loop {
            // Created before the check, so that it sees a task that ends in between.
            let none_left = self.none_left.notified();
            if self.is_zero() {
                return;
            }
            none_left.await;
        }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        if self.0.count.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.0.none_left.notify_waiters();
        }
    }
}
