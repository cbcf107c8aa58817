//! Changes to a run's journal and pending operations. The function sees each turn's changes at once, and acts on them after the commit.

use std::collections::BTreeMap;
use std::time::Duration;

use durable::DurableCx;
use genserver::Cx;
use tokio::sync::oneshot;

use super::{Phase, Server, TIMER, Until, definition, now_ms};
use crate::execution::Shared;
use crate::format::failure::{Again, Failure};
use crate::format::features::Features;
use crate::format::journal::{Entry, Id, Progress, Sort, derived};
use crate::format::mark::{Mark, Note, is_default};
use crate::format::payload::{Payload, Recorded};
use crate::format::pending::{Attempts, Pending, State};
use crate::format::rewind::Resume;
use crate::format::wire::Alarm;
use crate::replay::End;

pub(super) struct Turn<'a> {
    pub(super) run: &'a mut Server,
    pub(super) cx: &'a mut Cx<Server>,
    /// `None` if the function is not in memory.
    pub(super) shared: Option<&'a mut Shared>,
    pub(super) now_ms: u64,
}

/// What becomes of the function after its reports are stored.
enum Next {
    Stay,
    /// It takes a result now. Its end, or its request for the next permit, can share the turn.
    Follow(oneshot::Receiver<()>),
    Wait(Phase),
    End(End),
}

