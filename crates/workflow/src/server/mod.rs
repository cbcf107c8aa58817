//! The durable server of one run: its stored state, and the function that it keeps in memory.
//!
//! `handlers` receives the messages, `requests` starts and controls a run, and `lifecycle` moves it from one `phase` to the next. `turn` changes
//! the state together with the function's view of it. Each other module has the rules for one part of the state.
//!
//! A turn that is rolled back takes the function with it, and its steps run again. So no limit may reject a run's messages. Those between
//! a parent and its children are as few as its stored operations, and a start or signal waits until there is room.

mod admission;
mod bulk;
mod calls;
mod children;
mod deletion;
pub(crate) mod exported;
mod handlers;
mod holds;
mod inert;
mod large;
mod lifecycle;
mod links;
mod operations;
mod overlap;
mod pauses;
mod permits;
mod phase;
mod plans;
mod probes;
mod progress;
mod reports;
mod requests;
mod resumes;
mod schedules;
mod signals;
mod stopping;
pub(crate) mod survey;
mod tasks;
mod turn;
pub(crate) mod views;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use durable::{DurableAddr, DurableCx, Log, Map, Value};
use genserver::{Cx, ReplyTo, Timer, Wire};
use serde::{Deserialize, Deserializer, Serialize};
use values::cbor::Form;

use self::admission::Readmission;
pub(crate) use self::inert::Inert;
use self::large::Large;
pub(crate) use self::large::parts_field;
use self::lifecycle::Running;
use self::operations::{Operations, Spill};
use self::phase::{Phase, Until};
use self::resumes::HeldResume;
use self::stopping::Stopping;
use self::tasks::Unreported;
pub(crate) use self::tasks::{ResultType, unusable_result};
use crate::execution::definition::Definition;
use crate::execution::handover::{Executor, Keeper};
use crate::format::command::CommandId;
use crate::format::concern::Concern;
use crate::format::ending::Ending;
use crate::format::error::Error;
use crate::format::failure::shortened;
use crate::format::features::Features;
use crate::format::journal::{Entry, Nonce, Progress, since_1970_ms, time};
use crate::format::mark::is_default;
use crate::format::payload::{Payload, Recorded};
use crate::format::pending::Pending;
use crate::format::policy::{Edition, Mode, Policy};
use crate::format::summary::{Status, Summary, Warning};
use crate::format::task::TaskCall;
use crate::format::ticket::Ticket;
use crate::format::timetable::Timetable;
use crate::format::wire::{ChildEnded, KIND_PREFIX, Parent, RunAddr, Signal, retyped};
use crate::queue::Grant;

/// The reminder that fails while a run is paused, so that the store reports the run with its reason.
pub const PAUSED_REMINDER: &str = "paused";
/// The index behind [`Workflows::warnings`](crate::Workflows::warnings). A leader of release 0.1.3 lacks it.
pub const WARNING_INDEX: &str = "warning";

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Server {
    phase: Phase,
    started_ms: u64,
    nonce: Nonce,
    trace: Bytes,
    parent: Option<Parent>,
    /// With when it was set.
    label: Option<(String, u64)>,
    /// The operations that have more to store than their result, by name.
    pending: Operations,
    is_cancelled: bool,
    /// How often in a row the function was lost before it had reported anything.
    losses: u32,
    /// The size of the unread signals. It may be too high.
    unread_bytes: usize,
    /// The number of restarts, and the first input in a row of its own.
    restarts: Option<(u64, Log<Payload>)>,
    /// Before the start it has the signals that wait for that.
    journal: Log<Entry>,
    progress: Log<Progress<Value>>,
    #[serde(default, skip_serializing_if = "is_default", deserialize_with = "if_named")]
    checks: Checks,
    #[serde(default, skip_serializing_if = "Extras::is_empty", deserialize_with = "if_named")]
    extras: Extras,
    #[serde(skip)]
    running: Option<Running>,
    #[serde(skip)]
    waiters: Waiters,
    /// A resume that waits until the children of a terminated run have ended.
    #[serde(skip)]
    held_resume: Option<Box<HeldResume>>,
    /// Since it was loaded, it has told an earlier execution to end its attempts.
    #[serde(skip)]
    has_dismissed: bool,
}

/// What the checks of a replay keep. Below version 3 of the store it stays empty, and is not written.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Checks {
    mode: Mode,
    #[serde(skip_serializing_if = "is_default")]
    edition: Edition,
    /// The build whose replay has diverged, until a replay fits.
    #[serde(skip_serializing_if = "Option::is_none")]
    diverged: Option<String>,
    /// As in [`Setup`](crate::replay::Setup), without those of [`Phase::Waiting`]. They outlast a pause and a crash.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    waits: BTreeMap<String, Pending>,
    /// As in [`Setup`](crate::replay::Setup).
    #[serde(skip_serializing_if = "Option::is_none")]
    reconciled: Option<usize>,
    /// If the run is paused, an operator may accept the reason.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_acceptable: bool,
    /// What that accepts. Both outlast a termination.
    #[serde(skip_serializing_if = "Option::is_none")]
    concern: Option<Concern>,
    /// If the run is paused, that follows from a resume, and further choices may end it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    awaits_choices: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<Warning>,
    /// From the end of the run until its resume.
    #[serde(skip_serializing_if = "Option::is_none")]
    ending: Option<Box<Ending>>,
}

