//! How a run's function comes into memory and leaves it, and how the run pauses and ends.

use std::sync::Arc;
use std::time::Duration;

use durable::DurableCx;
use genserver::{Cx, trace};
use netkernel::host::{LogSpan, StopGuard};

use super::{Flush, LOST, PAUSED_REMINDER, Phase, Server, TIMER, Until, definition, notify_parent, now_ms};
use crate::execution::handover::{self, Executor, Tenure};
use crate::execution::{Execution, Shared, driver};
use crate::format::failure::{Failure, shortened};
use crate::format::features::Features;
use crate::format::journal::{Entry, Nonce};
use crate::format::payload::{self, Payload, Recorded};
use crate::format::pending::Pending;
use crate::format::policy::{Edition, Mode};
use crate::format::summary::{Status, Warning};
use crate::format::wire::Alarm;
use crate::replay::{Replay, Setup};

/// The function in memory. If the server is lost with it, its running attempts go on for the next leader.
pub(super) struct Running {
    pub(super) execution: Arc<Execution>,
    _alive: Arc<StopGuard>,
}

impl Drop for Running {
    fn drop(&mut self) {
        if !self.execution.tasks.is_stopped() {
            handover::detach(&self.execution);
        }
    }
}

impl Server {
    /// Begins a journal, and runs the function. The journal ends with the first `kept` entries already.
    pub(super) fn begin(&mut self, (entries, kept): (Vec<Entry>, usize), nonce: Nonce, cx: &mut Cx<Self>) {
        self.nonce = nonce;
        self.checks.reconciled = None;
        self.checks.waits.clear();
        self.checks.mode = Mode::new(Features::of(cx), definition(cx).is_strict);
        self.checks.edition = Edition::new(Features::of(cx));
        self.journal.keep_last(kept as u64);
        self.extras.large = super::Large::default();
        self.extras.resumed.clear();
        for entry in &entries[kept..] {
            self.journal.push_trusted(entry);
        }
        self.execute(entries, 0, cx);
    }

    /// Runs the function again from its top.
    pub(super) async fn replay(&mut self, cx: &mut Cx<Self>) {
        let entries = self.entries().await;
        let unseen = entries.len();
        self.execute(entries, unseen, cx);
    }

    /// Resumes a run that waits, after something has happened to it. Its journal had `seen` entries before.
    pub(super) async fn wake(&mut self, seen: u64, cx: &mut Cx<Self>) {
        if matches!(self.phase, Phase::Waiting(_)) {
            let entries = self.entries().await;
            self.execute(entries, usize::try_from(seen).unwrap_or(usize::MAX), cx);
        }
    }

    /// Resumes a paused run, and retries its failing operations now. Returns whether there was anything to do.
    pub(super) async fn retry(&mut self, cx: &mut Cx<Self>) -> bool {
        let is_failing = self.change(cx, |mut turn| turn.retry_now());
        self.renew_tickets(cx);
        if matches!(self.phase, Phase::Paused { .. }) {
            cx.cancel_reminder(PAUSED_REMINDER);
            self.replay(cx).await;
            return true;
        }
        // A deploy may have removed what it waits for.
        let is_waiting = matches!(self.phase, Phase::Waiting(_));
        self.wake(self.journal.len(), cx).await;
        is_failing || is_waiting
    }

    fn execute(&mut self, entries: Vec<Entry>, unseen: usize, cx: &mut Cx<Self>) {
        if cx.is_read_only() {
            return;
        }
        let Some(unseen) = self.admit(unseen, cx) else { return };
        let (definition, key) = (definition(cx), cx.key().to_owned());
        let features = Features::of(cx);
        let mut waits = self.checks.waits.clone();
        if let Phase::Waiting(latest) = self.phase.transition(Phase::Active) {
            waits.extend(latest);
        }
        if features.replay_checks {
            self.checks.waits.clone_from(&waits);
        }
        let setup = Setup {
            policy: self.policy(),
            build: definition.build.clone(),
            features,
            unseen,
            reconciled: self.checks.reconciled,
            waits,
        };
        let replay = Replay::of(entries, setup, self.checks.diverged.clone());
        let server = cx.addr();
        let request_flush = Box::new(move || {
            // Only a server that has ended rejects it, because nothing else fills its mailbox.
            let _ended = server.try_cast(Flush);
        });
        let execution =
            Execution::new(Arc::clone(&definition), (key.clone(), self.nonce), replay, Some(request_flush));
        // Not `cx.spawn`: the function would inherit the deadline and the callers of this turn.
        let tasks = execution.tasks.clone();
        let alive = Arc::new(tasks.guard());
        execution.lock().tenure = Some(self.begin_tenure(&alive, features, cx));
        execution.lock().permits = self.permits();
        self.extras.large.abandon_upload();
        self.running = Some(Running { execution: Arc::clone(&execution), _alive: alive });
        cx.remind_after_loss(LOST, Alarm::Lost);
        self.change(cx, |_| ());
        self.replay_initial_view(&execution, cx);
        let name = format!("workflow {}", definition.name);
        let log = LogSpan::workflow(&definition.name, &key);
        tasks.spawn(trace::logged_span(log, trace::decode(&self.trace), &name, &key, driver::run(execution)));
    }