impl Server {
    /// Holds the function's lock throughout, so that it sees all of a change or nothing.
    pub(super) fn change<T>(&mut self, cx: &mut Cx<Self>, change: impl FnOnce(Turn<'_>) -> T) -> T {
        let (execution, due_before) =
            (self.running.as_ref().map(|running| running.execution.clone()), self.next_due_ms());
        let tickets = self.tickets().cloned().collect();
        let stopping_before = self.extras.stopping.len();
        let mut shared = execution.as_ref().map(|execution| execution.lock());
        shared.iter_mut().for_each(|shared| shared.begin_turn(cx.committed()));
        let now_ms = now_ms(cx);
        let result = change(Turn { run: self, cx, shared: shared.as_deref_mut(), now_ms });
        self.pending.values_mut().for_each(|pending| pending.follow_clock(now_ms));
        if self.next_due_ms() != due_before {
            self.set_timer(cx);
        }
        self.release_missing(tickets, cx);
        self.recall_from(stopping_before, cx);
        self.drop_task_values();
        self.write_spill(Features::of(cx));
        if let Some((execution, shared)) = execution.as_ref().zip(shared.as_deref_mut()) {
            self.dismiss_predecessors(shared, cx);
            shared.replay.end_turn(&self.pending, self.is_cancelled);
            shared.replay.has_stopping_attempts = !self.extras.stopping.is_empty();
            shared.stored_label = self.label.clone().map(|(label, _)| label);
            shared.stored_view.clone_from(&self.extras.view);
            execution.polls.notify();
        }
        result
    }

    /// A delay and not a time of day, so that it does not wait for a clock that was set back.
    pub(super) fn set_timer(&self, cx: &mut Cx<Self>) {
        let Some(due_ms) = self.next_due_ms() else { return cx.cancel_reminder(TIMER) };
        let delay = Duration::from_millis(due_ms.saturating_sub(now_ms(cx)));
        cx.remind(TIMER, delay, Alarm::Due(due_ms));
    }

    fn next_due_ms(&self) -> Option<u64> {
        self.pending.values().filter_map(|pending| pending.due_ms).min()
    }

    /// Stores what the function has reported, and then lets it wait or end.
    pub(super) async fn flush(&mut self, cx: &mut Cx<Self>) {
        if !self.extras.stale_progress.is_empty() {
            return self.discard_more_progress(cx).await;
        }
        // After a loss the result commits alone, because what follows it may have failed the turn or ended the process.
        let may_follow = self.losses == 0;
        let mut next = self.change(cx, |mut turn| turn.flush(may_follow));
        if let Next::Follow(at_rest) = next {
            let execution = self.running.as_ref().expect("the function has reported").execution.clone();
            if !execution.close_turn(at_rest).await {
                return;
            }
            next = self.change(cx, |mut turn| turn.flush(false));
        }
        match next {
            Next::Stay => {}
            Next::Follow(_) => unreachable!("a turn follows its function once"),
            Next::Wait(phase) => self.leave(phase, cx),
            // The end of the last one wakes the run, and its replay comes to the same end.
            Next::End(End::Returned(_) | End::Restarted(_)) if self.cancel_running(cx) => {
                self.leave(Phase::Waiting(BTreeMap::new()), cx);
            }
            Next::End(End::Returned(outcome)) => self.end(outcome, cx),
            Next::End(End::Paused(reason)) => {
                self.pause(&reason, Until::OtherThan(definition(cx).process), cx);
            }
            Next::End(End::Restarted(input)) => self.restart(input, cx).await,
        }
    }

    /// The function has ended. Returns whether the run must wait for a child or an attempt.
    fn cancel_running(&mut self, cx: &mut Cx<Self>) -> bool {
        let awaits_attempt = self.stop_attempts(cx);
        self.cancel_children(cx) || awaits_attempt
    }

    async fn restart(&mut self, input: Payload, cx: &mut Cx<Self>) {
        let old = self.running.as_ref().expect("the function has asked for it").execution.clone();
        let has_seen_cancellation = old.lock().replay.seen_cancellation().is_some();
        if has_seen_cancellation && self.policy().cancellation_stays {
            // Every operation of every further journal would fail.
            return self.end(Err(Failure::cancelled()), cx);
        }
        let first = if self.restarts.is_none() { self.first_input().await } else { None };
        let first_bytes = first.as_ref().map_or(0, Payload::len);
        let (count, kept) = self.restarts.get_or_insert_default();
        (*count, self.losses) = (*count + 1, 0);
        if let Some(first) = first {
            kept.push(first);
        }
        self.change(cx, |mut turn| turn.abandon_unless(|_| false));
        self.stop_function(cx);
        self.probe_children(cx).await;
        let input = Entry::input(input, &definition(cx).build, now_ms(cx));
        let journal = old.lock().replay.history().restart(input, first_bytes);
        self.is_cancelled &= !has_seen_cancellation;
        // No operation has the empty name.
        self.begin(journal, derived(self.nonce, "", 0), cx);
    }

    /// The input that the run was started with.
    pub(super) async fn first_input(&mut self) -> Option<Payload> {
        match &self.restarts {
            Some((_, kept)) => kept.get(kept.numbers().start).await,
            None => self.journal.get(self.journal.numbers().start).await?.result.ok(),
        }
    }
}

impl Turn<'_> {
    fn flush(&mut self, may_follow: bool) -> Next {
        let bytes = self.store_batch();
        self.store_verdict();
        self.store_view();
        let (Some(shared), Some(running)) = (self.shared.as_deref_mut(), &self.run.running) else {
            return Next::Stay;
        };
        shared.is_flushing = false;
        if bytes >= BATCH_BYTES {
            running.execution.flush(shared);
            return Next::Stay;
        }
        let replay = &shared.replay;
        self.run.unread_bytes = self.run.unread_bytes.min(replay.history().unread_bytes());
        if let Some(end) = shared.end.take() {
            return Next::End(end);
        }
        if !replay.is_settled() {
            // Another attempt could block the function's thread.
            let follows =
                may_follow && (1..=FOLLOWED_BYTES_MAX).contains(&bytes) && replay.running().next().is_none();
            return if follows { Next::Follow(shared.keep_turn_open()) } else { Next::Stay };
        }
        if shared.label != shared.stored_label {
            self.run.label = shared.label.clone().map(|label| (label, self.now_ms));
        }
        let cancelled = replay.to_cancel();
        if !cancelled.is_empty() {
            // A lenient run has only this turn. Any other asks for the next.
            let stays = cancelled.iter().all(|id| id.policy.cancellation_stays);
            let count = if stays { CANCELLED_AT_ONCE } else { cancelled.len() };
            cancelled.iter().take(count).for_each(|id| self.cancel(id));
            return Next::Stay;
        }
        // This turn's reports may have changed what is pending.
        if !(bytes == 0 && shared.is_idle && shared.is_passive()) {
            return Next::Stay;
        }
        let signals = replay.waiting().filter(|id| id.sort == Sort::Wait);
        let phase = Phase::Waiting(signals.map(|id| (id.name.clone(), storable(id, self.cx))).collect());
        self.run.checks.waits.retain(|name, wait| {
            (wait.sort == Sort::Wait || wait.mark.outlasts_deploys())
                && !replay.history().is_reached(name, wait.nth)
        });
        self.forget_unreached();
        // A step that ends its process may wait for a permit before each attempt.
        if self.run.pending.values().all(|pending| pending.attempts.lost == 0) {
            self.run.losses = 0;
        }
        Next::Wait(phase)
    }

