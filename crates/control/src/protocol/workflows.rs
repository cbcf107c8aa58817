//! Commands for the runs of workflows.
//!
//! Any member with the feature `workflow` answers them, without the workflow's types. Values are JSON text, and times are milliseconds
//! since 1970. An unknown kind or run, and a request that the run rejects, is [`Invalid`](crate::Failure::Invalid).

use serde::{Deserialize, Serialize};

use super::growing::growing;

/// Lists a page of runs: by status with the most urgent first, then by kind, and then by their start. Of finished runs the newest
/// come first. The runs of a label are ordered by kind, and by the time at which they got it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ListRuns {
    /// Only this kind.
    pub kind: Option<String>,
    /// Only this status, such as `paused`.
    pub status: Option<String>,
    /// Only this label. It cannot be combined with a status.
    pub label: Option<String>,
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// The most runs. The node keeps it between 1 and [`RUNS_MAX`].
    pub limit: u32,
}

/// A page of runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct RunPage {
    /// The runs, without their results. Each has only the first few of its pending operations, the failing ones first.
    pub runs: Vec<RunInfo>,
    /// The cursor for the next page; `None` at the end.
    pub next: Option<String>,
    /// All kinds of workflows.
    pub kinds: Vec<String>,
    /// The node's time of day.
    pub now_ms: u64,
}

/// One run of a workflow.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct RunInfo {
    /// Its kind.
    pub kind: String,
    /// Its key.
    pub key: String,
    /// Why the run cannot describe itself, as when no node has its kind. Then only its status and start may be known.
    pub obstacle: Option<String>,
    /// Its status, such as `paused`.
    pub status: Option<String>,
    /// Its label.
    pub label: Option<String>,
    /// When it was started.
    pub started_ms: Option<u64>,
    /// When it ended.
    pub ended_ms: Option<u64>,
    /// Its result.
    pub result: Option<String>,
    /// Why it is paused, waits for its turn, or has ended without a result.
    pub reason: Option<String>,
    /// The operations that it waits for.
    pub pending: Vec<OperationInfo>,
    /// How often it has restarted with a new input.
    pub restarts: u64,
    /// Whether it is cancelled, and its function has yet to learn that.
    pub is_cancelling: bool,
    /// The run that waits for it, as `kind/key`.
    pub parent: Option<String>,
    /// The latest problem that has not stopped it.
    pub warning: Option<String>,
    /// Whether it is paused for a reason that [`RunChange::Accept`] ends.
    pub is_acceptable: bool,
    /// Whether it follows the strict rules of replay.
    pub is_strict: bool,
    /// The queue for whose permit the whole run waits.
    pub queue: Option<String>,
    /// If it is a schedule.
    pub schedule: Option<ScheduleInfo>,
    /// How many cancelled attempts of tasks and blocking steps have not stopped yet. It begins no operation meanwhile.
    pub stopping: u64,
    /// Why it has no permit of its `queue`, as in [`OperationInfo`].
    pub bottleneck: Option<String>,
}

/// A schedule, which starts other runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct ScheduleInfo {
    /// Its cron line. `None` for a schedule of release 0.1.3.
    pub line: Option<String>,
    /// When it is next due.
    pub next_ms: Option<u64>,
    /// Its policy for an earlier run that has not ended, such as `skip`.
    pub overlap: String,
    /// Whether it is paused.
    pub is_paused: bool,
    /// Whether the program declares it.
    pub is_declared: bool,
    /// The latest times at which it was due, oldest first.
    pub past: Vec<PastRunInfo>,
}

/// A time at which a schedule was due.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct PastRunInfo {
    /// The time.
    pub due_ms: u64,
    /// The key of its run. `None` if that was skipped.
    pub key: Option<String>,
    /// How the run has ended. `None` until then.
    pub status: Option<String>,
}

/// An entry of a run's journal, or a pending operation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct OperationInfo {
    /// Its number in the journal; `None` while it is pending.
    pub number: Option<u64>,
    /// Its name.
    pub name: String,
    /// How many operations of that name had begun before.
    pub nth: u64,
    /// Its sort, such as `step`, `sleep` or `signal`.
    pub sort: String,
    /// When it began.
    pub began_ms: u64,
    /// When it was recorded.
    pub ended_ms: Option<u64>,
    /// When a sleep ends, or the next attempt begins.
    pub due_ms: Option<u64>,
    /// The failed attempts, without the one that was recorded.
    pub failures: u32,
    /// Why the latest of those failed.
    pub last_error: Option<String>,
    /// The recorded value.
    pub value: Option<String>,
    /// The recorded failure.
    pub error: Option<String>,
    /// The child that it has started, as `kind/key`.
    pub child: Option<String>,
    /// The keys of a call, or the input of a step or child. A long one is cut.
    pub target: Option<String>,
    /// The build that began it.
    pub build: Option<String>,
    /// Whether its child was cancelled, and has not ended yet.
    pub is_cancelling: bool,
    /// The attempts that were lost with their node or worker. They are not among the `failures`.
    pub lost: u32,
    /// The queue for whose permit it waits.
    pub queue: Option<String>,
    /// Whether it is a call or transaction that has committed nothing, because a handler has returned `Err`.
    pub is_refused: bool,
    /// Whether it no longer counts, because the run was resumed.
    pub is_voided: bool,
    /// The worker that is running its task.
    pub worker: Option<String>,
    /// What it waits for in its `queue`, if that is known: `pause`, `concurrency`, `rate`, `tenant-concurrency`, `tenant-rate` or `worker`.
    pub bottleneck: Option<String>,
}

