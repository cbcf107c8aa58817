//! The callers, consumers and readers of the story.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use ::sim::Machine;
use clusterluck::durable::{Caller, Changes, Chosen, Error, MemoryObjects, Store};
use clusterluck::netkernel::host::time_of_day;
use clusterluck::sim::{self, SECOND, World};
use futures_util::future::{join, join_all};

use super::check::{Batch, Change, Contents, Mirror, check_backlog};
use super::service::{self, Build, CONSUMERS, DRAFTS, Edit, FOLDERS, FolderMethods, ROW_FEEDS, STATE_FEEDS};
use crate::harness::{HEALING, back_up};

/// What the machines of one simulated run share.
#[derive(Clone)]
pub(super) struct Load {
    pub(super) world: World,
    /// Half of the seeds have an archive.
    pub(super) objects: Option<MemoryObjects>,
    pub(super) feed_bytes: u64,
    /// The most rows of an edit.
    edit_rows: u64,
    has_hot_key: bool,
    shared: Arc<Mutex<Shared>>,
}

/// A feed, and its consumer or reader.
type Follower = (String, &'static str);

#[derive(Default)]
struct Shared {
    phase: Phase,
    builds: BTreeMap<String, Build>,
    mirrors: BTreeMap<Follower, Mirror>,
    /// A deposed leader may deliver any of them again.
    delivered: Vec<(Follower, Batch)>,
    /// By feed.
    cursors: BTreeMap<String, String>,
    backups: Vec<Vec<u8>>,
    /// By feed, the rows that the first writes have stored for good. Empty while an earlier point may be restored.
    constant: BTreeMap<String, Contents>,
    /// By the feed of states, the keys and ids of the acknowledged edits.
    acknowledged: BTreeMap<String, BTreeSet<(String, u64)>>,
    /// The first feed that was far beyond its limit.
    overgrown: Option<String>,
    last_id: u64,
}

#[derive(Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    #[default]
    Start,
    Storm,
    Calm,
    Restored,
}

impl Load {
    pub(super) fn new(world: &World) -> Self {
        let objects = (world.seed() / 2 % 2 == 1).then(MemoryObjects::default);
        let feed_bytes = if world.random().one_in(2) { 400 } else { 1 << 20 };
        let edit_rows = if world.random().one_in(3) { 40 } else { 5 };
        if world.random().one_in(2) {
            world.set_limit("bytes of a turn with its changes", 600);
        }
        let has_hot_key = world.random().one_in(3);
        Self { world: world.clone(), objects, feed_bytes, edit_rows, has_hot_key, shared: Arc::default() }
    }

    pub(super) fn begin_storm(&self) {
        self.shared().phase = Phase::Storm;
    }

    pub(super) fn end_storm(&self) {
        self.shared().phase = Phase::Calm;
    }

    pub(super) fn stop_reading(&self) {
        let mut shared = self.shared();
        shared.phase = Phase::Restored;
        shared.constant.clear();
    }

    /// The build of the node that is starting.
    pub(super) fn choose_build(&self) -> Build {
        let mut shared = self.shared();
        let build = match shared.phase {
            Phase::Start => Build::Early,
            Phase::Storm if self.world.random().one_in(3) => Build::WithoutFeeds,
            Phase::Storm | Phase::Calm | Phase::Restored => Build::Late,
        };
        shared.builds.insert(Machine::current().expect("a node is starting").name(), build);
        build
    }

    pub(super) fn build_of(&self, node: &str) -> Option<Build> {
        self.shared().builds.get(node).copied()
    }

    /// Stores keys that only a scan gives to the late consumer, and takes a first backup.
    pub(super) async fn fill(self, store: Caller) -> sim::Result {
        let keys = Vec::from_iter((0..3).map(|number| format!("constant {number}")));
        for key in &keys {
            store.get(FOLDERS).key(key).edit(1, vec![Edit::Insert(0, 3), Edit::Push(2)]).await??;
        }
        let constant = service::read(&store).await?.into_iter().collect();
        let backup = back_up(&store).await?;
        let mut shared = self.shared();
        shared.constant = constant;
        shared.backups.push(backup);
        Ok(())
    }

    pub(super) async fn change(self, store: Caller) {
        while let Some(id) = self.next_id(600).await {
            let mut random = self.world.random();
            let kind = if random.one_in(4) { DRAFTS } else { FOLDERS };
            let keys = random.sample(Vec::from_iter((0..KEYS).map(|key| key.to_string())), 2);
            let [one, other] = [&keys[0], &keys[1]].map(|key| store.get(kind).key(key));
            let edited = match random.below(12) {
                0 => {
                    let _any_outcome = one.delete().await;
                    0
                }
                1 => {
                    let _any_outcome = one.close().await;
                    0
                }
                2..=4 => {
                    let calls = (one.edit(id, self.edits()), other.edit(id, self.edits()));
                    store.atomically(calls).await.map_or(0, |reply| 2 * usize::from(reply.is_ok()))
                }
                _ => one.edit(id, self.edits()).await.map_or(0, |reply| usize::from(reply.is_ok())),
            };
            let edited = keys.into_iter().take(edited).map(|key| (key, id));
            self.shared().acknowledged.entry(kind.changes().name()).or_default().extend(edited);
        }
    }

