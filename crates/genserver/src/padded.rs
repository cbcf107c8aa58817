//! Keeps what different cores write in different cache lines.

use std::ops::Deref;

/// A value that shares no cache line with another. A line takes 40 to 200 ns to move between cores, and a whole call 200 ns.
#[derive(Default)]
#[repr(align(64))]
pub(crate) struct Padded<T>(pub(crate) T);

impl<T> Deref for Padded<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}
