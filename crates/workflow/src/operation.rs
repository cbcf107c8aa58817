//! How an operation waits for its turn, makes its attempts, and gets its recorded result.

use std::fmt;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use futures_util::future::{Either, select};
use genserver::trace;
use netkernel::BoxFuture;
use serde::Serialize;
use tokio::sync::oneshot;

use crate::error::Error;
use crate::execution::Execution;
use crate::failure::Failure;
use crate::journal::{Id, Pending, Sort, fingerprint};
use crate::mark::Target;
use crate::payload::{Payload, Recorded};
use crate::polling::locked;
use crate::replay::{Begin, Decision, End};
use crate::report::Report;
use crate::retry::{Retry, Verdict};

/// A step, call or transaction of a workflow. Await it, or set its options first.
///
/// # Cancel safety
///
/// If it is dropped, as the loser of a `select!` is, it is not tried again. A step may already have taken effect. A call has not, unless
/// the function had stopped polling it before.
#[must_use = "nothing runs unless it is awaited"]
pub struct Operation<'a, T> {
    options: Options,
    input: Option<Result<Target, Error>>,
    /// Until the first poll.
    start: Option<Start<'a, T>>,
    running: Option<BoxFuture<'a, Result<T, Failure>>>,
}

type Start<'a, T> =
    Box<dyn FnOnce(Options, Option<Result<Target, Error>>) -> BoxFuture<'a, Result<T, Failure>> + Send + 'a>;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Options {
    /// `None` stands for that of its kind.
    pub(crate) retry: Option<Retry>,
    pub(crate) timeout: Duration,
    pub(crate) is_cancellable: bool,
}

impl<'a, T> Operation<'a, T> {
    pub(crate) fn new(options: Options, start: Start<'a, T>) -> Self {
        Self { options, input: None, start: Some(start), running: None }
    }

    /// Records what it acts on, so that `show` displays that, and a replay with another input pauses the run.
    ///
    /// Give one to each step in a loop: `wf.step("pay", …).input(&person)`. It costs a step one more commit. A deploy may add and remove
    /// fields, and the order of the elements of a list does not count. For a call it takes the place of the keys.
    pub fn input<I: Serialize + ?Sized>(mut self, input: &I) -> Self {
        self.input = Some(Target::input(None, input));
        self
    }

    /// Its retry policy, in place of its [kind's](crate::Kind::retry).
    pub fn retry(mut self, retry: Retry) -> Self {
        self.options.retry = Some(retry);
        self
    }

    /// How long one attempt may take. It is then dropped at its `await`, and counts as failed. By default a step gets its
    /// [kind's time](crate::Kind::step_timeout), and a call or transaction 10 seconds.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.options.timeout = timeout;
        self
    }

    /// A [cancellation](crate::Run::cancel) does not fail it. The undo actions of a [`Saga`](crate::Saga) need no such mark.
    pub fn uncancellable(mut self) -> Self {
        self.options.is_cancellable = false;
        self
    }
}

impl<T> Future for Operation<'_, T> {
    type Output = Result<T, Failure>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { options, input, start, running } = &mut *self;
        let start = || start.take().expect("it begins once")(*options, input.take());
        running.get_or_insert_with(start).as_mut().poll(context)
    }
}

impl<T> fmt::Debug for Operation<'_, T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Operation").field("options", &self.options).finish_non_exhaustive()
    }
}

/// One attempt of a [step](crate::Workflow::step).
pub struct Step {
    execution: Arc<Execution>,
    id: Id,
    attempt: u32,
    idempotency_key: OnceLock<String>,
}

impl Step {
    /// 32 hexadecimal digits that are the same for all attempts of this step, and differ for every other step of any run. Give them
    /// to an outside service, so that it can ignore a repetition. They stay when the run is restored from a backup.
    #[must_use]
    pub fn idempotency_key(&self) -> &str {
        let Id { name, nth, .. } = &self.id;
        self.idempotency_key.get_or_init(|| format!("{:032x}", fingerprint(self.execution.nonce, name, *nth)))
    }

    /// Its number, from 1. An attempt that was lost in a crash does not count.
    #[must_use]
    pub fn attempt(&self) -> u32 {
        self.attempt
    }

    /// Appends a value to the log that callers [follow](crate::Run::follow), and waits for its commit. The log keeps the last 100,000.
    ///
    /// # Errors
    ///
    /// A permanent failure if the value is over 256 KiB, or cannot be encoded.
    pub async fn emit<T: Serialize + Sync + ?Sized>(&self, value: &T) -> Result<(), Failure> {
        let value =
            Payload::in_form(value, self.execution.form).and_then(|value| Ok((value.decode()?, value.len())));
        self.append(Some(value.map_err(Failure::permanent)?)).await;
        Ok(())
    }

    async fn append(&self, value: Option<(durable::Value, usize)>) {
        let (sender, turn) = oneshot::channel();
        report(&self.execution, &self.id, Report::Progress(value, sender));
        if let Ok(committed) = turn.await {
            committed.await;
        }
    }

    pub(crate) fn id(&self) -> &Id {
        &self.id
    }
}

impl fmt::Debug for Step {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Step").field("name", &self.id.name).field("attempt", &self.attempt).finish()
    }
}

fn report(execution: &Execution, id: &Id, report: Report) {
    let shared = &mut *execution.lock();
    shared.report(id, report);
    execution.flush(shared);
}

/// An operation that has begun. It is withdrawn when the function drops it.
struct Waiting<'a> {
    execution: &'a Execution,
    name: String,
    /// The round of polls in which it has last found no decision, and the waker that it has left.
    asked: Option<(u64, Waker)>,
}

