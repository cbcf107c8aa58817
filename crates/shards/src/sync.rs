//! Locking the state that tasks share.

use std::cell::Cell;
use std::ops::{Deref, DerefMut};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex. No user code runs under these locks, so only a broken invariant poisons one, and that has been reported.
pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The guard of a lock that all keys of a shard wait for. No row may be read from the disk while it exists.
///
/// With debug assertions or the feature `sim`, a blocking read such as [`Gate::get`](crate::Gate::get) panics on the thread that has
/// the guard, even if its rows are in memory. Use [`Gate::cached`](crate::Gate::cached) instead.
#[derive(Debug)]
#[must_use = "dropping it unlocks the mutex"]
pub struct Locked<'a, T>(MutexGuard<'a, T>);

impl<'a, T> Locked<'a, T> {
    /// Locks a mutex, even a poisoned one.
    pub fn new(mutex: &'a Mutex<T>) -> Self {
        if IS_CHECKED {
            GUARDS.set(GUARDS.get() + 1);
        }
        Self(locked(mutex))
    }
}

impl<T> Drop for Locked<'_, T> {
    fn drop(&mut self) {
        if IS_CHECKED {
            GUARDS.set(GUARDS.get() - 1);
        }
    }
}

impl<T> Deref for Locked<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> DerefMut for Locked<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.0
    }
}

/// Precedes every read that may wait for the disk.
pub(crate) fn assert_unlocked() {
    assert!(!IS_CHECKED || GUARDS.get() == 0, "no row is read from disk under a shard's lock");
}

thread_local! {
    /// How many [`Locked`] this thread has.
    static GUARDS: Cell<usize> = const { Cell::new(0) };
}

/// In production a slow read does less harm than a panic.
const IS_CHECKED: bool = cfg!(any(debug_assertions, test, feature = "sim"));
