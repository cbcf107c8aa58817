//! One execution of a workflow function, from its top until it returns, leaves memory or is lost.

use std::any::Any;
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use durable::{Committed, Conclusion};
use futures_util::task::AtomicWaker;
use genserver::LocalAddr;
use netkernel::BoxFuture;
use netkernel::host::Tasks;
use tokio::time::Sleep;

use crate::check;
use crate::error::Error;
use crate::function::Workflow;
use crate::journal::Id;
use crate::kind::Definition;
use crate::payload::{Payload, Recorded};
use crate::replay::{End, Replay, Rest};
use crate::report::Report;
use crate::server::{Flush, Server};

pub(crate) struct Execution {
    pub(crate) definition: Arc<Definition>,
    pub(crate) key: String,
    /// Random, and new after a restart. Idempotency keys and the keys of children derive from it.
    pub(crate) nonce: [u64; 2],
    /// A step's own code is being polled.
    pub(crate) is_in_step: AtomicBool,
    /// They end with the execution.
    pub(crate) tasks: Tasks,
    shared: Mutex<Shared>,
    /// `None` for the copy that checks a replay.
    server: Option<LocalAddr<Server>>,
    alarm: Arc<Alarm>,
}

/// The server changes it in its turns, and the function's task between them.
#[derive(Default)]
pub(crate) struct Shared {
    pub(crate) replay: Replay,
    /// The server's turns that are not known to have committed, oldest first.
    uncommitted: VecDeque<Committed>,
    /// For the server, at most one from each operation, and one for each withdrawal.
    pub(crate) reports: VecDeque<(Id, Report)>,
    /// By name, the running transactions with their tickets.
    conclusions: BTreeMap<String, (Id, u64, Conclude)>,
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
}

/// Encodes the replies of a transaction as its result.
pub(crate) type Conclude = Box<dyn Fn(&Conclusion) -> Result<Payload, Error> + Send>;

/// The function's waker. It shows whether the function is at rest.
#[derive(Default)]
struct Alarm {
    is_set: AtomicBool,
    task: AtomicWaker,
}

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        self.is_set.store(true, Ordering::Release);
        self.task.wake();
    }
}

impl Shared {
    /// Operations that begin from now on wait for this turn's commit.
    pub(crate) fn begin_turn(&mut self, committed: Committed) {
        self.replay.begin_turn();
        self.uncommitted.push_back(committed);
    }

    pub(crate) fn report(&mut self, id: &Id, report: Report) {
        if !matches!(report, Report::Progress(..)) {
            self.replay.reported(id);
        }
        self.reports.push_back((id.clone(), report));
    }

    /// The function has dropped an operation. Returns whether the server must learn that.
    pub(crate) fn withdraw(&mut self, id: &Id) -> bool {
        self.conclusions.remove(&id.name);
        let must_report = self.replay.withdraw(id, std::thread::panicking());
        if must_report {
            self.reports.push_back((id.clone(), Report::Withdrawn));
        }
        must_report
    }

    /// Whether only the server can continue the run, so that the function may leave memory.
    pub(crate) fn is_passive(&self) -> bool {
        self.reports.is_empty() && self.replay.is_passive()
    }

    pub(crate) fn expect_conclusion(&mut self, id: &Id, ticket: u64, conclude: Conclude) {
        self.conclusions.insert(id.name.clone(), (id.clone(), ticket, conclude));
    }

    /// The operation that a transaction belongs to, and its result. `None` if it has a result already, or was dropped.
    pub(crate) fn conclude(&self, conclusion: &Conclusion) -> Option<(Id, Result<Payload, Error>)> {
        let (id, _, conclude) =
            self.conclusions.values().find(|(_, ticket, _)| *ticket == conclusion.ticket())?;
        (!self.replay.is_recorded(id)).then(|| (id.clone(), conclude(conclusion)))
    }

    fn poll_commits(&mut self, context: &mut Context<'_>) {
        while let Some(Poll::Ready(is_committed)) =
            self.uncommitted.front_mut().map(|turn| Pin::new(turn).poll(context))
        {
            self.uncommitted.pop_front();
            self.replay.decide_turn(is_committed);
        }
    }
}

impl Execution {
    pub(crate) fn new(
        definition: Arc<Definition>,
        (key, nonce): (String, [u64; 2]),
        replay: Replay,
        server: Option<LocalAddr<Server>>,
    ) -> Arc<Self> {
        let shared = Mutex::new(Shared { replay, ..Shared::default() });
        Arc::new(Self {
            definition,
            key,
            nonce,
            is_in_step: false.into(),
            tasks: Tasks::on_current_runtime(),
            shared,
            server,
            alarm: Arc::default(),
        })
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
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

    /// The server has changed something.
    pub(crate) fn notify(&self) {
        self.alarm.task.wake();
    }

    /// Ends the execution. The function is dropped at this `await`.
    pub(crate) async fn stop<T>(&self, end: End) -> T {
        self.lock().replay.stop(end);
        std::future::pending().await
    }

    /// The execution's task.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut driver = Driver { function: Function::new(&self), linger: None, checked: 0 };
        let mut end = poll_fn(|context| driver.poll(context)).await;
        if !matches!(end, End::Paused(_)) {
            end = driver.check(self.lock(), Some(&end)).unwrap_or(end);
        }
        self.lock().replay.stop(end.clone());
        let _reported_by_the_hook = catch_unwind(AssertUnwindSafe(|| drop(driver)));
        let shared = &mut *self.lock();
        shared.end = Some(end);
        self.flush(shared);
    }
}

/// The user's function.
pub(crate) struct Function {
    execution: Arc<Execution>,
    future: BoxFuture<'static, Recorded>,
    waker: Waker,
}

