//! The task of an execution. It polls the function, and asks the replay what happens whenever that has come to rest.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::{Arc, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;

use netkernel::BoxFuture;
use tokio::time::Sleep;

use crate::execution::check::Leftover;
use crate::execution::handles::ESCAPED;
use crate::execution::polling::{Function, text_of};
use crate::execution::{Execution, Shared, check};
use crate::replay::{End, Replay, Rest};

pub(crate) async fn run(execution: Arc<Execution>) {
    let panics = execution.definition.store.system().panics();
    // A journal that causes a panic would do so on every node, so only its run stops.
    let end = panics.contain("a workflow's replay", pin!(drive(&execution))).await;
    let shared = &mut *execution.lock();
    shared.end =
        Some(end.unwrap_or_else(|| shared.replay.finish(End::Paused("its replay panicked".to_owned()))));
    shared.release_conclusion();
    execution.flush(shared);
    shared.release_open_turn();
}

async fn drive(execution: &Arc<Execution>) -> End {
    let is_resumed = execution.lock().replay.history().last_resume().is_some();
    let mut driver = Driver {
        execution,
        function: execution.function(),
        linger: None,
        grace_period: None,
        resume_check: is_resumed
            .then(|| Box::pin(check::replay_before_resumes(execution, GRACE_PERIOD)) as _),
        checked: 0,
        searched: 0,
    };
    let end = poll_fn(|context| driver.poll(context)).await;
    // It may have been stopped in the poll in which it has returned.
    let mut end = execution.lock().replay.end().cloned().unwrap_or(end);
    if !matches!(end, End::Paused(_))
        && let Some(pause) = driver.check(execution.lock(), Some(&end))
    {
        end = pause;
    }
    if !matches!(end, End::Paused(_)) && has_lent_handle(execution) {
        end = End::Paused(ESCAPED.to_owned());
    }
    let end = execution.lock().replay.finish(end);
    let _reported_by_the_hook = catch_unwind(AssertUnwindSafe(|| drop(driver)));
    end
}

/// Whether a function that has ended has given a task one of its handles.
fn has_lent_handle(execution: &Execution) -> bool {
    // A step's thread or a function that restarts may have one too, so only a copy can tell.
    let is_held = execution.confined_handles() > 0
        && check::search(execution, execution.lock()) == Some(Leftover::Task);
    // This comes last, because the task may use and drop its handle at any time.
    is_held || execution.lock().has_refused_request
}

struct Driver<'a> {
    execution: &'a Execution,
    function: Function,
    /// Runs while the function is passive.
    linger: Option<Pin<Box<Sleep>>>,
    /// Runs while it seems to have left its journal.
    grace_period: Option<Pin<Box<Sleep>>>,
    /// No operation of a resumed run begins before its end.
    resume_check: Option<BoxFuture<'a, ()>>,
    /// The length of the journal at the last check of the replay, and at the last search for a leftover.
    checked: usize,
    searched: usize,
}

/// What follows a rest of the function.
enum Next {
    /// It was woken, or something else has changed.
    Again,
    /// Only its attempts can advance.
    Work,
    End(End),
}