    /// Changes one key faster than the consumers take its changes.
    pub(super) async fn heat(self, store: Caller) {
        while self.has_hot_key
            && let Some(id) = self.next_id(40).await
        {
            let _any_outcome =
                store.get(FOLDERS).key("hot").edit(id, vec![Edit::Insert(0, 2), Edit::Pad(300)]).await;
        }
    }

    pub(super) async fn watch_backlog(self, store: Arc<Store>) {
        loop {
            self.world.run_for(SECOND / 2).await;
            let Some(status) = store.status() else { continue };
            // A build without the feed knows no limit.
            let node = Machine::current().expect("it runs on a node").name();
            for feed in status.streams.iter().filter(|_| self.build_of(&node) != Some(Build::WithoutFeeds)) {
                if let Err(error) =
                    check_backlog(feed.bytes, self.feed_bytes, status.shards.len().max(1) as u64)
                {
                    self.shared().overgrown.get_or_insert(format!("`{}` on {node}: {error}", feed.name));
                }
            }
        }
    }

    fn edits(&self) -> Vec<Edit> {
        let mut random = self.world.random();
        let count = 1 + random.below(3);
        let edit = |_| match random.below(15) {
            0 => Edit::Pad(if random.one_in(2) { 0 } else { 600 }),
            1..=5 => Edit::Insert(random.below(8), 1 + random.below(self.edit_rows)),
            6 | 7 => Edit::Remove(random.below(8)),
            8 => Edit::Clear,
            9 => Edit::Swap,
            10..=12 => Edit::Push(1 + random.below(self.edit_rows)),
            13 => Edit::KeepLast(random.below(4)),
            _ => Edit::Fail,
        };
        (0..count).map(edit).collect()
    }

    pub(super) async fn put_back(self, store: Arc<Store>) {
        while self.objects.is_some() && self.next_id(8_000).await.is_some() {
            let key = self.world.random().below(KEYS).to_string();
            let time = time_of_day() - 2 * SECOND;
            if let Ok(past) = store.read_past(FOLDERS.name(), Chosen::Keys(&[&key]), time).await
                && let Some(past) = past.keys.first()
                && self.shared().phase == Phase::Storm
                && past.put_back().await.is_ok()
            {
                self.world.sometimes(true, PUT_BACK);
            }
        }
    }

    pub(super) async fn back_up(self, store: Caller) {
        while self.next_id(8_000).await.is_some() {
            if let Ok(backup) = back_up(&store).await {
                self.shared().backups.push(backup);
            }
        }
    }

    pub(super) fn any_backup(&self) -> Vec<u8> {
        self.world.random().pick(&self.shared().backups).expect("the first is taken before the storm").clone()
    }

