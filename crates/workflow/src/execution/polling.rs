//! How a function is polled, so that it cannot tell a replay from the first time.
//!
//! A replay polls the function once for each result. The first execution also polls it whenever one of its steps wakes. Two things in
//! tokio would make that visible:
//!
//! - A task has a budget. Without any left, a `Semaphore` or a `select!` only seems to be at rest. So the function takes its results
//!   without a budget. Attempts have wakers of their own, and advance in separate polls. Each may spend the task's budget, which
//!   is then restored. So a busy attempt yields, and the function around it never finds the budget empty.
//! - `tokio::join!` begins each poll at its next branch. So each of those polls is repeated until every `join!` has come full circle.

use std::any::Any;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Wake, Waker, ready};

use durable::seams::hosting::{with_requests, without_requests};
use futures_util::task::AtomicWaker;
use netkernel::BoxFuture;
use tokio::task::coop;

use crate::format::payload::Recorded;
use crate::replay::End;

/// What a function shares with its operations about its polls.
#[derive(Default)]
pub(crate) struct Polls {
    alarm: Arc<Alarm>,
    /// The attempts that wait for a poll.
    due: Mutex<VecDeque<Arc<Attempt>>>,
    /// This poll is for the attempts.
    is_working: AtomicBool,
    /// It counts the polls that are no repetitions.
    round: AtomicU64,
    /// The address of the waker that [`is_direct`](Self::is_direct) accepts.
    direct: AtomicUsize,
}

/// The round in which an operation was last polled, and the waker that it has left.
pub(crate) type Asked = Option<(u64, Waker)>;

/// The function's waker. It shows whether the function is at rest.
#[derive(Default)]
struct Alarm {
    is_set: AtomicBool,
    task: AtomicWaker,
}

/// The waker of one attempt.
struct Attempt {
    polls: Weak<Polls>,
    is_due: AtomicBool,
    is_queued: AtomicBool,
    /// It has the function poll this attempt's operation.
    operation: Mutex<Waker>,
}

/// The user's function.
pub(crate) struct Function {
    future: BoxFuture<'static, Recorded>,
    polls: Arc<Polls>,
    waker: Waker,
    /// Only a lenient run may send the store a request outside an operation.
    may_send_requests: bool,
}

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_set.store(true, Ordering::Release);
        self.task.wake();
    }
}

impl Wake for Attempt {
    fn wake(self: Arc<Self>) {
        self.is_due.store(true, Ordering::SeqCst);
        if !self.is_queued.swap(true, Ordering::SeqCst)
            && let Some(polls) = self.polls.upgrade()
        {
            locked(&polls.due).push_back(self);
            polls.notify();
        }
    }
}

impl Polls {
    /// The task is woken with the function, with an attempt, and by [`notify`](Self::notify).
    pub(crate) fn register(&self, task: &Waker) {
        self.alarm.task.register(task);
    }

    pub(crate) fn notify(&self) {
        self.alarm.task.wake();
    }

    /// Whether an operation may have news, which it has only once in a round. Notes this poll in `asked`.
    pub(crate) fn is_new_round(&self, asked: &mut Asked, waker: &Waker) -> bool {
        let round = self.round.load(Ordering::Relaxed);
        let is_new = !asked.as_ref().is_some_and(|(last, left)| *last == round && left.will_wake(waker));
        if is_new {
            *asked = Some((round, waker.clone()));
        }
        is_new
    }

    /// Whether the caller has the waker of the function or of a map's item, and not that of a stream such as `buffered`.
    pub(crate) fn is_direct(&self) -> impl Future<Output = bool> {
        poll_fn(|context| Poll::Ready(context.waker().data().addr() == self.direct.load(Ordering::Relaxed)))
    }

    /// During `poll`, this waker is the direct one.
    pub(crate) fn directly<T>(&self, waker: &Waker, poll: impl FnOnce() -> T) -> T {
        let outer = self.direct.swap(waker.data().addr(), Ordering::Relaxed);
        let polled = poll();
        self.direct.store(outer, Ordering::Relaxed);
        polled
    }

    pub(crate) fn has_work(&self) -> bool {
        !locked(&self.due).is_empty()
    }

    /// Has an operation polled with the attempts, so that it can begin one.
    pub(crate) fn admit(self: &Arc<Self>, operation: Waker) {
        self.attempt(operation).wake();
    }

    /// Runs the attempt of an operation, only in the polls for attempts.
    pub(crate) async fn run<F: Future>(self: &Arc<Self>, mut future: Pin<&mut F>) -> F::Output {
        let mut operation = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
        let attempt = self.attempt(operation.clone());
        let waker = Waker::from(Arc::clone(&attempt));
        poll_fn(|context| {
            if !operation.will_wake(context.waker()) {
                operation.clone_from(context.waker());
                locked(&attempt.operation).clone_from(&operation);
            }
            if !attempt.is_due.load(Ordering::SeqCst) {
                return Poll::Pending;
            }
            if !self.is_working.load(Ordering::Relaxed) {
                // The function may have kept the operation without polling it when its turn came.
                waker.wake_by_ref();
                return Poll::Pending;
            }
            attempt.is_due.store(false, Ordering::SeqCst);
            with_requests(|| poll_and_restore_budget(future.as_mut(), &mut Context::from_waker(&waker)))
        })
        .await
    }

