//! What a split keeps of keys, events and messages, and the rule that each needs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use durable::macros::Wire;
use durable::names::EventStream;
use durable::{DurableAddr, DurableCx, Kind, Rule, Store};
use futures_util::future::join_all;
use genserver::Cx;
use serde::{Deserialize, Serialize};
use sim::{SECOND, Simulation};
use tokio::time::{Instant, timeout};

use super::builds::{Build, Site, shards};
use super::one_seed::in_a_world;

#[derive(Default, Serialize, Deserialize, Wire)]
struct Diary(Vec<u32>);

#[durable::macros::server]
impl Diary {
    #[cast]
    async fn note(&mut self, number: u32, cx: &mut Cx<Self>) {
        self.0.push(number);
        cx.emit(NOTES, &number);
    }

    async fn pass_on(&mut self, to: DurableAddr<Diary>, number: u32, cx: &mut Cx<Self>) {
        cx.send(&to, DiaryNote { number });
    }

    async fn keep(&mut self, takes: Duration) {
        tokio::time::sleep(takes).await;
        self.0.push(0);
    }

    async fn publish(&mut self, bytes: usize, cx: &mut Cx<Self>) {
        cx.emit(BOOKS, &"x".repeat(bytes));
    }

    /// Fails until the diary has a first note.
    async fn export(&mut self, numbers: Vec<u32>) -> bool {
        let is_open = !self.0.is_empty();
        self.0.extend(numbers.into_iter().filter(|_| is_open));
        is_open
    }

    async fn read(&self) -> Vec<u32> {
        self.0.clone()
    }
}

const DIARIES: &str = "diaries";
const NOTES: &str = "notes";
const BOOKS: &str = "books";
const KEYS: u32 = 16;
const PAIRS: u32 = 250;
/// The diary that the consumer writes to.
const EXPORT: u32 = 999;

fn diary(store: &Store, number: u32) -> DurableAddr<Diary> {
    store.kind::<Diary>(DIARIES).key(number.to_string())
}

fn build() -> Build {
    Arc::new(|store| {
        let export = diary(store, EXPORT);
        let consume = move |batch: durable::Batch<u32>| {
            let events = batch.events.iter().filter(|event| !event.key.ends_with(&EXPORT.to_string()));
            let exported = export.export(events.map(|event| event.value).collect());
            async { if exported.await? { Ok(()) } else { Err(sim::Error::from("it is not open yet")) } }
        };
        EventStream::named(NOTES)
            .declare(&store.member, durable::Stream::<u32>::new().consumer("export", consume))?;
        EventStream::named(BOOKS).declare(&store.member, durable::Stream::<String>::new())?;
        store.serve(DIARIES, Kind::<Diary>::default())?;
        Ok(())
    })
}

/// Checks that a promise holds on three nodes with two shards, and is broken without the rule. Not every schedule breaks it.
fn needs<F: Future<Output = bool> + Send + 'static>(rule: Rule, holds: fn(Site) -> F) {
    let is_kept = |without: Option<Rule>, seed: u64| {
        let result = Arc::new(AtomicBool::new(false));
        let shared = Arc::clone(&result);
        let test = move |world| {
            let result = Arc::clone(&shared);
            async move {
                let site = Site::start(&world, 3, (build(), shards(2).without(without)), None).await?;
                result.store(holds(site).await, Ordering::SeqCst);
                Ok(())
            }
        };
        Simulation::new(test).self_check(0).run(seed..seed + 1);
        result.load(Ordering::SeqCst)
    };
    for seed in 0..20 {
        assert!(is_kept(None, seed), "seed {seed} breaks it with all rules");
        if !is_kept(Some(rule), seed) {
            return;
        }
    }
    panic!("no seed breaks it without {rule:?}");
}

/// Repeats the request, as an operator does.
async fn split(store: &Store, shard: u16) {
    while store.status().unwrap().shards[usize::from(shard)].depth == 1 {
        let _it_is_repeated = store.split(shard, 1).await;
        tokio::time::sleep(SECOND / 100).await;
    }
}

/// Each key gets its own number.
async fn fill(store: &Store) {
    for number in 0..KEYS {
        diary(store, number).note(number).await.unwrap();
        diary(store, number).read().await.unwrap();
    }
}

#[tier::slow]
#[test]
fn a_listing_has_each_key_once() {
    needs(Rule::HideForeignRows, |site| async move {
        let listed = site.with(async |store| {
            fill(&store).await;
            let lists = async {
                while store.kind::<Diary>(DIARIES).keys("").take(99).await.unwrap().len() == KEYS as usize {}
            };
            timeout(10 * SECOND, async { tokio::join!(split(&store, 0), lists) }).await.is_err()
        });
        listed.await
    });
}

