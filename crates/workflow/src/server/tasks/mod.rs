//! A run's side of its tasks. It alone decides whether an attempt begins, and whether its outcome counts.
//!
//! ```text
//!   Ready ──the function──▶ Queued ──BeginTask──▶ OnWorker ──FinishTask──▶ its entry, or Delayed after a failure
//!     ▲                       │                      │
//!     └───────────────────────┴──WorkerGone, or the worker returns or abandons it
//! ```
//!
//! This module requests and begins attempts, and `outcomes` ends them. `losses` has the attempts whose workers are lost and may come back,
//! and `values` has progress, checkpoints and large values.

mod losses;
mod outcomes;
mod values;

use std::time::Duration;

use durable::DurableCx;
use genserver::{Cx, HandleCall, Outcome, ReplyTo};

pub(super) use self::losses::Unreported;
pub(crate) use self::outcomes::{ResultType, unusable_result};
use super::reports::UPGRADE_PAUSE;
use super::turn::Turn;
use super::{Server, definition, now_ms, permits};
use crate::execution::handover::running_nodes;
use crate::execution::retry::Retry;
use crate::format::error::Error;
use crate::format::failure::{Failure, shortened};
use crate::format::features::Features;
use crate::format::fleet::Needs;
use crate::format::journal::{Id, Nonce};
use crate::format::mark::is_default;
use crate::format::pending::{Pending, State};
use crate::format::task::{
    Assignment, BeginAttempt, BeginTask, Demand, Details, Offer, Permission, TASK_PREFIX, TaskCall,
    TaskRequest, Update, UpdateTask, WORKER_NAME_BYTES_MAX,
};
use crate::format::ticket::Ticket;
use crate::queue::{self, Reinstate, Want, WantWorker, WantWorkerWith};
use crate::replay::End;

impl Turn<'_> {
    pub(super) fn request_worker(&mut self, id: &Id, request: TaskRequest) {
        let now_ms = self.now_ms;
        let features = Features::of(self.cx);
        if !features.tasks || (request.limits.is_at_most_once && !features.fleets) {
            let error = match features.tasks {
                false => Error::needs_version(4, "tasks"),
                true => Error::needs_version(5, "tasks that run at most once"),
            };
            let pending = self.pending(id);
            pending.last_error = Some(error.to_string());
            pending.delay(UPGRADE_PAUSE, now_ms);
        } else if permits::is_declared(&request.place.queue, self.cx) {
            // A lost worker may have come back since the function has asked.
            if self.pending(id).worker().is_none() {
                self.queue_task(id, request, features);
            }
        } else if let Some(shared) = &mut self.shared {
            let task = request.place.queue.trim_start_matches(TASK_PREFIX);
            shared.replay.stop(End::Paused(format!(
                "the task `{task}` is not declared: add it to the app with its limits"
            )));
        }
    }

    fn queue_task(&mut self, id: &Id, request: TaskRequest, features: Features) {
        let TaskRequest { place, call, limits, large_input } = request;
        let large_input = large_input.map(|(id, _)| id);
        if let Some(input) = large_input {
            self.run.extras.large.keep_as_input(input);
        }
        let number = self.run.store_task_call(&call);
        let pending = self.pending(id);
        let ticket = place.ticket(pending.began_ms);
        pending.attempts.task = Some(number);
        pending.set_state(State::Queued(&ticket));
        let has_record = pending.attempts.record.is_some() || !is_default(&limits) || large_input.is_some();
        if has_record && features.fleets {
            let record = pending.attempts.record.get_or_insert_default();
            record.limits = limits;
            record.large_input = large_input;
        }
        let needs = if features.fleets { needs(pending, Retry::of(call.retry)) } else { Needs::default() };
        want_worker(ticket, &id.name, needs, self.cx);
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
        self.pending.get(&offer.operation).filter(|pending| pending.attempts.has_ticket(offer.ticket.id))
    }

    fn current_id(&self, offer: &Offer) -> Option<Id> {
        Some(self.current(offer)?.id(&offer.operation))
    }

    async fn demand(&self, offer: &Offer, idempotency_key: Nonce, features: Features) -> Demand {
        if self.current(offer).is_some() {
            return Demand::Current;
        }
        if features.fleets || self.is_stopping(offer.ticket.id) {
            return Demand::Withdrawn;
        }
        // After a resume with another key, its effect may have been undone.
        match self.task_call(&offer.operation).await {
            Some(call) if call.idempotency_key == idempotency_key => Demand::Superseded,
            _ => Demand::Withdrawn,
        }
    }

    /// A refusal does not affect an attempt that has begun, because the request may be a late copy of one that was granted.
    async fn begin_task(&mut self, begin: &BeginTask, cx: &mut Cx<Self>) -> Permission {
        let BeginTask { offer, claim, trial, .. } = begin;
        let Some(pending) = self.current(offer) else { return Permission::Refused };
        let Some(call) = self.task_call(&offer.operation).await else { return Permission::Refused };
        let granted = Permission::Granted(Assignment {
            input: call.input,
            idempotency_key: call.idempotency_key,
            attempt: pending.failures.saturating_add(1),
            timeout: call.timeout,
            began_ms: now_ms(cx),
            first_value: pending.attempts.emitted,
            trace: self.trace.clone(),
            details: None,
            checkpoint: None,
        });
        // Also for a repetition, because a worker over HTTP learns of its trial only with the answer.
        if let (Some(suspicion), None) =
            (pending.attempts.deaths.suspicion(pending.attempts.limits().hold_after), trial)
        {
            return Permission::Suspected(suspicion);
        }
        if let State::OnWorker { claim: begun, .. } = pending.state() {
            return if begun == *claim { granted } else { Permission::Refused };
        }
        let id = pending.id(&offer.operation);
        let now_ms = now_ms(cx);
        if self.awaits_returned_worker(*claim, now_ms) {
            self.change(cx, |mut turn| turn.pending(&id).delay(BEGIN_PAUSE, now_ms));
            return Permission::Refused;
        }
        self.record_beginning(&id, begin, cx).await;
        granted
    }

    async fn record_beginning(&mut self, id: &Id, begin: &BeginTask, cx: &mut Cx<Self>) {
        let &BeginTask { claim, ref worker, trial, .. } = begin;
        let needs_witnesses = trial.is_some_and(|trial| trial.is_alone) && Features::of(cx).fleets;
        let witnesses = if needs_witnesses { running_nodes(&definition(cx)).await } else { Vec::new() };
        self.change(cx, |mut turn| {
            if turn.pending(id).attempts.take_silent().is_some() {
                turn.discard_values(id);
            }
            let now_ms = turn.now_ms;
            let pending = turn.pending(id);
            pending.attempts.ticket.as_mut().expect("it is current").is_granted = true;
            pending.attempts.deaths.begin_attempt(trial, witnesses, now_ms);
            pending.set_state(State::OnWorker { worker: &shortened(worker, WORKER_NAME_BYTES_MAX), claim });
        });
    }

    /// After a forced recovery a queue may not know that a worker has a ticket, and would never report its loss.
    pub(super) fn renew_running_tasks(&self, cx: &mut Cx<Self>) {
        for (name, pending) in self.pending.iter() {
            let (Some(ticket), Some(_)) = (&pending.attempts.ticket, pending.worker()) else { continue };
            match Features::of(cx).fleets {
                true => reinstate(ticket.clone(), name, pending.attempts.limits().lost_after, cx),
                false => want_worker(ticket.clone(), name, Needs::default(), cx),
            }
        }
    }
}

