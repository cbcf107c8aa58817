//! The operator of the story. It only records what it sees.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use clusterluck::durable::Caller;
use clusterluck::host;
use clusterluck::sim::{self, Random, SECOND, World};
use clusterluck::workflow::{Error, Resume, Run, Sort, Status, Summary};
use tokio::task::JoinSet;

use super::check::{Job, Observed};
use super::service::{CHECKSUM, Flaw, JOBS, Order, Results, WORK, Work};
use crate::harness::Stage;
use crate::holds::{RETRIED, lost_attempts_if_held};

/// What the machines of one simulated run share.
#[derive(Clone)]
pub(super) struct Load {
    pub(super) world: World,
    shared: Arc<Mutex<Shared>>,
}

#[derive(Default)]
pub(super) struct Shared {
    pub(super) observed: Observed,
    has_ended: bool,
}

impl Load {
    pub(super) fn new(world: &World) -> Self {
        Self { world: world.clone(), shared: Arc::default() }
    }

    pub(super) fn end_storm(&self) {
        self.shared().has_ended = true;
    }

    pub(super) async fn start_deadly_run(&self, stage: &Stage) -> sim::Result {
        self.job(DEADLY, |job| job.allowed = vec![Some(Status::Paused)]);
        let render = Work { duration: SECOND, values: 0, flaw: Some(Flaw::EndsItsWorker) };
        let order = Order { render, ..Order::default() };
        stage
            .clients
            .on("c1", |client| async move { client.get(JOBS).key(DEADLY).start(&order).await })
            .await??;
        Ok(())
    }

    /// The world cannot settle while workers die. The audit reports a run that is never held back.
    pub(super) async fn await_hold(&self, stage: &Stage) {
        let deadline = self.world.elapsed() + PATIENCE;
        while self.world.elapsed() < deadline {
            let summary =
                stage.clients.on("c1", |client| async move { client.get(JOBS).key(DEADLY).describe().await });
            if matches!(summary.await, Ok(Ok(summary)) if lost_attempts_if_held(&summary).is_some()) {
                return self.world.sometimes(true, HELD);
            }
            self.world.run_for(SECOND).await;
        }
    }

    /// The first runs start together, so that they reach the limits.
    pub(super) async fn start_runs(self, store: Caller) {
        let mut operators = JoinSet::new();
        loop {
            let number = self.shared().observed.jobs.len();
            if number == RUNS || self.shared().has_ended {
                break;
            }
            let key = format!("{}{number}", if number % 3 == 2 { 'a' } else { 'b' });
            let (order, end) = draw_order(&mut self.world.random());
            self.job(&key, |job| job.allowed = vec![None, Some(end)]);
            operators.spawn(self.clone().operate(store.get(JOBS).key(&key), key, order));
            self.rest(if number < RUNS / 2 { 200 } else { 4_000 }).await;
        }
        operators.join_all().await;
    }

    /// Any command may fail, and may have taken effect then.
    async fn operate(self, run: Run<Order, Results>, key: String, order: Order) {
        // A start that is still on its way would follow a deletion.
        if run.start(&order).await.is_err() {
            return;
        }
        self.job(&key, |job| job.allowed.retain(Option::is_some));
        let mut random = self.world.random();
        self.rest(500 + 1_000 * order.render.duration.as_secs().min(6)).await;
        let (command, end) = match random.below(10) {
            _ if self.shared().has_ended => return,
            0..=2 => (run.cancel(), Some(Status::Cancelled)),
            3 => (run.terminate(), Some(Status::Terminated)),
            4 => (run.delete(), None),
            _ => return,
        };
        self.job(&key, |job| job.allowed.push(end));
        let is_acknowledged = command.await.is_ok();
        if end.is_none() {
            return self.job(&key, |job| job.allowed.retain(|end| end.is_none() || !is_acknowledged));
        }
        if random.one_in(3) || run.result().await.is_ok() || self.shared().has_ended {
            return;
        }
        self.job(&key, |job| job.may_be_resumed = true);
        if run.resume_with(Resume::new().keep(CHECKSUM)).await.is_ok() {
            host::reached(RESUMED);
        }
    }