    fn attempt(self: &Arc<Self>, operation: Waker) -> Arc<Attempt> {
        let (polls, operation) = (Arc::downgrade(self), Mutex::new(operation));
        Arc::new(Attempt { polls, is_due: true.into(), is_queued: false.into(), operation })
    }

    /// The wakers of the operations whose attempts are next.
    fn take_due(&self) -> Vec<Waker> {
        let (mut due, mut operations) = (locked(&self.due), Vec::new());
        while operations.len() < ATTEMPTS_AT_ONCE
            && let Some(attempt) = due.pop_front()
        {
            attempt.is_queued.store(false, Ordering::SeqCst);
            if attempt.is_due.load(Ordering::SeqCst) {
                operations.push(locked(&attempt.operation).clone());
            }
        }
        operations
    }
}

impl Function {
    pub(crate) fn new(
        future: BoxFuture<'static, Recorded>,
        polls: Arc<Polls>,
        may_send_requests: bool,
    ) -> Self {
        let waker = Waker::from(Arc::clone(&polls.alarm));
        polls.direct.store(waker.data().addr(), Ordering::Relaxed);
        waker.wake_by_ref();
        Self { future, polls, waker, may_send_requests }
    }

    /// Whether it was woken since this was last asked.
    pub(crate) fn take_wake(&self) -> bool {
        self.polls.alarm.is_set.swap(false, Ordering::AcqRel)
    }

    /// Lets it take a result, or whatever else has woken it.
    pub(crate) fn advance(&mut self) -> Poll<End> {
        self.polls.round.fetch_add(1, Ordering::Relaxed);
        self.poll(false)
    }

    /// Lets some of its attempts advance. It must be at rest, and the task must yield before the next call.
    pub(crate) fn work(&mut self) -> Poll<End> {
        // A `select!` would poll no branch, so a `join!` inside it would miss a poll.
        if !coop::has_budget_remaining() {
            return Poll::Pending;
        }
        let operations = self.polls.take_due();
        if operations.is_empty() {
            return Poll::Pending;
        }
        self.polls.round.fetch_add(1, Ordering::Relaxed);
        for repetition in 0..ROTATION {
            self.wake(&operations);
            for nth in 0..SELF_WAKES_MAX {
                if !self.take_wake() {
                    break;
                }
                let is_working = repetition == 0 && nth == 0;
                if let Poll::Ready(end) = self.poll(is_working) {
                    return Poll::Ready(end);
                }
            }
        }
        Poll::Pending
    }

    fn wake(&self, operations: &[Waker]) {
        operations.iter().for_each(Waker::wake_by_ref);
        self.polls.alarm.is_set.store(true, Ordering::Release);
    }

    fn poll(&mut self, is_working: bool) -> Poll<End> {
        let (future, context) = (self.future.as_mut(), &mut Context::from_waker(&self.waker));
        self.polls.is_working.store(is_working, Ordering::Relaxed);
        let poll = || match is_working {
            true => future.poll(context),
            false => pin!(tokio::task::unconstrained(future)).poll(context),
        };
        let guarded = || if self.may_send_requests { (poll(), None) } else { without_requests(poll) };
        match catch_unwind(AssertUnwindSafe(guarded)) {
            Ok((polled, None)) => polled.map(End::Returned),
            Ok((_, Some(request))) => Poll::Ready(End::Paused(format!(
                "it awaits a request to `{request}` that is no operation, so each replay would repeat it: \
                 write `wf.call(\"name\", …)` around a call, use `wf.start` or `wf.send_to` for a run, or move it into a step"
            ))),
            Err(panic) => Poll::Ready(End::Paused(format!("it panicked: {}", text_of(&*panic)))),
        }
    }
}

/// The future has the rest of the task's budget, and so has whatever is polled after it.
pub(crate) fn poll_and_restore_budget<F: Future + ?Sized>(
    future: Pin<&mut F>,
    context: &mut Context<'_>,
) -> Poll<F::Output> {
    let _restores_on_drop = ready!(coop::poll_proceed(context));
    future.poll(context)
}

/// The message of a panic.
#[must_use]
pub fn text_of(panic: &(dyn Any + Send)) -> &str {
    let text =
        panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
    text.unwrap_or("with a value that is no text")
}

/// Locks a mutex, also after a panic.
pub fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// After this many polls, a `join!` of up to six branches begins at the same one again.
const ROTATION: usize = 60;
/// Each may spend a whole budget before other tasks get the thread.
const ATTEMPTS_AT_ONCE: usize = 16;
/// A `FuturesUnordered` wakes itself once when all its futures were woken, and nested ones add up. More would be a function that
/// never rests.
const SELF_WAKES_MAX: usize = 256;
