//! What large turns, hot keys and many consumers cost.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use durable::macros::Wire;
use durable::names::{EventStream, Field, Register, Server};
use durable::{ChangeBatch, DurableCx, Error, Feed, Kind, Log, Map, RowChange, Store, Stream, field};
use genserver::Cx;
use serde::{Deserialize, Serialize};
use sim::SECOND;

use super::builds::{Build, Site, on_build, shards};
use super::one_seed::in_a_world;

const ITEMS: Server<Item> = Server::named("items");
const ROWS: Field<Map<u64, String>> = field!(ITEMS, rows);
const EVENTS: EventStream<String> = EventStream::named("events");
const NAMES: Register<String> = Register::named("names");

#[derive(Default, Serialize, Deserialize, Wire)]
struct Item {
    text: String,
    rows: Map<u64, String>,
    log: Log<String>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum Flood {
    Map,
    NewMap,
    Log,
    Events,
    Reminders,
    Registers,
    OneReminder,
    TrimmedLog,
    ReplacedMap,
}

#[durable::macros::server]
impl Item {
    async fn write(&mut self, text: String) {
        self.text = text;
    }

    #[cast]
    fn remember(&mut self, text: String) {
        self.text = text;
    }

    async fn set(&mut self, rows: Vec<u64>, value: Option<String>) {
        for row in rows {
            match &value {
                Some(value) => self.rows.insert(row, value.clone()).await,
                None => self.rows.remove(&row).await,
            };
        }
    }

    async fn report(&mut self, state_bytes: usize, event_bytes: usize, cx: &mut Cx<Self>) {
        self.text = "x".repeat(state_bytes);
        cx.emit("events", &"e".repeat(event_bytes));
    }

