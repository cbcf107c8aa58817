//! Compensation: work that is undone if it fails.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use netkernel::BoxFuture;

use crate::execution::Execution;
use crate::execution::polling::locked;
use crate::execution::report::Report;
use crate::execution::scope::Scope;
use crate::format::concern::Concern;
use crate::format::ending::Cause;
use crate::format::failure::Failure;
use crate::format::mark::Uses;
use crate::format::path::Prefix;
use crate::function::Workflow;
use crate::function::pairing::{self, Pairing, Reversal, Subject};
use crate::function::scopes::within;
use crate::replay::{Block, End, Member, Role, Withdrawal};

impl Workflow {
    /// Begins a list of undo actions, for [`Saga::run`]. [`Saga`] has an example.
    pub fn saga(&self) -> Saga<'_> {
        Saga { execution: &self.execution, is_running: false.into(), actions: Mutex::default() }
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
///         let charge = wf.step("charge", |_| provider("charge"));
///         let refund = wf.step("refund", |_| provider("refund"));
///         saga.with_undo(charge, refund).await?;
///         wf.step("ship", |_| provider("ship")).await
///     })
///     .await
/// }
/// ```
#[must_use = "nothing is undone unless it is run"]
pub struct Saga<'a> {
    execution: &'a Execution,
    is_running: AtomicBool,
    actions: Mutex<Vec<UndoAction<'a>>>,
}

struct UndoAction<'a> {
    /// Of its names.
    prefix: Prefix,
    future: BoxFuture<'a, Result<(), Failure>>,
    subject: Subject,
    /// How many results the function had taken when it was registered.
    round: usize,
}

struct DueAction<'a> {
    action: UndoAction<'a>,
    order: (usize, String),
    reversed: Vec<Uses>,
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
    /// If the name repeats, each use needs an action of its own: before a step or child, and after a call. Otherwise a resume asks
    /// which uses were undone, or pauses when it meets the second use. [`Saga::with_undo`] has no such rule.
    ///
    /// A [resumed](crate::Run::resume) run repeats the operations that were undone, and no others. Without this, the operator has to
    /// say which those are.
    #[expect(clippy::return_self_not_must_use, clippy::must_use_candidate, reason = "it has had its effect")]
    pub fn reverses(self, name: &str) -> Self {
        let Saga { execution, is_running, actions, .. } = self.saga;
        if let Some(UndoAction { prefix, subject: Subject::Named(reversals), .. }) =
            locked(actions).get_mut(self.place)
        {
            let name = [prefix.as_str(), name].concat();
            let replay = &mut execution.lock().replay;
            let begun = replay.history().uses(&name);
            let round = replay.trace.round();
            replay.trace.first_actions.entry(name.clone()).or_insert(begun);
            reversals.push(Reversal { name, begun, round, was_running: is_running.load(Ordering::Relaxed) });
        }
        self
    }
}

impl<'a> Saga<'a> {
    /// Runs `operation`, and runs `undo` if the saga fails and `operation` may have taken effect. Either may be an `async` block.
    ///
    /// | `operation` | is undone |
    /// |---|---|
    /// | a step or child | once it has begun, even if it fails or is dropped. But not a step that was [refused](Failure::refused) |
    /// | a call, a transaction, `start` or `send_to` | if it has committed, even if the function has not taken its result |
    /// | a block | if one of its operations is. A block without effects is undone if it has succeeded |
    ///
    /// A [resumed](crate::Run::resume) run repeats exactly what was undone, also in a loop. [`Saga`] has an example.
    ///
    /// # Errors
    ///
    /// The failure of `operation`.
    pub async fn with_undo<T>(
        &self,
        operation: impl Future<Output = Result<T, Failure>>,
        undo: impl Future<Output = Result<(), Failure>> + Send + 'a,
    ) -> Result<T, Failure> {
        let block = self.execution.lock().replay.open_block(Role::Paired);
        let place = self.register(Box::pin(undo), Subject::Block { number: block, has_succeeded: false });
        let result = within(self.execution, |scope| scope.sagas.push(block), operation).await;
        let value = result.map_err(|failure| self.execution.lock().replay.blame_refusal(block, failure))?;
        if let Some(UndoAction { subject: Subject::Block { number, has_succeeded }, .. }) =
            locked(&self.actions).get_mut(place)
        {
            // The saga may have ended meanwhile, and begun again.
            *has_succeeded |= *number == block;
        }
        Ok(value)
    }

