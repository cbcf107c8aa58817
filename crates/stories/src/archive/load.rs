//! The callers of the story, and the faults of its archive. They only record what they see.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use clusterluck::durable::{Caller, Chosen, MemoryObjects, Store};
use clusterluck::netkernel::host::time_of_day;
use clusterluck::sim::{self, SECOND, World};

use super::check::{ACCOUNTS, Observed, PutBack, Transfer};
use super::service::{self, BOOKS, BookMethods, ORDERS, SHELVES, ShelfMethods};

/// What the machines of one simulated run share.
#[derive(Clone)]
pub(super) struct Load {
    pub(super) world: World,
    pub(super) objects: MemoryObjects,
    shared: Arc<Mutex<Shared>>,
}

#[derive(Default)]
pub(super) struct Shared {
    pub(super) observed: Observed,
    /// The archive at moments of the storm, as the loss of all disks would have left it. Each has a point.
    pub(super) copies: Vec<MemoryObjects>,
    last_id: u64,
    has_ended: bool,
}

impl Load {
    pub(super) fn new(world: &World) -> Self {
        Self { world: world.clone(), objects: MemoryObjects::default(), shared: Arc::default() }
    }

    pub(super) fn end_storm(&self) {
        self.shared().has_ended = true;
        self.objects.fail(0);
        self.objects.delay(Duration::ZERO);
    }

    /// Enters an id in one book, or in two by a transaction.
    pub(super) async fn transfer(self, store: Caller) {
        let mut after = None;
        while let Some(id) = self.next_id(500).await {
            let mut random = self.world.random();
            let count = if random.one_in(2) { 1 } else { 2 };
            let accounts = random.sample(Vec::from_iter(0..ACCOUNTS), count);
            let mut calls = Vec::from_iter(
                accounts.iter().map(|account| store.get(BOOKS).key(account.to_string()).enter(id)),
            );
            let transfer = Transfer { accounts, after, began: time_of_day(), acknowledged: None };
            self.shared().observed.transfers.insert(id, transfer);
            let is_acknowledged = match count {
                1 => calls.remove(0).await.is_ok(),
                _ => store.atomically(calls).await.is_ok(),
            };
            if is_acknowledged {
                self.shared()
                    .observed
                    .transfers
                    .entry(id)
                    .and_modify(|sent| sent.acknowledged = Some(time_of_day()));
                after = Some(id);
            }
        }
    }

    /// After the storm, it enters an id in each book.
    pub(super) async fn transfer_some(self, store: Caller) {
        for account in 0..ACCOUNTS {
            let id = self.new_id();
            let began = time_of_day();
            let entered = store.get(BOOKS).key(account.to_string()).enter(id).await;
            let acknowledged = entered.is_ok().then(time_of_day);
            let transfer = Transfer { accounts: vec![account], after: None, began, acknowledged };
            self.shared().observed.transfers.insert(id, transfer);
        }
    }

    pub(super) async fn order(self, store: Caller) {
        while let Some(id) = self.next_id(1_500).await {
            let _it_may_start_late = store.get(ORDERS).key(id.to_string()).start(&()).await;
        }
    }

    pub(super) fn note_step(&self, run: &str, step: &str, idempotency_key: &str) {
        let keys = &mut self.shared().observed.step_keys;
        keys.entry(format!("{run}/{step}")).or_default().insert(idempotency_key.to_owned());
    }

    /// Fills a new shelf, changes it, and puts it back. After an error it leaves that shelf, which may still change.
    pub(super) async fn put_back(self, store: Arc<Store>) {
        while let Some(id) = self.next_id(2_000).await {
            if let Ok(put_back) = self.undo(&store, &id.to_string()).await {
                self.shared().observed.put_back.push(put_back);
            }
        }
    }

    async fn undo(&self, store: &Store, key: &str) -> sim::Result<PutBack> {
        let shelf = store.get(SHELVES).key(key);
        for _ in 0..=self.world.random().below(8) {
            shelf.fill().await?;
        }
        let time = time_of_day();
        self.world.run_for(SECOND / 10).await;
        shelf.fill().await?;
        let past = store.read_past(SHELVES.name(), Chosen::Keys(&[key]), time).await?;
        let past = past.keys.first().ok_or("a wrong clock has labelled an earlier point")?;
        past.put_back().await?;
        let (differences, (round, rows)) = (past.compare(1).await?.len(), shelf.contents().await?);
        Ok(PutBack { past_rows: past.rows("rows").count(), round, rows, differences })
    }

    pub(super) async fn disturb_archive(self, _: Caller) {
        loop {
            let (mut random, copy) = (self.world.random(), self.objects.copy());
            let history = copy.archive().history().await;
            let has_point = history.is_ok_and(|history| !history.periods().is_empty());
            self.shared().observed.had_point.push(has_point);
            self.shared().copies.extend(has_point.then_some(copy));
            if self.next_id(3_000).await.is_none() {
                return;
            }
            self.objects.fail(random.sample(vec![0, 0, 0, 20, 100], 1)[0]);
            self.objects.delay(Duration::from_millis(random.sample(vec![0, 20, 20, 1_000], 1)[0]));
        }
    }

    /// Reads everything, once the world has settled.
    pub(super) async fn audit(self, store: Caller) -> sim::Result {
        let state = service::read_when_done(&store).await?;
        self.shared().observed.state = state;
        Ok(())
    }

    /// Rests for up to this long. `None` when the storm is over.
    async fn next_id(&self, rest_ms: u64) -> Option<u64> {
        self.world.run_for(Duration::from_millis(1 + self.world.random().below(rest_ms))).await;
        let id = self.new_id();
        (!self.shared().has_ended).then_some(id)
    }

    fn new_id(&self) -> u64 {
        let mut shared = self.shared();
        shared.last_id += 1;
        shared.last_id
    }

    pub(super) fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().expect("nothing panics under it")
    }
}
