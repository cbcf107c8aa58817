//! The callers, followers, readers and consumers of the story. They only record what they see.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clusterluck::durable::{Batch, Caller, Durable, Error, Event};
use clusterluck::host;
use clusterluck::sim::history::{History, Pending};
use clusterluck::sim::{self, Random, SECOND, World};
use tokio::sync::Mutex;

use super::catalogue;
use super::check::{Ask, Seen, Shelves};
use super::shelf::{End, KEYS, Open, SHELVES, Shelf, Step, Turn, WHOLE_STREAM};

/// What the machines of one run share.
#[derive(Clone)]
pub(crate) struct Load {
    world: World,
    history: History<Shelves>,
    /// Callers rest while the cluster recovers, which saves most of a seed's work.
    is_stormy: Arc<AtomicBool>,
    /// The last turns run one at a time. All at once would fill the short stream of a healthy cluster.
    last_turn: Arc<Mutex<()>>,
}

impl Load {
    pub(crate) fn new(world: &World) -> Self {
        Self {
            world: world.clone(),
            history: world.history(),
            is_stormy: Arc::new(AtomicBool::new(true)),
            last_turn: Arc::default(),
        }
    }

    pub(crate) fn is_stormy(&self) -> bool {
        self.is_stormy.load(Ordering::Relaxed)
    }

    pub(crate) fn end_storm(&self) {
        self.is_stormy.store(false, Ordering::Relaxed);
    }

    /// Random turns during the storm, and one more when the world has settled.
    pub(crate) async fn write(self, caller: Caller) {
        let mut random = self.world.random();
        while self.is_stormy() {
            self.world.run_for(Duration::from_millis(1 + random.below(800))).await;
            let key = random.below(KEYS);
            let end = match random.below(8) {
                0 => End::Fail,
                1 | 2 if key >= FOLLOWED_KEYS => End::Delete,
                _ => End::Commit,
            };
            self.turn(&caller, key, end, &mut random).await;
        }
        self.until_settled().await;
        let _alone = self.last_turn.lock().await;
        self.turn(&caller, random.below(KEYS), End::Commit, &mut random).await;
    }

    /// If the key turns out to be absent, or to exist, it tries the other message.
    async fn turn(&self, caller: &Caller, key: u64, end: End, random: &mut Random) {
        let opens_first = random.one_in(6);
        for opens in [opens_first, !opens_first] {
            let steps = (0..=random.below(8)).map(|_| Step::random(random)).collect();
            let end = if opens && end == End::Delete { End::Commit } else { end };
            let (turn, shelf) =
                (Turn { id: self.history.unique(), steps, end }, shelves(caller).key(key.to_string()));
            let (ask, call) = match opens {
                true if random.one_in(2) => (
                    Ask::Open(turn.clone()),
                    shelf.call(Open(turn.clone())).idempotency_key(turn.id.to_string()),
                ),
                true => (Ask::Open(turn.clone()), shelf.call(Open(turn))),
                false => (Ask::Turn(turn.clone()), shelf.call(turn)),
            };
            let operation = self.history.begin(key.to_string(), ask);
            let seen = match call.await {
                Err(Error::NotFound { .. }) => Ok(Seen::Exists(false)),
                Err(Error::AlreadyExists { .. }) => Ok(Seen::Exists(true)),
                reply => reply.map(Seen::Reply),
            };
            record(operation, &seen);
            self.world.sometimes(seen == Ok(Seen::Exists(false)), ABSENT);
            self.world.sometimes(seen == Ok(Seen::Exists(true)), EXISTS);
            if !matches!(seen, Ok(Seen::Exists(_))) {
                return;
            }
        }
    }

