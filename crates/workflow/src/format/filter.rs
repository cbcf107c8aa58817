//! Which runs a bulk command selects, and what it does with them.

use std::ops::Range;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use crate::format::journal::since_1970_ms;
use crate::format::rewind::Resume;
use crate::format::summary::Status;

/// Which runs of a kind a [`Selection`](crate::Selection) has. They must meet all its conditions.
///
/// A condition of time matches a schedule only together with [`Status::Scheduled`], and so does a resume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[must_use]
pub struct Filter {
    pub(crate) status: Option<Statuses>,
    pub(crate) label: Option<String>,
    pub(crate) prefix: String,
    pub(crate) since_ms: Option<u64>,
    pub(crate) until_ms: Option<u64>,
}

/// One status, or all open ones. It begins with the variants of [`Status`], which release 0.1.6 sends in its place.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Statuses {
    Paused,
    Retrying,
    Running,
    Waiting,
    Scheduled,
    Failed,
    Cancelled,
    Terminated,
    Completed,
    Open,
}

/// What [`Selection::apply`](crate::Selection::apply) does with each run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Action {
    /// As [`Run::cancel`](crate::Run::cancel).
    Cancel,
    /// As [`Run::terminate`](crate::Run::terminate).
    Terminate,
    /// As [`Run::retry`](crate::Run::retry).
    Retry,
    /// As [`Run::resume_with`](crate::Run::resume_with).
    Resume(Resume),
    /// As [`Run::delete`](crate::Run::delete).
    Delete,
    /// As [`Run::accept`](crate::Run::accept). It accepts only that a deploy has changed a run's operations, and leaves any other run paused.
    Accept,
    /// As [`Run::discard_set_aside`](crate::Run::discard_set_aside).
    DiscardSetAside,
}

impl Statuses {
    fn of(status: Status) -> Self {
        match status {
            Status::Paused => Self::Paused,
            Status::Retrying => Self::Retrying,
            Status::Running => Self::Running,
            Status::Waiting => Self::Waiting,
            Status::Scheduled => Self::Scheduled,
            Status::Failed => Self::Failed,
            Status::Cancelled => Self::Cancelled,
            Status::Terminated => Self::Terminated,
            Status::Completed => Self::Completed,
        }
    }

    fn contains(self, status: Status) -> bool {
        self == Self::of(status) || (self == Self::Open && !status.has_ended() && status != Status::Scheduled)
    }
}

impl Action {
    pub(crate) fn is_dry_run(&self) -> bool {
        matches!(self, Self::Resume(choices) if choices.is_dry_run)
    }

    /// Whether it also applies to a key that has no run, such as an expired one.
    pub(crate) fn reaches_bare_keys(&self) -> bool {
        matches!(self, Self::Delete | Self::DiscardSetAside)
    }

    /// Whether it may repeat an effect that stands.
    pub(crate) fn repeats_effects(&self) -> bool {
        matches!(self, Self::Resume(choices) if choices.from.is_some() || !choices.repeated.is_empty())
    }
}

impl Filter {
    /// All runs.
    pub fn new() -> Self {
        Self::default()
    }

    /// Those with this status.
    pub fn status(self, status: Status) -> Self {
        Self { status: Some(Statuses::of(status)), ..self }
    }

    /// Those that have not ended: paused, retrying, running or waiting. A schedule is not among them. It replaces a [`status`](Self::status).
    pub fn open(self) -> Self {
        Self { status: Some(Statuses::Open), ..self }
    }

    /// Those with this [label](crate::Workflow::set_label). A run that has ended has none.
    pub fn label(self, label: &str) -> Self {
        Self { label: Some(label.to_owned()), ..self }
    }

    /// Those whose keys begin with this.
    pub fn prefix(self, prefix: &str) -> Self {
        Self { prefix: prefix.to_owned(), ..self }
    }

    /// Those that were started at this time or later.
    pub fn since(self, time: SystemTime) -> Self {
        Self { since_ms: Some(since_1970_ms(time)), ..self }
    }

    /// Those that were started before this time.
    pub fn until(self, time: SystemTime) -> Self {
        Self { until_ms: Some(since_1970_ms(time)), ..self }
    }

    /// Whether it has no condition.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Its prefix is not checked. A key that was never started has no status.
    pub(crate) fn admits(&self, status: Option<Status>, label: Option<&str>, started_ms: u64) -> bool {
        self.status.is_none_or(|wanted| status.is_some_and(|status| wanted.contains(status)))
            && (self.label.is_none() || self.label.as_deref() == label)
            && self.times_ms().contains(&started_ms)
            && (status != Some(Status::Scheduled) || !self.has_times() || self.names_schedules())
    }

    pub(crate) fn names_schedules(&self) -> bool {
        self.status == Some(Statuses::Scheduled)
    }

    /// Those under which its runs are found by their start.
    pub(crate) fn statuses(&self) -> impl Iterator<Item = Status> {
        let is_wanted = |status: &Status| {
            self.status.map_or(*status != Status::Scheduled, |wanted| wanted.contains(*status))
        };
        Status::ALL.iter().copied().filter(is_wanted)
    }

    pub(crate) fn times_ms(&self) -> Range<u64> {
        self.since_ms.unwrap_or(0)..self.until_ms.unwrap_or(u64::MAX)
    }

    pub(crate) fn is_only_prefix(&self) -> bool {
        self.status.is_none() && self.label.is_none() && !self.has_times()
    }

    /// Whether its runs are found by their start, under several statuses.
    pub(crate) fn spans_statuses(&self) -> bool {
        self.label.is_none() && self.status.map_or(self.has_times(), |wanted| wanted == Statuses::Open)
    }

    pub(crate) fn has_times(&self) -> bool {
        self.since_ms.is_some() || self.until_ms.is_some()
    }
}
