//! Keeps what different cores write in different cache lines.

use std::ops::Deref;

/// A value that shares no cache line with another. Moving a line between cores is a large part of the time of a call.
#[derive(Default)]
#[repr(align(64))]
pub(crate) struct Padded<T>(pub(crate) T);

impl<T> Deref for Padded<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}
