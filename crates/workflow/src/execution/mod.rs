//! One execution of a workflow function, from its top until it returns, leaves memory or is lost.

pub(crate) mod activity;
pub(crate) mod attempt;
pub(crate) mod blocking;
pub(crate) mod busy_keys;
pub(crate) mod check;
pub(crate) mod definition;
pub(crate) mod driver;
pub(crate) mod emitter;
pub(crate) mod failure_log;
pub(crate) mod handles;
pub(crate) mod handover;
pub(crate) mod perform;
pub(crate) mod polling;
pub(crate) mod report;
pub(crate) mod retry;
pub(crate) mod runtime;
pub(crate) mod scope;
pub(crate) mod slots;
pub(crate) mod step;
pub(crate) mod trials;
pub(crate) mod wave;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use durable::seams::hosting::ConfinedCaller;
use durable::{Committed, Conclusion};
use netkernel::host::Tasks;
use tokio::sync::oneshot;
use values::cbor::Form;

use crate::execution::definition::Definition;
use crate::execution::handover::{Begun, Tenure};
use crate::execution::polling::{Function, Polls, locked};
use crate::execution::report::Report;
use crate::execution::retry::Retry;
use crate::execution::scope::Scope;
use crate::format::error::Error;
use crate::format::journal::{Id, Nonce};
use crate::format::payload::Payload;
use crate::format::pending::Pending;
use crate::replay::{End, Replay};

pub(crate) struct Execution {
    pub(crate) definition: Arc<Definition>,
    pub(crate) key: String,
    pub(crate) nonce: Nonce,
    /// Of the values that it records and sends.
    pub(crate) form: Form,
    /// A step's own code is being polled.
    pub(crate) is_in_step: AtomicBool,
    /// Of the part of the function that is being polled.
    pub(crate) scope: Mutex<Scope>,
    pub(crate) polls: Arc<Polls>,
    /// They end with the execution.
    pub(crate) tasks: Tasks,
    /// The source of the function's handles, from its first `get`. `None` in a lenient run.
    confined: OnceLock<Option<ConfinedCaller>>,
    shared: Mutex<Shared>,
    /// `None` for a copy that checks a replay.
    request_flush: Option<RequestFlush>,
}

/// The server changes it in its turns, and the function's task between them.
#[derive(Default)]
pub(crate) struct Shared {
    pub(crate) replay: Replay,
    /// The server's turns that are not known to have committed, oldest first, with the attempts whose outcomes they store.
    uncommitted: VecDeque<(Committed, Vec<Begun>)>,
    /// For the server, at most one from each operation, and one for each withdrawal.
    pub(crate) reports: VecDeque<(Id, Report)>,
    /// By name, the running transactions with their tickets.
    conclusions: BTreeMap<String, (Id, u64, Conclude)>,
    /// Of a turn that waits until the function has taken all its results.
    concluding: Option<Waker>,
    /// The tickets of the transactions that were aborted only because the function had no thread.
    pub(crate) postponed: BTreeSet<u64>,
    /// The label that the function has set.
    pub(crate) label: Option<String>,
    /// The label that the server has.
    pub(crate) stored_label: Option<String>,
    /// The view that the function has set since the server last took one.
    pub(crate) view: Option<Payload>,
    pub(crate) stored_view: Option<Payload>,
    /// The function has been passive for long enough to leave memory.
    pub(crate) is_idle: bool,
    /// The function has been dropped.
    pub(crate) end: Option<End>,
    /// A request for a flush is on its way.
    pub(crate) is_flushing: bool,
    /// `None` for a copy that checks a replay.
    pub(crate) tenure: Option<Tenure>,
    /// By name, the attempts whose outcomes are among the reports.
    pub(crate) finished: BTreeMap<String, Begun>,
    /// The queues whose permits the run or its ancestors hold.
    pub(crate) permits: Vec<String>,
    /// A task has used one of the function's [handles].
    has_refused_request: bool,
    open_turn: Option<OpenTurn>,
}

/// A turn that has shown the function a result, and also stores what it does next.
struct OpenTurn {
    at_rest: Option<oneshot::Sender<()>>,
    needs_flush: bool,
}

/// Asks the run's server for a turn.
pub(crate) type RequestFlush = Box<dyn Fn() + Send + Sync>;