    /// Like [`with_undo`](Self::with_undo), for an undo action that needs the result of `operation`.
    ///
    /// `undo` gets `None` if `operation` has failed or was dropped. **It may have taken effect regardless.**
    ///
    /// # Errors
    ///
    /// The failure of `operation`.
    pub async fn with_undo_from<T, U>(
        &self,
        operation: impl Future<Output = Result<T, Failure>>,
        undo: impl FnOnce(Option<T>) -> U + Send + 'a,
    ) -> Result<T, Failure>
    where
        T: Clone + Send + 'a,
        U: Future<Output = Result<(), Failure>> + Send + 'a,
    {
        let result = Arc::new(Mutex::new(None));
        let for_undo = Arc::clone(&result);
        let action = async move {
            let value = locked(&for_undo).take();
            undo(value).await
        };
        let value = self.with_undo(Box::pin(operation), action).await?;
        *locked(&result) = Some(value.clone());
        Ok(value)
    }

    /// Registers an operation, or an `async` block of them, that runs only if the saga fails.
    ///
    /// Prefer [`with_undo`](Self::with_undo) or [`with_undo_from`](Self::with_undo_from).
    ///
    /// Register it **before a step or child**, which may take effect and still fail. Register it **after a call or transaction**,
    /// which has no effect if it fails or loses a `select!`.
    pub fn undo(&self, action: impl Future<Output = Result<(), Failure>> + Send + 'a) -> Undo<'_, 'a> {
        Undo { saga: self, place: self.register(Box::pin(action), Subject::Named(Vec::new())) }
    }

    /// Runs `body`. If that fails, or ignores a cancellation, the undo actions run in reverse order, and cannot be cancelled.
    ///
    /// After a cancellation every operation of `body` fails. Its children end before anything is undone. If it succeeds, its actions
    /// are dropped. A function that must be undone with it takes the `&Saga`, and does not run it.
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
        let execution = self.execution;
        if self.is_running.swap(true, Ordering::Relaxed) {
            let reason = "a saga is run while it is running: call only `undo` inside it, or create another";
            return execution.stop(End::Paused(reason.to_owned())).await;
        }
        let mut running = Running { saga: self, is_undoing: false };
        let number = execution.lock().replay.open_block(Role::Body);
        // Without the box, this future would have room for `body` twice.
        let result = self.run_body(number, Box::pin(body)).await;
        let mut unseen = execution.lock().replay.take_unseen_calls(number);
        let body = execution.lock().replay.trace.close(number);
        let (actions, undecided) = self.take_due_actions(&body.members);
        let Err(failure) = result else {
            execution.lock().replay.trace.complete_saga(body);
            return result;
        };

