//! The outcomes that workers report.

use std::time::Duration;

use durable::DurableCx;
use genserver::{Cx, HandleCall, Outcome, ReplyTo, System};
use netkernel::host;
use values::cbor::BYTES_HINT;

use super::losses::Loss;
use crate::execution::retry::{Retry, Verdict, exhausted};
use crate::execution::scope::metric_name;
use crate::format::error::Error;
use crate::format::failure::{Again, Failure};
use crate::format::features::Features;
use crate::format::fleet::{Evidence, WorkerRef, remember};
use crate::format::journal::Id;
use crate::format::payload::{Payload, Recorded};
use crate::format::pending::State;
use crate::format::task::{Demand, FinishTask, Offer, TaskOutcome};
use crate::format::ticket::Ticket;
use crate::queue::{self, QUEUE_PREFIX, Settle};
use crate::server::turn::Turn;
use crate::server::{Phase, Server, Until, definition, now_ms};

/// The resource that makes a queue a kind of tasks. It fails for a result of another type.
#[derive(Clone, Copy)]
pub(crate) struct ResultType(pub(crate) fn(&Payload, &System) -> Result<(), Error>);

impl Turn<'_> {
    /// No worker has its attempt any more, so nothing must be stopped.
    pub(super) fn record_task(&mut self, id: &Id, result: Recorded) {
        self.pending(id).set_state(State::Ready);
        self.record(id, result);
    }
}

impl Server {
    async fn finish_task(&mut self, FinishTask { offer, outcome, began_ms }: FinishTask, cx: &mut Cx<Self>) {
        let ticket = offer.ticket.id;
        self.take_back_loss(&offer, cx).await;
        self.extras.unreported.remove(ticket);
        let is_abandoned = matches!(outcome, TaskOutcome::Abandoned);
        if is_abandoned && (self.is_stopping(ticket) || self.current(&offer).is_some()) {
            settle(offer.ticket.clone(), Evidence::Abandoned, cx);
        }
        if self.is_stopping(ticket) {
            return self.task_has_stopped(ticket, cx).await;
        }
        let Some(id) = self.current_id(&offer) else {
            // A worker over HTTP reports an abandoned attempt with each poll, which must cost no write.
            if !is_abandoned {
                // The run may have been deleted with its ticket.
                self.release(offer.ticket.clone(), cx);
            }
            return self.take_late_success(&offer, outcome, cx).await;
        };
        let result = match outcome {
            TaskOutcome::Succeeded(_, value) => checked_inline(value, &offer, cx),
            TaskOutcome::Uploaded(checksum) => match self.extras.large.output(ticket).await {
                value if value.checksum(0) == checksum => checked(value, &offer, cx),
                _ => Err(Failure::new("it has run, but its result has not arrived whole")),
            },
            TaskOutcome::Failed(failure, again) => {
                let mut failure = Failure::new(failure);
                failure.again = again;
                Err(failure)
            }
            TaskOutcome::Returned => return self.lose_task(&id, Loss::Returned, cx).await,
            TaskOutcome::Abandoned => return self.lose_task(&id, Loss::Abandoned, cx).await,
        };
        self.conclude_attempt(&offer, result, began_ms, cx).await;
    }

    /// Ends the current attempt of a task with its result.
    pub(super) async fn conclude_attempt(
        &mut self,
        offer: &Offer,
        result: Recorded,
        began_ms: u64,
        cx: &mut Cx<Self>,
    ) {
        let id = self.current_id(offer).expect("the caller has checked that");
        let seen = self.journal.len();
        let took = Duration::from_millis(now_ms(cx).saturating_sub(began_ms));
        let error = result.is_err().then_some("failed");
        definition(cx).statistics.series("task").record(took, error);
        definition(cx).statistics.attempts().record("task", &metric_name(&id.name), Some(took), error);
        if Features::of(cx).fleets {
            self.give_evidence(&id, &result, cx);
        }
        match result {
            Ok(value) => self.change(cx, |mut turn| {
                if value.is_large() {
                    let entry = turn.run.journal.numbers().end;
                    turn.run.extras.large.keep_output_as_result(offer.ticket.id, entry);
                }
                turn.record_task(&id, Ok(value));
            }),
            Err(failure) => self.fail_task(id, failure, cx).await,
        }
        self.continue_after_task(seen, cx).await;
    }

