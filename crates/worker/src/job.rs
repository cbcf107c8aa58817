//! One ticket on a worker: it asks the run for the input, runs the attempt, and reports the outcome until that is acknowledged.

use std::future::pending as forever;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use durable::seams::hosting::HostingCaller;
use netkernel::host;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;
use workflow::__worker::{
    Assignment, Demand, Emitted, Emitter, HEARTBEAT_PERIOD, Link, Offer, Permission, STOPS_WITHIN, Stage,
    TrialSlot, Update,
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
    pub(crate) has_begun: AtomicBool,
}

/// The thread of a blocking task outlives a worker that is dropped.
struct StopOnDrop<'a>(&'a Attempt);

impl Job<'_> {
    pub(crate) async fn run(self) {
        let _keeps_a_unit_test_from_skipping = self.link().store().begin_work();
        // A trial lasts until its outcome is committed.
        let mut trial_slot = None;
        let outcome = match self.begin(&mut trial_slot).await {
            Some(assignment) => self.attempt(assignment, trial_slot.as_mut()).await,
            None => None,
        };
        self.enter(Stage::Reporting);
        self.persist(|| self.link().finish(&self.offer, outcome.as_ref())).await;
    }

    async fn begin(&self, trial_slot: &mut Option<TrialSlot>) -> Option<Assignment> {
        let claim = self.link().claim();
        loop {
            self.unless_returned(self.poller.enter_with_room(&self.offer, Stage::Asking)).await?;
            match self.persist(|| self.link().begin(&self.offer, claim, trial_slot.as_ref())).await {
                Permission::Granted(assignment) => {
                    return self.persist(|| self.link().complete(&self.offer, &assignment)).await;
                }
                Permission::Suspected(suspicion) => {
                    self.enter(Stage::Waiting);
                    *trial_slot = Some(
                        self.unless_returned(TrialSlot::take(self.link().store().system(), suspicion))
                            .await?,
                    );
                }
                Permission::Refused => return None,
            }
        }
    }

    /// `None` if the ticket should go back to the queue instead.
    async fn unless_returned<T>(&self, wait: impl Future<Output = T>) -> Option<T> {
        host::select! {
            biased;
            () = self.poller.reached(Phase::Draining) => None,
            () = self.status.doubted.notified() => None,
            done = wait => Some(done),
        }
    }

    /// `None` if it was stopped through no fault of its own.
    async fn attempt(
        &self,
        assignment: Assignment,
        trial_slot: Option<&mut TrialSlot>,
    ) -> Option<(Assignment, Outcome)> {
        let (progress, emitted) = Emitter::channel(self.poller.kind.code.stops_itself);
        let attempt = &Attempt::new(
            Arc::clone(&self.poller.kind.link),
            self.offer.clone(),
            assignment.clone(),
            progress,
        );
        let _stop = StopOnDrop(attempt);
        self.status.has_begun.store(true, Ordering::Relaxed);
        let (running, ended) = oneshot::channel::<()>();
        let code = async {
            let outcome = self.run_code(attempt).await;
            self.enter(Stage::Reporting);
            drop(running);
            let is_stopped = attempt.stop_request().is_some_and(|reason| reason != Stop::Timeout);
            (outcome.is_ok() || !is_stopped).then_some((assignment, outcome))
        };
        let work = async { tokio::join!(code, self.store_progress(attempt, emitted, ended)).0 };
        let supervision = async {
            tokio::join!(self.follow_doubts(attempt), self.excuse(attempt, trial_slot), self.watch(attempt))
        };
        host::select! {
            biased;
            outcome = work => outcome,
            _ = supervision => unreachable!("doubts may come at any time"),
        }
    }

    async fn run_code(&self, attempt: &Attempt) -> Outcome {
        let Poller { kind, tasks, isolated, .. } = self.poller;
        // A ticket that has stalled has given its slot away.
        host::select! {
            biased;
            failure = attempt.stopped() => return Err(failure),
            () = self.poller.enter_with_room(&self.offer, Stage::Running) => {}
        }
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
        let limits =
            async { tokio::join!(time_out(attempt), self.report_overdue(attempt), self.abandon(attempt)) };
        host::select! {
            biased;
            outcome = &mut outcome => outcome,
            _ = limits => outcome.await,
        }
    }

    async fn report_overdue(&self, attempt: &Attempt) {
        attempt.stopped().await;
        tokio::time::sleep(STOPS_WITHIN).await;
        self.enter(Stage::Overdue);
        tracing::warn!(
            run = attempt.run(),
            operation = attempt.operation(),
            "a task does not stop, and keeps its slot: have it call `check`, or restart the worker"
        );
    }

    async fn abandon(&self, attempt: &Attempt) {
        let Some(grace) = attempt.assignment().details.and_then(|details| details.abandon_after) else {
            return;
        };
        own_time(attempt, attempt.timeout().saturating_add(grace)).await;
        self.enter(Stage::Overdue);
        self.persist(|| self.link().abandon(&self.offer)).await;
    }

    /// Returns when the code has `ended`, and all its values are stored.
    async fn store_progress(
        &self,
        attempt: &Attempt,
        mut emitted: Emitted,
        mut ended: oneshot::Receiver<()>,
    ) {
        let mut number = 0;
        loop {
            host::select! {
                biased;
                _ = &mut ended, if !ended.is_terminated() => emitted.close(),
                values = emitted.next() => {
                    let Some(values) = values else { return };
                    let store = || self.link().store_progress(&self.offer, attempt.assignment(), number, &values);
                    obey(self.persist(store).await, attempt);
                    number += values.len() as u64;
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
    async fn excuse(&self, attempt: &Attempt, trial_slot: Option<&mut TrialSlot>) {
        let passed = async {
            match trial_slot {
                Some(trial_slot) => trial_slot.passed().await,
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

    /// Names code that blocks, until the worker interrupts it.
    async fn watch(&self, attempt: &Attempt) {
        let (run, operation) = (attempt.run(), attempt.operation());
        while tokio::time::timeout(HEARTBEAT_PERIOD, self.poller.reached(Phase::Interrupted)).await.is_err() {
            if attempt.activity().is_newly_blocking() {
                tracing::warn!(
                    run,
                    operation,
                    "an async task blocks its thread, which delays other tasks: use `Worker::blocking`"
                );
            }
        }
        attempt.stop(Stop::Shutdown);
    }

    async fn update(&self, attempt: &Attempt, update: Update) {
        obey(
            self.persist(|| self.link().update(&self.offer, attempt.assignment(), update.clone())).await,
            attempt,
        );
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
            if self.poller.is_stalled(&self.offer) && !std::mem::replace(&mut is_reported, true) {
                tracing::warn!(
                    run = self.offer.run(),
                    error = error.to_string(),
                    "the worker cannot reach the run of a task, and retries"
                );
            }
            tokio::time::sleep(pause).await;
            pause = (2 * pause).min(HEARTBEAT_PERIOD);
        }
    }

    fn enter(&self, stage: Stage) {
        self.poller.enter(&self.offer, stage);
    }

    fn link(&self) -> &Link {
        &self.poller.kind.link
    }
}

fn obey(demand: Demand, attempt: &Attempt) {
    if demand == Demand::Withdrawn {
        attempt.stop(Stop::Withdrawn);
    }
}

async fn time_out(attempt: &Attempt) {
    own_time(attempt, attempt.timeout()).await;
    attempt.stop(Stop::Timeout);
}

/// Waits until an attempt that begins now has had this much time, without that in which its progress has waited for the nodes.
async fn own_time(attempt: &Attempt, limit: Duration) {
    let began = Instant::now();
    tokio::time::sleep(limit).await;
    loop {
        let left = limit.saturating_sub(began.elapsed().saturating_sub(attempt.time_waited()));
        if left.is_zero() {
            return;
        }
        tokio::time::sleep(left.max(RETRY_PAUSE_MIN)).await;
    }
}

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.stop(Stop::Shutdown);
    }
}

const RETRY_PAUSE_MIN: Duration = Duration::from_millis(50);