        // An undo action may fail with the same text, and is no cause.
        let causes = execution.lock().replay.trace.causes_of(&failure);
        execution.lock().replay.note_failure(&causes);
        running.is_undoing = true;
        self.abandon_running(number);
        let (undo, failed) = self.unwind(actions).await;
        running.is_undoing = false;
        unseen.extend(undecided);
        if self.pauses_for(&failed, &unseen, &failure) {
            return std::future::pending().await;
        }
        // A resume takes back an undo action as a whole, with the sagas inside it.
        if locked(&execution.scope).is_undoing() {
            return Err(failure);
        }
        Err(execution.lock().replay.trace.fail_saga(body, undo, failure, causes))
    }

    /// A body that ignores a cancellation fails regardless.
    async fn run_body<T>(
        &self,
        number: u64,
        body: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let cancellation = || self.execution.lock().replay.binding_cancellation();
        let before = cancellation();
        let is_cancellable = !locked(&self.execution.scope).shields_sagas;
        let value = within(self.execution, |scope| scope.sagas.push(number), body).await?;
        match cancellation().filter(|place| is_cancellable && Some(*place) > before) {
            Some(place) => Err(Failure::cancelled().caused_by(vec![Cause::Entry(place)])),
            None => Ok(value),
        }
    }

    /// Returns its place among the actions.
    fn register(&self, future: BoxFuture<'a, Result<(), Failure>>, subject: Subject) -> usize {
        let prefix = locked(&self.execution.scope).prefix.clone();
        let round = self.execution.lock().replay.trace.round();
        let actions = &mut *locked(&self.actions);
        actions.push(UndoAction { prefix, future, subject, round });
        actions.len() - 1
    }

    /// The actions that a failure must run, the earliest first. Also the name of a call whose outcome is still open.
    fn take_due_actions(&self, body: &[Member]) -> (Vec<DueAction<'a>>, Option<String>) {
        let actions = std::mem::take(&mut *locked(&self.actions));
        let subjects = Vec::from_iter(actions.iter().map(|action| &action.subject));
        let pairings = pairing::pair(&mut self.execution.lock().replay, &subjects, body);
        let mut due = Vec::new();
        let mut undecided = None;
        for (action, pairing) in actions.into_iter().zip(pairings) {
            match pairing {
                Pairing::Needless => {}
                Pairing::Undecided(name) => undecided = Some(name),
                Pairing::Due { first, reversed } => {
                    due.push(DueAction {
                        order: first.unwrap_or((action.round, String::new())),
                        action,
                        reversed,
                    });
                }
            }
        }
        due.sort_by(|one, other| one.order.cmp(&other.order));
        (due, undecided)
    }

    fn abandon_running(&self, number: u64) {
        let shared = &mut *self.execution.lock();
        for id in shared.replay.abandon_running(number) {
            shared.reports.push_back((id, Report::Withdrawn(Withdrawal::Cancel)));
            self.execution.flush(shared);
        }
    }

    /// Returns the operations of the actions, and the texts of their failures.
    async fn unwind(&self, actions: Vec<DueAction<'a>>) -> (Block, Vec<String>) {
        let execution = self.execution;
        let all = execution.lock().replay.open_block(Role::Undo);
        let mut failed = Vec::new();
        for DueAction { action: UndoAction { prefix, future, subject, .. }, reversed, .. } in
            actions.into_iter().rev()
        {
            let number = execution.lock().replay.open_block(Role::Undo);
            execution.lock().replay.trace.begin_action(number);
            let (marked, unmarked) = if reversed.len() <= MARKED_USES_MAX {
                (reversed, None)
            } else {
                (Vec::new(), Some(reversed))
            };
            let undoing = |scope: &mut Scope| {
                scope.prefix = prefix;
                scope.is_uncancellable = true;
                scope.shields_sagas = true;
                scope.undoes = Some(marked);
                scope.paired_action = subject.is_paired().then_some(number);
                scope.sagas.extend([all, number]);
            };
            match within(execution, undoing, future).await {
                Ok(()) => execution.lock().replay.trace.complete_action(number, unmarked),
                Err(failure) => failed.push(failure.to_string()),
            }
        }
        (execution.lock().replay.trace.close(all), failed)
    }

    /// Pauses the run if the saga has not undone everything, unless an operator has accepted that.
    fn pauses_for(&self, failed: &[String], unseen_calls: &[String], failure: &Failure) -> bool {
        let replay = &mut self.execution.lock().replay;
        let reason = |problem| format!("{problem}; the saga had failed with: {failure}");
        if !failed.is_empty() {
            let problem = format!("an undo action has failed: {}", failed.join("; and another: "));
            if replay.pause_unless_accepted(Concern::FailedUndo, reason(problem)) {
                return true;
            }
        }
        let Some((name, others)) = unseen_calls.split_first() else { return false };
        let others =
            if others.is_empty() { String::new() } else { format!(", nor `{}`", others.join("`, `")) };
        let problem = format!(
            "the call `{name}` has committed while the saga did not poll it, so nothing has undone it{others}"
        );
        replay.pause_unless_accepted(Concern::UnseenCall, reason(problem))
    }

    /// Drops the actions. Returns whether one of them had something to undo.
    fn discard_actions(&self) -> bool {
        if locked(&self.actions).is_empty() {
            return false;
        }
        let (due, undecided) = self.take_due_actions(&[]);
        !due.is_empty() || undecided.is_some()
    }

    /// At the end of an execution this changes nothing.
    fn pause_on_drop(&self, reason: &str) {
        if !std::thread::panicking() {
            self.execution.lock().replay.pause_unless_accepted(Concern::DroppedSaga, reason.to_owned());
        }
    }
}

impl Drop for Saga<'_> {
    fn drop(&mut self) {
        if self.discard_actions() {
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
        if self.saga.discard_actions() || self.is_undoing {
            self.saga.pause_on_drop("a saga was dropped before it could undo its work: put the timeout, `select!` or `try_join!` inside it");
        }
    }
}

/// Each operation of an action has them in its mark, and a run's state may hold a thousand marks.
const MARKED_USES_MAX: usize = 8;
