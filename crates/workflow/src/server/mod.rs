//! The durable server of one run: its stored state, and the function that it keeps in memory.
//!
//! ```text
//!   Absent ──start──▶ Active ◀──a signal, a time or a child──▶ Waiting
//!     │                │  ▲
//!     │                │  └──retry, or another process──▶ Paused
//!     ▼                ▼
//!   Scheduled ──────▶ Ended ──retention──▶ Absent
//! ```
//!
//! `requests` has the handlers, and `turn` changes the state together with the function's view of it. `children` and `signals` have
//! the rules for those.

mod children;
mod inert;
mod requests;
mod signals;
mod turn;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use durable::{Conclusion, DurableAddr, DurableCx, Log, Value};
use genserver::cbor::Form;
use genserver::{Cx, GenServer, ReplyTo, Routes, Timer, Wire, trace};
use netkernel::host::StopGuard;
use serde::{Deserialize, Deserializer, Serialize};

pub(crate) use self::inert::Inert;
use crate::driver;
use crate::error::Error;
use crate::execution::Execution;
use crate::failure::{Failure, shortened};
use crate::journal::{Entry, Nonce, Pending, Progress, since_1970_ms, time};
use crate::kind::Definition;
use crate::mark::Mode;
use crate::payload::{self, Payload, Recorded};
use crate::replay::{Replay, Setup};
use crate::summary::{Status, Summary, Warning};
use crate::wire::{Alarm, Await, CheckFields, ChildEnded, Control, Describe, Launch, Parent, Signal, Start};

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
    pending: BTreeMap<String, Pending>,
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
    #[serde(default, skip_serializing_if = "Checks::is_empty", deserialize_with = "Checks::read")]
    checks: Checks,
    #[serde(skip)]
    running: Option<(Arc<Execution>, StopGuard)>,
    #[serde(skip)]
    waiters: Waiters,
}

/// What version 3 of the store has added to a run. Below that version it stays empty, and is not written.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Checks {
    mode: Mode,
    /// The build whose replay has diverged, until a replay fits.
    #[serde(skip_serializing_if = "Option::is_none")]
    diverged: Option<String>,
    /// As in [`Setup`], without those of [`Phase::Waiting`]. They outlast a pause and a crash.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    waits: BTreeMap<String, Pending>,
    /// As in [`Setup`].
    #[serde(skip_serializing_if = "Option::is_none")]
    reconciled: Option<usize>,
    /// If the run is paused, an operator may accept the reason.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_acceptable: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<Warning>,
}

#[derive(Default, Serialize, Deserialize)]
enum Phase {
    #[default]
    Absent,
    /// With the input of its runs.
    Scheduled(Payload),
    /// The function is in memory, or a reminder brings it back.
    Active,
    /// With its waits for signals.
    Waiting(BTreeMap<String, Pending>),
    Paused {
        reason: String,
        until: Until,
    },
    Ended {
        at_ms: u64,
        outcome: Recorded,
    },
}

/// When a paused run is tried again without an operator.
#[derive(Serialize, Deserialize)]
enum Until {
    /// In any process but this one, which may have another build.
    OtherThan(u64),
    Time(u64),
}

/// The callers that wait for the run's end.
#[derive(Default)]
struct Waiters {
    replies: Vec<ReplyTo<Result<Option<Recorded>, Error>>>,
    timer: Option<Timer>,
}

/// The function has something for its server.
pub(crate) struct Flush;

/// The waiters must ask again, before their calls time out.
struct Dismiss;

pub(crate) fn kind(definition: Arc<Definition>) -> durable::Kind<Server> {
    durable::Kind::new(|_| Server::default())
        .index(BY_STATUS, |run: &Server| Some((run.status()?, time(run.started_ms))))
        .index(BY_LABEL, |run: &Server| run.label.clone().map(|(label, since_ms)| (label, time(since_ms))))
        .index(WARNING_INDEX, |run: &Server| {
            run.checks.warning.clone().map(|warning| (time(warning.at_ms), warning.text))
        })
        .idle(IDLE)
        .resource(definition)
}

impl Wire for Server {
    const TAG: &'static str = "workflow.run";
}

impl GenServer for Server {
    fn routes(routes: &mut Routes<Self>) {
        routes
            .call::<Start>()
            .call::<Await>()
            .call::<Signal>()
            .call::<Control>()
            .call::<Describe>()
            .call::<CheckFields>()
            .call::<Conclusion>();
        routes.cast::<Start>().cast::<Signal>().cast::<Control>().cast::<ChildEnded>().cast::<Alarm>();
        routes.cast::<Launch>();
    }
}

