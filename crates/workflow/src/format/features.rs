//! What each version of the store lets a run write.

use durable::DurableCx;
use genserver::{Cx, GenServer};
use values::cbor::Form;

/// A feature is on once no release that lacks it can lead the shard. That may happen in the middle of a run, whereas its
/// [`Policy`](super::policy::Policy) is fixed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Features {
    /// Values are stored in the readable form.
    pub(crate) readable_values: bool,
    /// Pending operations keep their marks, and a step's input is committed before its first attempt.
    pub(crate) marks: bool,
    /// A run keeps its mode, and what the checks of its replays have found.
    pub(crate) replay_checks: bool,
    /// A run keeps its latest warning.
    pub(crate) warnings: bool,
    /// Pending operations count their named delays and their pieces of progress.
    pub(crate) attempt_counts: bool,
    /// A run names its executions, so that a new leader can claim their attempts.
    pub(crate) handover: bool,
    /// A large result of a step is stored in parts.
    pub(crate) large_results: bool,
    /// Many pending operations move from the state to a log.
    pub(crate) spill: bool,
    /// A call to a busy key is sent as a message, and can be withdrawn. Release 0.1.4 sends them at version 3, and withdraws none.
    pub(crate) sent_calls: bool,
    /// A parent or a schedule gives a new run its nonce and its origin.
    pub(crate) launch: bool,
    /// Steps and runs wait for permits.
    pub(crate) queues: bool,
    /// A schedule can be declared and paused, and keeps its policy and its recent runs.
    pub(crate) timetables: bool,
    /// A run can go on after its end.
    pub(crate) resumes: bool,
    /// Marks say what the function had taken, a run keeps its ending, and a resume may void signals.
    pub(crate) resume_facts: bool,
    /// A run lists its children, and can be deleted with them.
    pub(crate) deletion: bool,
    /// A run yields its permits, and asks its schedule or its parent before it goes on. They ask it whether it has ended.
    pub(crate) links: bool,
    /// A schedule asks the members what they declare.
    pub(crate) surveys: bool,
    /// A run records the bulk commands that have changed it.
    pub(crate) command_ids: bool,
    /// A run keeps the edition of its journal.
    pub(crate) editions: bool,
    /// Pauses and acceptances record their concerns, and a terminated run keeps the operations that it has abandoned.
    pub(crate) concerns: bool,
    /// A resume may take several turns to discard the progress of its voided steps.
    pub(crate) progress_backlog: bool,
    /// A run that restarts asks its oldest children whether they still exist.
    pub(crate) child_probes: bool,
    /// A step counts the processes that have died during its attempts.
    pub(crate) deaths: bool,
    /// A run records the thread of a blocking step, and waits for its end.
    pub(crate) threads: bool,
    /// Tasks run on workers.
    pub(crate) tasks: bool,
    /// A run keeps its view.
    pub(crate) views: bool,
    /// Runs and queues keep [what they learn about workers](super::fleet), and where processes have died. Tasks may have large values.
    pub(crate) fleets: bool,
}

impl Features {
    /// The features that this turn may use.
    pub(crate) fn of<S: GenServer>(cx: &mut Cx<S>) -> Self {
        Self::new(|version| cx.has_store_version(version))
    }

    /// The features of the newest version.
    pub(crate) fn all() -> Self {
        Self::new(|_| true)
    }

    fn new(mut has_version: impl FnMut(u32) -> bool) -> Self {
        let version_5 = has_version(5);
        let version_4 = version_5 || has_version(4);
        let version_3 = version_4 || has_version(3);
        Self {
            readable_values: version_3,
            marks: version_3,
            replay_checks: version_3,
            warnings: version_3,
            attempt_counts: version_3,
            handover: version_3,
            large_results: version_3,
            spill: version_3,
            sent_calls: version_4,
            launch: version_3,
            queues: version_3,
            timetables: version_3,
            resumes: version_3,
            resume_facts: version_4,
            deletion: version_3,
            links: version_4,
            surveys: version_4,
            command_ids: version_4,
            editions: version_4,
            concerns: version_4,
            progress_backlog: version_4,
            child_probes: version_4,
            deaths: version_4,
            threads: version_4,
            tasks: version_4,
            views: version_4,
            fleets: version_5,
        }
    }

    /// The newest form that a turn may store.
    pub(crate) fn form(self) -> Form {
        if self.readable_values { Form::Readable } else { Form::Compact }
    }
}
