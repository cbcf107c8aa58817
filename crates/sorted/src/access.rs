//! Whether a read may wait for the disk.

use std::cell::Cell;

use crate::error::Error;

/// Where a read gets its bytes.
#[derive(Debug, Clone, Copy)]
pub enum Access<'a> {
    /// From the disk, if necessary. The read blocks.
    Blocking,
    /// From the folder's caches, and from the page cache through files that are open. The read opens and writes no file.
    ///
    /// It counts down the bytes that it may still take from the page cache, which bounds its time. Its only error is
    /// [`Error::WouldBlock`], also for damage: repeat it as a blocking read, which reports the cause.
    Cached(&'a Cell<usize>),
}

impl Access<'_> {
    /// The error of a read that has failed. `cause` may block.
    pub(crate) fn fail(self, cause: impl FnOnce() -> Error) -> Error {
        match self {
            Self::Blocking => cause(),
            Self::Cached(_) => Error::WouldBlock,
        }
    }
}
