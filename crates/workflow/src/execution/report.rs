//! What the operations of a function ask their run's server to store.

use std::time::Duration;

use durable::seams::messaging::PreparedCall;
use durable::{Committed, Value};
use tokio::sync::oneshot;

use crate::format::deaths::{Death, Process, Trial};
use crate::format::payload::{BYTES_MAX, Recorded};
use crate::format::pending::Thread;
use crate::format::task::TaskRequest;
use crate::format::ticket::QueuePlace;
use crate::format::wire::{RunAddr, Signal, Start};
use crate::replay::Withdrawal;

/// What an operation asks the server to store.
pub(crate) enum Report {
    Done(Recorded),
    /// Its result is the time of day.
    Now,
    Failed {
        error: String,
        delay: Duration,
        /// The failure has named the delay.
        is_named: bool,
    },
    /// An earlier leader may have begun its attempt, and has no outcome.
    Lost {
        /// If its process is gone.
        died: Option<Death>,
    },
    /// A trial with its witnesses, or a blocking attempt, begins when this is committed.
    Begins(Option<(Trial, Vec<Process>)>, Option<Thread>, oneshot::Sender<Committed>),
    /// If the process of its attempt ends from now on, that is not its fault.
    Excused,
    /// It needs a worker.
    Task(Box<TaskRequest>),
    /// Its attempt still runs on another node.
    Continued,
    /// It needs a permit.
    Want(QueuePlace),
    /// The function keeps its attempt without polling it, beyond its time. It has the permit of this ticket.
    Overdue(u64),
    /// The call is sent as a message.
    Call(PreparedCall),
    /// Too many steps of its kind wait already.
    Crowded,
    SleepFor(Duration),
    SleepUntil(u64),
    /// With a parent, the operation waits for that run's end.
    Start(RunAddr, Start),
    Signal(RunAddr, Signal),
    /// `None` marks a new attempt. The step goes on running.
    Progress(Option<(Value, usize)>, oneshot::Sender<Committed>),
    /// The function has dropped the operation.
    Withdrawn(Withdrawal),
}

impl Report {
    /// Whether the attempt goes on after it.
    pub(crate) fn is_interim(&self) -> bool {
        matches!(
            self,
            Self::Progress(..) | Self::Continued | Self::Overdue(_) | Self::Begins(..) | Self::Excused
        )
    }

    /// About what it adds to a turn.
    pub(crate) fn bytes(&self) -> usize {
        REPORT_BYTES
            + match self {
                // A larger one is stored in parts.
                Self::Done(Ok(value)) if value.len() > BYTES_MAX => 0,
                Self::Done(Ok(value))
                | Self::Start(_, Start { input: value, .. })
                | Self::Signal(_, Signal { value, .. }) => value.len(),
                Self::Done(Err(failure)) => failure.message().len(),
                Self::Progress(Some((_, bytes)), _) => *bytes,
                Self::Call(call) => call.bytes(),
                Self::Task(request) => request.call.input.len(),
                _ => 0,
            }
    }
}

pub(crate) const REPORT_BYTES: usize = 1_024;
