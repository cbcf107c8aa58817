//! Counts what a running handler holds for its commit, so that a turn fails when it passes its limit and not at its end.
//!
//! The count is below the size of the writes, which the commit checks exactly. It belongs to the thread that polls the handler,
//! because a new collection does not know its server yet.

use std::cell::Cell;

use crate::error::Error;
use crate::format::wire::TURN_BYTES_MAX;

/// The bytes of one handler. They stop changing once they are over the limit.
#[derive(Default)]
pub(crate) struct Budget(usize);

thread_local! {
    static HELD: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Restores the count of the enclosing scope, also after a panic.
struct Outer(Option<usize>);

impl Budget {
    /// Polls a handler. It must not be polled again after an error.
    pub(crate) fn scope<T>(&mut self, poll: impl FnOnce() -> T) -> Result<T, Error> {
        let _outer = Outer(HELD.replace(Some(self.0)));
        let polled = poll();
        self.0 = HELD.get().unwrap_or_default();
        if is_exceeded() { Err(Error::TooLarge { bytes: self.0, max: TURN_BYTES_MAX }) } else { Ok(polled) }
    }
}

impl Drop for Outer {
    fn drop(&mut self) {
        HELD.set(self.0);
    }
}

/// Counts a row, an event or a message with this content, and returns what to [`free`] for it.
pub(crate) fn spend(content_bytes: usize) -> usize {
    let bytes = cost(content_bytes);
    change(|held| held + bytes);
    bytes
}

pub(crate) fn free(bytes: usize) {
    change(|held| held.saturating_sub(bytes));
}

pub(crate) fn cost(content_bytes: usize) -> usize {
    content_bytes + ROW_BYTES_MIN
}

/// Whether the running turn has failed, so that nothing further needs to be kept for it.
pub(crate) fn is_exceeded() -> bool {
    HELD.get().is_some_and(|held| held > HELD_BYTES_MAX)
}

fn change(new: impl FnOnce(usize) -> usize) {
    if !is_exceeded() {
        HELD.set(HELD.get().map(new));
    }
}

/// No turn above this could commit, whatever its field names take.
const HELD_BYTES_MAX: usize = TURN_BYTES_MAX + NAME_BYTES_MAX;
/// The shortest key of any stored row.
const ROW_BYTES_MIN: usize = 11;
/// What field names may add to a state. With the names of messages, an entry still fits into a message of the mesh.
pub(crate) const NAME_BYTES_MAX: usize = TURN_BYTES_MAX;