/// Encodes the replies of a transaction as its result.
pub(crate) type Conclude = Box<dyn Fn(&Conclusion) -> Result<Payload, Error> + Send>;

impl Shared {
    /// Operations that begin from now on wait for this turn's commit.
    pub(crate) fn begin_turn(&mut self, committed: Committed) {
        self.replay.begin_turn();
        self.uncommitted.push_back((committed, Vec::new()));
    }

    /// [`Execution::close_turn`] must follow.
    pub(crate) fn keep_turn_open(&mut self) -> oneshot::Receiver<()> {
        let (sender, at_rest) = oneshot::channel();
        self.open_turn = Some(OpenTurn { at_rest: Some(sender), needs_flush: false });
        at_rest
    }

    /// The function waits, or has ended.
    pub(crate) fn release_open_turn(&mut self) {
        if let Some(turn) = self.open_turn.as_mut().filter(|_| !self.replay.is_replaying()) {
            turn.at_rest = None;
        }
    }

    /// The present turn stores the outcome of this operation's attempt.
    pub(crate) fn store_outcome(&mut self, name: &str, turn: impl FnOnce() -> Committed) {
        if let Some((begun, (_, stored))) = self.finished.remove(name).zip(self.uncommitted.back_mut()) {
            stored.push(begun.stored_in(turn()));
        }
    }

    pub(crate) fn report(&mut self, id: &Id, report: Report) {
        if !report.is_interim() {
            self.replay.reported(id);
        }
        self.reports.push_back((id.clone(), report));
    }

    /// The function has dropped an operation. Returns whether the server must learn that.
    pub(crate) fn withdraw(&mut self, name: &str) -> bool {
        self.conclusions.remove(name);
        let Some((id, withdrawal)) = self.replay.withdraw(name, std::thread::panicking()) else {
            return false;
        };
        // A saga undoes a message only if it was recorded by now, so it must not be sent later.
        if id.sort.sends_message() {
            self.reports.retain(|(reporter, _)| (&reporter.name, reporter.nth) != (&id.name, id.nth));
        }
        self.reports.push_back((id, Report::Withdrawn(withdrawal)));
        true
    }

    /// Whether the function has changed its label or its view.
    pub(crate) fn has_new_listing(&self) -> bool {
        self.label != self.stored_label || (self.view.is_some() && self.view != self.stored_view)
    }

    /// Whether only the server can continue the run, so that the function may leave memory.
    pub(crate) fn is_passive(&self) -> bool {
        self.reports.is_empty() && self.replay.is_passive()
    }

    pub(crate) fn expect_conclusion(&mut self, id: &Id, ticket: u64, conclude: Conclude) {
        self.conclusions.insert(id.name.clone(), (id.clone(), ticket, conclude));
    }

    /// An earlier attempt of this operation must not commit any more.
    pub(crate) fn refuse_conclusion(&mut self, id: &Id) {
        self.conclusions.remove(&id.name);
    }

    /// Wakes the turn that waits in [`Execution::conclude`], if it can go on.
    pub(crate) fn release_conclusion(&mut self) {
        if let Some(turn) = self.concluding.take_if(|_| !self.replay.is_replaying()) {
            turn.wake();
        }
    }

    pub(crate) fn poll_commits(&mut self, context: &mut Context<'_>) {
        while let Some(Poll::Ready(is_committed)) =
            self.uncommitted.front_mut().map(|(turn, _)| Pin::new(turn).poll(context))
        {
            let stored = self.uncommitted.pop_front().into_iter().flat_map(|(_, stored)| stored);
            stored.for_each(|begun| begun.settle(is_committed));
            self.replay.decide_turn(is_committed);
        }
    }
}

impl Execution {
    pub(crate) fn new(
        definition: Arc<Definition>,
        (key, nonce): (String, Nonce),
        replay: Replay,
        request_flush: Option<RequestFlush>,
    ) -> Arc<Self> {
        let tasks = match &definition.isolated {
            Some(isolated) => isolated.child(),
            None => definition.store.system().tasks("the workflow layer"),
        };
        Arc::new(Self {
            tasks,
            definition,
            key,
            nonce,
            is_in_step: false.into(),
            scope: Mutex::default(),
            form: replay.policy().form(),
            polls: Arc::default(),
            confined: OnceLock::new(),
            shared: Mutex::new(Shared { replay, ..Shared::default() }),
            request_flush,
        })
    }