    /// The outside service of a consumer. In the storm it is slow, hangs, and fails before or after its write.
    pub(super) async fn consume(self, follower: Follower, batch: Batch) -> Result<(), &'static str> {
        let is_unreliable = self.shared().phase == Phase::Storm;
        let mut random = self.world.random();
        if is_unreliable {
            self.world.may_hang().await;
            tokio::time::sleep(Duration::from_millis(random.below(300))).await;
            if random.one_in(8) {
                return Err("it is down");
            }
        }
        self.apply(follower, batch);
        if is_unreliable && random.one_in(8) { Err("its answer is lost") } else { Ok(()) }
    }

    fn apply(&self, follower: Follower, batch: Batch) {
        let shared = &mut *self.shared();
        // The early consumer's first scan may be older than those rows.
        let constant = shared.constant.get(&follower.0).filter(|_| follower.1 != CONSUMERS[0]);
        shared
            .mirrors
            .entry(follower.clone())
            .or_default()
            .apply(&batch, constant.unwrap_or(&Contents::new()));
        shared.delivered.push((follower, batch));
    }

    /// Follows all feeds from outside, until the restore.
    pub(super) async fn read(self, store: Caller) {
        let states = STATE_FEEDS.map(|changes| self.follow(&store, changes, service::of_state));
        let rows = ROW_FEEDS.map(|changes| self.follow(&store, changes, service::of_row));
        join(join_all(states), join_all(rows)).await;
    }

    async fn follow<T: Send + 'static>(&self, store: &Caller, changes: Changes<T>, convert: fn(T) -> Change) {
        while self.shared().phase < Phase::Restored {
            // It is cancelled at any moment, and then restarts from its cursor.
            let life = Duration::from_millis(self.world.random().below(6_000));
            let _either = tokio::time::timeout(life, self.read_on(store, changes, convert, true)).await;
            self.world.run_for(Duration::from_millis(self.world.random().below(2_000))).await;
        }
    }

    /// Reads from the stored cursor. If it does not wait, it returns when it has all changes.
    async fn read_on<T: Send + 'static>(
        &self,
        store: &Caller,
        changes: Changes<T>,
        convert: fn(T) -> Change,
        waits: bool,
    ) -> Result<(), Error> {
        let mut reader = store.get(changes);
        if let Some(cursor) = self.shared().cursors.get(&changes.name()) {
            reader = reader.after(cursor);
        }
        loop {
            let batch = if waits { Some(reader.next().await?) } else { reader.next_stored().await? };
            // Its cursor would take the reader of the restored store back to the old one.
            let is_retired = waits && self.shared().phase == Phase::Restored;
            let Some(batch) = batch.filter(|_| !is_retired) else { return Ok(()) };
            self.apply((changes.name(), READER), service::to_batch(batch, convert));
            self.shared().cursors.extend(reader.cursor().map(|cursor| (changes.name(), cursor)));
        }
    }

    pub(super) async fn audit_restored(self, store: Caller) -> sim::Result {
        self.await_equality(&store, true).await?;
        let old = std::mem::take(&mut self.shared().delivered);
        for (follower, batch) in self.world.random().sample(old, 50) {
            self.apply(follower, batch);
        }
        self.compare(&store).await.map_err(|error| format!("after old batches: {error}").into())
    }

    pub(super) async fn audit(self, store: Caller) -> sim::Result {
        self.await_equality(&store, false).await?;
        self.shared().overgrown.take().map_or(Ok(()), |error| Err(error.into()))
    }

    /// Edits some keys in a calm store. If that `was_put_back` from a snapshot, its operator rescans the consumers.
    pub(super) async fn change_and_audit(self, store: Caller, was_put_back: bool) -> sim::Result {
        for _ in 0..4 {
            let id = self.next_id(1).await.unwrap_or_else(|| self.shared().last_id);
            let key = self.world.random().below(2 * KEYS).to_string();
            let _it_may_refuse = store.get(FOLDERS).key(key).edit(id, self.edits()).await?;
        }
        if was_put_back {
            for feed in STATE_FEEDS.map(Changes::name).iter().chain(&ROW_FEEDS.map(Changes::name)) {
                for consumer in CONSUMERS {
                    store.rescan(feed, consumer).await?;
                }
            }
        }
        self.await_equality(&store, true).await
    }

    async fn await_equality(&self, store: &Caller, reads: bool) -> sim::Result {
        let deadline = self.world.elapsed() + HEALING;
        loop {
            self.world.run_for(SECOND).await;
            if reads {
                for changes in STATE_FEEDS {
                    self.read_on(store, changes, service::of_state, false).await?;
                }
                for changes in ROW_FEEDS {
                    self.read_on(store, changes, service::of_row, false).await?;
                }
            }
            let compared = self.compare(store).await;
            if let Some((follower, reason)) =
                self.shared().mirrors.iter().find_map(|(follower, mirror)| Some((follower, mirror.broken()?)))
            {
                return Err(format!("{follower:?}: {reason}").into());
            }
            if compared.is_ok() || self.world.elapsed() >= deadline {
                return compared;
            }
        }
    }

    async fn compare(&self, store: &Caller) -> sim::Result {
        for (feed, contents) in service::read(store).await? {
            for name in CONSUMERS.into_iter().chain([READER]) {
                let mut shared = self.shared();
                let compared = shared.mirrors.entry((feed.clone(), name)).or_default().compare(&contents);
                compared.map_err(|difference| format!("`{name}` of `{feed}`: {difference}"))?;
            }
            let shared = self.shared();
            let early = &shared.mirrors[&(feed.clone(), CONSUMERS[0])];
            if let Some(edit) = shared.acknowledged.get(&feed).and_then(|edits| early.missing(edits)) {
                return Err(format!("`{feed}` has lost the edit {edit:?} without a gap").into());
            }
        }
        Ok(())
    }

    /// Rests for up to this long. `None` when the storm is over.
    async fn next_id(&self, rest_ms: u64) -> Option<u64> {
        self.world.run_for(Duration::from_millis(1 + self.world.random().below(rest_ms))).await;
        let mut shared = self.shared();
        shared.last_id += 1;
        (shared.phase <= Phase::Storm).then_some(shared.last_id)
    }

    fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().expect("nothing panics under it")
    }
}

pub(super) const PUT_BACK: &str = "a key with a feed is put back";
const READER: &str = "reader";
const KEYS: u64 = 8;