impl Server {
    fn status(&self) -> Option<Status> {
        Some(match &self.phase {
            Phase::Absent => return None,
            Phase::Scheduled(_) => Status::Scheduled,
            Phase::Paused { .. } => Status::Paused,
            Phase::Ended { outcome, .. } => {
                outcome.as_ref().map_or_else(Failure::status, |_| Status::Completed)
            }
            _ if self.pending.values().any(|pending| pending.failures > 0) => Status::Retrying,
            Phase::Active => Status::Running,
            Phase::Waiting(_) => Status::Waiting,
        })
    }

    /// Fails unless the run takes signals and commands.
    fn check_open(&self) -> Result<(), Error> {
        match (self.status(), &self.phase) {
            (None, _) => Err(Error::NotFound),
            (Some(status), Phase::Ended { .. }) => Err(Error::Ended(status)),
            _ => Ok(()),
        }
    }

    fn summary(&self) -> Option<Summary> {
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
            is_acceptable: self.is_acceptable(),
            mode: self.checks.mode,
            reconciled: self.checks.reconciled,
            earlier_waits: self.checks.waits.clone(),
        };
        match &self.phase {
            Phase::Ended { at_ms, outcome } => {
                (summary.ended_ms, summary.outcome) = (Some(*at_ms), Some(outcome.clone()));
            }
            Phase::Paused { reason, .. } => summary.reason = Some(reason.clone()),
            Phase::Waiting(signals) => summary.pending = signals.clone(),
            _ => {}
        }
        if let Some((execution, _)) = &self.running {
            summary
                .pending
                .extend(execution.lock().replay.waiting().map(|id| (id.name.clone(), Pending::new(id))));
        }
        summary.pending.extend(self.pending.clone());
        Some(summary)
    }

    fn describe(&self) -> Result<Payload, Error> {
        Payload::unlimited(&self.summary().ok_or(Error::NotFound)?, Form::Compact)
    }

    fn is_acceptable(&self) -> bool {
        self.checks.is_acceptable && matches!(self.phase, Phase::Paused { until: Until::OtherThan(_), .. })
    }

    /// Keeps a problem for `show` and `doctor`. The caller logs it.
    fn warn(&mut self, text: &str, cx: &mut Cx<Self>) {
        if stores_checks(cx) {
            self.checks.warning =
                Some(Warning { at_ms: now_ms(cx), text: shortened(text, WARNING_BYTES_MAX) });
        }
    }

    async fn entries(&self) -> Vec<Entry> {
        self.journal.range(..).take(usize::MAX).await.into_iter().map(|(_, entry)| entry).collect()
    }

    /// Begins a journal, and runs the function. The journal ends with the first `kept` entries already.
    fn begin(&mut self, (entries, kept): (Vec<Entry>, usize), nonce: Nonce, cx: &mut Cx<Self>) {
        self.nonce = nonce;
        self.checks.reconciled = None;
        self.checks.waits.clear();
        // An earlier release would number the operations of a new journal otherwise.
        self.checks.mode = match stores_checks(cx) {
            false => Mode::Legacy,
            true if definition(cx).is_strict => Mode::Strict,
            true => Mode::Lenient,
        };
        self.journal.keep_last(kept as u64);
        for entry in &entries[kept..] {
            self.journal.push(entry.clone());
        }
        self.execute(entries, 0, cx);
    }

    /// Runs the function again from its top.
    async fn resume(&mut self, cx: &mut Cx<Self>) {
        let entries = self.entries().await;
        let unseen = entries.len();
        self.execute(entries, unseen, cx);
    }

    /// Resumes a run that waits, after something has happened to it. Its journal had `seen` entries before.
    async fn wake(&mut self, seen: u64, cx: &mut Cx<Self>) {
        if matches!(self.phase, Phase::Waiting(_)) {
            let entries = self.entries().await;
            self.execute(entries, usize::try_from(seen).unwrap_or(usize::MAX), cx);
        }
    }

    /// Resumes a paused run, and retries its failing operations now. Returns whether there was anything to do.
    async fn retry(&mut self, cx: &mut Cx<Self>) -> bool {
        let is_failing = self.change(cx, |mut turn| turn.hasten());
        if matches!(self.phase, Phase::Paused { .. }) {
            cx.cancel_reminder(PAUSED_REMINDER);
            self.resume(cx).await;
            return true;
        }
        // A deploy may have removed what it waits for.
        let is_waiting = matches!(self.phase, Phase::Waiting(_));
        self.wake(self.journal.len(), cx).await;
        is_failing || is_waiting
    }

    fn execute(&mut self, entries: Vec<Entry>, unseen: usize, cx: &mut Cx<Self>) {
        let (definition, key) = (definition(cx), cx.key().to_owned());
        let mut waits = self.checks.waits.clone();
        if let Phase::Waiting(latest) = std::mem::replace(&mut self.phase, Phase::Active) {
            waits.extend(latest);
        }
        if stores_checks(cx) {
            self.checks.waits.clone_from(&waits);
        }
        let (mode, build) = (self.checks.mode, definition.build.clone());
        let reconciled = self.checks.reconciled;
        let setup = Setup { mode, build, stores_marks: stores_checks(cx), unseen, reconciled, waits };
        let replay = Replay::of(entries, setup, self.checks.diverged.clone());
        let execution =
            Execution::new(Arc::clone(&definition), (key.clone(), self.nonce), replay, Some(cx.addr()));
        // Not `cx.spawn`: the function would inherit the deadline and the callers of this turn.
        let tasks = execution.tasks.clone();
        self.running = Some((Arc::clone(&execution), tasks.guard()));
        cx.remind_after_loss(LOST, Alarm::Lost);
        self.change(cx, |_| ());
        let name = format!("workflow {}", definition.name);
        tasks.spawn(trace::span(trace::decode(&self.trace), &name, &key, driver::run(execution)));
    }

    /// Drops the function.
    fn leave(&mut self, phase: Phase, cx: &mut Cx<Self>) {
        if let Some((execution, _)) = self.running.take() {
            // Its operations must not report that they are dropped.
            execution.lock().is_flushing = true;
        }
        self.phase = phase;
        cx.cancel_reminder(LOST);
    }

    fn pause(&mut self, reason: &str, until: Until, cx: &mut Cx<Self>) {
        self.leave(Phase::Paused { reason: shortened(reason, REASON_BYTES_MAX), until }, cx);
        cx.remind(PAUSED_REMINDER, Duration::ZERO, Alarm::Paused);
        definition(cx).statistics.series("pause").end(None, Some("paused"));
    }

    fn end(&mut self, outcome: Recorded, cx: &mut Cx<Self>) {
        let (definition, at_ms) = (definition(cx), now_ms(cx));
        self.change(cx, |mut turn| turn.abandon_all());
        if matches!(self.phase, Phase::Paused { .. }) {
            cx.cancel_reminder(PAUSED_REMINDER);
        }
        self.leave(Phase::Ended { at_ms, outcome: outcome.clone() }, cx);
        (self.label, self.is_cancelled) = (None, false);
        self.checks.waits.clear();
        cx.remind(TIMER, definition.retention, Alarm::Expired);
        self.parent.iter().for_each(|parent| tell(parent, &outcome, cx));
        let error = outcome.as_ref().err().map(|failure| failure.status().name());
        definition
            .statistics
            .series("run")
            .record(Duration::from_millis(at_ms.saturating_sub(self.started_ms)), error);
        // Each reply is stored in this turn, as its call's receipt.
        let bytes = outcome.as_ref().map_or_else(|failure| failure.message().len(), Payload::len);
        self.waiters.answer(
            Some(outcome).filter(|_| bytes * self.waiters.replies.len() <= payload::BYTES_MAX / 2).as_ref(),
        );
    }
}