    /// The user's function, before its first poll.
    pub(crate) fn function(self: &Arc<Self>) -> Function {
        let input = self.lock().replay.input();
        let is_lenient = !self.lock().replay.policy().pauses_on_divergence;
        let execution = Arc::clone(self);
        let future = Box::pin(async move {
            match input {
                Some(input) => (execution.definition.function)(Arc::clone(&execution), input).await,
                None => execution.stop(End::Paused("the journal has no input".to_owned())).await,
            }
        });
        Function::new(future, Arc::clone(&self.polls), is_lenient)
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Shared> {
        locked(&self.shared)
    }

    /// Has the server take a turn, in which it looks at everything shared.
    pub(crate) fn flush(&self, shared: &mut Shared) {
        if let Some(turn) = &mut shared.open_turn {
            turn.needs_flush = true;
        } else if let Some(request_flush) = &self.request_flush
            && !shared.is_flushing
        {
            shared.is_flushing = true;
            request_flush();
        }
    }

    /// Waits for the function to come to rest, and returns whether it has asked for a flush meanwhile.
    pub(crate) async fn close_turn(&self, at_rest: oneshot::Receiver<()>) -> bool {
        let _a_slow_function_gets_another_turn = tokio::time::timeout(OPEN_TURN_MAX, at_rest).await;
        self.lock().open_turn.take().is_some_and(|turn| turn.needs_flush)
    }

    /// Hands a report to the server.
    pub(crate) fn report(&self, id: &Id, report: Report) {
        let shared = &mut *self.lock();
        shared.report(id, report);
        self.flush(shared);
    }

    /// The policy of an operation that the function polls now.
    pub(crate) fn retry_policy(&self, own: Option<Retry>) -> Retry {
        own.unwrap_or_else(|| match locked(&self.scope).is_undoing() {
            // A recorded failure could never be retried.
            true => self.definition.retry.pausing(),
            false => self.definition.retry,
        })
    }

    /// Pauses the run if the operation has ended too many processes.
    pub(crate) async fn obey_hold(&self, id: &Id, pending: &Pending) {
        if let Some(reason) = pending.attempts.deaths.hold(&id.name, &self.definition.build) {
            self.stop::<()>(End::Paused(reason)).await;
        }
    }

    /// Ends the execution. The function is dropped at this `await`.
    pub(crate) async fn stop<T>(&self, end: End) -> T {
        self.lock().replay.stop(end);
        std::future::pending().await
    }

    /// The operation that a transaction belongs to, and its result. `None` if it has a result already, or was dropped.
    ///
    /// It waits until the function has taken all earlier results. So a transaction that loses a `select!` does not commit.
    pub(crate) async fn conclude(&self, conclusion: &Conclusion) -> Option<(Id, Result<Payload, Error>)> {
        if self.definition.isolated.is_none() {
            return self.conclude_at_rest(conclusion).await;
        }
        let concluded = tokio::time::timeout(CONCLUSION_WAIT_MAX, self.conclude_at_rest(conclusion)).await;
        if concluded.is_err() {
            self.lock().postponed.insert(conclusion.ticket());
        }
        concluded.ok().flatten()
    }

    async fn conclude_at_rest(&self, conclusion: &Conclusion) -> Option<(Id, Result<Payload, Error>)> {
        poll_fn(|context| {
            let shared = &mut *self.lock();
            let mut awaited = shared.conclusions.values();
            let Some((id, _, conclude)) = awaited.find(|(_, ticket, _)| *ticket == conclusion.ticket())
            else {
                return Poll::Ready(None);
            };
            if shared.replay.is_replaying() {
                shared.concluding = Some(context.waker().clone());
                return Poll::Pending;
            }
            let is_awaited = shared.replay.end().is_none() && !shared.replay.is_recorded(id);
            Poll::Ready(is_awaited.then(|| (id.clone(), conclude(conclusion))))
        })
        .await
    }
}

/// Then the result commits alone, unless the function blocks the last free thread.
const OPEN_TURN_MAX: Duration = Duration::from_millis(2);
/// Its transaction's keys are locked meanwhile, and steps may block all threads of the functions.
const CONCLUSION_WAIT_MAX: Duration = Duration::from_millis(200);
