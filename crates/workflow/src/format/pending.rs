//! The operations that have no result yet. [`State`] says what each waits for, and [`Pending`] is its stored and public form.

use std::time::Duration;

use durable::seams::messaging::Answered;
use netkernel::NodeId;
use serde::{Deserialize, Serialize};

use crate::format::deaths::Deaths;
use crate::format::fleet::{SilentAttempt, TaskLimits, TaskRecord};
use crate::format::journal::{Id, Past, Sort, milliseconds};
use crate::format::mark::{Mark, is_default};
use crate::format::policy::Policy;
use crate::format::ticket::Ticket;

/// An operation that has begun and has no result yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Pending {
    /// How many operations of its name had begun before.
    pub nth: u64,
    /// Its sort.
    pub sort: Sort,
    /// When it began, in milliseconds since 1970.
    pub began_ms: u64,
    /// How many attempts have failed.
    pub failures: u32,
    /// Why the latest of those failed, cut at 256 bytes.
    pub last_error: Option<String>,
    /// When a sleep ends, or when the next attempt begins.
    pub due_ms: Option<u64>,
    /// The child that it waits for, as `kind/key` of the durable store.
    pub child: Option<String>,
    /// When its delay began, or when its child was cancelled. It means nothing without `due_ms` or `child`.
    set_ms: Option<u64>,
    pub(crate) has_progress: bool,
    /// It is empty in what release 0.1.3 has stored.
    #[serde(default, skip_serializing_if = "Mark::is_empty")]
    pub(crate) mark: Mark,
    /// Likewise.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) attempts: Attempts,
    /// Likewise. A deploy has put it before an operation that was recorded earlier.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) is_inserted: bool,
}

/// What a pending operation waits for. Times are in milliseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State<'a> {
    /// Only the function can continue it. An attempt may be running.
    Ready,
    /// It sleeps for a duration, or waits for its next attempt.
    Delayed { since_ms: u64, due_ms: u64 },
    /// It sleeps until a time of day.
    SleepingUntil { due_ms: u64 },
    /// It waits for a permit, whose grant makes it ready, or for a worker.
    Queued(&'a Ticket),
    /// A worker has begun its attempt, under this claim.
    OnWorker { worker: &'a str, claim: u64 },
    /// Its call was sent as a message, and the answer will have this ticket. Release 0.1.4 has not recorded the `kind/key`.
    CallSent { ticket: u64, callee: Option<&'a str> },
    /// The function has yet to decode the answer.
    CallAnswered(&'a Answered),
    /// A forced recovery has lost the call or its answer. Only an operator can find out which.
    CallLost,
    /// It waits for the end of this run.
    ChildRunning { child: &'a str },
    /// Its child was cancelled, and has not ended yet.
    ChildCancelling { child: &'a str, since_ms: u64 },
}

/// The reason of the pause for [`State::CallLost`].
pub(crate) fn lost_call_reason(name: &str) -> String {
    format!(
        "the call `{name}` or its answer was lost, so it may have taken effect: check its key, and reverse it if so; then `accept` counts it as not made"
    )
}

/// What is known about the attempts of a pending operation, besides its failures.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Attempts {
    /// How many were lost with their node.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) lost: u32,
    /// How many of the failures have named their own delay.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) delays: u32,
    /// How many pieces of progress they have reported.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) emitted: u64,
    /// Followers have been told to discard all values so far.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) is_discarded: bool,
    /// For the permit of the next attempt, or of the running one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ticket: Option<Ticket>,
    #[serde(skip_serializing_if = "Option::is_none")]
    call: Option<SentCall>,
    /// Where that call waits.
    #[serde(skip_serializing_if = "Option::is_none")]
    callee: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) deaths: Deaths,
    /// For a task, the number of its latest call in the run's log of those.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) task: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) runner: Option<Runner>,
    /// Few tasks have one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) record: Option<Box<TaskRecord>>,
}

/// Where an attempt runs that does not end when the function drops it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Runner {
    Thread(Thread),
    Worker { name: String, claim: u64 },
}

/// The thread of a blocking step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Thread {
    pub(crate) node: NodeId,
    /// Random.
    pub(crate) id: u64,
}

/// The attempt of a call that was sent as a message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum SentCall {
    /// With the ticket that its answer will have.
    Sent(u64),
    Answered(Answered),
    Lost,
}