#[test]
fn a_cursor_from_before_a_split_gets_each_later_event_once() {
    in_a_world(|world| async move {
        let site = Site::start(&world, 3, (build(), shards(2)), None).await?;
        let read = site.with(async |store| {
            fill(&store).await;
            let mut events = store.events::<u32>(NOTES);
            let mut numbers = vec![events.next().await.unwrap().value];
            split(&store, 0).await;
            let mut events = store.events::<u32>(NOTES).after(&events.cursor().unwrap());
            while let Ok(event) = timeout(2 * SECOND, events.next()).await {
                numbers.push(event.unwrap().value);
            }
            numbers.sort_unstable();
            numbers
        });
        assert_eq!(read.await, Vec::from_iter(0..KEYS));
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_stream_keeps_its_events_when_its_store_stops_growing_and_splits() {
    in_a_world(|world| async move {
        let site = Site::start(&world, 1, (build(), shards(1).growing()), None).await?;
        let kept = site.with(async |store| {
            // More than a store of sixteen shards keeps on one.
            for _ in 0..20 {
                diary(&store, 0).publish(900_000).await.unwrap();
            }
            store.set_growing(false).await.unwrap();
            store.split(0, 0).await.unwrap();
            tokio::time::sleep(10 * SECOND).await;
            assert_eq!(store.status().unwrap().shards.len(), 2);
            let (mut books, mut count) = (store.events::<String>(BOOKS), 0);
            while books.next_stored().await.unwrap().is_some() {
                count += 1;
            }
            count
        });
        assert_eq!(kept.await, 20);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn events_after_a_split_have_new_ids() {
    needs(Rule::InheritCounters, |site| async move {
        let ids = site.with(async |store| {
            fill(&store).await;
            split(&store, 0).await;
            fill(&store).await;
            let (mut events, mut last) = (store.events::<u32>(NOTES), BTreeMap::new());
            while let Some(event) = events.next_stored().await.unwrap() {
                // The upper half is random in each term, and would hide a number that is used again.
                let serial = event.id.rsplit_once('#').unwrap().1.parse::<u64>().unwrap() % (1 << 32);
                if last.insert(event.key, serial) >= Some(serial) {
                    return false;
                }
            }
            true
        });
        ids.await
    });
}

#[tier::slow]
#[test]
fn a_consumer_that_lags_at_a_split_gets_each_event_once() {
    needs(Rule::SkipForeignEvents, |site| async move {
        let consumed = site.with(async |store| {
            fill(&store).await;
            split(&store, 0).await;
            diary(&store, EXPORT).note(0).await.unwrap();
            tokio::time::sleep(30 * SECOND).await;
            diary(&store, EXPORT).read().await.unwrap()
        });
        consumed.await.len() == 1 + KEYS as usize
    });
}

#[test]
fn a_transaction_that_is_prepared_at_a_split_commits_whole() {
    needs(Rule::SplitWhenQuiet, |site| async move {
        let is_whole = site.with(async |store| {
            // The last key in their order decides, while the first is prepared. A child that had taken a prepared key
            // would not be told, and would ask only after some of these decisions are forgotten.
            let pair = |number| (diary(&store, 1_000 + number), diary(&store, 2_000 + number));
            let transact = async |number| {
                let calls = (pair(number).0.keep(Duration::ZERO), pair(number).1.keep(SECOND / 100 * number));
                store.atomically(calls).timeout(60 * SECOND).await.unwrap().unwrap();
            };
            tokio::join!(join_all((0..PAIRS).map(transact)), split(&store, 0));
            tokio::time::sleep(5 * SECOND).await;
            let firsts = (0..PAIRS).map(|number| pair(number).0.read().into_future());
            join_all(firsts).await.into_iter().all(|notes| notes.is_ok_and(|notes| notes == [0]))
        });
        is_whole.await
    });
}

/// Every key sends numbers to the next one while both shards split. Returns whether all arrive in order.
async fn messages_arrive_in_order(site: Site) -> bool {
    let arrived = site.with(async |store| {
        let send = async |from: u32| {
            for number in 0..SENT {
                let sent = diary(&store, from).pass_on(diary(&store, (from + 1) % KEYS), number);
                sent.timeout(30 * SECOND).await.unwrap();
            }
        };
        let senders = join_all((0..KEYS).map(send));
        tokio::join!(senders, split(&store, 0), split(&store, 1));
        tokio::time::sleep(5 * SECOND).await;
        let diaries = join_all((0..KEYS).map(|key| diary(&store, key).read().into_future()));
        diaries.await.into_iter().all(|notes| notes.unwrap().into_iter().eq(0..SENT))
    });
    arrived.await
}

const SENT: u32 = 150;

#[tier::slow]
#[test]
fn a_message_for_a_child_does_not_overtake_one_for_its_parent() {
    needs(Rule::OlderMessagesFirst, messages_arrive_in_order);
}

#[tier::slow]
#[test]
fn a_message_of_a_child_does_not_overtake_one_that_its_key_sent_before_the_split() {
    needs(Rule::SplitWhenQuiet, messages_arrive_in_order);
}

#[tier::slow]
#[test]
fn a_paused_shard_delivers_its_own_messages_while_many_reads_wait() {
    in_a_world(|world| async move {
        let site = Site::start(&world, 3, (build(), shards(1)), None).await?;
        let has_split = site.with(async |store| {
            let send = async |from: u32| {
                for number in 0..1_000_000 {
                    let sent = diary(&store, from).pass_on(diary(&store, from + 1), number);
                    sent.timeout(30 * SECOND).await.unwrap();
                }
            };
            let list = async |_| {
                while store.kind::<Diary>(DIARIES).keys("").take(1).await.is_ok() {
                    tokio::time::sleep(SECOND / 1_000).await;
                }
            };
            let load = async { tokio::join!(join_all((0..4).map(send)), join_all((0..24).map(list))) };
            let split = async {
                tokio::time::sleep(SECOND / 5).await;
                store.split(0, 0).await.unwrap();
                while store.status().unwrap().shards.len() < 2 {
                    tokio::time::sleep(SECOND / 100).await;
                }
            };
            tokio::select! {
                biased;
                ended = timeout(3 * SECOND, split) => ended.is_ok(),
                _ = load => unreachable!("the senders never end"),
            }
        });
        assert!(has_split.await, "the first pause has failed");
        Ok(())
    });
}

#[tier::slow]
#[test]
fn contended_transactions_let_shards_split_within_seconds() {
    let test = |world: sim::World| async move {
        let site = Site::start(&world, 3, (build(), shards(2)), None).await?;
        let takes = [Duration::ZERO, SECOND / 50][usize::from(world.seed() % 2 == 1)];
        let has_split = site.with(async move |store| {
            let transact = async |_client| {
                loop {
                    let random = || u32::try_from(netkernel::host::random() % 20).unwrap();
                    let keys = BTreeSet::from([random(), random(), random()]);
                    let calls = Vec::from_iter(keys.into_iter().map(|key| diary(&store, key).keep(takes)));
                    store.atomically(calls).timeout(30 * SECOND).await.unwrap().unwrap();
                }
            };
            let splits = async {
                tokio::time::sleep(SECOND).await;
                split(&store, 0).await;
                split(&store, 1).await;
            };
            tokio::select! {
                biased;
                ended = timeout(7 * SECOND, splits) => ended.is_ok(),
                _ = join_all((0..16).map(transact)) => unreachable!("the clients never end"),
            }
        });
        assert!(has_split.await);
        Ok(())
    };
    Simulation::new(test).self_check(0).run(0..4);
}

/// The first keys from a number on that one of two shards owns.
fn keys_of(shard: u16, from: u32) -> impl Iterator<Item = u32> {
    let store = shards::StoreInfo { id: 0, shards: 2, copies: 1 };
    (from..).filter(move |key| store.shard_of(&format!("{DIARIES}/{key}")) == shard)
}

/// Asks shard 0 to split, and checks for 25 s that it reports an obstacle and delays no call.
async fn assert_blocked_without_a_pause(store: &Store) {
    let other = diary(store, keys_of(0, 500).next().unwrap());
    store.split(0, 1).await.unwrap();
    for _ in 0..100 {
        let began = Instant::now();
        // An idle key takes one call even during a pause.
        other.read().await.unwrap();
        other.read().await.unwrap();
        assert!(began.elapsed() < SECOND / 4, "the shard has paused");
        tokio::time::sleep(SECOND / 4).await;
    }
    let obstacle = store.status().unwrap().shards[0].split.clone().unwrap().obstacle.unwrap();
    assert!(obstacle.contains("waits for other shards"), "{obstacle}");
}

#[tier::slow]
#[test]
fn a_split_that_waits_for_a_transaction_does_not_pause_its_shard() {
    in_a_world(|world| async move {
        let site = Site::start(&world, 3, (build(), shards(2)), None).await?;
        site.with(async |store| {
            let prepared = diary(&store, keys_of(0, 100).next().unwrap());
            let slow = diary(&store, keys_of(1, 200).next().unwrap());
            let transaction = store.atomically((prepared.keep(Duration::ZERO), slow.keep(29 * SECOND)));
            let blocked = async {
                tokio::time::sleep(SECOND).await;
                assert_blocked_without_a_pause(&store).await;
            };
            tokio::join!(transaction.timeout(60 * SECOND).into_future(), blocked).0.unwrap().unwrap();
            tokio::time::sleep(2 * SECOND).await;
            assert_eq!(store.status().unwrap().shards.len(), 3);
        })
        .await;
        Ok(())
    });
}

#[test]
fn a_split_that_waits_for_a_message_does_not_pause_its_shard() {
    in_a_world(|world| async move {
        let site = Site::start(&world, 2, (build(), shards(2).copies(1)), None).await?;
        world.run_for(5 * SECOND).await;
        world.kill("n2");
        site.with(async |store| {
            let [from, to] = [0, 1].map(|shard| diary(&store, keys_of(shard, 0).next().unwrap()));
            from.pass_on(to, 1).await.unwrap();
            assert_blocked_without_a_pause(&store).await;
        })
        .await;
        world.restart("n2");
        world.run_for(10 * SECOND).await;
        assert_eq!(site.with(async |store| store.status().unwrap().shards.len()).await, 3);
        Ok(())
    });
}