    /// Reads collections, the index and the states from outside, and counts, during the storm.
    pub(crate) async fn query(self, caller: Caller) {
        let mut random = self.world.random();
        while self.is_stormy() {
            self.world.run_for(Duration::from_millis(1 + random.below(1_000))).await;
            match random.below(8) {
                0 => self.index(&caller, random.one_in(2)).await,
                1 => self.index_with_states(&caller, random.one_in(2)).await,
                2 => self.states(&caller, random.one_in(2)).await,
                3 => self.rows_of_all_keys(&caller, random.one_in(2)).await,
                4 => self.count_of_map(&caller, random.below(KEYS)).await,
                5 => {
                    let verdict = catalogue::check_count(&caller, &mut random).await;
                    self.world.always(verdict != Ok(false), "a count has each entry once");
                    self.world.sometimes(verdict.is_ok(), COUNTED);
                }
                which => self.rows(&caller, random.below(KEYS), which == 6, random.one_in(2)).await,
            }
        }
    }

    async fn rows(&self, caller: &Caller, key: u64, is_log: bool, is_reversed: bool) {
        let (ask, field) = if is_log { (Ask::Log, "log") } else { (Ask::Map, "map") };
        let operation = self.history.begin(key.to_string(), ask);
        let query = shelves(caller).rows::<u64, u64>(&key.to_string(), field);
        let rows = if is_reversed { query.rev() } else { query }.take(ROWS_MAX).await;
        record(operation, &rows.map(|rows| ascending(rows, is_reversed)));
    }

    async fn index(&self, caller: &Caller, is_reversed: bool) {
        let operations: Vec<_> =
            (0..KEYS).map(|key| self.history.begin(key.to_string(), Ask::Index(key))).collect();
        let query = shelves(caller).index::<u64>(INDEX);
        let rows = if is_reversed { query.rev() } else { query }.take(ROWS_MAX).await;
        let numbered = |(value, key): (u64, String)| (value, key.parse().expect("each key is a number"));
        let seen = rows.map(|rows| ascending(rows.into_iter().map(numbered).collect(), is_reversed));
        operations.into_iter().for_each(|operation| record(operation, &seen));
    }

    async fn index_with_states(&self, caller: &Caller, is_reversed: bool) {
        let query = shelves(caller).index::<u64>(INDEX).with_states(SHELVES);
        self.of_all_keys(Ask::IndexWithStates, is_reversed, async {
            let entries = if is_reversed { query.rev() } else { query }.take(ROWS_MAX).await?;
            let is_matching = entries.iter().all(|(value, (_, shelf))| shelf.indexed().contains(value));
            self.world.always(is_matching, "each listed state matches its entry");
            Ok(entries.into_iter().map(|(value, (key, shelf))| (key, (value, shelf.last))).collect())
        })
        .await;
    }

    async fn states(&self, caller: &Caller, is_reversed: bool) {
        let query = shelves(caller).scan();
        self.of_all_keys(Ask::State, is_reversed, async {
            let states = if is_reversed { query.rev() } else { query }.take(ROWS_MAX).await?;
            self.world.always(states.is_sorted_by(|one, next| (one.0 < next.0) != is_reversed), SCANS_ASCEND);
            Ok(states.into_iter().map(|(key, shelf)| (key, (0, shelf.last))).collect())
        })
        .await;
    }

    async fn rows_of_all_keys(&self, caller: &Caller, is_log: bool) {
        let (ask, field) = if is_log { (Ask::Log, "log") } else { (Ask::Map, "map") };
        self.of_all_keys(ask, false, async {
            let rows = shelves(caller).scan_rows(field).take(ROWS_MAX).await?;
            self.world.always(rows.is_sorted(), SCANS_ASCEND);
            Ok(rows)
        })
        .await;
    }