    /// Writes 20 MB.
    async fn flood(&mut self, how: Flood, cx: &mut Cx<Self>) {
        let mut new = Map::default();
        for row in 0..200_u64 {
            let value = "x".repeat(100_000);
            match how {
                Flood::Map => drop(self.rows.insert(row, value).await),
                Flood::NewMap => drop(new.insert(row, value).await),
                Flood::Log => drop(self.log.push(value)),
                Flood::Events => cx.emit("events", &value),
                Flood::Reminders => cx.remind(&row.to_string(), 600 * SECOND, ItemRemember { text: value }),
                Flood::OneReminder => cx.remind("one", 600 * SECOND, ItemRemember { text: value }),
                Flood::Registers => NAMES.set(cx, &row.to_string(), &value),
                Flood::TrimmedLog => {
                    self.log.push(value);
                    self.log.keep_last(2);
                }
                Flood::ReplacedMap => {
                    self.rows = Map::default();
                    self.rows.insert(row, value).await;
                }
            }
        }
        if !new.is_empty() {
            self.rows = new;
        }
    }
}

fn with_feeds() -> Build {
    Arc::new(|app| {
        EVENTS.declare(&app.member, Stream::new())?;
        NAMES.declare(&app.member);
        ITEMS.changes().declare(&app.member, Feed::new())?;
        ROWS.changes().declare(&app.member, Feed::new())?;
        let words = |item: &Item| Vec::from_iter((0..60).map(|n| format!("{n} {:.900}", item.text)));
        Ok(ITEMS.declare(&app.member, Kind::default().index("words", words))?)
    })
}

/// The rows that a reader at this cursor gets, with whether each is set, and its next cursor.
async fn changed_rows(store: &Store, cursor: Option<String>) -> (Vec<(u64, bool)>, Option<String>) {
    let mut reader = cursor.iter().fold(store.get(ROWS.changes()), |reader, cursor| reader.after(cursor));
    let mut rows = Vec::new();
    while let Some(batch) = reader.next_stored().await.unwrap() {
        rows.extend(batch.changes.into_iter().map(|change| match change.value {
            Some(RowChange::Set(row, _)) => (row, true),
            Some(RowChange::Removed(row)) => (row, false),
            other => panic!("{other:?}"),
        }));
    }
    (rows, reader.cursor())
}

#[test]
fn a_large_turn_adds_exactly_its_rows_to_a_feed() {
    on_build(1, with_feeds(), |site| async move {
        site.with(async |store| {
            let item = store.get(ITEMS).key("a");
            item.set(Vec::from_iter(0..400), Some("old".into())).await.unwrap();
            let (_, cursor) = changed_rows(&store, None).await;
            let rows = Vec::from_iter((0..400).step_by(50));
            item.set(rows.clone(), Some("x".repeat(120_000))).await.unwrap();
            let (changed, _) = changed_rows(&store, cursor).await;
            assert_eq!(changed, Vec::from_iter(rows.into_iter().map(|row| (row, true))));
        })
        .await;
        Ok(())
    });
}

#[tier::slow]
#[test]
fn the_changes_of_a_turn_may_exceed_a_message_between_nodes() {
    const LONG: Server<Item> =
        Server::named("a-kind-whose-long-name-is-repeated-in-each-of-its-changes-twice");
    let build: Build = Arc::new(|app| {
        field!(LONG, rows).changes().declare(&app.member, Feed::new())?;
        Ok(LONG.declare(&app.member, Kind::default())?)
    });
    on_build(3, build, |site| async move {
        site.with(async |store| {
            let mut reader = store.get(field!(LONG, rows).changes());
            while reader.next_stored().await.unwrap().is_some() {}
            for value in [Some(String::new()), None] {
                store.get(LONG).key("a").set(Vec::from_iter(0..11_000), value).await.unwrap();
                let mut count = 0;
                while let Some(batch) = reader.next_stored().await.unwrap() {
                    count += batch.changes.iter().filter(|change| change.value.is_some()).count();
                }
                assert_eq!(count, 11_000);
            }
        })
        .await;
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_crash_between_a_large_turn_and_its_changes_leaves_both_or_neither() {
    in_a_world(|world| async move {
        let delivered = Arc::<Mutex<BTreeSet<String>>>::default();
        let shared = Arc::clone(&delivered);
        let build: Build = Arc::new(move |app| {
            let delivered = Arc::clone(&shared);
            let feed = Feed::new().consumer("copy", move |batch: ChangeBatch<RowChange<u64, String>>| {
                delivered.lock().unwrap().extend(batch.changes.into_iter().map(|change| change.key));
                std::future::ready(Ok::<(), Infallible>(()))
            });
            ROWS.changes().declare(&app.member, feed)?;
            Ok(ITEMS.declare(&app.member, Kind::default())?)
        });
        let site = Site::start(&world, 1, (build, shards(2)), None).await?;
        site.world.set_limit("bytes of a turn with its changes", 600);
        site.world.set_limit("bytes of a batch", 64);
        let mut lost = 0;
        for steps in 1..16 {
            let key = format!("key {steps:02}");
            site.world.crash_after_disk_steps("n1", steps);
            let (name, value) = (key.clone(), Some(format!("secret {steps:02}").repeat(30)));
            let set = async move |app: Arc<super::builds::App>| {
                app.get(ITEMS).key(name).set(vec![1, 2, 3], value).await
            };
            let _any_outcome = site.on("n1", set).await;
            site.world.crash("n1");
            site.restart().await;
            let keys = site.with(async |store| store.get(ITEMS).keys("").take(99).await).await?;
            let counted = site.with(async |store| store.status().unwrap().shards).await;
            assert_eq!(counted.iter().map(|shard| shard.keys).sum::<u64>(), keys.len() as u64);
            assert_eq!(Vec::from_iter(delivered.lock().unwrap().clone()), keys);
            if !keys.contains(&key) {
                lost += 1;
                let secret = format!("secret {steps:02}").into_bytes();
                assert!(!site.backup().await.0.windows(secret.len()).any(|bytes| bytes == secret));
            }
        }
        assert!((3..15).contains(&lost), "{lost}");
        Ok(())
    });
}

#[test]
fn feeds_and_indexes_make_no_turn_too_large() {
    on_build(1, with_feeds(), |site| async move {
        site.with(async |store| {
            let item = |key| store.get(ITEMS).key(key);
            item("a").report(200_000, 840_000).await.unwrap();
            store.atomically((item("b").report(200_000, 840_000),)).await.unwrap().unwrap();
            let refused = item("c").report(200_000, 900_000).await;
            assert!(matches!(refused, Err(Error::TooLarge { .. })), "{refused:?}");
        })
        .await;
        Ok(())
    });
}

#[test]
fn a_turn_fails_as_soon_as_it_holds_too_much() {
    on_build(1, with_feeds(), |site| async move {
        site.with(async |store| {
            let item = store.get(ITEMS).key("a");
            for how in
                [Flood::Map, Flood::NewMap, Flood::Log, Flood::Events, Flood::Reminders, Flood::Registers]
            {
                let refused = item.flood(how).await;
                assert!(
                    matches!(refused, Err(Error::TooLarge { bytes: ..3_000_000, .. })),
                    "{how:?}: {refused:?}"
                );
            }
            for how in [Flood::TrimmedLog, Flood::ReplacedMap, Flood::OneReminder] {
                item.flood(how).await.unwrap();
            }
        })
        .await;
        Ok(())
    });
}

/// A slow mirror's keys, and whether it has had a `complete` and a gap.
#[derive(Clone, Default)]
struct Slow(Arc<Mutex<(BTreeSet<String>, bool, bool)>>);

impl Slow {
    async fn take(self, batch: ChangeBatch<Item>) -> Result<(), Infallible> {
        tokio::time::sleep(SECOND / 4 * u32::try_from(batch.changes.len()).unwrap()).await;
        let (keys, is_complete, has_gap) = &mut *self.0.lock().unwrap();
        keys.extend(batch.changes.into_iter().map(|change| change.key));
        *is_complete |= batch.complete.is_some();
        *has_gap |= batch.has_gap;
        Ok(())
    }
}

#[tier::slow]
#[test]
fn a_scan_ends_although_a_hot_key_outruns_its_consumer_and_its_reader() {
    for (limit, has_gaps) in [(1 << 20, false), (1_000, true)] {
        on_build(1, with_feeds(), move |site| async move {
            site.world.set_limit("events of a batch", 2);
            site.with(async |store| {
                for key in 0..40 {
                    store.get(ITEMS).key(format!("{key:02}")).write("cold".into()).await.unwrap();
                }
            })
            .await;
            let (consumer, reader) = (Slow::default(), Slow::default());
            let shared = consumer.clone();
            site.switch_to(Arc::new(move |app| {
                let mirror = shared.clone();
                let feed = Feed::new().limit(limit).mirror("slow", move |batch| mirror.clone().take(batch));
                ITEMS.changes().declare(&app.member, feed)?;
                Ok(ITEMS.declare(&app.member, Kind::default())?)
            }))
            .await;
            site.each(|app| async move {
                for count in 0..u64::MAX {
                    app.get(ITEMS).key("00").write(count.to_string()).await.unwrap();
                    tokio::time::sleep(SECOND / 10).await;
                }
            });
            let shared = reader.clone();
            site.each(move |app| {
                let mirror = shared.clone();
                async move {
                    let mut reader = app.get(ITEMS.changes());
                    loop {
                        mirror.clone().take(reader.next().await.unwrap()).await.unwrap();
                        let cursor = reader.cursor().unwrap();
                        reader = reader.after(&cursor);
                    }
                }
            });
            site.world.run_for(90 * SECOND).await;
            for (who, mirror) in [("consumer", consumer), ("reader", reader)] {
                let (keys, is_complete, has_gap) = &*mirror.0.lock().unwrap();
                assert_eq!((keys.len(), *is_complete, *has_gap), (40, true, has_gaps), "{who}, {limit}");
            }
            Ok(())
        });
    }
}

fn with_consumers(count: u64) -> Stream<String> {
    (0..count).fold(Stream::new(), |stream, at| {
        // They finish one after the other, so their positions share no commit by chance.
        stream.consumer(&format!("{at:04}"), move |_| async move {
            tokio::time::sleep(Duration::from_millis(2 * at)).await;
            Ok::<(), Infallible>(())
        })
    })
}

#[tier::slow]
#[test]
fn an_event_costs_no_more_than_linearly_with_its_consumers() {
    let costs = Arc::new(Mutex::new(Vec::new()));
    for count in [30, 300] {
        let costs = Arc::clone(&costs);
        in_a_world(move |world| {
            let costs = Arc::clone(&costs);
            let build: Build = Arc::new(move |app| {
                EVENTS.declare(&app.member, with_consumers(count))?;
                Ok(ITEMS.declare(&app.member, Kind::default())?)
            });
            async move {
                let site = Site::start(&world, 1, (build, shards(1)), None).await?;
                site.with(async |store| store.get(ITEMS).key("a").report(1, 1).await).await?;
                world.run_for(2 * SECOND).await;
                let bytes = site.with(async |store| store.status().unwrap().counts.log_bytes).await;
                costs.lock().unwrap().push(bytes);
                site.restart().await;
                let catalog = site.with(async |store| store.catalog().await).await?;
                assert!(catalog.streams[0].consumers.iter().all(|consumer| consumer.lag == 0));
                Ok(())
            }
        });
    }
    let costs = costs.lock().unwrap();
    assert!(costs[1] <= 12 * costs[0], "{costs:?}");
}

#[test]
fn a_stream_has_at_most_a_thousand_consumers() {
    assert_eq!(EVENTS.check(&with_consumers(1_000)), Ok(()));
    assert!(EVENTS.check(&with_consumers(1_001)).unwrap_err().to_string().contains("1000"));
}
