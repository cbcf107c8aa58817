//! The command that fetches a large answer in parts.

use serde::{Deserialize, Serialize};

use super::growing::growing;

/// A part of an answer that was too large for one message, after [`Failure::TooLarge`](crate::Failure::TooLarge).
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Part {
    /// The answer's number.
    pub answer: u64,
    /// The offset of the part.
    pub from: u64,
}

growing!(Part);
