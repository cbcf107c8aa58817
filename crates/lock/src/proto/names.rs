//! Identifiers, modes and kinds of locks.

use std::fmt;
use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

/// The fencing token of a grant. Later grants have higher ones, whatever their names.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Token(pub u64);

/// A process's session. Its locks end with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SessionId(pub u64);

/// One lock request of a session. A retry has the same id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestId(pub u64);

/// The mode of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Mode {
    /// Shared with other readers.
    Read,
    /// Exclusive.
    Write,
    /// One slot of a semaphore of this size.
    Slot(NonZeroU32),
}

/// The kind of a name, while it is held or awaited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Kind {
    /// A lock for one writer or any number of readers.
    Lock,
    /// A semaphore of this size.
    Semaphore(NonZeroU32),
}

impl Mode {
    pub(crate) fn kind(self) -> Kind {
        match self {
            Self::Read | Self::Write => Kind::Lock,
            Self::Slot(of) => Kind::Semaphore(of),
        }
    }
}

impl fmt::Display for Token {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, formatter)
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Slot(_) => "slot",
        })
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lock => formatter.write_str("a lock"),
            Self::Semaphore(of) => write!(formatter, "a semaphore of {of}"),
        }
    }
}
