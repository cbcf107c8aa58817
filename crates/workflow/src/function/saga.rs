//! Compensation: work that is undone if it fails.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use netkernel::BoxFuture;

use crate::execution::Execution;
use crate::execution::polling::locked;
use crate::execution::report::Report;
use crate::execution::scope::Scope;
use crate::format::failure::Failure;
use crate::format::mark::Uses;
use crate::function::Workflow;
use crate::function::scopes::within;
use crate::replay::{End, Withdrawal};

impl Workflow {
    /// Begins a list of undo actions, for [`Saga::run`]. [`Saga`] has an example.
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
///         saga.undo(wf.step("refund", |_| provider("refund"))).reverses("charge");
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
    actions: Mutex<Vec<UndoAction<'a>>>,
}

struct UndoAction<'a> {
    /// Of its names.
    prefix: String,
    future: BoxFuture<'a, Result<(), Failure>>,
    reverses: Vec<Reversal>,
}

struct Reversal {
    name: String,
    /// The latest use of the name when the action was registered, and whether the saga was running then.
    latest: Option<Uses>,
    was_running: bool,
}

/// An action that [`Saga::undo`] has registered.
#[derive(Debug)]
pub struct Undo<'s, 'a> {
    saga: &'s Saga<'a>,
    place: usize,
}

impl Undo<'_, '_> {
    /// Names an operation of the saga, in the current scope, whose effect the action reverses.
    ///
    /// If a saga names it before its first use, the action covers all its uses there. Otherwise the action covers those so far.
    ///
    /// A [resumed](crate::Run::resume) run repeats the operations that were undone, and no others. Without this, the operator has to
    /// say which those are.
    #[expect(clippy::return_self_not_must_use, clippy::must_use_candidate, reason = "it has had its effect")]
    pub fn reverses(self, name: &str) -> Self {
        let Saga { execution, is_running, actions, .. } = self.saga;
        if let Some(action) = locked(actions).get_mut(self.place) {
            let name = [&action.prefix, name].concat();
            let latest = execution.lock().replay.history().last_use(&name);
            action.reverses.push(Reversal { name, latest, was_running: is_running.load(Ordering::Relaxed) });
        }
        self
    }
}

impl<'a> Saga<'a> {
    /// Registers an operation, or an `async` block of them, that runs only if the saga fails.
    ///
    /// Register it **before a step or child**, which may take effect and still fail. Register it **after a call or transaction**,
    /// which has no effect if it fails or loses a `select!`.
    pub fn undo(&self, action: impl Future<Output = Result<(), Failure>> + Send + 'a) -> Undo<'_, 'a> {
        let (prefix, actions) = (locked(&self.execution.scope).prefix.clone(), &mut *locked(&self.actions));
        actions.push(UndoAction { prefix, future: Box::pin(action), reverses: Vec::new() });
        Undo { saga: self, place: actions.len() - 1 }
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
        let uses = self.execution.lock().replay.take_uses(self.number);
        let Err(failure) = result else { return result };

        running.is_undoing = true;
        let problem =
            self.unwind(actions, &uses).await.map(|next| format!("an undo action has failed: {next}"));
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
    async fn unwind(&self, actions: Vec<UndoAction<'a>>, uses: &BTreeMap<String, Uses>) -> Option<Failure> {
        {
            let shared = &mut *self.execution.lock();
            shared.replay.note_failed_saga();
            for child in shared.replay.abandon_children(self.number) {
                shared.reports.push_back((child, Report::Withdrawn(Withdrawal::CancelChild)));
                self.execution.flush(shared);
            }
        }
        let (mut first_failure, all) = (None, actions.iter().flat_map(|action| &action.reverses));
        let in_advance = all.filter(|reversal| reversal.uses_so_far(uses).is_none());
        let in_advance = BTreeSet::from_iter(in_advance.map(|reversal| reversal.name.clone()));
        for UndoAction { prefix, future, reverses } in actions.into_iter().rev() {
            // A name without a use may be misspelt, so the operator must decide.
            let reversed = reverses.into_iter().map(|reversal| match in_advance.contains(&reversal.name) {
                true => {
                    uses.get(&reversal.name).cloned().or(reversal.latest.filter(|_| !reversal.was_running))
                }
                false => reversal.uses_so_far(uses),
            });
            let undoes = Some(reversed.collect::<Option<_>>().unwrap_or_default());
            let undoing = Scope { prefix, is_uncancellable: true, undoes, sagas: vec![self.number] };
            first_failure =
                first_failure.or(within(self.execution, |scope| *scope = undoing, future).await.err());
        }
        self.execution.lock().replay.take_uses(self.number);
        first_failure
    }

    /// At the end of an execution this changes nothing.
    fn pause_on_drop(&self, reason: &str) {
        if !std::thread::panicking() {
            self.execution.lock().replay.pause_unless_accepted(reason.to_owned());
        }
    }
}

impl Reversal {
    /// Those of the saga's `uses` that had begun when the action was registered.
    fn uses_so_far(&self, uses: &BTreeMap<String, Uses>) -> Option<Uses> {
        let (all, until) = (uses.get(&self.name)?, self.latest.as_ref()?.until);
        (until > all.from).then(|| Uses { until, ..all.clone() })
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