/// The parts that few runs have. They need version 3 of the store too.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Extras {
    /// While it is active, the executions that may have attempts. The latest is last.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    executors: Vec<Executor>,
    #[serde(skip_serializing_if = "Option::is_none")]
    spill: Option<Spill>,
    #[serde(skip_serializing_if = "Large::is_empty")]
    large: Large,
    /// Those that it has started, also before a restart, and that may still exist. Each is `kind/key`.
    #[serde(skip_serializing_if = "Option::is_none")]
    children: Option<Log<String>>,
    /// For the permit of the whole run.
    #[serde(skip_serializing_if = "Option::is_none")]
    admission: Option<Ticket>,
    #[serde(skip_serializing_if = "is_default")]
    readmission: Readmission,
    /// The queues whose permits its ancestors hold.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    permits: Vec<String>,
    /// Its policy and its open runs outlast the end of the schedule.
    #[serde(skip_serializing_if = "Option::is_none")]
    timetable: Option<Box<Timetable>>,
    /// A schedule's resumed runs that wait for their turn, by key, with the tickets of their requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    line: Option<Map<String, u64>>,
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
    /// The latest bulk commands that have changed it. They outlast a restart.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    commands: Vec<CommandId>,
    /// Those of its pending tasks, and some earlier ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    task_calls: Option<Log<TaskCall>>,
    /// They outlast the end of the run.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    stopping: Vec<Stopping>,
    /// It outlasts a restart, and the end of the run.
    #[serde(skip_serializing_if = "Option::is_none")]
    view: Option<Payload>,
    /// So do they. They need version 5 of the store.
    #[serde(skip_serializing_if = "is_default")]
    unreported: Unreported,
    /// The last value of progress of each task, by operation, while a pending task has one. Likewise.
    #[serde(skip_serializing_if = "Option::is_none")]
    checkpoints: Option<Map<String, Payload>>,
}

/// The callers that wait for the run's end.
#[derive(Default)]
struct Waiters {
    replies: Vec<ReplyTo<Result<Option<Recorded>, Error>>>,
    timer: Option<Timer>,
}

/// The function has something for its server.
struct Flush;

/// The waiters must ask again, before their calls time out.
struct Dismiss;

pub(crate) fn kind(definition: Arc<Definition>) -> durable::Kind<Server> {
    // No code of the user's computes these indexes, so a deploy of the same release leaves them as they are.
    let release = env!("CARGO_PKG_VERSION");
    let mut kind = durable::Kind::new(|_| Server::default());
    if let Some(time) = definition.idempotency_ttl {
        kind = kind.idempotency_ttl(time);
    }
    views::with_indexes(kind, &definition)
        .index_with_revision(BY_STATUS, release, |run: &Server| Some((run.status()?, time(run.started_ms))))
        .index_with_revision(BY_LABEL, release, |run: &Server| {
            run.label.clone().map(|(label, since_ms)| (label, time(since_ms)))
        })
        .index_with_revision(WARNING_INDEX, release, |run: &Server| {
            run.checks.warning.clone().map(|warning| (time(warning.at_ms), warning.text))
        })
        .idle(IDLE)
        .forbid_put_back()
        .idempotency_keys_per_life()
        .meaning_of::<Signal>(Signal::meaning)
        // A function that is not in memory would be replayed, and that is the user's code.
        .runs_early::<Grant>(|run| run.running.is_some())
        .trusted_types()
        .build_id(&definition.build)
        .resource(definition)
}

/// Starts the kind's [`Keeper`] on this node, and declares its schedules.
pub(crate) fn start_keeper(definition: &Arc<Definition>) {
    schedules::declarations(definition).serve(&definition.store, &[KIND_PREFIX, &definition.name].concat());
    Keeper::start(definition, |definition| Box::pin(schedules::declare_schedules(definition)));
}

impl Wire for Server {
    const TAG: &'static str = "workflow.run";
    /// Its skipped fields keep track of its function, which a rejected request must not end.
    const SKIPPED_DATA: genserver::__private::SkippedData = genserver::__private::SkippedData::None;
}

impl Server {
    fn policy(&self) -> Policy {
        Policy::of(self.checks.mode, self.checks.edition)
    }

    fn status(&self) -> Option<Status> {
        self.phase.status(|| self.is_failing())
    }

