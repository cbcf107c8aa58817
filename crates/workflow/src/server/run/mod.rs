//! The core of a run: its phase, its journal and its function. Only the modules below this one can change those.
//!
//! `handlers` receives the messages. `arrivals` has starts and signals, `commands` what an operator asks, and `expiry` the end of a key.
//! `lifecycle` moves the run from
//! one phase to the next. A `turn` changes the journal together with the function's view of it, and stores the function's `reports`.

mod arrivals;
mod commands;
mod expiry;
mod function;
mod handlers;
mod lifecycle;
mod reports;
mod turn;
mod waiters;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use durable::Log;
use genserver::Wire;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use values::cbor::Form;

use self::function::LoadedFunction;
pub(super) use self::turn::Turn;
use self::waiters::Waiters;
use super::admission::{self, InheritedPermits, OwnPermit, Readmission};
use super::bulk::AppliedCommands;
use super::calls;
use super::checks::Checks;
use super::child_list::ChildList;
use super::large::Large;
use super::lives::Life;
use super::operations::{Operations, Spill};
use super::phase::{Phase, Until};
use super::progress::ProgressLog;
use super::resumes::HeldResume;
use super::schedule::{StoredTimetable, WaitingResumes};
use super::set_aside::SetAsideMessages;
use super::signal_keys::SignalKeys;
use super::stopping::StoppingAttempts;
use super::tasks::{Checkpoints, TaskCalls, Unreported};
use super::views::StoredView;
use crate::execution::Execution;
use crate::execution::handover::Executor;
use crate::format::error::Error;
use crate::format::journal::{Entry, Nonce};
use crate::format::mark::is_default;
use crate::format::payload::Payload;
use crate::format::pending::Pending;
use crate::format::policy::Policy;
use crate::format::summary::{Status, Summary};
use crate::format::wire::{Parent, RunAddr};

/// The names and the nesting of its fields are a stored format. An expired key has only a few of them.
#[derive(Default, Serialize, Deserialize)]
#[serde(remote = "Server", default)]
pub(crate) struct Server {
    phase: Phase,
    started_ms: u64,
    nonce: Nonce,
    trace: Bytes,
    parent: Option<Parent>,
    /// With when it was set.
    label: Option<(String, u64)>,
    /// The operations that have more to store than their result, by name.
    pub(super) pending: Operations,
    is_cancelled: bool,
    /// How often in a row the function was lost before it had reported anything.
    losses: u32,
    /// The size of the unread signals. It may be too high.
    unread_bytes: usize,
    /// The number of restarts, and the first input in a row of its own.
    restarts: Option<(u64, Log<Payload>)>,
    /// Before the start it has the signals that wait for that.
    journal: Log<Entry>,
    pub(super) progress: ProgressLog,
    #[serde(default, skip_serializing_if = "is_default", deserialize_with = "if_named")]
    pub(super) checks: Checks,
    #[serde(default, skip_serializing_if = "Extras::is_empty", deserialize_with = "if_named")]
    pub(super) extras: Extras,
    /// If its nonce follows from its key and its input.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "if_named")]
    life: Option<Life>,
    /// How the run has ended that the key has had before it expired. Its phase is then absent.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "if_named")]
    expired: Option<Status>,
    #[serde(default, skip_serializing_if = "SetAsideMessages::is_empty", deserialize_with = "if_named")]
    pub(super) set_aside: SetAsideMessages,
    #[serde(skip)]
    function: LoadedFunction,
    #[serde(skip)]
    waiters: Waiters,
    #[serde(skip)]
    pub(super) held_resume: HeldResume,
}

