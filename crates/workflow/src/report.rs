//! What the operations of a function ask their run's server to store.

use std::time::Duration;

use durable::{Committed, DurableAddr, Value};
use tokio::sync::oneshot;

use crate::payload::Recorded;
use crate::replay::Withdrawal;
use crate::server::Server;
use crate::wire::{Signal, Start};

/// What an operation asks the server to store.
pub(crate) enum Report {
    Done(Recorded),
    /// Its result is the time of day.
    Now,
    Failed {
        error: String,
        delay: Duration,
    },
    /// Too many steps of its kind wait already.
    Crowded,
    SleepFor(Duration),
    SleepUntil(u64),
    /// With a parent, the operation waits for that run's end.
    Start(DurableAddr<Server>, Start),
    Signal(DurableAddr<Server>, Signal),
    /// `None` marks a new attempt. The step goes on running.
    Progress(Option<(Value, usize)>, oneshot::Sender<Committed>),
    /// A step's input, before its first attempt.
    Announced,
    /// The function has dropped the operation.
    Withdrawn(Withdrawal),
}

impl Report {
    /// About what it adds to a turn.
    pub(crate) fn bytes(&self) -> usize {
        REPORT_BYTES
            + match self {
                Self::Done(Ok(value))
                | Self::Start(_, Start { input: value, .. })
                | Self::Signal(_, Signal { value, .. }) => value.len(),
                Self::Done(Err(failure)) => failure.message().len(),
                Self::Progress(Some((_, bytes)), _) => *bytes,
                _ => 0,
            }
    }
}

const REPORT_BYTES: usize = 1_024;
