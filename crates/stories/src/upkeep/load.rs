//! The callers and the consumer of the story. They only record what they see.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use clusterluck::durable::seams::testing::TestingStore;
use clusterluck::durable::{self, Batch, Caller, Store};
use clusterluck::genserver::Executed;
use clusterluck::sim::{self, Nodes, SECOND, World};
use clusterluck::workflow::{Error, KIND_PREFIX};
use futures_util::future::join_all;

use super::check::{KEYS, Observed, PERIOD, Schedule, Terminated};
use super::service::{self, BRIEF, CARTS, CartMethods, ENDLESS, TALLIES, TICKS, TallyMethods};
use crate::harness::{HEALING, back_up, has_true_clocks};

/// What the machines of one simulated run share.
#[derive(Clone)]
pub(super) struct Load {
    world: World,
    shared: Arc<Mutex<Shared>>,
}

#[derive(Default)]
pub(super) struct Shared {
    pub(super) observed: Observed,
    pub(super) backups: Vec<Backup>,
    last_id: u64,
    scheduled_at: Duration,
    has_ended: bool,
}

#[derive(Clone)]
pub(super) struct Backup {
    /// Before it began.
    pub(super) acknowledged: BTreeSet<u64>,
    pub(super) file: Vec<u8>,
}

impl Load {
    pub(super) fn new(world: &World) -> Self {
        Self { world: world.clone(), shared: Arc::default() }
    }

    pub(super) fn end_storm(&self) {
        self.shared().has_ended = true;
    }

    pub(super) async fn count(self, store: Caller) {
        while let Some(id) = self.next_id(600).await {
            let refuses = self.world.random().one_in(4);
            self.shared().observed.refused.extend(refuses.then_some(id));
            match store.get(TALLIES).key((id % KEYS).to_string()).add(id, refuses).await {
                Ok(Ok(())) => {
                    self.shared().observed.acknowledged.insert(id);
                }
                Err(error) if error.executed() == Executed::No => {
                    self.shared().observed.refused.insert(id);
                }
                Ok(Err(())) | Err(_) => {}
            }
        }
    }

    pub(super) async fn consume(self, batch: Batch<u64>) -> Result<(), String> {
        self.world.run_for(2 * SECOND).await;
        let observed = &mut self.shared().observed;
        observed.reported_missed += batch.missed;
        observed.consumed.extend(batch.events.iter().map(|event| event.value));
        Ok(())
    }

    pub(super) async fn back_up(self, store: Caller) {
        while self.next_id(3_000).await.is_some() {
            let acknowledged = self.shared().observed.acknowledged.clone();
            if let Ok(file) = back_up(&store).await {
                self.shared().backups.push(Backup { acknowledged, file });
            }
        }
    }

    pub(super) async fn terminate(self, store: Caller) {
        while let Some(id) = self.next_id(4_000).await {
            let run = store.get(ENDLESS).key(id.to_string());
            let _it_may_start_late = run.start(&()).await;
            self.world.run_for(Duration::from_millis(self.world.random().below(1_000))).await;
            if run.terminate().await.is_ok()
                && let Ok(summary) = run.describe().await
            {
                let terminated = Terminated { entries: summary.entries, last: None };
                self.shared().observed.terminated.insert(id.to_string(), terminated);
            }
        }
    }

    pub(super) fn note_step(&self, run: &str, round: u64) {
        let rounds = &mut self.shared().observed.rounds;
        let last = rounds.entry(run.to_owned()).or_default();
        *last = round.max(*last);
    }

    pub(super) async fn expire(self, store: Caller) {
        while let Some(id) = self.next_id(500).await {
            let run = store.get(BRIEF).key(id.to_string());
            let began = self.world.elapsed();
            if run.start(&()).await.is_err() {
                continue;
            }
            while run.describe().await != Err(Error::NotFound) {
                self.world.run_for(SECOND / 4).await;
            }
            if has_true_clocks(&self.world) {
                self.shared().observed.lifetimes.push(self.world.elapsed() - began);
            }
        }
    }

