//! How an operation waits for its turn, and gets its recorded result.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::{Either, select};

use crate::execution::Execution;
use crate::execution::polling::{Asked, locked};
use crate::execution::report::Report;
use crate::execution::retry::Retry;
use crate::format::fleet::TaskLimits;
use crate::format::journal::Id;
use crate::format::payload::Recorded;
use crate::format::pending::Pending;
use crate::format::ticket::QueuePlace;
use crate::replay::{Begin, Decision, End};

#[derive(Debug, Default)]
pub(crate) struct Options {
    /// `None` stands for the default, here and below.
    pub(crate) retry: Option<Retry>,
    pub(crate) timeout: Option<Duration>,
    pub(crate) is_uncancellable: bool,
    pub(crate) is_added: bool,
    pub(crate) is_repeated: bool,
    /// Its queue is empty if it has none.
    pub(crate) place: QueuePlace,
    /// Few operations have them.
    pub(crate) task_limits: Option<Box<TaskLimits>>,
}

impl Options {
    pub(crate) fn apply(&self, begin: &mut Begin) {
        begin.is_cancellable = !self.is_uncancellable;
        begin.is_added = self.is_added;
        begin.identity.is_repeated = self.is_repeated;
    }
}

/// An operation that has begun. It is withdrawn when the function drops it.
struct Waiting<'a> {
    execution: &'a Execution,
    name: String,
    asked: Asked,
}

impl Waiting<'_> {
    fn decision(&mut self) -> impl Future<Output = Decision> + Unpin {
        poll_fn(|context| {
            if !self.execution.polls.is_new_round(&mut self.asked, context.waker()) {
                return Poll::Pending;
            }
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
    begin.is_in_stream = !execution.polls.is_direct().await;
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
        };
        let attempt = pin!(act(&id, pending));
        match select(waiting.decision(), pin!(execution.polls.run(attempt))).await {
            Either::Left((Decision::Done(result), _)) => return result,
            Either::Left((Decision::Run(_), _)) => unreachable!("a running operation is not allowed again"),
            Either::Right((done, _)) => execution.report(&id, done),
        }
    }
}
