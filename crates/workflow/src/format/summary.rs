//! What an operator learns about a run.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use crate::format::failure::Failure;
use crate::format::journal::time;
use crate::format::payload::Payload;
use crate::format::pending::Pending;
use crate::format::policy::{Edition, Mode, Policy};
use crate::format::timetable::Timetable;

/// Where a run stands. Runs are [listed](crate::Workflows::list) by it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Status {
    /// It cannot go on, and is reported. [`retry`](crate::Run::retry) resumes it, and so does a deploy.
    Paused,
    /// An operation has failed, and is being retried.
    Retrying,
    /// Its function is in memory.
    Running,
    /// It waits for a time, a signal, a child or a permit, and its function leaves memory.
    Waiting,
    /// It is a [schedule](crate::Run::start_on), which starts other runs.
    Scheduled,
    /// Its function has returned a failure.
    Failed,
    /// Its function has returned the failure of a cancellation.
    Cancelled,
    /// It was ended from outside, and has not compensated.
    Terminated,
    /// Its function has returned a result.
    Completed,
}

/// A run, from [`Run::describe`](crate::Run::describe). Its finished operations are in its [journal](crate::Run::journal).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Summary {
    /// Its status.
    pub status: Status,
    /// Its [label](crate::Workflow::set_label).
    pub label: Option<String>,
    /// When it was started, in milliseconds since 1970.
    pub started_ms: u64,
    /// When it ended.
    pub ended_ms: Option<u64>,
    /// What it ended with.
    pub outcome: Option<Result<Payload, Failure>>,
    /// Why it is paused.
    pub reason: Option<String>,
    /// The operations that it waits for, by name.
    pub pending: BTreeMap<String, Pending>,
    /// The entries in its journal.
    pub entries: u64,
    /// How often it has [restarted](crate::Workflow::restart) with a new input.
    pub restarts: u64,
    /// Whether it was cancelled, and has not ended yet.
    pub is_cancelling: bool,
    /// The run that waits for it, as `kind/key` of the durable store.
    pub parent: Option<String>,
    /// The latest problem that has not stopped it.
    #[serde(default)]
    pub warning: Option<Warning>,
    /// Whether it is paused for a reason that an operator may [accept](crate::Run::accept).
    #[serde(default)]
    pub is_acceptable: bool,
    /// The [queue](crate::Kind::queue) for whose permit the whole run waits.
    #[serde(default)]
    pub queue: Option<String>,
    /// Its tenant in the queue of its kind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// The schedule or parent that must let it go on after a resume or a pause, as `kind/key` of the durable store.
    #[serde(default)]
    pub awaited_run: Option<String>,
    /// For a schedule.
    #[serde(default)]
    pub timetable: Option<Timetable>,
    /// The numbers of the journal's entries that record its latest [resumes](crate::Run::resume).
    #[serde(default)]
    pub resumed: Vec<u64>,
    /// How many tasks and blocking steps it has given up that have not stopped yet. It begins no operation meanwhile.
    #[serde(default)]
    pub stopping: u64,
    /// Its [view](crate::Workflow::set_view).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub view: Option<Payload>,
    /// The names of the signals that its kind [declares](crate::Kind::accepting) on its leader, sorted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub signals: Vec<String>,
    #[serde(default)]
    pub(crate) mode: Mode,
    #[serde(default)]
    pub(crate) earlier_waits: BTreeMap<String, Pending>,
    #[serde(default)]
    pub(crate) edition: Edition,
}

/// What the [index of a view](crate::names::View::index) knows about a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct RunInfo {
    /// Its status. It changes at each wait, which moves the run within the index. For a list with pages, index its `stage`.
    pub status: Status,
    /// Whether it is open, or how it has ended.
    pub stage: Stage,
    /// When it was started.
    pub started: SystemTime,
}

/// A [`Status`] in which all runs that have not ended are equal. So a run keeps its place in an index while it works.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Stage {
    /// It has not ended. It may be queued or paused.
    Open,
    /// As [`Status::Failed`].
    Failed,
    /// As [`Status::Cancelled`].
    Cancelled,
    /// As [`Status::Terminated`].
    Terminated,
    /// As [`Status::Completed`].
    Completed,
}

/// A problem that has not stopped its run, such as a signal that was set aside. `doctor` reports it for a day.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Warning {
    /// When it happened, in milliseconds since 1970.
    pub at_ms: u64,
    /// For people.
    pub text: String,
}

impl Summary {
    /// Whether it is *strict*, as every new run is. An earlier release may have stored a *lenient* one, which the guide's page on
    /// upgrading describes.
    #[must_use]
    pub fn is_strict(&self) -> bool {
        self.mode == Mode::Strict
    }

    pub(crate) fn policy(&self) -> Policy {
        Policy::of(self.mode, self.edition)
    }
}

impl RunInfo {
    pub(crate) fn new(status: Status, started_ms: u64) -> Self {
        let stage = match status {
            Status::Paused | Status::Retrying | Status::Running | Status::Waiting | Status::Scheduled => {
                Stage::Open
            }
            Status::Failed => Stage::Failed,
            Status::Cancelled => Stage::Cancelled,
            Status::Terminated => Stage::Terminated,
            Status::Completed => Stage::Completed,
        };
        Self { status, stage, started: time(started_ms) }
    }
}

impl Warning {
    /// For how long a warning is reported.
    pub const LIFE: Duration = Duration::from_secs(86_400);
    /// The text of a warning begins with this if most recent runs of its kind have failed.
    pub const WAVE: &str = "many runs fail";
    /// The text of a warning begins with this if a start or signal was [set aside](crate::Run::set_aside).
    pub const SET_ASIDE: &str = "a message was set aside";
    /// The text of a schedule's warning begins with this while the members disagree about it.
    pub const DISAGREEMENT: &str = "the members declare it differently";
    /// The text of a schedule's warning begins with this while no member declares it.
    pub const UNDECLARED: &str = "it has started no run, because this build does not declare it";
}

impl Status {
    /// All of them, the most urgent first.
    pub const ALL: &[Self] = &[
        Self::Paused,
        Self::Retrying,
        Self::Running,
        Self::Waiting,
        Self::Scheduled,
        Self::Failed,
        Self::Cancelled,
        Self::Terminated,
        Self::Completed,
    ];

    /// Whether the run has ended.
    #[must_use]
    pub fn has_ended(self) -> bool {
        matches!(self, Self::Failed | Self::Cancelled | Self::Terminated | Self::Completed)
    }

    /// Its name in JSON, in metrics and on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Paused => "paused",
            Self::Retrying => "retrying",
            Self::Running => "running",
            Self::Waiting => "waiting",
            Self::Scheduled => "scheduled",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
            Self::Terminated => "terminated",
            Self::Completed => "completed",
        }
    }
}

impl durable::names::SortKey for Status {}
impl durable::names::SortKey for Stage {}

impl fmt::Display for Status {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.name())
    }
}
