//! A run's side of its tasks. It alone decides whether an attempt begins, and whether its outcome counts.
//!
//! ```text
//!   Ready ──the function──▶ Queued ──BeginTask──▶ OnWorker ──FinishTask──▶ its entry, or Delayed after a failure
//!     ▲                       │                      │
//!     └───────────────────────┴──WorkerGone, or the worker returns it
//! ```

use std::time::Duration;

use durable::{DurableCx, Value};
use genserver::{Cx, HandleCall, HandleCast, Outcome, ReplyTo, System};
use netkernel::host;
use values::cbor::BYTES_HINT;

use super::reports::UPGRADE_PAUSE;
use super::turn::Turn;
use super::{Phase, Server, Until, definition, now_ms, permits};
use crate::execution::retry::{Retry, Verdict, exhausted};
use crate::execution::scope::metric_name;
use crate::format::deaths::Process;
use crate::format::error::Error;
use crate::format::failure::{Again, Failure, shortened};
use crate::format::features::Features;
use crate::format::journal::{Id, Nonce};
use crate::format::payload::{Payload, Recorded};
use crate::format::pending::{Pending, State};
use crate::format::task::{
    Assignment, BeginTask, Demand, FinishTask, Offer, Permission, TASK_PREFIX, TaskCall, TaskOutcome, Update,
    UpdateTask, WORKER_NAME_BYTES_MAX, WorkerGone,
};
use crate::format::ticket::{Place, Ticket};
use crate::queue::{self, QUEUE_PREFIX, Want, WantWorker};
use crate::replay::End;

/// The resource that makes a queue a kind of tasks. It fails for a result of another type.
#[derive(Clone, Copy)]
pub(crate) struct ResultType(pub(crate) fn(&Payload, &System) -> Result<(), Error>);

impl Turn<'_> {
    pub(super) fn request_worker(&mut self, id: &Id, place: Place, call: &TaskCall) {
        let now_ms = self.now_ms;
        if !Features::of(self.cx).tasks {
            let pending = self.pending(id);
            pending.last_error = Some(Error::needs_version(4, "tasks").to_string());
            pending.delay(UPGRADE_PAUSE, now_ms);
        } else if permits::is_declared(&place.queue, self.cx) {
            let number = self.run.store_task_call(call);
            let pending = self.pending(id);
            let ticket = place.ticket(pending.began_ms);
            pending.attempts.task = Some(number);
            pending.set_state(State::Queued(&ticket));
            want_worker(ticket, &id.name, self.cx);
        } else if let Some(shared) = &mut self.shared {
            let task = place.queue.trim_start_matches(TASK_PREFIX);
            shared.replay.stop(End::Paused(format!(
                "the task `{task}` is not declared: add it to the app with its limits"
            )));
        }
    }

    /// The worker has ended its attempt, so nothing must be stopped.
    fn record_task(&mut self, id: &Id, result: Recorded) {
        self.pending(id).set_state(State::Ready);
        self.record(id, result);
    }
}

impl Server {
    fn store_task_call(&mut self, call: &TaskCall) -> u64 {
        let calls = self.extras.task_calls.get_or_insert_default();
        let number = calls.push_trusted(call);
        if number.is_multiple_of(CALLS_DROPPED_AT_ONCE) {
            calls.drop_before(
                self.pending.values().filter_map(|pending| pending.attempts.task).min().unwrap_or(number),
            );
        }
        number
    }

    async fn task_call(&self, name: &str) -> Option<TaskCall> {
        self.extras.task_calls.as_ref()?.get(self.pending.get(name)?.attempts.task?).await
    }

    /// The operation that has this ticket now.
    fn current(&self, offer: &Offer) -> Option<&Pending> {
        self.pending.get(&offer.operation).filter(|pending| has_ticket(pending, offer.ticket.id))
    }

    async fn demand(&self, offer: &Offer, idempotency_key: Nonce) -> Demand {
        if self.current(offer).is_some() {
            return Demand::Current;
        }
        // After a resume with another key, its effect may have been undone.
        let has_same_key = self
            .task_call(&offer.operation)
            .await
            .is_some_and(|call| call.idempotency_key == idempotency_key);
        if has_same_key && !self.is_stopping(offer.ticket.id) {
            Demand::Superseded
        } else {
            Demand::Withdrawn
        }
    }