/// The parts that few runs have.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Extras {
    /// While it is active, the executions that may have attempts. The latest is last.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    executors: Vec<Executor>,
    #[serde(skip_serializing_if = "Option::is_none")]
    spill: Option<Spill>,
    #[serde(skip_serializing_if = "Large::is_empty")]
    pub(super) large: Large,
    #[serde(skip_serializing_if = "ChildList::is_absent")]
    pub(super) children: ChildList,
    #[serde(skip_serializing_if = "OwnPermit::is_empty")]
    pub(super) admission: OwnPermit,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) readmission: Readmission,
    #[serde(skip_serializing_if = "InheritedPermits::is_empty")]
    pub(super) permits: InheritedPermits,
    #[serde(skip_serializing_if = "StoredTimetable::is_empty")]
    pub(super) timetable: StoredTimetable,
    #[serde(skip_serializing_if = "WaitingResumes::is_absent")]
    pub(super) line: WaitingResumes,
    /// The one that has started this run.
    #[serde(skip_serializing_if = "Option::is_none")]
    schedule: Option<RunAddr>,
    /// As in [`Summary`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    resumed: Vec<u64>,
    /// It has ended, and waits to delete its remaining children.
    #[serde(skip_serializing_if = "is_default")]
    is_deleting: bool,
    /// The numbers of the voided steps whose values the readers of its progress have yet to discard.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    stale_progress: Vec<u64>,
    #[serde(skip_serializing_if = "AppliedCommands::is_empty")]
    pub(super) commands: AppliedCommands,
    #[serde(skip_serializing_if = "TaskCalls::is_absent")]
    pub(super) task_calls: TaskCalls,
    /// They outlast the end of the run.
    #[serde(skip_serializing_if = "StoppingAttempts::is_empty")]
    pub(super) stopping: StoppingAttempts,
    #[serde(skip_serializing_if = "StoredView::is_empty")]
    pub(super) view: StoredView,
    /// They outlast a restart and the end of the run.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) unreported: Unreported,
    #[serde(skip_serializing_if = "Checkpoints::is_absent")]
    pub(super) checkpoints: Checkpoints,
    /// They outlast a restart and the end of the run.
    #[serde(skip_serializing_if = "SignalKeys::is_absent")]
    signal_keys: SignalKeys,
    /// A committed turn has sent its input with a field that the build did not know. Its function has not run yet.
    #[serde(skip_serializing_if = "is_default")]
    has_unknown_field: bool,
}

impl Serialize for Server {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.marker() {
            Some(marker) => marker.serialize(serializer),
            None => Self::serialize(self, serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Server {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::deserialize(deserializer)
    }
}

impl Wire for Server {
    const TAG: &'static str = "workflow.run";
    /// Its skipped fields keep track of its function, which a rejected request must not end.
    const SKIPPED_DATA: genserver::__private::SkippedData = genserver::__private::SkippedData::None;
}

impl Server {
    pub(super) fn phase(&self) -> &Phase {
        &self.phase
    }

    pub(super) fn status(&self) -> Option<Status> {
        self.phase.status(|| self.pending.is_failing(self.extras.spill.as_ref()))
    }

    /// Fails unless the run takes signals and commands.
    pub(super) fn check_open(&self) -> Result<(), Error> {
        match (self.status(), &self.phase) {
            (None, _) => Err(Error::NotFound),
            (Some(status), Phase::Ended { .. }) => Err(Error::Ended(status)),
            _ => Ok(()),
        }
    }

    pub(super) fn policy(&self) -> Policy {
        self.checks.policy()
    }

    pub(super) fn started_ms(&self) -> u64 {
        self.started_ms
    }

    pub(super) fn nonce(&self) -> Nonce {
        self.nonce
    }

    pub(super) fn trace(&self) -> &Bytes {
        &self.trace
    }

    pub(super) fn parent(&self) -> Option<&Parent> {
        self.parent.as_ref()
    }

    /// The one that has started this run.
    pub(super) fn schedule(&self) -> Option<&RunAddr> {
        self.extras.schedule.as_ref()
    }

    /// With when it was set.
    pub(super) fn label(&self) -> Option<(&str, u64)> {
        self.label.as_ref().map(|(label, since_ms)| (label.as_str(), *since_ms))
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.is_cancelled
    }

    pub(super) fn is_deleting(&self) -> bool {
        self.extras.is_deleting
    }

    pub(super) fn has_unknown_field(&self) -> bool {
        self.extras.has_unknown_field
    }

    fn is_paused_for_input(&self) -> bool {
        self.has_unknown_field() && matches!(self.phase, Phase::Paused { .. })
    }

    /// The number of its note in the journal.
    pub(super) fn last_resume(&self) -> Option<u64> {
        self.extras.resumed.last().copied()
    }

    /// `None` if the function is not in memory.
    pub(super) fn execution(&self) -> Option<&Arc<Execution>> {
        self.function.execution()
    }

    /// Whether an earlier leader may still run an attempt.
    pub(super) fn has_predecessors(&self) -> bool {
        self.function.has_predecessors(&self.extras.executors)
    }

    /// Without its large results.
    pub(super) fn journal(&self) -> &Log<Entry> {
        &self.journal
    }

    /// The whole journal, with its large results.
    pub(super) async fn entries(&self) -> Vec<Entry> {
        self.extras.large.entries(&self.journal).await
    }

