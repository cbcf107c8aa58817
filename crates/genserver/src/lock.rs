//! Locks that a panic elsewhere does not poison.

use std::sync::PoisonError;

use crate::sync::{Mutex, MutexGuard};

/// No user code runs under this crate's locks, so their data stays consistent after a panic.
pub(crate) trait Lock<T> {
    fn locked(&self) -> MutexGuard<'_, T>;
}

impl<T> Lock<T> for Mutex<T> {
    fn locked(&self) -> MutexGuard<'_, T> {
        self.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