    /// Names a new execution in the state, so that a successor can ask it for its attempts.
    fn begin_tenure(&mut self, alive: &Arc<StopGuard>, features: Features, cx: &mut Cx<Self>) -> Tenure {
        let definition = definition(cx);
        let executors = &mut self.extras.executors;
        if executors.len() >= EXECUTORS_MAX {
            // The oldest is the most likely to have the attempt.
            executors.remove(1);
        }
        let (number, predecessors) = (definition.records.next_execution(), executors.clone());
        if features.handover {
            executors.push(Executor(cx.system().node().clone(), definition.process, number));
        }
        Tenure { number, alive: Arc::downgrade(alive), predecessors, kept: None }
    }

    /// Ends the attempts of earlier executions that the function does not wait for.
    pub(super) fn dismiss_predecessors(&mut self, shared: &mut Shared, cx: &mut Cx<Self>) {
        let Some(tenure) = shared.tenure.as_mut().filter(|tenure| !tenure.predecessors.is_empty()) else {
            return;
        };
        let Some(kept) = shared.replay.inherited_steps() else { return };
        if tenure.kept.replace(kept.len()) != Some(kept.len()) {
            self.has_dismissed = true;
            handover::dismiss(&definition(cx), &tenure.predecessors, &kept, cx.committed());
        }
        if kept.is_empty() {
            self.extras.executors.retain(|executor| !tenure.predecessors.contains(executor));
            tenure.predecessors.clear();
        }
    }

    /// Drops the function.
    pub(super) fn stop_function(&mut self, cx: &mut Cx<Self>) {
        let mut executors = std::mem::take(&mut self.extras.executors);
        if let Some(running) = self.running.take() {
            // Its operations must not report that they are dropped.
            running.execution.lock().is_flushing = true;
            running.execution.tasks.stop();
            executors.pop();
        }
        if !executors.is_empty() {
            self.has_dismissed = true;
            handover::dismiss(&definition(cx), &executors, &[], cx.committed());
        }
        self.extras.large.abandon_upload();
    }

    pub(super) fn leave(&mut self, phase: Phase, cx: &mut Cx<Self>) {
        self.stop_function(cx);
        self.phase.transition(phase);
        cx.cancel_reminder(LOST);
        self.yield_if_idle(cx);
    }

    pub(super) fn pause(&mut self, reason: &str, until: Until, cx: &mut Cx<Self>) {
        self.withdraw_calls(cx);
        self.change(cx, |mut turn| {
            turn.stop_threads();
            // A worker needs no function, and may have done hours of work.
            for pending in turn.run.pending.values_mut().filter(|pending| pending.worker().is_none()) {
                pending.attempts.ticket = None;
                pending.attempts.deaths.end_attempt();
            }
        });
        self.leave(Phase::Paused { reason: shortened(reason, REASON_BYTES_MAX), until }, cx);
        cx.remind(PAUSED_REMINDER, Duration::ZERO, Alarm::Paused);
        definition(cx).statistics.series("pause").end(None, Some("paused"));
    }

    pub(super) fn end(&mut self, outcome: Recorded, cx: &mut Cx<Self>) {
        let (definition, at_ms) = (definition(cx), now_ms(cx));
        let status = outcome.as_ref().map_or_else(Failure::status, |_| Status::Completed);
        self.store_ending(status, cx);
        // Their outcomes are still to come, and a resume needs them.
        let keeps_open = status == Status::Terminated && Features::of(cx).resumes;
        let is_open = |pending: &Pending| pending.child.is_some() || pending.is_sent();
        self.change(cx, |mut turn| {
            turn.abandon_unless(|pending| keeps_open && is_open(pending));
            turn.run.extras.admission = None;
        });
        self.extras.readmission = super::Readmission::default();
        self.extras.task_calls = None;
        match &mut self.extras.timetable {
            Some(timetable) => timetable.end(),
            None => self.watch_failure_rate(&outcome, cx),
        }
        self.notify_schedule(status, cx);
        if matches!(self.phase, Phase::Paused { .. }) {
            cx.cancel_reminder(PAUSED_REMINDER);
        }
        self.leave(Phase::Ended { at_ms, outcome: outcome.clone() }, cx);
        (self.label, self.is_cancelled) = (None, false);
        self.checks.waits.clear();
        cx.remind(TIMER, definition.retention, Alarm::Expired);
        self.parent.iter().for_each(|parent| notify_parent(parent, &outcome, cx));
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

    /// The run that completes a wave of failures reports it.
    fn watch_failure_rate(&mut self, outcome: &Recorded, cx: &mut Cx<Self>) {
        let failure = outcome.as_ref().err().filter(|failure| failure.status() == Status::Failed);
        let (Some((failed, all)), Some(failure)) = (definition(cx).wave.note(failure.is_some()), failure)
        else {
            return;
        };
        let (kind, key, reason) = (definition(cx).name.clone(), cx.key().to_owned(), failure.message());
        tracing::warn!(kind, failed, of = all, key, reason, "many runs of a workflow fail");
        let text = format!(
            "{}: {failed} of the last {all} on `{}`, and this one with: {reason}",
            Warning::WAVE,
            cx.system().node()
        );
        self.warn(&text, cx);
    }
}

const REASON_BYTES_MAX: usize = 4_096;
/// Each change of leader during an attempt adds one.
const EXECUTORS_MAX: usize = 8;