impl Waiting<'_> {
    fn decision(&mut self) -> impl Future<Output = Decision> + Unpin {
        poll_fn(|context| {
            let round = self.execution.polls.round();
            if self
                .asked
                .as_ref()
                .is_some_and(|(asked, waker)| *asked == round && waker.will_wake(context.waker()))
            {
                return Poll::Pending;
            }
            self.asked = Some((round, context.waker().clone()));
            self.execution.lock().replay.poll(&self.name, context.waker())
        })
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let shared = &mut *self.execution.lock();
        if shared.withdraw(&self.name) {
            self.execution.flush(shared);
        }
    }
}

/// The life of any operation. `act` is called each time that it may run, and its report is stored.
pub(crate) async fn perform<F: Future<Output = Report>>(
    execution: &Execution,
    mut begin: Begin,
    mut act: impl FnMut(&Id, Pending) -> F,
) -> Recorded {
    locked(&execution.scope).apply(&mut begin);
    let name = begin.name.clone();
    let begun = match execution.is_in_step.load(Ordering::Relaxed) {
        true => Err(format!("`{name}` begins inside a step, which a replay skips: move it out of the step")),
        false => execution.lock().replay.begin(begin),
    };
    if let Err(reason) = begun {
        return execution.stop(End::Paused(reason)).await;
    }
    let mut waiting = Waiting { execution, name, asked: None };
    loop {
        let (id, pending) = match waiting.decision().await {
            Decision::Done(result) => return result,
            Decision::Run(run) => *run,
            Decision::Announce(id) => {
                report(execution, &id, Report::Announced);
                continue;
            }
        };
        let attempt = pin!(act(&id, pending));
        match select(waiting.decision(), pin!(execution.polls.run(attempt))).await {
            Either::Left((Decision::Done(result), _)) => return result,
            Either::Left(_) => unreachable!("a running operation is not allowed again"),
            Either::Right((done, _)) => report(execution, &id, done),
        }
    }
}

/// Makes one attempt. It is not generic, so that each step adds little code to a program.
pub(crate) type Work<'a> = Box<dyn FnMut(Step) -> BoxFuture<'a, Recorded> + Send + 'a>;

/// The life of an operation that has attempts.
pub(crate) async fn attempt(
    execution: &Arc<Execution>,
    begin: Begin,
    options: Options,
    work: Work<'_>,
) -> Recorded {
    let retry = options.retry.unwrap_or_else(|| match locked(&execution.scope).is_undoing() {
        // A recorded failure could never be retried.
        true => execution.definition.retry.pausing(),
        false => execution.definition.retry,
    });
    // The future of an attempt calls it, and only one exists at a time.
    let work = &tokio::sync::Mutex::new(work);
    let act = |id: &Id, pending: Pending| {
        let (id, attempt) = (id.clone(), pending.failures.saturating_add(1));
        let step = Step { execution: Arc::clone(execution), id, attempt, idempotency_key: OnceLock::new() };
        async move {
            let id = step.id.clone();
            if attempt == 1 {
                warn_of_order(execution, &id);
            }
            let _slot = match id.sort {
                Sort::Step => {
                    match execution.definition.steps.acquire(&execution.tasks, options.timeout).await {
                        None => return Report::Crowded,
                        slot => slot,
                    }
                }
                _ => None,
            };
            if pending.has_progress {
                step.append(None).await;
            }
            match run(execution, options.timeout, &mut *work.lock().await, step).await {
                Ok(value) => Report::Done(Ok(value)),
                Err(failure) => judge(execution, &id, (retry, attempt), failure).await,
            }
        }
    };
    perform(execution, Begin { is_cancellable: options.is_cancellable, ..begin }, act).await
}

/// Nothing shows which item a step without an input acts on. The loop may be sorted, so this must not pause the run.
fn warn_of_order(execution: &Execution, id: &Id) {
    if let Some(unordered) = execution.unordered.get()
        && (id.sort, id.nth, &id.mark.target) == (Sort::Step, 1, &None)
    {
        execution.lock().replay.warn(format!(
            "the step `{}` repeats without an `input`, and the function has read a `HashMap` or `HashSet`, whose order is new in \
             each replay: give the step its `input`, and sort the loop. The type is `{unordered}`",
            id.name
        ));
    }
}

async fn run(execution: &Execution, limit: Duration, work: &mut Work<'_>, step: Step) -> Recorded {
    let (definition, name, sort) = (&execution.definition, step.id.name.clone(), step.id.sort);
    let timer = definition.statistics.series(if sort == Sort::Step { "step" } else { "transaction" }).start();
    let attempt = async {
        let (mut future, mut timeout) = (work(step), None);
        let polled = poll_fn(|context| {
            execution.is_in_step.store(true, Ordering::Relaxed);
            let polled = future.as_mut().poll(context);
            execution.is_in_step.store(false, Ordering::Relaxed);
            if polled.is_pending() {
                ready!(
                    timeout.get_or_insert_with(|| Box::pin(tokio::time::sleep(limit))).as_mut().poll(context)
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

async fn judge(execution: &Execution, id: &Id, (retry, failures): (Retry, u32), failure: Failure) -> Report {
    match retry.judge(&failure, failures) {
        Verdict::Fail => Report::Done(Err(failure.recorded())),
        Verdict::Retry(delay) => Report::Failed { error: failure.to_string(), delay },
        Verdict::Pause => {
            report(execution, id, Report::Failed { error: failure.to_string(), delay: Duration::ZERO });
            execution.stop(End::Paused(format!("`{}` has failed {failures} times: {failure}", id.name))).await
        }
    }
}