impl Checks {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// A store of version 1 may have a schedule without field names, which ends before this field.
    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if durable::is_named_form() { Self::deserialize(deserializer) } else { Ok(Self::default()) }
    }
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

fn tell(Parent { run, name }: &Parent, outcome: &Recorded, cx: &mut Cx<Server>) {
    let child = own_key(cx);
    cx.send(run, ChildEnded { name: name.clone(), child, outcome: outcome.clone() });
}

/// Starts another run. Below version 3 of the store it chooses its own nonce, which a restore would not keep.
fn launch(run: &DurableAddr<Server>, start: Start, nonce: Nonce, cx: &mut Cx<Server>) {
    match stores_checks(cx) {
        true => cx.send(run, Launch { start, nonce }),
        false => cx.send(run, start),
    }
}

/// Whether release 0.1.3 will never lead this run.
fn stores_checks(cx: &mut Cx<Server>) -> bool {
    cx.has_store_version(3)
}

fn definition(cx: &Cx<Server>) -> Arc<Definition> {
    Arc::clone(cx.resource().expect("the kind has it"))
}

fn now_ms(cx: &mut Cx<Server>) -> u64 {
    since_1970_ms(cx.now())
}

/// With its kind.
fn own_key(cx: &mut Cx<Server>) -> String {
    format!("{}{}/{}", crate::KIND_PREFIX, definition(cx).name, cx.key())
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
const REASON_BYTES_MAX: usize = 4_096;
/// It is part of a key of an index, in which a zero byte may take two.
const WARNING_BYTES_MAX: usize = 480;
