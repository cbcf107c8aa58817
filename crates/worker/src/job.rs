//! One ticket on a worker: it asks the run for the input, runs the attempt, and reports the outcome until that is acknowledged.

use std::future::pending as forever;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use netkernel::host;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;
use workflow::__worker::{
    Assignment, Demand, Emitted, Emitter, Link, Offer, POLL_PERIOD, Permission, STOPS_WITHIN, Seat, Update,
    locked,
};
use workflow::Error;

use crate::attempt::{Attempt, Stop};
use crate::code::Outcome;
use crate::poller::{Phase, Poller};

pub(crate) struct Job<'a> {
    pub(crate) poller: &'a Poller,
    pub(crate) offer: Offer,
    pub(crate) status: Arc<Status>,
}

/// What a job shares with its poller.
#[derive(Default)]
pub(crate) struct Status {
    /// The queue has recalled the ticket, no longer counts it for this worker, or has a better place for its trial.
    pub(crate) doubted: Notify,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    stage: Stage,
    /// How many polls have succeeded during this stage.
    polls: u32,
    has_begun: bool,
    is_superseded: bool,
    /// When it began to store its latest value of progress.
    storing_since: Option<Instant>,
}

#[derive(Default)]
enum Stage {
    #[default]
    Asking,
    AwaitingTrial,
    Running(Attempt),
    Reporting,
}

/// The thread of a blocking task outlives a worker that is dropped.
struct StopOnDrop<'a>(&'a Attempt);

impl Job<'_> {
    pub(crate) async fn run(self) {
        let _keeps_a_unit_test_from_skipping = self.link().store().begin_work();
        // A trial lasts until its outcome is committed.
        let mut seat = None;
        let outcome = match self.begin(&mut seat).await {
            Some(assignment) => self.attempt(assignment, seat.as_mut()).await,
            None => None,
        };
        self.status.enter(Stage::Reporting);
        self.persist(|| self.link().finish(&self.offer, outcome.as_ref())).await;
    }

    async fn begin(&self, seat: &mut Option<Seat>) -> Option<Assignment> {
        let claim = self.link().claim();
        while self.poller.is_working() {
            self.status.enter(Stage::Asking);
            let suspicion = match self.persist(|| self.link().begin(&self.offer, claim, seat.as_ref())).await
            {
                Permission::Granted(assignment) => return Some(assignment),
                Permission::Suspected(suspicion) => suspicion,
                Permission::Refused => break,
            };
            self.status.enter(Stage::AwaitingTrial);
            host::select! {
                biased;
                () = self.poller.reached(Phase::Draining) => break,
                () = self.status.doubted.notified() => break,
                taken = Seat::take(self.link().store().system(), suspicion) => *seat = Some(taken),
            }
        }
        None
    }

    /// `None` if it was stopped through no fault of its own.
    async fn attempt(
        &self,
        assignment: Assignment,
        seat: Option<&mut Seat>,
    ) -> Option<(Assignment, Outcome)> {
        let (progress, emitted) = Emitter::channel(self.poller.kind.code.stops_itself);
        let attempt = &Attempt::new(
            Arc::clone(&self.poller.kind.link),
            self.offer.clone(),
            assignment.clone(),
            progress,
        );
        let _stop = StopOnDrop(attempt);
        self.status.enter(Stage::Running(attempt.clone()));
        let (running, ended) = oneshot::channel::<()>();
        let code = async {
            let outcome = self.run_code(attempt).await;
            self.status.enter(Stage::Reporting);
            drop(running);
            let is_stopped = attempt.stop_request().is_some_and(|(reason, _)| reason != Stop::Timeout);
            (outcome.is_ok() || !is_stopped).then_some((assignment, outcome))
        };
        let work = async { tokio::join!(code, self.store_progress(attempt, emitted, ended)).0 };
        let supervision = async {
            tokio::join!(self.follow_doubts(attempt), self.excuse(attempt, seat), self.watch(attempt))
        };
        host::select! {
            biased;
            outcome = work => outcome,
            _ = supervision => unreachable!("doubts may come at any time"),
        }
    }

    async fn run_code(&self, attempt: &Attempt) -> Outcome {
        let Poller { kind, slots, tasks, isolated, .. } = self.poller;
        let _slot = host::select! {
            biased;
            failure = attempt.stopped() => return Err(failure),
            slot = slots.acquire() => slot,
        };
        let (sender, outcome) = oneshot::channel();
        let code = kind.code.clone();
        let shared = attempt.clone();
        let tasks = if code.stops_itself { tasks } else { isolated };
        tasks.spawn(async move { drop(sender.send(code.run(&shared).await)) });
        let mut outcome = pin!(async {
            // Without a sender the worker has stopped, and this job is about to be dropped.
            let Ok(outcome) = outcome.await else { return forever().await };
            outcome
        });
        host::select! {
            biased;
            outcome = &mut outcome => return outcome,
            () = self.time_out(attempt) => attempt.stop(Stop::Timeout),
        }
        outcome.await
    }

    /// Its time does not run while its progress waits for the nodes. Otherwise an outage would repeat each task that reports some.
    async fn time_out(&self, attempt: &Attempt) {
        let mut left = attempt.timeout();
        while !left.is_zero() {
            let began = Instant::now();
            tokio::time::sleep(left.min(POLL_PERIOD)).await;
            let storing_since = locked(&self.status.state).storing_since;
            let is_suspended = attempt.has_full_buffer()
                && storing_since.is_some_and(|since| since.elapsed() >= POLL_PERIOD);
            if !is_suspended {
                left = left.saturating_sub(began.elapsed());
            }
        }
    }

    /// Returns when the code has `ended`, and all its values are stored.
    async fn store_progress(
        &self,
        attempt: &Attempt,
        mut emitted: Emitted,
        mut ended: oneshot::Receiver<()>,
    ) {
        let mut number = attempt.assignment().first_value;
        loop {
            host::select! {
                biased;
                _ = &mut ended, if !ended.is_terminated() => emitted.close(),
                value = emitted.next() => {
                    let Some(value) = value else { return };
                    locked(&self.status.state).storing_since = Some(Instant::now());
                    self.update(attempt, Update::Value(number, value)).await;
                    number += 1;
                }
            }
        }
    }

    async fn follow_doubts(&self, attempt: &Attempt) {
        loop {
            self.status.doubted.notified().await;
            self.update(attempt, Update::Nothing).await;
        }
    }

    /// A draining worker may be killed at any time, and the next trial may end it.
    async fn excuse(&self, attempt: &Attempt, seat: Option<&mut Seat>) {
        let passed = async {
            match seat {
                Some(seat) => seat.passed().await,
                None => forever().await,
            }
        };
        host::select! {
            biased;
            () = self.poller.reached(Phase::Draining) => {}
            () = passed => {}
        }
        self.update(attempt, Update::Excused).await;
    }

    /// Names code that blocks or does not stop, until the worker interrupts it.
    async fn watch(&self, attempt: &Attempt) {
        let (run, operation) = (attempt.run(), attempt.operation());
        let mut is_reported = false;
        while tokio::time::timeout(POLL_PERIOD, self.poller.reached(Phase::Interrupted)).await.is_err() {
            if attempt.activity().is_newly_blocking() {
                tracing::warn!(
                    run,
                    operation,
                    "an async task blocks its thread, which delays other tasks: use `Worker::blocking`"
                );
            }
            if self.status.is_overdue() && !std::mem::replace(&mut is_reported, true) {
                tracing::warn!(
                    run,
                    operation,
                    "a task does not stop, and holds up its run: have it call `check`, or restart the worker"
                );
            }
        }
        attempt.stop(Stop::Shutdown);
    }

    async fn update(&self, attempt: &Attempt, update: Update) {
        match self.persist(|| self.link().update(&self.offer, attempt.assignment(), update.clone())).await {
            Demand::Current => {}
            Demand::Superseded => locked(&self.status.state).is_superseded = true,
            Demand::Withdrawn => attempt.stop(Stop::Withdrawn),
        }
    }

    /// Repeats a call of the run until it is answered.
    async fn persist<T, F: Future<Output = Result<T, Error>>>(&self, call: impl Fn() -> F) -> T {
        let mut pause = RETRY_PAUSE_MIN;
        let mut is_reported = false;
        loop {
            let error = match call().await {
                Ok(reply) => return reply,
                Err(error) => error,
            };
            if self.status.is_stalled() && !std::mem::replace(&mut is_reported, true) {
                tracing::warn!(
                    run = self.offer.run(),
                    error = error.to_string(),
                    "the worker cannot reach the run of a task, and retries"
                );
            }
            tokio::time::sleep(pause).await;
            pause = (2 * pause).min(POLL_PERIOD);
        }
    }

    fn link(&self) -> &Link {
        &self.poller.kind.link
    }
}