impl Attempts {
    pub(crate) fn limits(&self) -> TaskLimits {
        self.record.as_ref().map_or_default(|record| record.limits)
    }

    pub(crate) fn silent(&self) -> Option<&SilentAttempt> {
        self.record.as_ref()?.silent.as_ref()
    }

    pub(crate) fn take_silent(&mut self) -> Option<SilentAttempt> {
        self.record.as_mut()?.silent.take()
    }

    pub(crate) fn has_ticket(&self, id: u64) -> bool {
        self.ticket.as_ref().is_some_and(|ticket| ticket.id == id)
    }
}

impl Pending {
    /// As [`Entry::build`](crate::Entry::build).
    #[must_use]
    pub fn build(&self) -> Option<&str> {
        self.mark.build.as_deref()
    }

    /// As [`Entry::target`](crate::Entry::target).
    #[must_use]
    pub fn target(&self) -> Option<&str> {
        self.mark.target.as_ref().map(|target| target.text.as_str())
    }

    /// Whether its child was cancelled, and has not ended yet. No other operation of the run begins meanwhile.
    #[must_use]
    pub fn is_cancelling(&self) -> bool {
        matches!(self.state(), State::ChildCancelling { .. })
    }

    /// As [`Entry::lost_attempts`](crate::Entry::lost_attempts).
    #[must_use]
    pub fn lost_attempts(&self) -> u32 {
        self.attempts.lost
    }

    /// The queue for whose permit it waits.
    #[must_use]
    pub fn queue(&self) -> Option<&str> {
        match self.state() {
            State::Queued(ticket) => Some(&ticket.queue),
            _ => None,
        }
    }

    /// Its tenant, while it waits in a queue or holds a permit.
    #[must_use]
    pub fn tenant(&self) -> Option<&str> {
        self.attempts.ticket.as_ref().map(|ticket| ticket.tenant.as_str())
    }

    /// The name of the worker that runs its task.
    #[must_use]
    pub fn worker(&self) -> Option<&str> {
        match self.state() {
            State::OnWorker { worker, .. } => Some(worker),
            _ => None,
        }
    }

