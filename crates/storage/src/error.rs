//! The error of a file operation.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use thiserror::Error;

/// The operating system rejected an operation. Each function documents the state that it then leaves.
#[derive(Debug, Error)]
#[error("cannot {attempt} {}", path.display())]
#[non_exhaustive]
pub struct FileError {
    /// The step that failed, as a verb: "create", "write", "lock".
    pub attempt: &'static str,
    /// The file or directory of that step.
    pub path: PathBuf,
    /// The error of the operating system.
    pub source: io::Error,
}

impl FileError {
    /// Whether the disk cannot return stored bytes. A bad sector causes that, and so does rot on a file system with checksums.
    #[must_use]
    pub fn is_unreadable(&self) -> bool {
        self.attempt == "read" && self.source.raw_os_error() == Some(MEDIUM_ERROR)
    }
}

/// Whether a write has failed for lack of space: the volume is full, or a quota or a limit on the size of files is reached.
#[must_use]
pub fn is_no_room(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge)
}

/// For `map_err`.
pub(crate) fn failed(attempt: &'static str, path: &Path) -> impl FnOnce(io::Error) -> FileError {
    move |source| FileError { attempt, path: path.to_owned(), source }
}

/// `ERROR_CRC` or `EIO`.
pub(crate) const MEDIUM_ERROR: i32 = if cfg!(windows) { 23 } else { 5 };
