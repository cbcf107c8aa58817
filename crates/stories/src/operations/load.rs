//! The operators of the story. They only record what they see.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use clusterluck::durable::Caller;
use clusterluck::sim::{self, SECOND, World};
use clusterluck::workflow::{Action, Error, Filter, Limits, Resume, Run, Status};

use super::check::{Job, Observed, PERMITS_MAX, Standing};
use super::service::{INVOICE, JOBS, LEDGER, LedgerMethods, RUNS, SCHEDULE, SCHEDULED, SHIPMENTS, STEPS};
use crate::holds::retry_held_runs;

/// What the machines of one simulated run share.
#[derive(Clone)]
pub(super) struct Load {
    world: World,
    shared: Arc<Mutex<Shared>>,
}

#[derive(Default)]
pub(super) struct Shared {
    pub(super) observed: Observed,
    last_id: u64,
    has_ended: bool,
}

impl Load {
    pub(super) fn new(world: &World) -> Self {
        Self { world: world.clone(), shared: Arc::default() }
    }

    pub(super) fn end_storm(&self) {
        self.shared().has_ended = true;
    }

    /// Whether a step fails this time.
    pub(super) fn is_broken(&self) -> bool {
        !self.shared().has_ended && self.world.random().one_in(4)
    }

    /// Starts runs, and sends each a few commands. Any of those may fail, and may have taken effect then.
    pub(super) async fn operate_runs(self, store: Caller) {
        while let Some(key) = self.next_key() {
            let run = store.get(JOBS).key(&key);
            // A start that is still on its way would follow a deletion.
            if run.start(&()).await.is_err() {
                self.rest(1_000).await;
                continue;
            }
            self.job(&key, |_| ());
            for _ in 0..COMMANDS {
                self.rest(1_200).await;
                if self.shared().has_ended || self.command(&run, &key).await {
                    break;
                }
            }
        }
    }

    /// Returns whether the run is to be deleted.
    async fn command(&self, run: &Run<(), ()>, key: &str) -> bool {
        match self.world.random().below(12) {
            0 | 1 => drop(run.cancel().await),
            2 | 3 => drop(run.terminate().await),
            4..=6 => self.note_refusal(run.resume_with(keeping_steps()).await.err()),
            7 | 8 => {
                self.job(key, |job| job.rewinds += 1);
                let _unless_it_has_not_ended = run.rewind("mail").await;
            }
            9 => {
                self.job(key, |job| job.is_deleted = true);
                let _the_audit_repeats_it = run.delete().await;
                return true;
            }
            _ => {}
        }
        false
    }

    pub(super) async fn operate_queues(self, store: Caller) {
        while !self.shared().has_ended {
            self.rest(1_500).await;
            self.repeat_invoices(&store).await;
            let (queue, mut random) = (store.get(STEPS), self.world.random());
            let summary = match random.below(6) {
                0 => queue.pause().await,
                1 => {
                    queue
                        .set_limits(Limits::new().concurrency(PERMITS_MAX - u32::from(random.one_in(2)) * 3))
                        .await
                }
                2 => queue.set_tenant_limits("a", Limits::new().concurrency(1)).await,
                3 => {
                    let failed = store.get(JOBS).matching(Filter::new().status(Status::Failed));
                    let tally = failed.apply(&Action::Resume(keeping_steps())).await;
                    self.note_refusal(
                        tally.ok().and_then(|mut tally| tally.refusals.pop()).map(|(_, error)| error),
                    );
                    queue.describe().await
                }
                _ => queue.resume().await,
            };
            let observed = &mut self.shared().observed;
            observed.most_permits = observed.most_permits.max(summary.map_or(0, |summary| summary.running));
        }
    }

    async fn repeat_invoices(&self, store: &Caller) {
        let paused = store.get(JOBS).matching(Filter::new().status(Status::Paused));
        let tally = paused.apply(&Action::Resume(Resume::new().repeat(INVOICE).keep("mail"))).await;
        self.note_refusal(tally.ok().and_then(|mut tally| tally.refusals.pop()).map(|(_, error)| error));
    }

    fn note_refusal(&self, error: Option<Error>) {
        if let Some(Error::Invalid { reason }) =
            error.filter(|error| !error.to_string().contains("it has completed"))
        {
            self.shared().observed.refusals.push(reason);
        }
    }