    /// Decodes the stored fields.
    pub(crate) fn state(&self) -> State<'_> {
        if let Some(Runner::Worker { name, claim }) = &self.attempts.runner {
            return State::OnWorker { worker: name, claim: *claim };
        }
        match (&self.child, self.due_ms, self.set_ms) {
            (Some(child), _, None) => State::ChildRunning { child },
            (Some(child), _, Some(since_ms)) => State::ChildCancelling { child, since_ms },
            (None, Some(due_ms), Some(since_ms)) => State::Delayed { since_ms, due_ms },
            (None, Some(due_ms), None) => State::SleepingUntil { due_ms },
            (None, None, _) => match (&self.attempts.call, &self.attempts.ticket) {
                (Some(SentCall::Sent(ticket)), _) => {
                    State::CallSent { ticket: *ticket, callee: self.attempts.callee.as_deref() }
                }
                (Some(SentCall::Answered(answer)), _) => State::CallAnswered(answer),
                (Some(SentCall::Lost), _) => State::CallLost,
                (None, Some(ticket)) if !ticket.is_granted => State::Queued(ticket),
                (None, _) => State::Ready,
            },
        }
    }

    /// Encodes a state in the stored fields. A permit that was granted stays, unless the operation asks for another.
    pub(crate) fn set_state(&mut self, state: State<'_>) {
        self.attempts.runner.take_if(|runner| matches!(runner, Runner::Worker { .. }));
        self.due_ms = None;
        self.child = None;
        self.attempts.call = None;
        self.attempts.callee = None;
        self.attempts.ticket.take_if(|ticket| !ticket.is_granted);
        match state {
            State::Ready => {}
            State::Delayed { since_ms, due_ms } => {
                self.set_ms = Some(since_ms);
                self.due_ms = Some(due_ms);
            }
            State::SleepingUntil { due_ms } => {
                self.set_ms = None;
                self.due_ms = Some(due_ms);
            }
            State::Queued(ticket) => self.attempts.ticket = Some(ticket.clone()),
            State::OnWorker { worker, claim } => {
                self.attempts.runner = Some(Runner::Worker { name: worker.to_owned(), claim });
            }
            State::CallSent { ticket, callee } => {
                self.attempts.call = Some(SentCall::Sent(ticket));
                self.attempts.callee = callee.map(str::to_owned);
            }
            State::CallAnswered(answer) => self.attempts.call = Some(SentCall::Answered(answer.clone())),
            State::CallLost => self.attempts.call = Some(SentCall::Lost),
            State::ChildRunning { child } => {
                self.set_ms = None;
                self.child = Some(child.to_owned());
            }
            State::ChildCancelling { child, since_ms } => {
                self.set_ms = Some(since_ms);
                self.child = Some(child.to_owned());
            }
        }
    }

    /// Whether it waits for a queue, a worker or the answer to a call, which often come soon.
    pub(crate) fn awaits_message(&self) -> bool {
        matches!(self.state(), State::Queued(_) | State::OnWorker { .. } | State::CallSent { .. })
    }

    /// Whether it may take effect whatever its run does.
    pub(crate) fn is_sent(&self) -> bool {
        match self.state() {
            State::CallSent { .. } | State::CallLost => true,
            State::CallAnswered(answer) => !answer.has_failed(),
            _ => false,
        }
    }

    pub(crate) fn new(&Id { nth, sort, began_ms, ref mark, .. }: &Id) -> Self {
        Self {
            nth,
            sort,
            began_ms,
            failures: 0,
            last_error: None,
            due_ms: None,
            child: None,
            set_ms: None,
            has_progress: false,
            is_inserted: false,
            mark: mark.clone(),
            attempts: Attempts::default(),
        }
    }

    pub(crate) fn id(&self, name: &str) -> Id {
        let Self { nth, sort, began_ms, ref mark, .. } = *self;
        Id {
            name: name.to_owned(),
            nth,
            sort,
            began_ms,
            mark: mark.clone(),
            policy: Policy::default(),
            past: Past::default(),
        }
    }

    pub(crate) fn is(&self, id: &Id) -> bool {
        (self.nth, self.sort) == (id.nth, id.sort)
    }

    /// It gives up its permit meanwhile.
    pub(crate) fn delay(&mut self, delay: Duration, now_ms: u64) {
        self.attempts.deaths.end_attempt();
        self.attempts.ticket = None;
        // The clock is rounded down, and a delay is never short.
        self.set_state(State::Delayed { since_ms: now_ms, due_ms: now_ms + milliseconds(delay) + 1 });
    }

    /// Begins a delay again if it was set by a clock that was ahead.
    pub(crate) fn follow_clock(&mut self, now_ms: u64) {
        if let State::Delayed { since_ms, due_ms } = self.state()
            && since_ms > now_ms
        {
            let due_ms = now_ms + due_ms.saturating_sub(since_ms);
            self.set_state(State::Delayed { since_ms: now_ms, due_ms });
        }
    }

    /// Whether the server continues it, so that the function need not run.
    pub(crate) fn is_parked(&self) -> bool {
        !matches!(self.state(), State::Ready | State::CallAnswered(_) | State::CallLost)
    }
}
