//! The limits and the statistics of a machine.

use std::time::Duration;

/// The limits of a [`Machine`](super::Machine).
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// How long keys wait for members that do not agree, before they move and start all the same. Default 4 s: a call, which has
    /// 5 s, is then answered still.
    pub patience: Duration,
    /// How many keys a node serves; callers of another one are refused. Default 1,000,000.
    pub keys: usize,
    /// How many states are in transit to a node at once, besides those with waiting callers. Default 512: enough for large
    /// messages from several nodes, few enough that a call soon has its turn.
    pub moves: usize,
    /// How many keys are listed in one answer. Default 8,192: the longest fill half a message.
    pub list: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { patience: Duration::from_secs(4), keys: 1_000_000, moves: 512, list: 8_192 }
    }
}

/// What a node has of keys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counts {
    /// Keys that are served here.
    pub active: usize,
    /// Keys that are to be served here, once all agree or their state has come.
    pub waiting: usize,
    /// Keys whose state is in transit to or from this node.
    pub moving: usize,
    /// States that were given away and are kept until they have been received.
    pub copies: usize,
}
