//! The attempts of steps and transactions: what each waits for, how it runs, and what follows its failure.

use std::future::{pending as forever, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Poll, ready};
use std::time::Duration;

use futures_util::future::{Either, select};
use genserver::trace;
use netkernel::BoxFuture;
use tokio::sync::{Mutex, oneshot};

use crate::execution::Execution;
use crate::execution::busy_keys::Mail;
use crate::execution::handover::{self, PriorAttempt};
use crate::execution::perform::{Options, perform};
use crate::execution::polling::{locked, poll_and_restore_budget};
use crate::execution::report::Report;
use crate::execution::retry::{Retry, Verdict};
use crate::execution::step::Step;
use crate::format::failure::{Again, Failure};
use crate::format::journal::{Id, Sort};
use crate::format::payload::Recorded;
use crate::format::pending::{Pending, State, lost_call_reason};
use crate::replay::{Begin, End};

/// Makes one attempt. It is not generic, so that each step adds little code to a program.
pub(crate) type Work<'a> = Box<dyn FnMut(Step) -> BoxFuture<'a, Recorded> + Send + 'a>;

/// What all attempts of an operation share.
struct Attempts<'e, 'w> {
    execution: &'e Arc<Execution>,
    options: Options,
    retry: Retry,
    timeout: Duration,
    /// The future of an attempt calls it, and only one exists at a time.
    work: Mutex<Work<'w>>,
    /// For a single call.
    mail: Option<Arc<dyn Mail>>,
}

/// The outcome of an attempt, or what the server must do before there can be one.
type Attempted = Result<Recorded, Report>;

