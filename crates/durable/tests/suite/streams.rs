//! Streams: their consumers, their limits, and readers from outside.

use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex};

use durable::names::EventStream;
use durable::{Batch, ConsumerInfo, Error, Event, Events, Store, Stream, WhenFull};
use sim::SECOND;

use super::builds::{Build, Site, on_build, through_a_backup};
use super::shelf::Step::{self, Fail};
use super::shelf::{KIND, kind};

const STREAM: &str = "changes";
const WORKS: u8 = 0;
const FAILS: u8 = 1;
const PANICS: u8 = 2;
const HANGS: u8 = 3;

/// A consumer's outside service, which survives the nodes.
#[derive(Clone, Default)]
struct Export {
    batches: Arc<Mutex<Vec<Batch<u32>>>>,
    mood: Arc<AtomicU8>,
}

impl Export {
    fn build(&self, configure: fn(Stream<u32>) -> Stream<u32>) -> Build {
        let export = self.clone();
        Arc::new(move |store| {
            let export = export.clone();
            EventStream::named(STREAM).declare(
                &store.member,
                configure(Stream::new()).consumer("export", move |batch| export.clone().take(batch)),
            )?;
            store.serve(KIND, kind())?;
            Ok(())
        })
    }

    async fn take(self, batch: Batch<u32>) -> Result<(), &'static str> {
        match self.mood.load(Ordering::Relaxed) {
            FAILS => return Err("the warehouse is down"),
            // Past the panic hook, which would fail the simulation.
            PANICS => std::panic::resume_unwind(Box::new("on purpose")),
            HANGS => std::future::pending().await,
            _ => self.batches.lock().unwrap().push(batch),
        }
        Ok(())
    }

    fn set(&self, mood: u8) {
        self.mood.store(mood, Ordering::Relaxed);
    }

    fn events(&self) -> Vec<Event<u32>> {
        self.batches.lock().unwrap().iter().flat_map(|batch| batch.events.clone()).collect()
    }

    fn values(&self) -> Vec<u32> {
        self.events().iter().map(|event| event.value).collect()
    }
}

fn on_export<F>(configure: fn(Stream<u32>) -> Stream<u32>, test: fn(Site, Export) -> F)
where
    F: Future<Output = sim::Result> + Send + 'static,
{
    let export = Export::default();
    on_build(1, export.build(configure), move |site| test(site, export.clone()));
}

fn without_consumer() -> Build {
    Arc::new(|store| {
        EventStream::named(STREAM).declare(&store.member, Stream::<u32>::new())?;
        store.serve(KIND, kind())?;
        Ok(())
    })
}

fn emit(value: u32) -> Step {
    Step::Emit(STREAM.to_owned(), value)
}

async fn consumers(site: &Site) -> Vec<ConsumerInfo> {
    site.with(async |store| store.catalog().await).await.unwrap().streams.remove(0).consumers
}

#[test]
fn a_consumer_gets_committed_events_in_order_through_failures_panics_hangs_and_restarts() {
    on_export(
        |stream| stream.timeout(5 * SECOND),
        |site, export| async move {
            site.call("a", [emit(0), emit(1)]).await?;
            let status = site.with(async |store| store.status()).await.unwrap();
            assert_eq!((status.counts.active_keys, status.streams.len()), (1, 1));
            site.call("a", [emit(99), Fail]).await.unwrap_err();
            assert!(matches!(
                site.call("a", [Step::Emit("chnages".into(), 99)]).await,
                Err(Error::RolledBack { .. })
            ));
            for (value, (mood, reason)) in
                (2..).zip([(FAILS, "warehouse"), (PANICS, "panicked"), (HANGS, "time limit")])
            {
                export.set(mood);
                site.call("a", [emit(value)]).await?;
                site.world.run_for(31 * SECOND).await;
                let problems = site.problems().await;
                assert!(problems.contains("export") && problems.contains(reason), "{problems}");
            }
            assert_eq!(consumers(&site).await[0].lag, 3);
            export.set(WORKS);
            site.restart().await;
            site.world.run_for(SECOND).await;
            assert_eq!((export.values(), consumers(&site).await[0].lag), (vec![0, 1, 2, 3, 4], 0));
            assert!(export.events().iter().all(|event| event.key == "shelves/a"));
            assert!(!site.problems().await.contains("export"));
            Ok(())
        },
    );
}