    /// Once the world has settled, it lets all runs end, and then resumes them until they have completed.
    pub(super) async fn audit(self, store: Caller) -> sim::Result {
        store.get(STEPS).reset_limits().await?;
        store.get(STEPS).resume().await?;
        let _unless_it_is_not_declared_yet = store.get(SCHEDULED).key(SCHEDULE).pause().await;
        let deleted = Vec::from_iter(
            self.shared().observed.jobs.iter().filter(|(_, job)| job.is_deleted).map(|(key, _)| key.clone()),
        );
        for key in deleted {
            store.get(JOBS).key(key).delete().await?;
        }
        let settled = self.await_ends(&store).await?;
        let mut last = settled.clone();
        // A run that was terminated while its saga unwound fails once more, and so may its child.
        for _ in 0..RESUMES_MAX {
            for (key, _) in last.iter().filter(|(_, standing)| standing.status != Status::Completed) {
                self.note_refusal(store.get(JOBS).key(key).resume_with(keeping_steps()).await.err());
            }
            last = self.await_ends(&store).await?;
        }
        for ((key, settled), (_, last)) in settled.into_iter().zip(last) {
            self.job(&key, |job| (job.settled, job.last) = (Some(settled), Some(last)));
        }
        // Releases and deletions are messages, and may be on their way.
        self.world.run_for(SECOND).await;
        for child in store.get(SHIPMENTS).matching(Filter::new()).next_page(10_000).await?.unwrap_or_default()
        {
            self.job(child.split('/').next().unwrap_or_default(), |job| job.children += 1);
        }
        let queues = [store.get(STEPS).describe().await?, store.get(RUNS).describe().await?];
        let overdrawn = store.get(LEDGER).key("all").read().await?.overdrawn;
        let observed = &mut self.shared().observed;
        observed.leaked_permits = queues.iter().map(|queue| queue.running + queue.waiting).sum();
        observed.overdrawn = overdrawn;
        Ok(())
    }

    /// All stored runs, when they have ended or the patience is over.
    async fn await_ends(&self, store: &Caller) -> sim::Result<Vec<(String, Standing)>> {
        let (deadline, mut statuses) = (self.world.elapsed() + PATIENCE, Vec::new());
        for key in store.get(JOBS).matching(Filter::new()).next_page(10_000).await?.unwrap_or_default() {
            let run = store.get(JOBS).key(&key);
            while self.world.elapsed() < deadline && tokio::time::timeout(SECOND, run.result()).await.is_err()
            {
                for kind in [JOBS.name(), SHIPMENTS.name()] {
                    retry_held_runs(store, kind).await?;
                }
                self.repeat_invoices(store).await;
            }
            let summary = run.describe().await?;
            if !summary.status.has_ended() {
                return Err(format!("the run {key} does not end: {summary:?}").into());
            }
            statuses.push((key, summary.status));
        }
        let debits = store.get(LEDGER).key("all").read().await?.debits;
        let standing = |(key, status): (String, Status)| {
            let (charges, debits) =
                (self.job(&key, |job| job.standing_charges()), debits.get(&key).copied().unwrap_or(0));
            (key, Standing { status, charges, debits })
        };
        Ok(statuses.into_iter().map(standing).collect())
    }

    /// Its first letter is its tenant. `None` when the storm is over.
    fn next_key(&self) -> Option<String> {
        let mut shared = self.shared();
        shared.last_id += 1;
        (!shared.has_ended).then(|| {
            format!("{}{}", if shared.last_id.is_multiple_of(3) { 'a' } else { 'b' }, shared.last_id)
        })
    }

    /// For up to this long.
    pub(super) async fn rest(&self, ms: u64) {
        tokio::time::sleep(Duration::from_millis(1 + self.world.random().below(ms))).await;
    }

    fn job<T>(&self, key: &str, change: impl FnOnce(&mut Job) -> T) -> T {
        change(self.shared().observed.jobs.entry(key.to_owned()).or_default())
    }

    pub(super) fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().expect("nothing panics under it")
    }
}

/// A resume asks about the steps after the charge. The input of the invoice then shows whether it is for an earlier one.
fn keeping_steps() -> Resume {
    Resume::new().keep(INVOICE).keep("mail")
}

const COMMANDS: usize = 5;
const RESUMES_MAX: usize = 3;
/// Timers that a wrong clock has set are late by as long as it was wrong, and three crashes in a row hold one back for a minute.
const PATIENCE: Duration = Duration::from_secs(40 + 60);
