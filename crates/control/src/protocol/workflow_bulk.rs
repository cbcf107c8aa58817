//! Commands for many runs of workflows. Each request handles one page, so a node keeps nothing for a caller that has vanished.

use serde::{Deserialize, Serialize};

use super::growing::growing;
use super::workflows::ResumeChoices;

/// The conditions that runs must meet. Times are milliseconds since 1970.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct RunFilter {
    /// Their status, such as `failed`, or [`OPEN`](Self::OPEN).
    pub status: Option<String>,
    /// Their label.
    pub label: Option<String>,
    /// The beginning of their keys.
    pub prefix: String,
    /// They were started at this time or later.
    pub since_ms: Option<u64>,
    /// They were started before this time.
    pub until_ms: Option<u64>,
}

impl RunFilter {
    /// In place of a status, all runs that have not ended.
    pub const OPEN: &str = "open";
}

/// Lists a page of the runs that match, by kind. It may be short or empty before the end, because the node limits how many it examines.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct FindRuns {
    /// Only this kind.
    pub kind: Option<String>,
    /// The conditions.
    pub filter: RunFilter,
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// The most runs. The node keeps it between 1 and [`RUNS_MAX`](crate::RUNS_MAX).
    pub limit: u32,
}

/// Counts or changes those that match among the next runs of a kind.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ChangeRuns {
    /// The kind.
    pub kind: String,
    /// The conditions. Without any, runs are not cancelled, terminated or deleted.
    pub filter: RunFilter,
    /// What to do.
    pub action: RunsAction,
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// How many runs to examine. The node keeps it between 1 and [`RUNS_MAX`](crate::RUNS_MAX).
    pub limit: u32,
}

/// Like [`ChangeRuns`], but it skips the runs that the same action has changed under this id.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ChangeRunsOnce {
    /// The page.
    pub change: ChangeRuns,
    /// The id of the command. Without one it is the same as [`ChangeRuns`].
    pub id: Option<String>,
}

/// What to do with each run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RunsAction {
    /// Nothing. All are counted as unchanged.
    Count,
    /// As [`RunChange::Cancel`](crate::RunChange::Cancel).
    Cancel,
    /// As [`RunChange::Terminate`](crate::RunChange::Terminate).
    Terminate,
    /// As [`RunChange::Delete`](crate::RunChange::Delete).
    Delete,
    /// As [`ResumeRun`](crate::ResumeRun).
    Resume(ResumeChoices),
    /// As [`RunChange::Retry`](crate::RunChange::Retry).
    Retry,
    /// As [`RunChange::Accept`](crate::RunChange::Accept).
    Accept,
    /// As [`RunChange::DiscardSetAside`](crate::RunChange::DiscardSetAside).
    DiscardSetAside,
}

/// What has happened to a page of runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct RunsChanged {
    /// The runs that were changed.
    pub changed: u64,
    /// Those that needed no change, or had ceased to match.
    pub unchanged: u64,
    /// Those that have refused the change.
    pub refused: u64,
    /// The keys and reasons of the first of those.
    pub refusals: Vec<(String, String)>,
    /// The cursor for the next page; `None` at the end.
    pub next: Option<String>,
    /// Those of the unchanged runs that the same command had changed before it was repeated.
    pub already_changed: u64,
    /// The next page has no runs, and only finishes the command. Until then, a repetition skips the runs that it has changed.
    pub is_finishing: bool,
}

/// Like [`CountMatching`] without a filter, for the command line of release 0.1.6. The answer has each status with its count, which stops at [`RUNS_MAX`](crate::RUNS_MAX).
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct CountRuns {
    /// Only this kind.
    pub kind: Option<String>,
}

/// Counts the runs that match, for each status. It wakes no run.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct CountMatching {
    /// Only this kind.
    pub kind: Option<String>,
    /// The conditions. Its status is ignored.
    pub filter: RunFilter,
}

/// The matching runs of one status.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct RunCount {
    /// The status, such as `failed`.
    pub status: String,
    /// How many were found, up to [`RUNS_MAX`](crate::RUNS_MAX).
    pub runs: u64,
    /// There may be more, because the node limits how many it counts and examines.
    pub is_partial: bool,
}

growing!(RunFilter, FindRuns, ChangeRuns, ChangeRunsOnce, RunsChanged, CountRuns, CountMatching, RunCount);