impl Status {
    pub(crate) fn count_poll(&self) {
        let state = &mut *locked(&self.state);
        state.polls = state.polls.saturating_add(1);
    }

    pub(crate) fn has_begun(&self) -> bool {
        locked(&self.state).has_begun
    }

    /// Whether its run does not answer, although the queue does. It has a ticket, and needs no slot.
    pub(crate) fn is_stalled(&self) -> bool {
        let state = locked(&self.state);
        matches!(state.stage, Stage::Asking | Stage::Reporting)
            && state.polls >= STALLED_AFTER
            && !state.is_superseded
    }

    /// Whether it has a slot, although the queue has taken its ticket.
    pub(crate) fn is_superseded(&self) -> bool {
        let state = locked(&self.state);
        matches!(state.stage, Stage::Running(_)) && state.is_superseded
    }

    /// Whether it waits behind the trial of another task.
    pub(crate) fn awaits_trial(&self) -> bool {
        let state = locked(&self.state);
        matches!(state.stage, Stage::AwaitingTrial) && state.polls >= SEATED_WITHIN
    }

    pub(crate) fn is_overdue(&self) -> bool {
        let Stage::Running(attempt) = &locked(&self.state).stage else { return false };
        attempt.stop_request().is_some_and(|(_, since)| since.elapsed() >= STOPS_WITHIN)
    }

    fn enter(&self, stage: Stage) {
        let state = &mut *locked(&self.state);
        state.has_begun |= matches!(stage, Stage::Running(_));
        state.stage = stage;
        state.polls = 0;
    }
}

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.stop(Stop::Shutdown);
    }
}

const RETRY_PAUSE_MIN: Duration = Duration::from_millis(50);
/// In polls. An election is over long before.
const STALLED_AFTER: u32 = 5;
/// In polls. The first in the line has begun by then.
const SEATED_WITHIN: u32 = 2;