    /// The function leaves memory. A deploy has removed the steps that are ready, or put a wait before them.
    fn forget_unreached(&mut self) {
        self.stop_threads();
        // They may only wait for that attempt.
        let are_unreached = self.run.extras.stopping.is_empty();
        let history = self.shared.as_ref().expect("the function is in memory").replay.history();
        self.run.pending.retain(|name, pending| {
            // A worker would begin it without the function.
            let is_stray_task = pending.attempts.task.is_some()
                && pending.queue().is_some()
                && !history.is_reached(name, pending.nth);
            if pending.is_parked() && !is_stray_task {
                return true;
            }
            pending.attempts.ticket = None;
            if !are_unreached {
                return true;
            }
            pending.failures = 0;
            pending.attempts.delays = 0;
            // Followers still need their ends, a replay their marks, and a rollback their deaths.
            let is_announced = pending.sort == Sort::Step && pending.mark.outlasts_deploys();
            pending.is_sent() || pending.has_progress || is_announced || !is_default(&pending.attempts.deaths)
        });
    }

    /// Stores what the checks of the replay have found.
    fn store_verdict(&mut self) {
        let Some(Shared { replay, .. }) = self.shared.as_deref_mut() else { return };
        if let Some(warning) = replay.take_warning() {
            definition(self.cx).report(self.cx.key(), &warning);
            self.run.warn(&warning, self.cx);
        }
        if let Some(place) = replay.reconcile().filter(|_| Features::of(self.cx).replay_checks) {
            self.run.checks.reconciled = Some(place);
        }
        let (checks, (diverged, concern, awaits_choices)) = (&mut self.run.checks, replay.verdict());
        if Features::of(self.cx).replay_checks {
            checks.diverged = diverged.cloned();
            checks.is_acceptable = concern.is_some();
            checks.concern = concern.filter(|_| Features::of(self.cx).concerns).cloned();
            checks.awaits_choices = awaits_choices;
        }
    }

    /// Those of the run's last resume.
    pub(super) fn choices(&self) -> Option<Resume> {
        self.shared.as_ref()?.replay.history().last_resume().map(|(_, choices)| choices.clone())
    }

    /// What is stored about an operation. It replaces an earlier one of its name.
    pub(super) fn pending(&mut self, id: &Id) -> &mut Pending {
        if !self.run.pending.get(&id.name).is_some_and(|pending| pending.is(id)) {
            self.stop_attempt(&id.name);
            let mut pending = storable(id, self.cx);
            pending.is_inserted = self.is_inserted(id) && Features::of(self.cx).marks;
            self.run.pending.insert(id.name.clone(), pending);
        }
        self.run.pending.get_mut(&id.name).expect("it is there now")
    }

    fn is_inserted(&self, id: &Id) -> bool {
        self.shared.as_ref().is_some_and(|shared| shared.replay.is_inserted(id))
    }

    pub(super) fn close(&mut self, id: &Id, has_succeeded: bool) -> Option<Pending> {
        self.run.pending.get(&id.name).filter(|pending| pending.is(id))?;
        self.stop_attempt(&id.name);
        let pending = self.run.pending.remove(&id.name)?;
        if pending.has_progress && !pending.attempts.is_discarded && !has_succeeded {
            self.run.emit(Progress::Restarted(id.name.clone()));
        }
        if pending.has_progress {
            self.run.emit(Progress::Ended(id.name.clone()));
        }
        Some(pending)
    }

