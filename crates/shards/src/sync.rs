//! Locking the state that tasks share.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex. No user code runs under these locks, so only a broken invariant poisons one, and that has been reported.
pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