    /// The input that the run was started with.
    pub(super) async fn first_input(&mut self) -> Option<Payload> {
        match &self.restarts {
            Some((_, kept)) => kept.get(kept.numbers().start).await,
            None => self.journal.get(self.journal.numbers().start).await?.result.ok(),
        }
    }

    /// The server has been loaded.
    pub(super) async fn read_spill(&mut self) {
        self.pending.read_spill(&mut self.extras.spill).await;
    }

    /// `signals` are those that its kind declares.
    pub(super) fn describe(&self, signals: Vec<String>) -> Result<Payload, Error> {
        Payload::unlimited(&self.summary(signals).ok_or(Error::NotFound)?, Form::Compact)
    }

    /// It reads no row, so a copy of the state has it too. That of an open run depends on its function.
    pub(crate) fn summary_of_ended(&self) -> Option<Summary> {
        matches!(self.phase, Phase::Ended { .. }).then(|| self.summary(Vec::new()))?
    }

    fn summary(&self, signals: Vec<String>) -> Option<Summary> {
        let is_scheduled = matches!(self.phase, Phase::Scheduled(_));
        let mut summary = Summary {
            status: self.status()?,
            label: self.label.clone().map(|(label, _)| label),
            started_ms: self.started_ms,
            ended_ms: None,
            outcome: None,
            reason: None,
            pending: BTreeMap::new(),
            entries: self.journal.len(),
            restarts: self.restarts.as_ref().map_or(0, |(count, _)| *count),
            is_cancelling: self.is_cancelled,
            parent: self.parent.as_ref().and_then(|parent| parent.run.key()).map(ToString::to_string),
            warning: self.checks.warning().cloned(),
            is_acceptable: self.is_acceptable()
                || self.is_paused_for_input()
                || calls::lost_call(self).is_some(),
            queue: self.extras.admission.awaited_queue().map(str::to_owned),
            tenant: self.extras.admission.ticket().map(|ticket| ticket.tenant.clone()),
            awaited_run: admission::awaited_starter(self)
                .and_then(|(run, _)| run.key())
                .map(ToString::to_string),
            timetable: self.extras.timetable.get().filter(|_| is_scheduled).cloned(),
            resumed: self.extras.resumed.clone(),
            stopping: self.extras.stopping.len() as u64,
            view: self.extras.view.get().cloned(),
            signals,
            mode: self.checks.mode(),
            edition: self.checks.edition(),
            earlier_waits: self.checks.waits().clone(),
        };
        match &self.phase {
            Phase::Ended { at_ms, outcome } => {
                (summary.ended_ms, summary.outcome) = (Some(*at_ms), Some(outcome.clone()));
                return Some(summary);
            }
            Phase::Paused { reason, .. } => summary.reason = Some(reason.clone()),
            Phase::Waiting(signals) => summary.pending = signals.clone(),
            _ => {}
        }
        if let Some(execution) = self.execution() {
            summary
                .pending
                .extend(execution.lock().replay.waiting().map(|id| (id.name.clone(), Pending::new(id))));
        }
        summary.pending.extend(self.pending.iter().map(|(name, pending)| (name.clone(), pending.clone())));
        Some(summary)
    }

    fn is_acceptable(&self) -> bool {
        self.checks.is_acceptable() && matches!(self.phase, Phase::Paused { until: Until::OtherThan(_), .. })
    }
}

impl Extras {
    fn is_empty(&self) -> bool {
        let Self {
            executors,
            spill,
            large,
            children,
            admission,
            readmission,
            permits,
            timetable,
            line,
            schedule,
            resumed,
            is_deleting,
            stale_progress,
            commands,
            task_calls,
            stopping,
            view,
            unreported,
            checkpoints,
            signal_keys,
            has_unknown_field,
        } = self;
        executors.is_empty()
            && spill.is_none()
            && large.is_empty()
            && children.is_absent()
            && admission.is_empty()
            && is_default(readmission)
            && permits.is_empty()
            && timetable.is_empty()
            && line.is_absent()
            && schedule.is_none()
            && resumed.is_empty()
            && !is_deleting
            && stale_progress.is_empty()
            && commands.is_empty()
            && task_calls.is_absent()
            && stopping.is_empty()
            && view.is_empty()
            && is_default(unreported)
            && checkpoints.is_absent()
            && signal_keys.is_absent()
            && !has_unknown_field
    }
}

/// A schedule may have been stored without field names at version 1 of the store. It then ends before these fields.
fn if_named<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    if durable::seams::foreign::is_named_form() { T::deserialize(deserializer) } else { Ok(T::default()) }
}