/// The life of an operation that has attempts. `timeout` is that of one attempt.
pub(crate) async fn attempt(
    execution: &Arc<Execution>,
    begin: Begin,
    (options, timeout): (Options, Duration),
    (work, mail): (Work<'_>, Option<Arc<dyn Mail>>),
) -> Recorded {
    let retry = options.retry.unwrap_or_else(|| match locked(&execution.scope).is_undoing() {
        // A recorded failure could never be retried.
        true => execution.definition.retry.pausing(),
        false => execution.definition.retry,
    });
    let queue = &options.place.queue;
    let needs_permit = !queue.is_empty() && !execution.lock().permits.contains(queue);
    let begin = Begin { is_cancellable: !options.is_uncancellable, needs_permit, ..begin };
    let attempts = &Attempts { execution, options, retry, timeout, work: Mutex::new(work), mail };
    let act = |id: &Id, pending: Pending| {
        let id = id.clone();
        async move {
            let attempted = match id.sort {
                Sort::Step => attempts.of_step(&id, &pending).await,
                _ => attempts.of_transaction(&id, &pending).await,
            };
            match attempted {
                Ok(Ok(value)) => Report::Done(Ok(value)),
                Ok(Err(failure)) => attempts.judge(&id, &pending, failure).await,
                Err(report) => report,
            }
        }
    };
    perform(execution, begin, act).await
}

impl Attempts<'_, '_> {
    async fn of_step(&self, id: &Id, pending: &Pending) -> Attempted {
        let (execution, number) = (self.execution, pending.failures.saturating_add(1));
        if id.past.is_inherited && handover::has_predecessors(execution) {
            match Box::pin(handover::inherit(execution, id, pending)).await {
                PriorAttempt::Ended(outcome) => return Ok(outcome),
                // Without a permit it has not begun.
                PriorAttempt::Lost => return Err(self.wanted_permit(pending).unwrap_or(Report::Lost)),
                PriorAttempt::NotBegun => {}
            }
        }
        if let Some(want) = self.wanted_permit(pending) {
            return Err(want);
        }
        if number == 1 {
            warn_of_order(execution, id);
        }
        let slot = execution.definition.steps.acquire(&execution.tasks, self.timeout).await;
        let _slot = slot.ok_or(Report::Crowded)?;
        let begun = handover::begin(execution, id, pending).ok_or(Report::SleepFor(AFTER_STOP))?;
        let _watched = self.watch_permit(id, pending);
        let step = Step::new(execution, id, number, Some(begun.record()));
        let running = async {
            if pending.has_progress && !pending.attempts.is_discarded {
                step.append(None).await?;
            }
            self.run(step).await
        };
        let outcome = match select(pin!(running), pin!(begun.dismissed())).await {
            Either::Left((outcome, _)) => Some(outcome),
            Either::Right(_) => None,
        };
        // An execution that has lost its server must not end while its other attempts run.
        match outcome.filter(|outcome| begun.finish(execution, id, outcome)) {
            Some(outcome) => Ok(outcome),
            None => forever().await,
        }
    }

    async fn of_transaction(&self, id: &Id, pending: &Pending) -> Attempted {
        let execution = self.execution;
        if pending.state() == State::CallLost {
            return execution.stop(End::Paused(lost_call_reason(&id.name))).await;
        }
        if let State::CallAnswered(answer) = pending.state() {
            let read = self.mail.as_ref().map(|mail| mail.read(execution, answer));
            return match read.unwrap_or_else(|| Err("it was a single call".to_owned())) {
                Ok(outcome) => Ok(outcome),
                Err(reason) => {
                    let reason = format!(
                        "`{}` may have taken effect, and its reply cannot be read: {reason}",
                        id.name
                    );
                    execution.stop(End::Paused(reason)).await
                }
            };
        }
        if let Some(want) = self.wanted_permit(pending) {
            return Err(want);
        }
        // Even a message that is withdrawn has an answer, and the function must be willing to wait for that.
        let waits_indefinitely = self.options.timeout.is_none() && self.retry.pauses();
        if let Some(call) =
            self.mail.as_ref().filter(|_| waits_indefinitely).and_then(|mail| mail.prepare(execution, id))
        {
            return Err(Report::Call(call));
        }
        let _watched = self.watch_permit(id, pending);
        Ok(self.run(Step::new(execution, id, pending.failures.saturating_add(1), None)).await)
    }

    fn wanted_permit(&self, pending: &Pending) -> Option<Report> {
        let place = &self.options.place;
        let has_permit = place.queue.is_empty()
            || pending.attempts.ticket.as_ref().is_some_and(|ticket| ticket.queue == place.queue)
            || self.execution.lock().permits.contains(&place.queue);
        (!has_permit).then(|| Report::Want(place.clone()))
    }

    /// The function may keep an attempt without polling it, and wait for another permit meanwhile. So a task returns this one
    /// after the attempt's time, unless the result is dropped before.
    fn watch_permit(&self, id: &Id, pending: &Pending) -> Option<oneshot::Sender<()>> {
        let ticket = pending.attempts.ticket.as_ref()?.id;
        let (execution, id, limit) =
            (Arc::clone(self.execution), id.clone(), self.timeout.saturating_add(OVERDUE));
        let (watched, ended) = oneshot::channel();
        self.execution.tasks.spawn(async move {
            if tokio::time::timeout(limit, ended).await.is_err() {
                execution.report(&id, Report::Overdue(ticket));
            }
        });
        Some(watched)
    }

    async fn run(&self, step: Step) -> Recorded {
        let (execution, limit, work) = (self.execution, self.timeout, &mut *self.work.lock().await);
        let (name, series) =
            (step.id().name.clone(), if step.id().sort == Sort::Step { "step" } else { "transaction" });
        let timer = execution.definition.statistics.series(series).start();
        let attempt = async {
            let (mut future, mut timeout) = (work(step), None);
            let polled = poll_fn(|context| {
                execution.is_in_step.store(true, Ordering::Relaxed);
                // Without a budget the timeout would never fire.
                let polled = poll_and_restore_budget(future.as_mut(), context);
                execution.is_in_step.store(false, Ordering::Relaxed);
                if polled.is_pending() {
                    ready!(
                        timeout
                            .get_or_insert_with(|| Box::pin(tokio::time::sleep(limit)))
                            .as_mut()
                            .poll(context)
                    );
                    return Poll::Ready(Err((
                        "timeout",
                        Failure::new(format_args!("it timed out after {limit:?}")),
                    )));
                }
                polled.map_err(|failure| ("failed", failure))
            });
            polled.await.inspect_err(|(error, failure)| trace::fail_current(error, failure.message()))
        };
        let result = trace::span(trace::capture(), "workflow step", &name, attempt).await;
        timer.end(result.as_ref().err().map(|(error, _)| *error));
        result.map_err(|(_, failure)| failure)
    }

    async fn judge(&self, id: &Id, pending: &Pending, failure: Failure) -> Report {
        let failures = pending.failures.saturating_add(1);
        let is_named = matches!(failure.again, Again::After(_));
        match self.retry.judge(&failure, failures, pending.attempts.delays) {
            Verdict::Fail => Report::Done(Err(failure)),
            Verdict::Retry(delay) => Report::Failed { error: failure.to_string(), delay, is_named },
            Verdict::Pause => {
                self.execution.report(
                    id,
                    Report::Failed { error: failure.to_string(), delay: Duration::ZERO, is_named },
                );
                let reason = format!("`{}` has failed {failures} times: {failure}", id.name);
                self.execution.stop(End::Paused(reason)).await
            }
        }
    }
}

/// Nothing shows which item a step without an input acts on. The loop may be sorted, so this must not pause the run.
fn warn_of_order(execution: &Execution, id: &Id) {
    if let Some(unordered) = execution.unordered.get()
        && (id.nth, &id.mark.target) == (1, &None)
    {
        execution.lock().replay.warn(format!(
            "the step `{}` repeats without an `input`, and the function has read a `HashMap` or `HashSet`, whose order is new in \
             each replay: give the step its `input`, and sort the loop. The type is `{unordered}`",
            id.name
        ));
    }
}

/// A step that would begin while its node stops is tried again after this time.
const AFTER_STOP: Duration = Duration::from_secs(1);
/// An attempt that is polled has timed out by then.
const OVERDUE: Duration = Duration::from_secs(1);
