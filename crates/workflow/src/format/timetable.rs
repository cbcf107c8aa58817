//! Schedules, as an operator sees and changes them.

use std::collections::VecDeque;
use std::fmt;

use durable::Schedule;
use serde::{Deserialize, Serialize};

use crate::format::summary::Status;

/// What a schedule does when it is due while an earlier run of it has not ended.
///
/// With any policy but `Allow`, a run that is resumed or rewound waits until no other run of the schedule works.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Overlap {
    /// It starts another run.
    #[default]
    Allow,
    /// It starts none.
    Skip,
    /// It starts one when the earlier run has ended. Further times are skipped meanwhile.
    Wait,
    /// It cancels the earlier run, and starts one when that has ended.
    Replace,
}

/// A schedule with its recent runs, from [`Summary::timetable`](crate::Summary::timetable).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Timetable {
    /// When it is due. `None` until a schedule of release 0.1.3 is set again.
    pub schedule: Option<Schedule>,
    /// When it is next due, in milliseconds since 1970.
    pub next_ms: Option<u64>,
    /// Its policy.
    pub overlap: Overlap,
    /// Whether it is [paused](crate::Run::pause).
    pub is_paused: bool,
    /// Whether its [kind](crate::Kind::schedule) has declared it.
    pub is_declared: bool,
    /// The last 20 times at which it was due or was [run by hand](crate::Run::run_now), oldest first.
    pub past: VecDeque<PastRun>,
    /// The keys of its latest runs that have not ended.
    pub(crate) open: VecDeque<String>,
    /// When the run was due that waits for those.
    pub(crate) waiting_ms: Option<u64>,
    /// The policy of its declaration. An operator's choice stays until that changes.
    pub(crate) declared_overlap: Option<Overlap>,
}

/// A time at which a schedule was due.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PastRun {
    /// In milliseconds since 1970.
    pub due_ms: u64,
    /// The key of its run. `None` if that was skipped, because an earlier one had not ended.
    pub key: Option<String>,
    /// How the run has ended. `None` until then.
    pub status: Option<Status>,
}

impl Timetable {
    /// The keys of up to 64 of its runs that have not ended, without the resumed ones that wait for their turn.
    pub fn open_runs(&self) -> impl Iterator<Item = &str> {
        self.open.iter().map(String::as_str)
    }
}

impl Overlap {
    /// All of them.
    pub const ALL: &[Self] = &[Self::Allow, Self::Skip, Self::Wait, Self::Replace];

    /// Its name in JSON and on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Allow => "allow",
            Self::Skip => "skip",
            Self::Wait => "wait",
            Self::Replace => "replace",
        }
    }
}

impl fmt::Display for Overlap {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.name())
    }
}