    /// Fails unless the run takes signals and commands.
    fn check_open(&self) -> Result<(), Error> {
        match (self.status(), &self.phase) {
            (None, _) => Err(Error::NotFound),
            (Some(status), Phase::Ended { .. }) => Err(Error::Ended(status)),
            _ => Ok(()),
        }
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
            warning: self.checks.warning.clone(),
            is_acceptable: self.is_acceptable() || self.lost_call().is_some(),
            queue: self.awaited_queue().map(str::to_owned),
            tenant: self.extras.admission.as_ref().map(|ticket| ticket.tenant.clone()),
            awaited_run: self.awaited_starter().and_then(|(run, _)| run.key()).map(ToString::to_string),
            timetable: self.extras.timetable.as_deref().filter(|_| is_scheduled).cloned(),
            resumed: self.extras.resumed.clone(),
            stopping: self.extras.stopping.len() as u64,
            view: self.extras.view.clone(),
            signals,
            mode: self.checks.mode,
            edition: self.checks.edition,
            reconciled: self.checks.reconciled,
            earlier_waits: self.checks.waits.clone(),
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
        if let Some(Running { execution, .. }) = &self.running {
            summary
                .pending
                .extend(execution.lock().replay.waiting().map(|id| (id.name.clone(), Pending::new(id))));
        }
        summary.pending.extend(self.pending.clone());
        Some(summary)
    }

    /// For a node that lacks the kind's definition.
    fn describe(&self) -> Result<Payload, Error> {
        self.describe_with(Vec::new())
    }

    fn describe_with(&self, signals: Vec<String>) -> Result<Payload, Error> {
        Payload::unlimited(&self.summary(signals).ok_or(Error::NotFound)?, Form::Compact)
    }

    fn is_acceptable(&self) -> bool {
        self.checks.is_acceptable && matches!(self.phase, Phase::Paused { until: Until::OtherThan(_), .. })
    }

    /// Keeps a problem for `show` and `doctor`. The caller logs it.
    fn warn(&mut self, text: &str, cx: &mut Cx<Self>) {
        if Features::of(cx).warnings {
            self.checks.warning =
                Some(Warning { at_ms: now_ms(cx), text: shortened(text, WARNING_BYTES_MAX) });
        }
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
        } = self;
        let has_rows = spill.is_some() || !large.is_empty() || children.is_some() || task_calls.is_some();
        let has_links =
            !executors.is_empty() || admission.is_some() || !permits.is_empty() || schedule.is_some();
        !has_rows
            && !has_links
            && is_default(readmission)
            && timetable.is_none()
            && line.is_none()
            && resumed.is_empty()
            && !is_deleting
            && stale_progress.is_empty()
            && commands.is_empty()
            && stopping.is_empty()
            && view.is_none()
            && is_default(unreported)
            && checkpoints.is_none()
    }
}

/// A store of version 1 may have a schedule without field names, which ends before the fields of version 3.
fn if_named<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    if durable::is_named_form() { T::deserialize(deserializer) } else { Ok(T::default()) }
}

impl Waiters {
    fn add(&mut self, reply: ReplyTo<Result<Option<Recorded>, Error>>, cx: &mut Cx<Server>) {
        if self.replies.len() >= WAITERS_MAX {
            self.replies.retain(|reply| !reply.is_cancelled());
        }
        if self.replies.len() >= WAITERS_MAX {
            reply.send(Err(durable::Error::Overloaded.into()));
            return;
        }
        self.replies.push(reply);
        self.timer.get_or_insert_with(|| cx.cast_after(AWAIT_MAX, Dismiss));
    }

    /// With `None` they ask again.
    fn answer(&mut self, outcome: Option<&Recorded>) {
        self.timer.take().iter().for_each(Timer::cancel);
        for reply in self.replies.drain(..) {
            reply.send(Ok(outcome.cloned()));
        }
    }
}

fn notify_parent(Parent { run, name }: &Parent, outcome: &Recorded, cx: &mut Cx<Server>) {
    let child = own_key(cx);
    cx.send_unlimited(&typed(run, cx), ChildEnded { name: name.clone(), child, outcome: outcome.clone() });
}

fn definition(cx: &Cx<Server>) -> Arc<Definition> {
    Arc::clone(cx.resource().expect("the kind has it"))
}

fn now_ms(cx: &mut Cx<Server>) -> u64 {
    since_1970_ms(cx.now())
}

/// The run of a key such as `workflow:orders/17`.
fn run_at(key: &str, cx: &Cx<Server>) -> Option<DurableAddr<Server>> {
    let (kind, key) = key.split_once('/')?;
    Some(definition(cx).store.kind(kind).key(key)).filter(|run| run.key().is_some())
}

/// The address in the form that takes messages.
fn typed(run: &RunAddr, cx: &Cx<Server>) -> DurableAddr<Server> {
    retyped(run, &definition(cx).store)
}

/// With its kind.
fn own_key(cx: &mut Cx<Server>) -> String {
    format!("{}{}/{}", KIND_PREFIX, definition(cx).name, cx.key())
}

pub(crate) const BY_STATUS: &str = "status";
pub(crate) const BY_LABEL: &str = "label";
/// The reminder for the next sleep or retry, for a schedule, for early signals, or for the retention.
const TIMER: &str = "timer";
const LOST: &str = "lost";
/// How long one call waits for the run's end.
pub(crate) const AWAIT_MAX: Duration = Duration::from_secs(20);
/// Their receipts must fit into one turn.
const WAITERS_MAX: usize = 1_024;
/// An active run stays in memory regardless.
const IDLE: Duration = Duration::from_secs(1);
/// It is part of a key of an index, in which a zero byte may take two.
const WARNING_BYTES_MAX: usize = 480;