impl Function {
    pub(crate) fn new(execution: &Arc<Execution>) -> Self {
        let input = execution.lock().replay.input();
        let (workflow, definition) =
            (Workflow::new(Arc::clone(execution)), Arc::clone(&execution.definition));
        let future = Box::pin(async move {
            match input {
                Some(input) => (definition.function)(workflow, input).await,
                None => workflow.pause("the journal has no input".to_owned()).await,
            }
        });
        let waker = Waker::from(Arc::clone(&execution.alarm));
        waker.wake_by_ref();
        Self { execution: Arc::clone(execution), future, waker }
    }

    /// Polls it once. `None` if it was at rest.
    pub(crate) fn poll_if_woken(&mut self) -> Option<Poll<End>> {
        if !self.execution.alarm.is_set.swap(false, Ordering::AcqRel) {
            return None;
        }
        let poll = || self.future.as_mut().poll(&mut Context::from_waker(&self.waker));
        let polled = match catch_unwind(AssertUnwindSafe(poll)) {
            Ok(polled) => polled.map(End::Returned),
            Err(panic) => Poll::Ready(End::Paused(format!("it panicked: {}", text_of(&*panic)))),
        };
        Some(self.execution.lock().replay.end().cloned().map_or(polled, Poll::Ready))
    }
}

fn text_of(panic: &(dyn Any + Send)) -> &str {
    let text =
        panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
    text.unwrap_or("with a value that is no text")
}

struct Driver {
    function: Function,
    /// Runs while the function is passive.
    linger: Option<Pin<Box<Sleep>>>,
    /// The length of the journal at the last check of the replay.
    checked: usize,
}

impl Driver {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<End> {
        let execution = Arc::clone(&self.function.execution);
        execution.alarm.task.register(context.waker());
        for _ in 0..POLLS_MAX {
            match self.function.poll_if_woken() {
                Some(Poll::Ready(end)) => return Poll::Ready(end),
                // Without budget tokio's `select!` polls no branch, so the function only seems to be at rest.
                Some(Poll::Pending) if !tokio::task::coop::has_budget_remaining() => {
                    self.function.waker.wake_by_ref();
                    break;
                }
                Some(Poll::Pending) => {}
                None => match self.decide(&execution, context) {
                    // Waking the function has used up the registration.
                    Ok(true) => execution.alarm.task.register(context.waker()),
                    Ok(false) => return Poll::Pending,
                    Err(end) => return Poll::Ready(end),
                },
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }

    /// The function is at rest. Returns whether it can go on now.
    fn decide(&mut self, execution: &Execution, context: &mut Context<'_>) -> Result<bool, End> {
        let mut shared = execution.lock();
        shared.poll_commits(context);
        match shared.replay.rest() {
            Rest::Stopped(end) => return Err(end),
            Rest::Held => return Ok(false),
            Rest::Completed => {
                (self.linger, shared.is_idle) = (None, false);
                return Ok(true);
            }
            Rest::Settled => {}
        }
        if execution.definition.checks_replay && self.checked < shared.replay.entries().len() {
            return self.check(shared, None).map_or(Ok(true), Err);
        }
        let Shared { replay, label, stored_label, .. } = &mut *shared;
        execution.definition.check_journal(replay.size()).map_err(End::Paused)?;
        if replay.allow() {
            (self.linger, shared.is_idle) = (None, false);
            return Ok(true);
        }
        let must_cancel = !replay.to_cancel().is_empty();
        let is_relabelled = label != stored_label;
        shared.is_idle = self.has_lingered(&shared, context)?;
        if must_cancel || is_relabelled || shared.is_idle {
            execution.flush(&mut shared);
        }
        Ok(false)
    }

    /// A function stays in memory for longer the more it would have to replay. So a busy run does not take quadratic time.
    fn has_lingered(&mut self, shared: &Shared, context: &mut Context<'_>) -> Result<bool, End> {
        let replay = &shared.replay;
        if !shared.is_passive() {
            self.linger = None;
            return Ok(false);
        }
        let is_stalled = replay.waiting().next().is_none();
        let time = match u32::try_from(replay.entries().len()).unwrap_or(u32::MAX) {
            _ if is_stalled => STALL,
            ..SHORT_JOURNAL => return Ok(true),
            entries => LINGER_PER_ENTRY * entries,
        };
        match self.linger.get_or_insert_with(|| Box::pin(tokio::time::sleep(time))).as_mut().poll(context) {
            Poll::Ready(()) if is_stalled => {
                Err(End::Paused("it awaits something that is no operation: move that into a step".to_owned()))
            }
            polled => Ok(polled.is_ready()),
        }
    }

    /// Replays the journal in a second copy of the function. Returns the end of a run whose copy behaves otherwise.
    fn check(&mut self, shared: MutexGuard<'_, Shared>, end: Option<&End>) -> Option<End> {
        let (execution, replay) = (&self.function.execution, &shared.replay);
        self.checked = replay.entries().len();
        if !execution.definition.checks_replay || self.checked > check::ENTRIES_MAX {
            return None;
        }
        let (entries, begun) = (replay.entries().to_vec(), replay.begun());
        drop(shared);
        let panic = catch_unwind(AssertUnwindSafe(|| check::assert_replays(execution, entries, &begun, end)))
            .err()?;
        Some(End::Paused(text_of(&*panic).to_owned()))
    }
}

/// Then other tasks get the thread.
const POLLS_MAX: usize = 256;
/// A journal of fewer entries is replayed in less time than a turn takes.
const SHORT_JOURNAL: u32 = 16;
/// A hundred times what replaying an entry takes.
const LINGER_PER_ENTRY: Duration = Duration::from_millis(1);
const STALL: Duration = Duration::from_secs(10);
