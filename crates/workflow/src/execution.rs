//! One execution of a workflow function, from its top until it returns, leaves memory or is lost.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::task::{Context, Poll, Waker};

use durable::{Committed, Conclusion};
use genserver::LocalAddr;
use genserver::cbor::Form;
use netkernel::host::Tasks;

use crate::definition::Definition;
use crate::error::Error;
use crate::function::Workflow;
use crate::handover::{Begun, Tenure};
use crate::journal::{Id, Nonce};
use crate::mark::Mode;
use crate::payload::Payload;
use crate::polling::{Function, Polls, locked};
use crate::replay::{End, Replay};
use crate::report::Report;
use crate::scopes::Scope;
use crate::server::{Flush, Server};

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
    /// How many sagas the function has created.
    pub(crate) sagas: AtomicU64,
    /// Likewise for each name of a `map`, with its scope.
    pub(crate) maps: Mutex<BTreeMap<String, u64>>,
    /// The first type that the function has read whose order is new in each replay.
    pub(crate) unordered: OnceLock<&'static str>,
    pub(crate) polls: Arc<Polls>,
    /// They end with the execution.
    pub(crate) tasks: Tasks,
    shared: Mutex<Shared>,
    /// `None` for a copy that checks a replay.
    server: Option<LocalAddr<Server>>,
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
    /// The label that the function has set.
    pub(crate) label: Option<String>,
    /// The label that the server has.
    pub(crate) stored_label: Option<String>,
    /// The function has been passive for long enough to leave memory.
    pub(crate) is_idle: bool,
    /// The function has been dropped.
    pub(crate) end: Option<End>,
    /// A [`Flush`] is on its way.
    pub(crate) is_flushing: bool,
    /// `None` for a copy that checks a replay.
    pub(crate) tenure: Option<Tenure>,
    /// By name, the attempts whose outcomes are among the reports.
    pub(crate) finished: BTreeMap<String, Begun>,
    /// The queues whose permits the run or its ancestors hold.
    pub(crate) permits: Vec<String>,
}

/// Encodes the replies of a transaction as its result.
pub(crate) type Conclude = Box<dyn Fn(&Conclusion) -> Result<Payload, Error> + Send>;

impl Shared {
    /// Operations that begin from now on wait for this turn's commit.
    pub(crate) fn begin_turn(&mut self, committed: Committed) {
        self.replay.begin_turn();
        self.uncommitted.push_back((committed, Vec::new()));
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
        self.reports.push_back((id, Report::Withdrawn(withdrawal)));
        true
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
        server: Option<LocalAddr<Server>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            tasks: definition.store.system().tasks("the workflow layer"),
            definition,
            key,
            nonce,
            is_in_step: false.into(),
            scope: Mutex::default(),
            sagas: 0.into(),
            maps: Mutex::default(),
            form: if replay.mode() == Mode::Legacy { Form::Compact } else { Form::Readable },
            unordered: OnceLock::new(),
            polls: Arc::default(),
            shared: Mutex::new(Shared { replay, ..Shared::default() }),
            server,
        })
    }

    /// The user's function, before its first poll.
    pub(crate) fn function(self: &Arc<Self>) -> Function {
        let input = self.lock().replay.input();
        let (workflow, definition) = (Workflow::new(Arc::clone(self)), Arc::clone(&self.definition));
        let future = Box::pin(async move {
            match input {
                Some(input) => (definition.function)(workflow, input).await,
                None => workflow.pause("the journal has no input".to_owned()).await,
            }
        });
        Function::new(future, Arc::clone(&self.polls))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Shared> {
        locked(&self.shared)
    }

    /// Has the server take a turn, in which it looks at everything shared.
    pub(crate) fn flush(&self, shared: &mut Shared) {
        if let Some(server) =
            self.server.as_ref().filter(|_| !std::mem::replace(&mut shared.is_flushing, true))
        {
            // Only a server that has ended rejects it, because nothing else fills its mailbox.
            let _ended = server.try_cast(Flush);
        }
    }

    /// Hands a report to the server.
    pub(crate) fn report(&self, id: &Id, report: Report) {
        let shared = &mut *self.lock();
        shared.report(id, report);
        self.flush(shared);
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