/// Reads a run, and the end of its journal.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ShowRun {
    /// The kind.
    pub kind: String,
    /// The key.
    pub key: String,
    /// Only entries with a lower number.
    pub before: Option<u64>,
    /// The most entries. The node keeps it between 1 and [`PAGE_ITEMS_MAX`](crate::PAGE_ITEMS_MAX).
    pub limit: u32,
}

/// A run with a page of its journal.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct RunJournal {
    /// The run.
    pub run: RunInfo,
    /// Its input; `None` for a schedule.
    pub input: Option<String>,
    /// The entries after the input, oldest first.
    pub entries: Vec<OperationInfo>,
    /// How many entries lie between the input and this page.
    pub earlier: u64,
    /// The node's time of day.
    pub now_ms: u64,
    /// The build that began the journal.
    pub build: Option<String>,
    /// The view that its function has set.
    pub view: Option<String>,
    /// The names of the signals that its kind declares, sorted.
    pub signals: Vec<String>,
}

/// Changes a run. The answer is false if there was nothing to do.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ChangeRun {
    /// The kind.
    pub kind: String,
    /// The key.
    pub key: String,
    /// The change.
    pub change: RunChange,
    /// How long to wait for the run's leader, in milliseconds.
    pub wait_ms: u64,
    /// Makes a repeated signal take effect once.
    pub idempotency_key: Option<String>,
}

/// A change of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RunChange {
    /// Starts it with this input, unless it was started with the same.
    Start(String),
    /// Sends the signal of this name, with this value.
    Signal(String, String),
    /// Cancels it, so that it compensates.
    Cancel,
    /// Ends it at once.
    Terminate,
    /// Resumes it if it is paused, and retries its failing operations now.
    Retry,
    /// Resumes it although its replay has diverged, or a saga could not undo its work.
    Accept,
    /// Deletes it with its children.
    Delete,
    /// Pauses a schedule.
    Pause,
    /// Makes a schedule due now.
    RunNow,
    /// Gives a schedule this policy for overlap, such as `skip`.
    SetOverlap(String),
    /// Deletes the starts and signals that were set aside for its key.
    DiscardSetAside,
}

/// Resumes or rewinds a run that has ended, or ends a pause.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ResumeRun {
    /// The kind.
    pub kind: String,
    /// The key.
    pub key: String,
    /// How.
    pub choices: ResumeChoices,
    /// How long to wait for the run's leader, in milliseconds.
    pub wait_ms: u64,
}

/// How a run is resumed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ResumeChoices {
    /// The operation to rewind to. `None` for the one that has failed.
    pub from: Option<String>,
    /// Pairs of a compensation and the operation that it has reversed.
    pub undone: Vec<(String, String)>,
    /// Operations after the failure that have reversed nothing, and failures that the function has handled.
    pub kept: Vec<String>,
    /// Whether only those that `undone` names have reversed anything.
    pub keeps_all: bool,
    /// Operations that run again with new idempotency keys, even if their effects stand.
    pub repeated: Vec<String>,
    /// Whether to change nothing.
    pub is_dry_run: bool,
}

/// What a resume has done, or would do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct RunResumed {
    /// False if the run had neither ended nor paused.
    pub is_changed: bool,
    /// The first operations that run again.
    pub repeated: Vec<String>,
    /// Those of them that get new idempotency keys.
    pub renewed: Vec<String>,
    /// How many run again in all.
    pub count: u64,
    /// The signals that may answer a repeated operation, and are kept.
    pub kept_signals: Vec<String>,
    /// The signals that are discarded, so that the run waits for new ones.
    pub awaited_signals: Vec<String>,
    /// The sleeps until a time that has passed, or is about to.
    pub passed_deadlines: Vec<String>,
    /// The runs that are deleted and started again.
    pub replaced_runs: Vec<String>,
    /// The operations that run again in children.
    pub repeated_in_children: Vec<String>,
    /// Why children cannot be resumed. The run pauses when it reaches such a child.
    pub questions: Vec<String>,
}

/// Waits for a run's result. The answer is `None` if it has not ended by then.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct AwaitRun {
    /// The kind.
    pub kind: String,
    /// The key.
    pub key: String,
    /// How long to wait, in milliseconds. At most a minute.
    pub wait_ms: u64,
}

/// Looks for the problems of workflows that no single node sees: runs that keep retrying or have a warning, and runs whose kind no node has.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct CheckWorkflows {}

growing!(ListRuns, RunPage, RunInfo, OperationInfo, ShowRun, RunJournal, ChangeRun, AwaitRun, CheckWorkflows);
growing!(ScheduleInfo, PastRunInfo, ResumeRun, ResumeChoices, RunResumed);

/// The most runs of a page. Each costs a call.
pub const RUNS_MAX: u32 = 1_000;