    /// Once the world has settled, it lets all runs end, and reads them.
    pub(super) async fn audit(self, store: Caller) -> sim::Result {
        let deadline = self.world.elapsed() + PATIENCE;
        let keys = Vec::from_iter(self.shared().observed.jobs.keys().cloned());
        for key in keys {
            let run = store.get(JOBS).key(&key);
            if let Some(summary) = self.await_end(&run, &key, deadline).await? {
                self.read(&run, &key, summary).await?;
            }
            if key == DEADLY {
                // Its node reports it as a problem until then.
                run.terminate().await?;
            }
        }
        // The task of a terminated run keeps its ticket until its worker has stopped it, or is lost.
        loop {
            let queue = store.get(WORK).describe().await?;
            self.shared().observed.leaked_tickets = queue.running + queue.waiting;
            if self.shared().observed.is_idle() || self.world.elapsed() >= deadline {
                return Ok(());
            }
            self.world.run_for(SECOND).await;
        }
    }

    /// Retries an innocent run that is held back. `None` if there is no such run.
    async fn await_end(
        &self,
        run: &Run<Order, Results>,
        key: &str,
        deadline: Duration,
    ) -> sim::Result<Option<Summary>> {
        loop {
            let summary = match run.describe().await {
                Err(Error::NotFound) => return Ok(None),
                summary => summary?,
            };
            let hold = lost_attempts_if_held(&summary);
            self.job(key, |job| job.holds.extend(hold));
            if (summary.status.has_ended() && summary.stopping == 0) || (hold.is_some() && key == DEADLY) {
                return Ok(Some(summary));
            }
            if self.world.elapsed() >= deadline {
                return Err(format!("the run {key} does not end: {summary:?}").into());
            }
            if hold.is_some() {
                self.world.sometimes(true, RETRIED);
                run.retry().await?;
            }
            self.world.run_for(SECOND).await;
        }
    }

    async fn read(&self, run: &Run<Order, Results>, key: &str, summary: Summary) -> sim::Result {
        let journal = run.journal().take(usize::MAX).await?;
        let steps = journal.into_iter().filter(|(_, entry)| entry.sort == Sort::Step);
        let recorded =
            steps.map(|(_, entry)| (entry.name.clone(), entry.failures + entry.lost_attempts() + 1));
        let pending = summary.pending.iter();
        let held = pending.map(|(name, pending)| (name.clone(), pending.failures + pending.lost_attempts()));
        let held = held.filter(|_| summary.status == Status::Paused);
        self.job(key, |job| {
            job.end = Some(summary.status);
            job.accounted_attempts = recorded.chain(held).collect();
        });
        if let Some(Ok(output)) = &summary.outcome {
            let results = output.decode()?;
            self.job(key, |job| job.results = results);
        }
        if summary.status.has_ended() {
            let mut updates = run.progress(0);
            while let Some((_, update)) = updates.next().await? {
                self.job(key, |job| job.progress.push(update));
            }
        }
        Ok(())
    }

    /// For up to this long.
    pub(super) async fn rest(&self, ms: u64) {
        tokio::time::sleep(Duration::from_millis(1 + self.world.random().below(ms))).await;
    }

    fn job(&self, key: &str, change: impl FnOnce(&mut Job)) {
        change(self.shared().observed.jobs.entry(key.to_owned()).or_default());
    }

    pub(super) fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().expect("nothing panics under it")
    }
}

/// Also returns how its run ends without an operator.
fn draw_order(random: &mut Random) -> (Order, Status) {
    let rejected = Work { flaw: Some(Flaw::FailsPermanently), ..Work::default() };
    let (publish, end) = match random.below(8) {
        0 => (Some(rejected), Status::Failed),
        1 => (Some(draw_work(random)), Status::Completed),
        _ => (None, Status::Completed),
    };
    let preview = random.one_in(4).then(|| draw_work(random));
    (Order { preview, render: draw_work(random), has_checksum: random.one_in(4), publish }, end)
}

fn draw_work(random: &mut Random) -> Work {
    let ms = DURATIONS_MS[random.index(DURATIONS_MS.len())];
    let flaw = match random.below(8) {
        _ if ms > 3_000 => None,
        0 | 1 => Some(Flaw::FailsOnce),
        2 => Some(Flaw::HangsOnce),
        _ => None,
    };
    Work { duration: Duration::from_millis(ms), values: 2 * u32::from(random.one_in(2)), flaw }
}

pub(super) const HELD: &str = "a task that ends its workers is held back";
pub(super) const RESUMED: &str = "a run with tasks is resumed";
const DEADLY: &str = "deadly";
const RUNS: usize = 7;
/// One ends about when its race does. The longest is still running when its worker counts as lost.
const DURATIONS_MS: [u64; 8] = [10, 10, 300, 950, 950, 2_500, 5_000, 13_000];
/// Three crashes in a row hold a timer back for a minute. A new leader waits 30 s for a dead worker, and long tasks then take turns.
const PATIENCE: Duration = Duration::from_secs(180);
