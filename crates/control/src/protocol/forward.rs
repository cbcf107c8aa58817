//! The command that forwards another command.

use serde::{Deserialize, Serialize};

use super::growing::growing;

/// Forwards a command to another member, and returns that member's answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Pass {
    /// The recipient.
    pub to: Recipient,
    /// The command's name.
    pub command: String,
    /// Its arguments, encoded.
    pub arguments: Vec<u8>,
    /// How long to wait for the answer, in milliseconds.
    pub wait_ms: u64,
}

growing!(Pass);

/// The member that a command is for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Recipient {
    /// The member with this id.
    Node(String),
    /// The member that serves this key: its owner or, while that is down, the first replica that is up.
    Holder(Vec<u8>),
}
