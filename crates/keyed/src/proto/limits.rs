//! The limits and the statistics of a machine.

use std::time::Duration;

/// The limits of a [`Machine`](super::Machine).
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// How long keys wait for the members to agree, before they move and start anyway. Default 4 s, so that a call with its
    /// timeout of 5 s is still answered.
    pub patience: Duration,
    /// How many keys a node serves. Messages for further keys are rejected. Default 1,000,000.
    pub keys: usize,
    /// How many states are in transit to a node at once, besides those with waiting callers. Default 512: enough to fill large
    /// messages from several nodes, and few enough that calls are not delayed for long.
    pub moves: usize,
    /// How many keys are listed in one answer. Default 8,192: keys of the maximum length fill half a message.
    pub list: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { patience: Duration::from_secs(4), keys: 1_000_000, moves: 512, list: 8_192 }
    }
}

/// Statistics of a node's keys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counts {
    /// Keys that are served here.
    pub active: usize,
    /// Keys that will be served here, once the members agree or their state has arrived.
    pub waiting: usize,
    /// Keys whose state is in transit to or from this node.
    pub moving: usize,
    /// Backups of states that were handed off and are not acknowledged yet.
    pub copies: usize,
}
