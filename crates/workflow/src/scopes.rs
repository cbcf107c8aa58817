//! Scopes, which apply to every operation that is first polled inside them.

use std::fmt;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{Either, select};
use netkernel::BoxFuture;

use crate::execution::Execution;
use crate::failure::Failure;
use crate::function::Workflow;
use crate::journal::Sort;
use crate::polling::locked;
use crate::replay::{Begin, End, Withdrawal};
use crate::report::Report;

#[derive(Clone, Default)]
pub(crate) struct Scope {
    prefix: String,
    is_uncancellable: bool,
    is_undoing: bool,
    sagas: Vec<u64>,
}

impl Scope {
    pub(crate) fn apply(&self, begin: &mut Begin) {
        // A signal's name is the sender's.
        if begin.sort != Sort::Wait {
            begin.name.insert_str(0, &self.prefix);
        }
        begin.is_cancellable &= !self.is_uncancellable;
        begin.sagas.clone_from(&self.sagas);
    }

    pub(crate) fn is_undoing(&self) -> bool {
        self.is_undoing
    }

    pub(crate) fn is_in_saga(&self) -> bool {
        !self.sagas.is_empty()
    }
}

impl Workflow {
    /// Puts `name/` before the names of the operations in `body`, so that each item of a loop has its own. Signals keep their names.
    ///
    /// ```
    /// # use workflow::{Failure, Workflow};
    /// # async fn pay(_: &str) -> Result<(), Failure> { Ok(()) }
    /// async fn payroll(wf: Workflow, people: Vec<String>) -> Result<(), Failure> {
    ///     let payments = people.iter().map(|person| wf.scope(person, wf.step("pay", move |_| pay(person))));
    ///     futures_util::future::try_join_all(Vec::from_iter(payments)).await?; // `ada/pay`, `bob/pay`, …
    ///     Ok(())
    /// }
    /// ```
    ///
    /// A scope around deployed code renames its operations, so add it under [`patched`](Self::patched).
    pub fn scope<F: Future>(&self, name: impl fmt::Display, body: F) -> impl Future<Output = F::Output> {
        let prefix = format!("{name}/");
        within(&self.execution, move |scope| scope.prefix.push_str(&prefix), body)
    }

    /// Runs `body` so that a [cancellation](crate::Run::cancel) fails none of its operations.
    pub fn uncancellable<F: Future>(&self, body: F) -> impl Future<Output = F::Output> {
        within(&self.execution, |scope| scope.is_uncancellable = true, body)
    }

    /// Runs `body` until a [sleep](Self::sleep) of this name ends, and then drops it. `tokio::time::timeout` would not survive a wait.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use workflow::{Failure, Workflow, names::Signal};
    /// const APPROVED: Signal<bool> = Signal::named("approved");
    ///
    /// async fn review(wf: Workflow, (): ()) -> Result<bool, Failure> {
    ///     match wf.timeout("deadline", Duration::from_secs(86_400), wf.receive(APPROVED)).await {
    ///         Err(failure) if failure.is_timeout() => Ok(false),
    ///         answer => answer,
    ///     }
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// The failure of `body`, a [timeout](Failure::is_timeout), or a cancellation.
    pub async fn timeout<T>(
        &self,
        name: impl Into<String>,
        duration: Duration,
        body: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let name = name.into();
        // A cancellation reaches `body` itself, and must not drop the operations that it has made uncancellable.
        match select(pin!(body), pin!(self.uncancellable(self.sleep(name.clone(), duration)))).await {
            Either::Left((result, _)) => result,
            Either::Right((slept, _)) => slept.and(Err(Failure::timeout(&name, duration))),
        }
    }

    /// Begins a list of undo actions, for [`Saga::run`].
    pub fn saga(&self) -> Saga<'_> {
        let number = self.execution.sagas.fetch_add(1, Ordering::Relaxed);
        Saga { execution: &self.execution, number, is_running: false.into(), actions: Mutex::default() }
    }
}

/// A compensation scope: work that is undone if it fails or is cancelled. [`Workflow::saga`] creates it.
///
/// ```
/// # use workflow::{Failure, Workflow};
/// # async fn provider(_: &str) -> Result<(), Failure> { Ok(()) }
/// async fn order(wf: Workflow, (): ()) -> Result<(), Failure> {
///     let saga = wf.saga();
///     saga.run(async {
///         saga.undo(wf.step("refund", |_| provider("refund")));
///         wf.step("charge", |_| provider("charge")).await?;
///         wf.step("ship", |_| provider("ship")).await
///     })
///     .await
/// }
/// ```
#[must_use = "nothing is undone unless it is run"]
pub struct Saga<'a> {
    execution: &'a Execution,
    number: u64,
    is_running: AtomicBool,
    /// Each with the prefix of its names.
    actions: Mutex<Vec<(String, Action<'a>)>>,
}

type Action<'a> = BoxFuture<'a, Result<(), Failure>>;

