//! The starts and signals that a key has rejected, although their senders had committed.

use durable::Value;
use genserver::Wire;
use serde::{Deserialize, Serialize};

/// A start or signal from a handler or another run that has had no effect, from [`Run::set_aside`](crate::Run::set_aside).
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SetAside {
    /// When it was set aside, in milliseconds since 1970.
    pub at_ms: u64,
    /// The name of the signal. `None` for a start.
    pub signal: Option<String>,
    /// The input, or the value of the signal.
    pub value: Value,
    /// Why it has had no effect.
    pub reason: String,
}

/// From a key whose run has expired to itself. The rows of a key end with its state.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct KeepAside {
    pub(crate) messages: Vec<SetAside>,
    /// How many further ones have found no room.
    pub(crate) lost: u64,
}

impl Wire for KeepAside {
    const TAG: &'static str = "workflow.keep_aside";
}