    /// Creates keys with rows, trims their logs and deletes them, as fast as the store answers. A name is used again and again.
    pub(super) async fn churn(self, store: Caller) {
        let callers = 1 + self.world.random().below(6);
        let rows_max = 4 << self.world.random().below(4);
        let names = 1 + self.world.random().below(LIVES);
        self.shared().observed.garbage.round_rows = callers * rows_max;
        self.world.run_for(Duration::from_millis(self.world.random().below(6_000))).await;
        let lives = async |caller: u64| {
            for life in (0..LIVES).take_while(|_| !self.shared().has_ended) {
                let cart = store.get(CARTS).key(format!("{caller}-{}", life % names));
                for _ in 0..=self.world.random().below(2) {
                    let count = rows_max - self.world.random().below(rows_max / 2);
                    let was_whole = cart.refill(count).await;
                    self.shared().observed.garbage.torn_carts += u64::from(was_whole == Ok(false));
                }
                let _a_later_life_may_delete_it = cart.delete().await;
            }
        };
        join_all((0..callers).map(lives)).await;
    }

    pub(super) async fn measure_garbage(self, store: Arc<Store>) {
        while self.next_id(1_000).await.is_some() {
            let rows = store.garbage_rows().await.unwrap_or(0);
            let garbage = &mut self.shared().observed.garbage;
            garbage.most_rows = garbage.most_rows.max(rows);
        }
    }

    /// Waits until no node has any garbage.
    pub(super) async fn audit_garbage(&self, nodes: &Nodes<Store>) {
        let deadline = self.world.elapsed() + HEALING;
        for node in nodes.names() {
            loop {
                let rows = nodes.on(&node, async |store| store.garbage_rows().await).await;
                let rows = rows.ok().and_then(Result::ok).unwrap_or(0);
                if rows == 0 || self.world.elapsed() >= deadline {
                    self.shared().observed.garbage.rows_in_the_end += rows;
                    break;
                }
                self.world.run_for(SECOND).await;
            }
        }
    }

    pub(super) async fn schedule(self, store: Caller) -> sim::Result {
        self.shared().scheduled_at = self.world.elapsed();
        store.get(TICKS).key(SCHEDULE).start_on(&durable::Schedule::every(PERIOD), &()).await?;
        Ok(())
    }

    /// Reads everything, once the world has settled.
    pub(super) async fn audit(self, store: Caller) -> sim::Result {
        let runs = |flow: &str| store.kind::<()>(&[KIND_PREFIX, flow].concat());
        let ticks = || runs(TICKS.name()).keys(&format!("{SCHEDULE}/")).take(usize::MAX);
        let kept = || runs(BRIEF.name()).keys("").take(usize::MAX);

        let when_settled = ticks().await?.len();
        let deadline = self.world.elapsed() + PATIENCE;
        while self.world.elapsed() < deadline
            && (ticks().await?.len() == when_settled || !kept().await?.is_empty())
        {
            self.world.run_for(SECOND).await;
        }
        store.get(TICKS).key(SCHEDULE).cancel().await?;
        let age = has_true_clocks(&self.world).then(|| self.world.elapsed() - self.shared().scheduled_at);
        // The message of its last start may be on its way.
        self.world.run_for(SECOND / 2).await;
        let when_cancelled = ticks().await?.len();
        self.world.run_for(PERIOD).await;
        let schedule = Schedule { when_settled, when_cancelled, in_the_end: ticks().await?.len(), age };

        let mut observed = std::mem::take(&mut self.shared().observed);
        for (key, terminated) in &mut observed.terminated {
            let summary = store.get(ENDLESS).key(key).describe().await?;
            terminated.last = Some((summary.status, summary.entries));
        }
        let observed =
            Observed { schedule, kept: kept().await?, tallies: service::read(&store).await?, ..observed };
        self.shared().observed = observed;
        Ok(())
    }

    /// Rests for up to this long. `None` when the storm is over.
    async fn next_id(&self, rest_ms: u64) -> Option<u64> {
        self.world.run_for(Duration::from_millis(1 + self.world.random().below(rest_ms))).await;
        let mut shared = self.shared();
        shared.last_id += 1;
        (!shared.has_ended).then_some(shared.last_id)
    }

    pub(super) fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().expect("nothing panics under it")
    }
}

/// Of each caller's carts.
const LIVES: u64 = 30;
const SCHEDULE: &str = "schedule";
/// Timers that a wrong clock has set are late by as long as it was wrong, and three crashes in a row hold one back for a minute.
const PATIENCE: Duration = Duration::from_secs(40 + 60);
