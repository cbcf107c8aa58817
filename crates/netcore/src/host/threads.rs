//! Keeps track of the blocking work that a future starts, which goes on when that future is dropped.

use std::cell::RefCell;
use std::sync::Arc;

use super::running::{Counted, Running};

/// The [`blocking`](super::blocking) work that has begun in a [scope](Self::scope). Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Threads(Arc<Running>);

thread_local! {
    static CURRENT: RefCell<Option<Threads>> = const { RefCell::new(None) };
}

impl Threads {
    /// Counts the work that `body` starts on this thread.
    pub fn scope<T>(&self, body: impl FnOnce() -> T) -> T {
        struct Restore(Option<Threads>);
        impl Drop for Restore {
            fn drop(&mut self) {
                CURRENT.set(self.0.take());
            }
        }
        let _outer = Restore(CURRENT.replace(Some(self.clone())));
        body()
    }

    /// Whether all of it has ended.
    #[must_use]
    pub fn have_ended(&self) -> bool {
        self.0.is_zero()
    }

    /// Waits until all of it has ended. It is cancel safe.
    pub async fn ended(&self) {
        self.0.wait().await;
    }
}

/// `None` outside a scope.
pub(super) fn count_one() -> Option<Counted> {
    CURRENT.with_borrow(|current| Some(current.as_ref()?.0.add()))
}