fn needs(Pending { failures, attempts, .. }: &Pending, retry: Retry) -> Needs {
    let record = attempts.record.as_deref().cloned().unwrap_or_default();
    let attempts_left = retry.attempts_left(*failures, attempts.delays);
    Needs {
        lost_after: record.limits.lost_after,
        attempts_left: (attempts_left == 1 || !record.failed_on.is_empty()).then_some(attempts_left),
        failed_on: record.failed_on,
        died_on: attempts.deaths.machines().to_vec(),
        is_decisive: attempts.deaths.is_next_decisive(record.limits.hold_after),
        lost_tickets: record.lost_tickets,
    }
}

fn want_worker(ticket: Ticket, operation: &str, needs: Needs, cx: &mut Cx<Server>) {
    let queue = queue::address(&definition(cx).store, &ticket.queue);
    let want = want(ticket, operation, cx);
    if is_default(&needs) {
        cx.send_direct(&queue, WantWorker(want));
    } else {
        cx.send_direct(&queue, WantWorkerWith(want, needs));
    }
}

fn reinstate(ticket: Ticket, operation: &str, lost_after: Option<Duration>, cx: &mut Cx<Server>) {
    let queue = queue::address(&definition(cx).store, &ticket.queue);
    let want = want(ticket, operation, cx);
    cx.send_direct(&queue, Reinstate { want, lost_after });
}

fn want(ticket: Ticket, operation: &str, cx: &mut Cx<Server>) -> Want {
    Want { ticket, run: definition(cx).run(cx.key()), operation: Some(operation.to_owned()) }
}

impl HandleCall<BeginAttempt> for Server {
    async fn call(
        &mut self,
        BeginAttempt(begin): BeginAttempt,
        reply: ReplyTo<(Permission, Option<Details>)>,
        cx: &mut Cx<Self>,
    ) -> Outcome {
        let permission = self.begin_task(&begin, cx).await;
        reply.send((permission, Features::of(cx).fleets.then(|| self.details(&begin.offer))))
    }
}

impl HandleCall<BeginTask> for Server {
    async fn call(&mut self, begin: BeginTask, reply: ReplyTo<Permission>, cx: &mut Cx<Self>) -> Outcome {
        let permission = self.begin_task(&begin, cx).await;
        if matches!(permission, Permission::Granted(_)) && self.details(&begin.offer).input_parts > 0 {
            let failure =
                Failure::new("its input is over 256 KiB, which a worker of release 0.1.5 cannot read");
            self.conclude_attempt(&begin.offer, Err(failure), now_ms(cx), cx).await;
            return reply.send(Permission::Refused);
        }
        reply.send(permission)
    }
}

impl HandleCall<UpdateTask> for Server {
    async fn call(
        &mut self,
        UpdateTask { offer, idempotency_key, update }: UpdateTask,
        reply: ReplyTo<Demand>,
        cx: &mut Cx<Self>,
    ) -> Outcome {
        self.recognise(&offer, cx).await;
        if let Some(id) = self.current_id(&offer) {
            match update {
                Update::Nothing => {}
                Update::Value(number, value) => self.store_progress(&id, number, &[value], cx).await,
                Update::Values(first, values) => self.store_progress(&id, first, &values, cx).await,
                Update::ResultPart(number, part) => {
                    self.extras.large.add_output_part(offer.ticket.id, number, &part);
                }
                Update::Excused => {
                    self.change(cx, |mut turn| turn.pending(&id).attempts.deaths.excuse_attempt());
                }
            }
        }
        reply.send(self.demand(&offer, idempotency_key, Features::of(cx)).await)
    }
}

/// Dropping entries of a log costs a row and a later commit, however few they are.
const CALLS_DROPPED_AT_ONCE: u64 = 16;
/// A task that may not begin yet returns its slot, and asks for another after this time.
const BEGIN_PAUSE: Duration = Duration::from_secs(1);