impl<'a> Saga<'a> {
    /// Registers an operation, or an `async` block of them, that runs only if the saga fails.
    ///
    /// Register it **before a step or child**, which may take effect and still fail. Register it **after a call or transaction**,
    /// which has no effect if it fails or loses a `select!`.
    pub fn undo(&self, action: impl Future<Output = Result<(), Failure>> + Send + 'a) {
        let prefix = locked(&self.execution.scope).prefix.clone();
        locked(&self.actions).push((prefix, Box::pin(action)));
    }

    /// Runs `body`. If that fails, or ignores a cancellation, the undo actions run in reverse order, and cannot be cancelled.
    ///
    /// After a cancellation every operation of `body` fails. Its children end before anything is undone. If it succeeds, its actions
    /// are dropped. A function that must be undone with it takes the `&Saga`, and calls only [`undo`](Self::undo).
    ///
    /// # Errors
    ///
    /// The failure of `body`, or the cancellation. All is undone by then, or else the run pauses until an operator has made up for it
    /// and [accepts](crate::Run::accept) that. It does so if an undo action fails, after the others have run, and if a call has
    /// committed while `body` was not polling it, as in a `buffered` stream.
    ///
    /// # Cancel safety
    ///
    /// A saga that is dropped cannot undo anything, so that pauses the run too. Put a timeout inside it.
    pub async fn run<T>(&self, body: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        if self.is_running.swap(true, Ordering::Relaxed) {
            let reason = "a saga is run while it is running: call only `undo` inside it, or create another";
            return self.execution.stop(End::Paused(reason.to_owned())).await;
        }
        let mut running = Running { saga: self, is_undoing: false };
        let cancellation = || self.execution.lock().replay.seen_cancellation();
        let (before, is_cancellable) = (cancellation(), !locked(&self.execution.scope).is_uncancellable);
        let mut result = within(self.execution, |scope| scope.sagas.push(self.number), body).await;
        if result.is_ok() && is_cancellable && cancellation() > before {
            result = Err(Failure::cancelled());
        }
        let actions = std::mem::take(&mut *locked(&self.actions));
        let unseen = self.execution.lock().replay.take_unseen_call(self.number);
        let Err(failure) = result else { return result };

        running.is_undoing = true;
        let problem = self.unwind(actions).await.map(|next| format!("an undo action has failed: {next}"));
        running.is_undoing = false;
        let unseen = unseen.map(|name| {
            format!(
                "the call `{name}` has committed while the saga did not poll it, so nothing has undone it"
            )
        });
        if let Some(problem) = problem.or(unseen)
            && self
                .execution
                .lock()
                .replay
                .pause_unless_accepted(format!("{problem}; the saga had failed with: {failure}"))
        {
            return std::future::pending().await;
        }
        Err(failure)
    }

    /// Returns the first failure of an action.
    async fn unwind(&self, actions: Vec<(String, Action<'a>)>) -> Option<Failure> {
        {
            let shared = &mut *self.execution.lock();
            shared.replay.note_failed_saga();
            for child in shared.replay.abandon_children(self.number) {
                shared.reports.push_back((child, Report::Withdrawn(Withdrawal::CancelChild)));
                self.execution.flush(shared);
            }
        }
        let mut first_failure = None;
        for (prefix, action) in actions.into_iter().rev() {
            let undoing =
                Scope { prefix, is_uncancellable: true, is_undoing: true, sagas: vec![self.number] };
            first_failure =
                first_failure.or(within(self.execution, |scope| *scope = undoing, action).await.err());
        }
        first_failure
    }

    /// At the end of an execution this changes nothing.
    fn pause_on_drop(&self, reason: &str) {
        if !std::thread::panicking() {
            self.execution.lock().replay.pause_unless_accepted(reason.to_owned());
        }
    }
}

impl Drop for Saga<'_> {
    fn drop(&mut self) {
        if !locked(&self.actions).is_empty() {
            self.pause_on_drop(
                "a saga has undo actions that no `run` has covered: register them before or inside it",
            );
        }
    }
}

impl fmt::Debug for Saga<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Saga").field("actions", &locked(&self.actions).len()).finish()
    }
}

/// Pauses the run if the function drops a saga's `run` that has something to undo.
struct Running<'s, 'a> {
    saga: &'s Saga<'a>,
    is_undoing: bool,
}

impl Drop for Running<'_, '_> {
    fn drop(&mut self) {
        self.saga.is_running.store(false, Ordering::Relaxed);
        let actions = std::mem::take(&mut *locked(&self.saga.actions));
        if self.is_undoing || !actions.is_empty() {
            self.saga.pause_on_drop("a saga was dropped before it could undo its work: put the timeout, `select!` or `try_join!` inside it");
        }
    }
}

/// The body is boxed, or each scope around it would double the size of the function's future.
fn within<F: Future>(
    execution: &Execution,
    change: impl FnOnce(&mut Scope),
    body: F,
) -> impl Future<Output = F::Output> {
    let mut scope = locked(&execution.scope).clone();
    change(&mut scope);
    let mut body = Box::pin(body);
    poll_fn(move |context| {
        std::mem::swap(&mut *locked(&execution.scope), &mut scope);
        let polled = body.as_mut().poll(context);
        std::mem::swap(&mut *locked(&execution.scope), &mut scope);
        polled
    })
}