    /// A refusal changes nothing, because the request may be a late copy of one that was granted.
    async fn begin_task(
        &mut self,
        BeginTask { offer, claim, worker, trial }: BeginTask,
        cx: &mut Cx<Self>,
    ) -> Permission {
        let Some(pending) = self.current(&offer) else { return Permission::Refused };
        let Some(call) = self.task_call(&offer.operation).await else { return Permission::Refused };
        let granted = Permission::Granted(Assignment {
            input: call.input,
            idempotency_key: call.idempotency_key,
            attempt: pending.failures.saturating_add(1),
            timeout: call.timeout,
            began_ms: now_ms(cx),
            first_value: pending.attempts.emitted,
            trace: self.trace.clone(),
        });
        // Also for a repetition, because a worker over HTTP learns of its trial only with the answer.
        if let (Some(suspicion), None) = (pending.attempts.deaths.suspicion(), trial) {
            return Permission::Suspected(suspicion);
        }
        if let State::OnWorker { claim: begun, .. } = pending.state() {
            return if begun == claim { granted } else { Permission::Refused };
        }
        let id = pending.id(&offer.operation);
        self.change(cx, |mut turn| {
            let now_ms = turn.now_ms;
            let pending = turn.pending(&id);
            pending.attempts.ticket.as_mut().expect("it is current").is_granted = true;
            pending.attempts.deaths.begin_attempt(trial, now_ms);
            pending.set_state(State::OnWorker { worker: &shortened(&worker, WORKER_NAME_BYTES_MAX), claim });
        });
        granted
    }

    fn update_task(&mut self, offer: &Offer, update: Update, cx: &mut Cx<Self>) {
        let Some(pending) = self.current(offer) else { return };
        let id = pending.id(&offer.operation);
        match update {
            Update::Value(number, value) if number >= pending.attempts.emitted => {
                // The worker has checked both.
                let Some(value) = value.check().ok().and(Value::copy_of(value.as_bytes()).ok()) else {
                    return;
                };
                self.change(cx, |mut turn| {
                    turn.pending(&id).attempts.emitted = number;
                    turn.store_piece(&id, Some(value));
                });
            }
            Update::Excused => self.change(cx, |mut turn| turn.pending(&id).attempts.deaths.excuse_attempt()),
            Update::Value(..) | Update::Nothing => {}
        }
    }

    async fn finish_task(&mut self, FinishTask { offer, outcome, began_ms }: FinishTask, cx: &mut Cx<Self>) {
        if self.is_stopping(offer.ticket.id) {
            return self.task_has_stopped(offer.ticket.id, cx).await;
        }
        let Some(id) = self.current(&offer).map(|pending| pending.id(&offer.operation)) else {
            // The run may have been deleted with its ticket.
            self.release(offer.ticket.clone(), cx);
            return self.take_late_success(&offer, outcome, cx).await;
        };
        let seen = self.journal.len();
        let result = match outcome {
            TaskOutcome::Succeeded(_, value) => checked(value, &offer, cx),
            TaskOutcome::Failed(failure, again) => {
                let mut failure = Failure::new(failure);
                failure.again = again;
                Err(failure)
            }
            TaskOutcome::Returned => return self.lose_task(&id, false, cx).await,
        };
        let took = Duration::from_millis(now_ms(cx).saturating_sub(began_ms));
        let error = result.is_err().then_some("failed");
        definition(cx).statistics.series("task").record(took, error);
        definition(cx).statistics.attempts().record("task", &metric_name(&id.name), Some(took), error);
        match result {
            Ok(value) => self.change(cx, |mut turn| turn.record_task(&id, Ok(value))),
            Err(failure) => self.fail_task(id, failure, cx).await,
        }
        self.continue_after_task(seen, cx).await;
    }

    /// A late failure is ignored, because its retry would run beside the current attempt.
    async fn take_late_success(&mut self, offer: &Offer, outcome: TaskOutcome, cx: &mut Cx<Self>) {
        let TaskOutcome::Succeeded(idempotency_key, value) = outcome else { return };
        if self.demand(offer, idempotency_key).await != Demand::Superseded {
            return;
        }
        let Ok(value) = checked(value, offer, cx) else { return };
        host::reached("a late success of a task counts");
        let id = self.pending[&offer.operation].id(&offer.operation);
        let seen = self.journal.len();
        let was_held = self.hold(cx).is_some();
        self.change(cx, |mut turn| {
            turn.stop_attempt(&id.name);
            turn.discard_attempt(&id);
            turn.record_task(&id, Ok(value));
        });
        if was_held && self.hold(cx).is_none() {
            self.retry(cx).await;
        }
        self.continue_after_task(seen, cx).await;
    }