    pub(super) fn record(&mut self, id: &Id, result: Recorded) {
        let Pending {
            nth,
            sort,
            began_ms,
            failures,
            last_error,
            child,
            mut mark,
            is_inserted: was_inserted,
            has_progress,
            attempts: Attempts { lost, is_discarded, task, .. },
            ..
        } = self.close(id, result.is_ok()).unwrap_or_else(|| Pending::new(id));
        // The build that has begun it knew its place, even if this one lacks an operation before it.
        let is_in_order = !was_inserted && mark.build.is_some() && mark.build != id.mark.build;
        // An earlier attempt may have had an effect.
        mark.is_refused = failures + lost == 0
            && !id.past.is_used
            && result.as_ref().is_err_and(|failure| failure.again == Again::Refused);
        mark.has_progress =
            has_progress && !is_discarded && result.is_ok() && self.run.policy().records_facts;
        mark.is_saga_step = false;
        mark.lost = lost;
        mark.child = child;
        // An earlier attempt of a transaction may have had its keys in another order.
        if mark.build == id.mark.build || mark.target.is_none() {
            mark.target.clone_from(&id.mark.target);
        }
        self.append(Entry {
            name: id.name.clone(),
            nth,
            sort,
            began_ms,
            ended_ms: self.now_ms,
            failures,
            last_error,
            result: result.map_err(Failure::recorded),
            unread: BTreeMap::new(),
            // The result of a task may arrive while the function is anywhere, or not in memory.
            is_inserted: if task.is_some() { was_inserted } else { !is_in_order && self.is_inserted(id) },
            mark,
        });
    }

    /// Records a decision of an operator.
    pub(super) fn note(&mut self, note: Note, name: &str, text: &str) {
        let result = Payload::of(text).map_err(Failure::from);
        let entry = Entry::note(note, name.to_owned(), result, &definition(self.cx).build, self.now_ms);
        self.append(entry);
    }

    pub(super) fn append(&mut self, entry: Entry) {
        self.shared.iter_mut().for_each(|shared| shared.replay.push(entry.clone()));
        self.run.store_entry(entry);
    }

    /// The function is at rest, so the operation cannot complete in another way.
    fn cancel(&mut self, id: &Id) {
        let ends_itself = self.is_sent(id) || (self.cancel_child(id) && id.policy.children_end_first);
        if !ends_itself {
            self.record(id, Err(Failure::cancelled()));
        }
    }

    /// Ends the sleeps, and releases the retries, that are due by a time.
    pub(super) fn fire(&mut self, until_ms: u64) {
        let is_due = |pending: &Pending| match pending.state() {
            State::Delayed { due_ms, .. } => due_ms <= until_ms,
            State::SleepingUntil { due_ms } => due_ms <= until_ms.min(self.now_ms),
            _ => false,
        };
        let due = self.run.pending.iter().filter(|(_, pending)| is_due(pending));
        let mut due: Vec<_> = due.map(|(name, pending)| (pending.due_ms, pending.id(name))).collect();
        due.sort_by_key(|(due_ms, _)| *due_ms);
        for (_, id) in due {
            match id.sort {
                Sort::Sleep => self.record(&id, Ok(Payload::unit())),
                _ => self.pending(&id).set_state(State::Ready),
            }
        }
    }

    /// Releases all retries. Returns whether there was one.
    pub(super) fn retry_now(&mut self) -> bool {
        let mut is_failing = false;
        for pending in self.run.pending.values_mut().filter(|pending| pending.failures > 0) {
            is_failing = true;
            if let State::Delayed { .. } = pending.state() {
                pending.set_state(State::Ready);
            }
        }
        is_failing
    }

    /// Records the replies of a transaction in the transaction itself.
    pub(super) fn conclude(&mut self, id: &Id, replies: Payload) {
        let replay = &mut self.shared.as_mut().expect("the function waits for it").replay;
        replay.hold_for_turn();
        self.run.losses = 0;
        self.record(id, Ok(replies));
    }

    /// The operations that it keeps give up their permits.
    pub(super) fn abandon_unless(&mut self, is_kept: impl Fn(&Pending) -> bool) {
        self.run.withdraw_calls(self.cx);
        let abandoned = self.run.pending.iter().filter(|(_, pending)| !is_kept(pending));
        for id in Vec::from_iter(abandoned.map(|(name, pending)| pending.id(name))) {
            self.close(&id, false);
        }
        self.run.pending.values_mut().for_each(|pending| pending.attempts.ticket = None);
    }
}

/// A pending operation as this version of the store may keep it.
fn storable(id: &Id, cx: &mut Cx<Server>) -> Pending {
    let mut pending = Pending::new(id);
    if !Features::of(cx).marks {
        pending.mark = Mark::default();
    }
    pending
}

/// A turn stores no further report after this much. The last may be of the largest size.
pub(super) const BATCH_BYTES: usize = 64 << 10;
/// With the longest names, keys, targets and errors, they take about a third of what a turn may write.
const CANCELLED_AT_ONCE: usize = 256;
/// The second half of a turn may be as large as any turn, so the first must be small.
const FOLLOWED_BYTES_MAX: usize = 8 << 10;