#[test]
fn a_full_stream_refuses_only_the_turns_that_emit_until_its_consumer_catches_up() {
    on_export(
        |stream| stream.limit(500),
        |site, export| async move {
            export.set(FAILS);
            let mut count = 0;
            while site
                .call("a", [emit(count)])
                .await
                .inspect_err(|error| assert_eq!(*error, Error::Overloaded))
                .is_ok()
            {
                count += 1;
            }
            assert!((5..15).contains(&count) && site.problems().await.contains(STREAM));
            site.call("a", [Step::Push(1)]).await?;
            export.set(WORKS);
            site.world.run_for(11 * SECOND).await;
            for value in count..50 {
                site.call("a", [emit(value)]).await?;
            }
            site.world.run_for(SECOND).await;
            assert_eq!(export.values(), Vec::from_iter(0..50));
            assert!(site.with(async |store| store.catalog().await).await?.streams[0].bytes <= 500);
            assert!(site.backup().await.1.events <= u64::from(count));
            Ok(())
        },
    );
}

#[test]
fn a_stream_that_drops_its_oldest_events_tells_consumers_and_readers() {
    on_export(
        |stream| stream.limit(500).when_full(WhenFull::DropOldest),
        |site, export| async move {
            export.set(FAILS);
            let cursor = site.with(async |store| read(&store, None).await.1).await;
            site.call("a", Vec::from_iter((0..50).map(emit))).await?;
            site.world.run_for(SECOND).await;
            export.set(WORKS);
            site.world.run_for(11 * SECOND).await;
            let missed: u64 = export.batches.lock().unwrap().iter().map(|batch| batch.missed).sum();
            assert!(missed > 30 && consumers(&site).await[0].missed == missed);
            assert_eq!(export.values(), Vec::from_iter(u32::try_from(missed)?..50));
            site.with(async move |store| {
                let mut events = store.events::<u32>(STREAM).after(&cursor);
                assert_eq!(events.next().await, Err(Error::Gap { first: missed }));
                assert_eq!(u64::from(events.next().await?.value), missed);
                Ok(())
            })
            .await
        },
    );
}

/// The stored values after a cursor, sorted, and the next cursor.
async fn read(store: &Store, cursor: Option<&str>) -> (Vec<u32>, String) {
    let events = store.events::<u32>(STREAM);
    let (mut events, mut values) = (cursor.into_iter().fold(events, Events::after), Vec::new());
    while let Some(event) = events.next_stored().await.unwrap() {
        values.push(event.value);
    }
    values.sort_unstable();
    (values, events.cursor().unwrap())
}

#[test]
fn a_reader_resumes_at_its_cursor_and_waits_for_further_events() {
    on_build(1, without_consumer(), |site| async move {
        for value in 0..6 {
            site.call(&format!("k{value}"), [emit(value)]).await?;
        }
        let (values, cursor) = site.with(async |store| read(&store, None).await).await;
        assert_eq!(values, [0, 1, 2, 3, 4, 5]);
        site.restart().await;
        let next = site.with(async move |store| store.events::<u32>(STREAM).after(&cursor).next().await);
        let later = async {
            site.world.run_for(40 * SECOND).await;
            site.call("k0", [emit(6)]).await
        };
        assert_eq!(tokio::join!(biased; next, later).0?.value, 6);
        let misspelt = site.with(async |store| store.events::<u32>("chnages").next().await).await;
        assert!(matches!(misspelt, Err(Error::Invalid { .. })), "{misspelt:?}");
        Ok(())
    });
}

#[test]
fn a_consumer_keeps_its_position_through_a_rollback_until_it_is_removed() {
    on_export(
        |stream| stream,
        |site, export| async move {
            let remove =
                async || site.with(async |store| store.remove_consumer(STREAM, "export").await).await;
            site.call("a", [emit(0)]).await?;
            assert!(matches!(remove().await, Err(Error::Invalid { .. })));
            for value in [1, 2] {
                site.world.run_for(SECOND).await;
                site.switch_to(without_consumer()).await;
                site.call("a", [emit(value)]).await?;
                if value == 1 {
                    site.switch_to(export.build(|stream| stream)).await;
                }
            }
            site.world.run_for(31 * SECOND).await;
            assert_eq!(export.values(), [0, 1]);
            assert!(site.problems().await.contains("this build does not have it"));
            assert_eq!((remove().await?, remove().await?, consumers(&site).await), (true, false, Vec::new()));
            Ok(())
        },
    );
}