    async fn fail_task(&mut self, mut id: Id, failure: Failure, cx: &mut Cx<Self>) {
        let call = self.task_call(&id.name).await.expect("a pending task keeps its call");
        let pending = &self.pending[&id.name];
        let failures = pending.failures.saturating_add(1);
        let verdict = Retry::of(call.retry).judge(&failure, failures, pending.attempts.delays);
        let is_named = matches!(failure.again, Again::After(_));
        id.past.is_used = call.is_key_used;
        self.change(cx, |mut turn| match verdict {
            Verdict::Fail => turn.record_task(&id, Err(failure.clone())),
            Verdict::Retry(delay) => turn.fail_attempt(&id, failure.message(), delay, is_named),
            Verdict::Pause => turn.fail_attempt(&id, failure.message(), Duration::ZERO, is_named),
        });
        if verdict == Verdict::Pause && !matches!(self.phase, Phase::Paused { .. }) {
            self.pause(
                &exhausted(&id.name, failures, &failure),
                Until::OtherThan(definition(cx).process),
                cx,
            );
        }
    }

    /// The function asks for another worker, unless the task is held back.
    async fn lose_task(&mut self, id: &Id, has_died: bool, cx: &mut Cx<Self>) {
        self.change(cx, |mut turn| match turn.pending(id).state() {
            State::OnWorker { claim, .. } => {
                turn.lose_attempt(id, "task", has_died.then_some(Process::of(claim)));
            }
            _ => turn.pending(id).set_state(State::Ready),
        });
        self.continue_after_task(self.journal.len(), cx).await;
    }

    async fn continue_after_task(&mut self, seen: u64, cx: &mut Cx<Self>) {
        self.wake(seen, cx).await;
        self.yield_if_idle(cx);
    }

    /// After a forced recovery a queue may not know that a worker has a ticket, and would never report its loss.
    pub(super) fn renew_running_tasks(&self, cx: &mut Cx<Self>) {
        for (name, pending) in self.pending.iter() {
            if let (Some(ticket), Some(_)) = (&pending.attempts.ticket, pending.worker()) {
                want_worker(ticket.clone(), name, cx);
            }
        }
    }
}

fn has_ticket(pending: &Pending, id: u64) -> bool {
    pending.attempts.ticket.as_ref().is_some_and(|ticket| ticket.id == id)
}

fn want_worker(ticket: Ticket, operation: &str, cx: &mut Cx<Server>) {
    let definition = definition(cx);
    let queue = queue::address(&definition.store, &ticket.queue);
    let want = Want { ticket, run: definition.run(cx.key()), operation: Some(operation.to_owned()) };
    cx.send_direct(&queue, WantWorker(want));
}

/// A recorded result of another type would pause its run for good, whereas a failure is retried after the worker's next deploy.
fn checked(result: Payload, offer: &Offer, cx: &Cx<Server>) -> Recorded {
    result.check().map_err(unusable_result)?;
    if let Some(ResultType(check)) =
        definition(cx).store.resource(&[QUEUE_PREFIX, &offer.ticket.queue].concat())
    {
        check(&result, cx.system()).map_err(unusable_result)?;
    }
    Ok(result)
}

pub(crate) fn unusable_result(error: Error) -> Failure {
    match error {
        Error::TooLarge { bytes, max } => Failure::permanent(format_args!(
            "it has run, but its result of {bytes} bytes is over the limit of {max}{BYTES_HINT}"
        )),
        Error::Unreadable { reason } | Error::Invalid { reason } => {
            Failure::new(format_args!("it has run, but its result does not fit the task's type: {reason}"))
        }
        error => error.into(),
    }
}

impl HandleCall<BeginTask> for Server {
    async fn call(&mut self, begin: BeginTask, reply: ReplyTo<Permission>, cx: &mut Cx<Self>) -> Outcome {
        reply.send(self.begin_task(begin, cx).await)
    }
}

impl HandleCall<UpdateTask> for Server {
    async fn call(
        &mut self,
        UpdateTask { offer, idempotency_key, update }: UpdateTask,
        reply: ReplyTo<Demand>,
        cx: &mut Cx<Self>,
    ) -> Outcome {
        self.update_task(&offer, update, cx);
        reply.send(self.demand(&offer, idempotency_key).await)
    }
}

impl HandleCall<FinishTask> for Server {
    async fn call(&mut self, finish: FinishTask, reply: ReplyTo<()>, cx: &mut Cx<Self>) -> Outcome {
        self.finish_task(finish, cx).await;
        reply.send(())
    }
}

impl HandleCast<WorkerGone> for Server {
    async fn cast(&mut self, WorkerGone { ticket }: WorkerGone, cx: &mut Cx<Self>) -> Outcome {
        let current = self.pending.iter().find(|(_, pending)| has_ticket(pending, ticket));
        match current.map(|(name, pending)| pending.id(name)) {
            Some(id) => self.lose_task(&id, true, cx).await,
            None if self.is_stopping(ticket) => self.task_has_stopped(ticket, cx).await,
            None => {}
        }
        Outcome::Continue
    }
}

/// Dropping entries of a log costs a row and a later commit, however few they are.
const CALLS_DROPPED_AT_ONCE: u64 = 16;
