//! How a server ends.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Why a server ended.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Exit {
    /// A handler returned [`Outcome::Stop`](crate::Outcome::Stop).
    #[error("it stopped")]
    Normal,
    /// It stopped gracefully on request.
    #[error("it was shut down")]
    Shutdown,
    /// It was killed: `terminate` did not run.
    #[error("it was killed")]
    Killed,
    /// A handler returned [`Outcome::Fail`](crate::Outcome::Fail).
    #[error("it failed: {reason}")]
    Failed {
        /// The handler's reason, truncated to 1,024 bytes.
        reason: String,
    },
    /// A handler panicked: `terminate` did not run, and the state is gone.
    #[error("it panicked: {message}")]
    Panicked {
        /// The panic's message, truncated to 1,024 bytes.
        message: String,
    },
}

impl Exit {
    /// Whether the exit is a failure, after which a supervisor restarts a [transient](crate::Restart::Transient) child.
    #[must_use]
    pub fn is_failure(&self) -> bool {
        !matches!(self, Self::Normal | Self::Shutdown)
    }

    pub(crate) fn panicked(payload: &(dyn std::any::Any + Send)) -> Self {
        let text = payload.downcast_ref::<&str>().copied();
        let text = text.or_else(|| payload.downcast_ref::<String>().map(String::as_str));
        Self::Panicked { message: shortened(text.unwrap_or("a panic without a message")) }
    }

    pub(crate) fn failed(reason: &str) -> Self {
        Self::Failed { reason: shortened(reason) }
    }
}

/// Truncates a text for an exit reason.
fn shortened(text: &str) -> String {
    let mut ends = (0..=text.len().min(TEXT_BYTES_MAX)).rev();
    let end = ends.find(|&end| text.is_char_boundary(end)).expect("the start is one");
    text[..end].to_owned()
}

/// The result of a server that has ended, as passed to [`Spawn::on_end`](crate::Spawn::on_end).
#[derive(Debug)]
#[non_exhaustive]
pub struct Ended<S> {
    /// The server's state if it was [reclaimed](crate::LocalAddr::reclaim), or else how it ended.
    pub state: Result<S, Exit>,
    /// The number of messages handled.
    pub handled: u64,
}

/// How to stop a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    /// Rejects new messages as [`Draining`](crate::CallError::Draining), handles the accepted ones, and runs `terminate`. At the
    /// timeout it falls back to `Now`.
    Graceful {
        /// The timeout.
        within: Duration,
    },
    /// Aborts the running handler at its next await, and rejects queued messages. `terminate` does not run. A handler
    /// that never awaits cannot be stopped before it returns.
    Now,
}

impl Stop {
    /// [`Stop::Graceful`].
    #[must_use]
    pub const fn graceful(within: Duration) -> Self {
        Self::Graceful { within }
    }
}

/// Exits must fit a message to another node, and a handler's reason may have any length.
const TEXT_BYTES_MAX: usize = 1_024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_cut_between_characters() {
        assert_eq!(shortened("short"), "short");
        assert_eq!(shortened(&"é".repeat(TEXT_BYTES_MAX)).len(), TEXT_BYTES_MAX);
        assert_eq!(shortened(&format!("x{}", "é".repeat(TEXT_BYTES_MAX))).len(), TEXT_BYTES_MAX - 1);
    }
}