#[test]
fn a_restored_consumer_gets_what_it_had_not_had_and_an_old_cursor_is_refused() {
    let (export, cursor) = (Export::default(), Arc::<Mutex<String>>::default());
    let builds = (export.build(|stream| stream), export.build(|stream| stream));
    let (before, taken) = (export.clone(), Arc::clone(&cursor));
    let fill = move |site: Arc<Site>| {
        let (export, taken) = (before.clone(), Arc::clone(&taken));
        async move {
            for value in 0..8 {
                site.call(&format!("k{}", value % 4), [emit(value)]).await?;
                site.world.run_for(SECOND).await;
                export.set(if value < 3 { WORKS } else { FAILS });
            }
            let (_, cursor) = site.with(async |store| read(&store, None).await).await;
            *taken.lock().unwrap() = cursor;
            Ok(())
        }
    };
    through_a_backup(builds, 1, fill, move |site| {
        let (export, cursor) = (export.clone(), cursor.lock().unwrap().clone());
        async move {
            export.set(WORKS);
            site.world.run_for(11 * SECOND).await;
            let mut values = export.values();
            values.sort_unstable();
            assert_eq!(values, Vec::from_iter(0..8));
            let refusal =
                site.with(async move |store| store.events::<u32>(STREAM).after(&cursor).next().await).await;
            assert!(matches!(refusal, Err(Error::Invalid { .. })), "{refusal:?}");
            Ok(())
        }
    });
}

#[test]
fn two_restores_of_one_backup_give_their_events_different_ids() {
    super::one_seed::in_a_world(|world| async move {
        let (export, restored) = (Export::default(), Arc::new(Mutex::new(None)));
        let program = (export.build(|stream| stream), super::builds::shards(1));
        let site = Site::restoring(&world, 1, program, Arc::clone(&restored)).await?;
        let backup = Arc::new(site.backup().await.0);
        for value in 0..3 {
            site.call("ada", [emit(value)]).await?;
            world.run_for(SECOND).await;
            *restored.lock().unwrap() = Some(Arc::clone(&backup));
            world.crash("n1");
            world.lose_disk("n1");
            site.restart().await;
        }
        let ids = std::collections::BTreeSet::from_iter(export.events().into_iter().map(|event| event.id));
        assert_eq!((export.values(), ids.len()), (vec![0, 1, 2], 3), "{ids:?}");
        Ok(())
    });
}

#[test]
fn the_event_that_a_consumer_rejects_is_named_and_can_be_skipped() {
    let taken = Arc::<Mutex<Vec<u32>>>::default();
    let export = Arc::clone(&taken);
    let build: Build = Arc::new(move |store| {
        let export = Arc::clone(&export);
        let consume = move |batch: Batch<u32>| {
            let values = Vec::from_iter(batch.events.iter().map(|event| event.value));
            let is_good = !values.contains(&37);
            export.lock().unwrap().extend(values.iter().filter(|_| is_good));
            std::future::ready(if is_good { Ok(()) } else { Err("malformed") })
        };
        EventStream::named(STREAM).declare(&store.member, Stream::new().consumer("export", consume))?;
        Ok(store.serve(KIND, kind()).map(drop)?)
    });
    on_build(1, build, move |site| {
        let taken = Arc::clone(&taken);
        async move {
            site.call("a", Vec::from_iter((0..100).map(emit))).await?;
            site.world.run_for(60 * SECOND).await;
            assert_eq!(*taken.lock().unwrap(), Vec::from_iter(0..37));
            let problems = site.problems().await;
            let id =
                problems.split_once("the event ").unwrap().1.split_once(": malformed").unwrap().0.to_owned();
            let skip = async |id: String| {
                site.with(async move |store| store.skip_event(STREAM, "export", &id).await).await
            };
            assert!(matches!(skip("37".to_owned()).await, Err(Error::Invalid { .. })));
            assert!(!skip(format!("{id}0")).await? && skip(id.clone()).await? && !skip(id).await?);
            site.world.run_for(15 * SECOND).await;
            assert_eq!(*taken.lock().unwrap(), Vec::from_iter((0..100).filter(|value| *value != 37)));
            assert_eq!((consumers(&site).await[0].missed, site.problems().await), (1, String::new()));
            Ok(())
        }
    });
}
