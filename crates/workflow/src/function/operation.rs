//! The future of a step, call or transaction, with its options.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use netkernel::BoxFuture;
use serde::Serialize;

use crate::execution::Execution;
use crate::execution::perform::Options;
use crate::execution::polling::Asked;
use crate::execution::retry::Retry;
use crate::format::error::Error;
use crate::format::failure::Failure;
use crate::format::fleet::TaskLimits;
use crate::format::target::Target;
use crate::names::Queue;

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
    execution: &'a Execution,
    asked: Asked,
}

type Start<'a, T> =
    Box<dyn FnOnce(Options, Option<Result<Target, Error>>) -> BoxFuture<'a, Result<T, Failure>> + Send + 'a>;

impl<'a, T> Operation<'a, T> {
    pub(crate) fn new(execution: &'a Execution, start: Start<'a, T>) -> Self {
        Self {
            options: Options::default(),
            input: None,
            start: Some(start),
            running: None,
            execution,
            asked: None,
        }
    }

    /// Records what it acts on, so that `show` displays that, and a replay with another input pauses the run.
    ///
    /// A step whose name repeats needs one: `wf.step("pay", …).input(&person)`. An undo action has that of its step. A deploy may add and remove
    /// fields. Another order of a list pauses the run if the name repeats or the result has an order, so pass a set as a set.
    /// For a call it takes the place of the keys.
    pub fn input<I: Serialize + ?Sized>(mut self, input: &I) -> Self {
        let policy = self.execution.lock().replay.policy();
        self.input = Some(Target::input(policy, None, input));
        self
    }

    /// Declares that the uses of this step differ only by their numbers, as in a poll or in the turns of an agent. It then needs no [input](Self::input).
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use workflow::{Failure, Workflow};
    /// # async fn is_ready() -> Result<bool, Failure> { Ok(true) }
    /// async fn export(wf: Workflow, (): ()) -> Result<(), Failure> {
    ///     while !wf.step("poll", |_| is_ready()).repeated().await? {
    ///         wf.sleep("pause", Duration::from_secs(60)).await?;
    ///     }
    ///     Ok(())
    /// }
    /// ```
    pub fn repeated(mut self) -> Self {
        self.options.is_repeated = true;
        self
    }

    /// Runs in flight execute it, even if they have passed its place. Without this or a [patch](crate::Workflow::patched), they pause.
    ///
    /// ```
    /// # use workflow::{Failure, Workflow};
    /// async fn order(wf: Workflow, (): ()) -> Result<(), Failure> {
    ///     wf.step("audit", async |_| Ok(())).added().await?; // also for the orders that are charged already
    ///     wf.step("charge", async |_| Ok(())).await
    /// }
    /// ```
    ///
    /// A run still pauses if its result keeps the function from a recorded operation.
    pub fn added(mut self) -> Self {
        self.options.is_added = true;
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
        self.options.timeout = Some(timeout);
        self
    }

    /// A [cancellation](crate::Run::cancel) does not fail it. The undo actions of a [`Saga`](crate::Saga) need no such mark.
    pub fn uncancellable(mut self) -> Self {
        self.options.is_uncancellable = true;
        self
    }

    /// Each attempt first waits for a permit of this queue, whose [limits](crate::Limits) hold for the whole cluster.
    ///
    /// ```
    /// # use workflow::{Failure, Workflow, names::Queue};
    /// # async fn ask(_: &str) -> Result<String, Failure> { Ok(String::new()) }
    /// const MODEL: Queue = Queue::named("model");
    ///
    /// async fn answer(wf: Workflow, (tenant, prompt): (String, String)) -> Result<String, Failure> {
    ///     wf.step("ask", |_| ask(&prompt)).queue(MODEL).tenant(&tenant).await
    /// }
    /// ```
    ///
    /// The function leaves memory while it waits, and the attempt's timeout has not begun. The permit is returned when the attempt ends.
    pub fn queue(mut self, queue: Queue) -> Self {
        queue.name().clone_into(&mut self.options.place.queue);
        self
    }

    /// Whose turn it takes in its [queue](Self::queue). A free permit goes to the tenant that holds the fewest, within its own limits.
    pub fn tenant(mut self, tenant: impl AsRef<str>) -> Self {
        self.options.place.set_tenant(tenant.as_ref());
        self
    }

    /// Its [queue](Self::queue) serves higher priorities first, whatever their tenants. Default 0. A low priority can starve.
    pub fn priority(mut self, priority: i32) -> Self {
        self.options.place.priority = priority;
        self
    }

    /// For a [task](crate::Workflow::task): its worker counts as lost after this much silence. Default 10 seconds, and at least 5.
    ///
    /// Choose a longer time if a second attempt costs more than the wait.
    pub fn lost_after(mut self, silence: Duration) -> Self {
        self.task_limits().lost_after = Some(silence);
        self
    }

    /// For a [task](crate::Workflow::task): an attempt that still runs this long after its timeout is abandoned, and counts as lost.
    ///
    /// **A retry or an undo action then runs beside it.** It keeps its slot until its code returns, and its worker gets no retry of this task.
    /// By default the run waits for it without a limit.
    pub fn abandon_after(mut self, grace: Duration) -> Self {
        self.task_limits().abandon_after = Some(grace);
        self
    }

    /// For a [task](crate::Workflow::task): it has only one attempt. If that fails or is lost, the function gets a failure.
    ///
    /// A lost attempt may have had its effect. A [resume](crate::Run::resume) or a restored backup can run the task again.
    pub fn at_most_once(mut self) -> Self {
        self.task_limits().is_at_most_once = true;
        self
    }

    fn task_limits(&mut self) -> &mut TaskLimits {
        self.options.task_limits.get_or_insert_default()
    }
}

impl<T> Future for Operation<'_, T> {
    type Output = Result<T, Failure>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { options, input, start, running, execution, asked } = &mut *self;
        if !execution.polls.is_new_round(asked, context.waker()) {
            return Poll::Pending;
        }
        let start = || start.take().expect("it begins once")(std::mem::take(options), input.take());
        running.get_or_insert_with(start).as_mut().poll(context)
    }
}

impl<T> fmt::Debug for Operation<'_, T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Operation").field("options", &self.options).finish_non_exhaustive()
    }
}