    /// Records the rows of one read in the history of each key.
    async fn of_all_keys(
        &self,
        ask: Ask,
        is_reversed: bool,
        read: impl Future<Output = Result<Vec<KeyedRow>, Error>>,
    ) {
        let operations = Vec::from_iter(
            (0..KEYS).map(|key| (key.to_string(), self.history.begin(key.to_string(), ask.clone()))),
        );
        let rows = read.await;
        let is_known = |(owner, _): &KeyedRow| operations.iter().any(|(key, _)| key == owner);
        self.world.always(rows.iter().flatten().all(is_known), "a list has only keys of the load");
        for (key, operation) in operations {
            let own = |rows: Vec<KeyedRow>| {
                rows.into_iter().filter(|(owner, _)| *owner == key).map(|(_, row)| row).collect()
            };
            record(operation, &rows.clone().map(|rows| ascending(own(rows), is_reversed)));
        }
    }

    async fn count_of_map(&self, caller: &Caller, key: u64) {
        let operation = self.history.begin(key.to_string(), Ask::CountOfMap);
        record(
            operation,
            &shelves(caller).rows::<u64, u64>(key.to_string(), "map").count().await.map(Seen::Count),
        );
    }

    /// Follows one log until nothing arrives any more.
    pub(crate) async fn follow(self, caller: Caller) {
        let (mut random, ask) = (self.world.random(), Ask::Follow(self.history.unique()));
        let (key, is_impatient) = (random.below(FOLLOWED_KEYS).to_string(), random.one_in(3));
        let mut follower = shelves(&caller).follow::<u64>(&key, "log", 0);
        loop {
            let seen = match self.wait(follower.next(), is_impatient).await {
                Waited::Got(Ok((number, id))) => Seen::Entry(number, id),
                Waited::Got(Err(Error::Gap { first })) => Seen::Gap(first),
                Waited::Got(Err(error)) => {
                    self.back_off(&error).await;
                    continue;
                }
                Waited::Cancelled => continue,
                Waited::End => return self.history.begin(key, ask).done(Seen::End),
            };
            self.world.sometimes(matches!(seen, Seen::Gap(_)), GAP);
            self.history.begin(&key, ask.clone()).done(seen);
        }
    }

    /// Reads the stream until nothing arrives any more. Now and then it starts again from its cursor.
    pub(crate) async fn read(self, caller: Caller) {
        let (mut random, ask) = (self.world.random(), Ask::Read(self.history.unique()));
        let (mut events, is_impatient) = (caller.events::<u64>(WHOLE_STREAM), random.one_in(3));
        loop {
            match self.wait(events.next(), is_impatient).await {
                Waited::Got(Ok(event)) => {
                    self.history.begin(key_of(&event), ask.clone()).done(Seen::Events(vec![event.value]));
                }
                Waited::Got(Err(error)) => self.back_off(&error).await,
                Waited::Cancelled => {}
                Waited::End => break,
            }
            if let Some(cursor) = events.cursor().filter(|_| random.one_in(16)) {
                events = caller.events(WHOLE_STREAM).after(&cursor);
            }
        }
        (0..KEYS).for_each(|key| self.history.begin(key.to_string(), ask.clone()).done(Seen::End));
    }