    /// Returns the ticket together with what the result says about its worker. A failure that names its delay blames a provider.
    fn give_evidence(&mut self, id: &Id, result: &Recorded, cx: &mut Cx<Self>) {
        let pending = self.pending.get_mut(&id.name).expect("it is current");
        let State::OnWorker { worker, claim } = pending.state() else { return };
        let worker = WorkerRef::new(claim, worker);
        let attempts = &mut pending.attempts;
        let evidence = match result {
            Ok(_) => Evidence::Succeeded(
                attempts.record.as_ref().map(|record| record.failed_on.clone()).unwrap_or_default(),
            ),
            Err(failure) if matches!(failure.again, Again::After(_)) => return,
            Err(_) => {
                remember(&mut attempts.record.get_or_insert_default().failed_on, worker);
                Evidence::Failed
            }
        };
        settle(attempts.ticket.take().expect("it is current"), evidence, cx);
    }

    /// Below version 5 of the store, a lost attempt is not taken back. A late failure is ignored, because its retry would run beside the current attempt.
    async fn take_late_success(&mut self, offer: &Offer, outcome: TaskOutcome, cx: &mut Cx<Self>) {
        let TaskOutcome::Succeeded(idempotency_key, value) = outcome else { return };
        if self.demand(offer, idempotency_key, Features::of(cx)).await != Demand::Superseded {
            return;
        }
        let Ok(value) = checked_inline(value, offer, cx) else { return };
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
        let definition = definition(cx);
        let pending = &self.pending[&id.name];
        let failures = pending.failures.saturating_add(1);
        definition.failures.write(
            (&definition.name, cx.key()),
            &id.name,
            failures,
            pending.worker(),
            &failure,
        );
        let verdict = Retry::of(call.retry).judge(&failure, failures, pending.attempts.delays);
        let is_named = matches!(failure.again, Again::After(_));
        id.past.is_used = call.is_key_used;
        self.change(cx, |mut turn| match verdict {
            Verdict::Fail => turn.record_task(&id, Err(failure.clone())),
            Verdict::Retry(delay) => turn.fail_attempt(&id, failure.message(), delay, is_named),
            Verdict::Pause => turn.fail_attempt(&id, failure.message(), Duration::ZERO, is_named),
        });
        if verdict == Verdict::Pause && !matches!(self.phase, Phase::Paused { .. }) {
            self.pause(&exhausted(&id.name, failures, &failure), Until::OtherThan(definition.process), cx);
        }
    }

    pub(super) async fn continue_after_task(&mut self, seen: u64, cx: &mut Cx<Self>) {
        self.wake(seen, cx).await;
        self.yield_if_idle(cx);
    }
}

fn settle(ticket: Ticket, evidence: Evidence, cx: &mut Cx<Server>) {
    let queue = queue::address(&definition(cx).store, &ticket.queue);
    cx.send_direct(&queue, Settle(ticket, evidence));
}

fn checked_inline(result: Payload, offer: &Offer, cx: &Cx<Server>) -> Recorded {
    result.check().map_err(unusable_result)?;
    checked(result, offer, cx)
}

/// A recorded result of another type would pause its run for good, whereas a failure is retried after the worker's next deploy.
fn checked(result: Payload, offer: &Offer, cx: &Cx<Server>) -> Recorded {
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

impl HandleCall<FinishTask> for Server {
    async fn call(&mut self, finish: FinishTask, reply: ReplyTo<()>, cx: &mut Cx<Self>) -> Outcome {
        self.finish_task(finish, cx).await;
        reply.send(())
    }
}