impl Driver<'_> {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<End> {
        self.execution.polls.register(context.waker());
        let mut has_worked = false;
        for _ in 0..POLLS_MAX {
            let polled = match self.function.take_wake() {
                true => self.function.advance(),
                false => match self.decide(context) {
                    Next::Again => Poll::Pending,
                    Next::End(end) => Poll::Ready(end),
                    Next::Work if !self.execution.polls.has_work() => {
                        self.execution.lock().release_open_turn();
                        return Poll::Pending;
                    }
                    // Attempts leave the budget as it was, so only this makes the task yield.
                    Next::Work if std::mem::replace(&mut has_worked, true) => break,
                    Next::Work => self.function.work(),
                },
            };
            if polled.is_ready() {
                return polled;
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }

    fn decide(&mut self, context: &mut Context<'_>) -> Next {
        let mut shared = self.execution.lock();
        shared.poll_commits(context);
        let rest = shared.replay.rest();
        shared.release_conclusion();
        if rest != Rest::MaybeDiverged {
            self.grace_period = None;
        }
        match rest {
            Rest::Stopped(end) => Next::End(end),
            Rest::Woken => {
                self.linger = None;
                shared.is_idle = false;
                Next::Again
            }
            Rest::MaybeDiverged if has_passed(&mut self.grace_period, GRACE_PERIOD, context) => {
                shared.replay.end_grace_period();
                Next::Again
            }
            Rest::Held | Rest::MaybeDiverged => Next::Work,
            Rest::Settled => self.settle(shared, context),
        }
    }

    /// No result is left for the function.
    fn settle(&mut self, mut shared: MutexGuard<'_, Shared>, context: &mut Context<'_>) -> Next {
        if let Some(check) = &mut self.resume_check {
            drop(shared);
            if check.as_mut().poll(context).is_pending() {
                return Next::Work;
            }
            self.resume_check = None;
            return Next::Again;
        }
        let (execution, length) = (self.execution, shared.replay.history().entries().len());
        if execution.definition.checks_replay && self.checked < length {
            return self.check(shared, None).map_or(Next::Again, Next::End);
        }
        if let Err(reason) = execution.definition.check_journal(&shared.replay) {
            return Next::End(End::Paused(reason));
        }
        shared.replay.allow().into_iter().for_each(|operation| execution.polls.admit(operation));
        let must_cancel = !shared.replay.to_cancel().is_empty();
        let is_passive = !must_cancel && !execution.polls.has_work() && shared.is_passive();
        if !is_passive {
            self.linger = None;
        }
        let is_stalled = shared.replay.waiting_count() == 0;
        let is_idle = is_passive && self.has_lingered(&shared.replay, context);
        if is_idle && is_stalled {
            return Next::End(End::Paused(
                "it awaits something that is no operation: move that into a step".to_owned(),
            ));
        }
        if is_idle && std::mem::replace(&mut self.searched, length) < length {
            if let Some(leftover) = check::search(execution, shared) {
                leftover.report(&mut execution.lock().replay);
            }
            return Next::Again;
        }
        shared.is_idle = is_idle;
        if must_cancel || is_idle || shared.has_new_listing() || shared.replay.has_updates() {
            execution.flush(&mut shared);
        }
        Next::Work
    }

    /// A function stays in memory for longer the more it would have to replay. So a busy run does not take quadratic time.
    fn has_lingered(&mut self, replay: &Replay, context: &mut Context<'_>) -> bool {
        let waiting = replay.waiting_count();
        let time = match u32::try_from(replay.history().entries().len() + waiting).unwrap_or(u32::MAX) {
            _ if waiting == 0 => STALL,
            size if replay.awaits_message() => LINGER_FOR_MESSAGE.max(LINGER_PER_ENTRY * size),
            ..SHORT_JOURNAL => return true,
            size => LINGER_PER_ENTRY * size,
        };
        has_passed(&mut self.linger, time, context)
    }

    /// Replays the journal in a second copy of the function. Returns the end of a run whose copy behaves otherwise.
    fn check(&mut self, shared: MutexGuard<'_, Shared>, end: Option<&End>) -> Option<End> {
        self.checked = shared.replay.history().entries().len();
        if !self.execution.definition.checks_replay || self.checked > check::ENTRIES_MAX {
            return None;
        }
        let (journal, begun) = (shared.replay.copy(), shared.replay.history().begun());
        drop(shared);
        let check = || check::assert_replays(self.execution, &journal, &begun, end);
        let panic = catch_unwind(AssertUnwindSafe(check)).err()?;
        Some(End::Paused(text_of(&*panic).to_owned()))
    }
}

fn has_passed(timer: &mut Option<Pin<Box<Sleep>>>, time: Duration, context: &mut Context<'_>) -> bool {
    timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(time))).as_mut().poll(context).is_ready()
}

/// Then other tasks get the thread.
const POLLS_MAX: usize = 256;
/// A journal of fewer entries is replayed in less time than a turn takes.
const SHORT_JOURNAL: u32 = 16;
/// A hundred times what replaying an entry takes.
const LINGER_PER_ENTRY: Duration = Duration::from_millis(1);
/// A free permit and the answer to a call come within a few commits.
const LINGER_FOR_MESSAGE: Duration = Duration::from_millis(250);
/// No operation begins meanwhile, so a function that needs longer is only paused in vain.
const GRACE_PERIOD: Duration = Duration::from_millis(50);
const STALL: Duration = Duration::from_secs(10);