    /// The consumer `flaky` hangs and fails during the storm.
    pub(crate) async fn consume(self, consumer: &'static str, batch: Batch<u64>) -> Result<(), &'static str> {
        if consumer == "flaky" && self.is_stormy() {
            self.world.may_hang().await;
            if self.world.random().one_in(12) {
                return Err("the batch was to fail");
            }
        }
        self.world.always(batch.missed == 0, "a stream that refuses turns drops no event of a consumer");
        for (key, ids) in by_key(&batch.events).into_iter().filter(|(_, ids)| !ids.is_empty()) {
            self.history.begin(key, Ask::Consume(consumer)).done(Seen::Events(ids));
        }
        Ok(())
    }

    /// Reads everything, once nothing changes any more.
    pub(crate) async fn audit(self, caller: Caller) -> sim::Result {
        self.index(&caller, false).await;
        self.index_with_states(&caller, false).await;
        self.states(&caller, false).await;
        self.rows_of_all_keys(&caller, false).await;
        let mut index = shelves(&caller).index::<u64>(INDEX);
        self.world.always(
            index.count().await? == index.take(ROWS_MAX).await?.len() as u64,
            "a count has each entry once",
        );
        for key in 0..KEYS {
            let set_aside = shelves(&caller).key(key.to_string()).discard_failing().await?;
            self.world.sometimes(set_aside > 0, SET_ASIDE);
            self.count_of_map(&caller, key).await;
            self.rows(&caller, key, false, false).await;
            self.rows(&caller, key, true, false).await;
        }
        let (mut stream, mut events) = (caller.events::<u64>(WHOLE_STREAM), Vec::new());
        while let Some(event) = stream.next_stored().await? {
            events.push(event);
        }
        for (key, ids) in by_key(&events) {
            self.history.begin(key, Ask::Audit).done(Seen::Events(ids));
        }
        Ok(())
    }

    /// A patient reader never cancels, because that would hide a lost wake-up.
    async fn wait<T>(&self, next: impl Future<Output = T>, is_impatient: bool) -> Waited<T> {
        let quiet = async {
            self.until_settled().await;
            self.world.run_for(QUIET).await;
        };
        host::select! {
            got = next => Waited::Got(got),
            () = self.world.run_for(SECOND / 3), if is_impatient && self.is_stormy() => Waited::Cancelled,
            () = quiet => Waited::End,
        }
    }

    async fn back_off(&self, error: &Error) {
        let is_expected = matches!(error, Error::Unavailable { .. }) && !self.world.is_settled();
        self.world.note(format_args!("a follower or reader gets: {error}"));
        self.world
            .always(is_expected, "followers and readers fail only as unavailable, and only during faults");
        self.world.run_for(SECOND / 4).await;
    }

    async fn until_settled(&self) {
        while !self.world.is_settled() {
            self.world.run_for(SECOND / 2).await;
        }
    }
}

/// A row, after the name of its key.
type KeyedRow = (String, (u64, u64));

enum Waited<T> {
    Got(T),
    Cancelled,
    End,
}

fn shelves(caller: &Caller) -> Durable<Shelf> {
    caller.get(SHELVES)
}

fn record(operation: Pending<Shelves>, result: &Result<Seen, Error>) {
    match result {
        Ok(seen) => operation.done(seen.clone()),
        Err(error) => operation.failed(error.executed(), error),
    }
}

fn ascending(mut rows: Vec<(u64, u64)>, is_reversed: bool) -> Seen {
    if is_reversed {
        rows.reverse();
    }
    Seen::Rows(rows)
}

fn key_of(event: &Event<u64>) -> &str {
    event.key.split_once('/').expect("an event names its kind and key").1
}

/// It has all keys, also those without events.
fn by_key(events: &[Event<u64>]) -> BTreeMap<String, Vec<u64>> {
    let mut ids: BTreeMap<_, _> = (0..KEYS).map(|key| (key.to_string(), Vec::new())).collect();
    for event in events {
        ids.get_mut(key_of(event)).expect("only these keys emit").push(event.value);
    }
    ids
}

pub(crate) const INDEX: &str = "labels";
pub(crate) const GAP: &str = "a follower is told of a gap";
pub(crate) const ABSENT: &str = "a call finds its key absent";
pub(crate) const EXISTS: &str = "a constructor finds its key";
pub(crate) const SET_ASIDE: &str = "a message to an absent key is set aside";
pub(crate) const COUNTED: &str = "entries are counted in the storm";
const SCANS_ASCEND: &str = "a scan has the order of its keys";
/// More than any query has.
const ROWS_MAX: usize = 1_000;
/// The other keys are also deleted, which restarts the numbers of their logs.
const FOLLOWED_KEYS: u64 = 3;
/// The last turns come within a second after the world has settled, and it is then observed for four more.
const QUIET: Duration = Duration::from_secs(2);
