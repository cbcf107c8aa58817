//! What consumers, readers and followers learn when a store loses changes, or goes back to a copy of its files.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use durable::names::EventStream;
use durable::{Caller, Error, Feed, Member, Store, Stream};
use netkernel::{Config, Insecure, Kernel, Net};
use sim::{SECOND, World};

use super::builds::{App, Build, Site, on_build, shards};
use super::changes::{CHANGES, FEED, NOTES, NoteMethods, Warehouse, kind, read, write};
use super::node;
use super::one_seed::in_a_world;
use super::shelf::{self, KIND, Shelf, Step};

/// A store of one node, which gets a snapshot of its volume back when it has lost its disk.
struct Volume {
    site: Site,
    snapshot: Arc<Mutex<Vec<File>>>,
}

type File = (PathBuf, Vec<u8>);

impl Volume {
    async fn start(world: &World, build: Build) -> sim::Result<Self> {
        let snapshot = Arc::<Mutex<Vec<(PathBuf, Vec<u8>)>>>::default();
        let shared = Arc::clone(&snapshot);
        let boot = move |builder, (build, settings): (Build, _)| {
            let snapshot = Arc::clone(&shared);
            async move {
                if !storage::exists(Path::new(FOLDER)) {
                    for (path, bytes) in snapshot.lock().unwrap().iter() {
                        storage::create_dir_all(Path::new(FOLDER))?;
                        storage::replace(path, bytes)?;
                    }
                }
                let (member, store) = node::open(builder, settings).await?;
                let app = App { member, store };
                build(&app)?;
                Ok(app)
            }
        };
        let site = Site::with_setup(world, 1, (build, shards(2)), boot).await?;
        world.run_for(2 * SECOND).await;
        Ok(Self { site, snapshot })
    }

    async fn take_snapshot(&self) {
        let files = self.site.on("n1", async |app| {
            app.member.shutdown(SECOND).await;
            let paths = storage::list(Path::new(FOLDER))
                .unwrap()
                .into_iter()
                .map(|name| Path::new(FOLDER).join(name));
            Vec::from_iter(paths.map(|path| (path.clone(), storage::read(&path).unwrap())))
        });
        *self.snapshot.lock().unwrap() = files.await.unwrap();
        self.site.restart().await;
    }

    async fn put_back(&self) {
        self.site.world.lose_disk("n1");
        self.site.restart().await;
    }
}

const FOLDER: &str = "/data/durable";

#[test]
fn a_snapshot_that_is_put_back_gives_a_reader_a_gap_and_a_rescan_repairs_a_mirror() {
    in_a_world(|world| async move {
        let (consumer, reader) = (Warehouse::default(), Warehouse::default());
        let volume = Volume::start(&world, consumer.build(|feed| feed)).await?;
        let site = &volume.site;
        write(site, "a=1 b=1").await;
        volume.take_snapshot().await;
        write(site, "a=lost a=lost2 a=lost3 b c=lost").await;
        let cursor = read(site, &reader, None).await;
        volume.put_back().await;
        // The feed is as long again as the cursor says.
        write(site, "b=2 b=3 b=4 b=1 d=1 d=2 d=3 d e=1 e=2 e=3 e a=2 a=3 a=4 a=new c=1 c").await;
        read(site, &reader, cursor).await;
        assert_eq!((reader.mirror().as_str(), reader.take_gap()), ("a=new b=1", true));
        Ok(())
    });
    in_a_world(|world| async move {
        let consumer = Warehouse::default();
        let volume = Volume::start(&world, consumer.build(|feed| feed)).await?;
        let site = &volume.site;
        write(site, "a=1 b=1").await;
        volume.take_snapshot().await;
        for _ in 0..2 {
            write(site, "a=lost a=lost2 a=lost3 b c=lost").await;
            volume.put_back().await;
            write(site, "a=new").await;
            site.with(async |store| store.rescan(FEED, "warehouse").await).await?;
            world.run_for(SECOND).await;
            assert_eq!(consumer.mirror(), "a=new b=1");
        }
        Ok(())
    });
}

/// The cursors of the stream and of the log after all their entries, and the ids of the events.
async fn follow(
    store: Store,
    cursors: Option<[String; 2]>,
    count: usize,
) -> Result<([String; 2], Vec<String>), [bool; 2]> {
    let mut events = store.events::<u32>("events");
    let mut entries = store.kind::<Shelf>(KIND).follow::<u32>("a", "log", 0);
    if let Some([of_events, of_entries]) = &cursors {
        (events, entries) = (events.after(of_events), entries.after(of_entries));
    }
    let mut ids = Vec::new();
    for _ in 0..count {
        match (events.next().await, entries.next().await) {
            (Ok(event), Ok(_)) => ids.push(event.id),
            (event, entry) => {
                // Both go on with their oldest entry. The stream's other shard may report a gap too.
                let oldest = match events.next().await {
                    Err(Error::Gap { .. }) => events.next().await,
                    oldest => oldest,
                };
                assert_eq!((oldest.unwrap().value, entries.next().await.unwrap()), (0, (0, 0)));
                return Err([event.err(), entry.err()].map(|error| matches!(error, Some(Error::Gap { .. }))));
            }
        }
    }
    Ok(([events.cursor().unwrap(), entries.cursor().unwrap()], ids))
}

fn with_stream() -> Build {
    Arc::new(|app| {
        EventStream::<u32>::named("events").declare(&app.member, Stream::new())?;
        app.serve(KIND, shelf::kind())?;
        Ok(())
    })
}

fn append(values: std::ops::Range<u32>) -> Vec<Step> {
    values.flat_map(|value| [Step::Push(value), Step::Emit("events".into(), value)]).collect()
}

#[test]
fn a_cursor_of_a_lost_history_gets_a_gap_and_new_events_have_new_ids() {
    in_a_world(|world| async move {
        let volume = Volume::start(&world, with_stream()).await?;
        let site = &volume.site;
        site.call("a", append(0..1)).await?;
        let (early, _) = site.with(|store| follow(store, None, 1)).await.unwrap();
        volume.take_snapshot().await;
        site.call("a", append(1..3)).await?;
        let (late, lost_ids) = site.with(|store| follow(store, None, 3)).await.unwrap();
        volume.put_back().await;
        site.call("a", append(3..6)).await?;
        assert_eq!(site.with(|store| follow(store, Some(late), 1)).await, Err([true; 2]));
        let (_, ids) = site.with(|store| follow(store, Some(early), 3)).await.unwrap();
        assert_eq!(BTreeSet::from_iter(lost_ids.iter().chain(&ids)).len(), 6);
        Ok(())
    });
}

#[test]
fn a_cursor_from_before_a_forced_recovery_gets_a_gap() {
    on_build(3, with_stream(), |site| async move {
        site.call("a", append(0..1)).await?;
        site.world.run_for(SECOND).await;
        site.world.kill("n1");
        site.world.run_for(3 * SECOND).await;
        let lost = site.on("n2", async |app| {
            app.kind::<Shelf>(KIND).key("a").call(shelf::Steps(append(1..2))).await.unwrap();
            follow(app.store.clone(), None, 2).await.unwrap().0
        });
        let cursors = lost.await?;
        for node in ["n2", "n3"] {
            site.world.lose_disk(node);
        }
        for node in ["n1", "n2", "n3"] {
            site.world.restart(node);
        }
        site.world.run_for(10 * SECOND).await;
        site.with(async |store| store.recover_accepting_loss().await).await?;
        site.world.run_for(10 * SECOND).await;
        site.call("a", append(2..5)).await?;
        assert_eq!(site.with(|store| follow(store, Some(cursors), 1)).await, Err([true; 2]));
        Ok(())
    });
}

/// Its consumer has not declared that it handles `complete`.
fn with_plain_consumer(warehouse: &Warehouse) -> Build {
    let warehouse = warehouse.clone();
    Arc::new(move |app| {
        let warehouse = warehouse.clone();
        let feed = Feed::new()
            .limit(500)
            .consumer("warehouse", move |batch| std::future::ready(warehouse.take(batch)));
        CHANGES.declare(&app.member, feed)?;
        Ok(NOTES.declare(&app.member, kind())?)
    })
}

async fn is_stopped(site: &Site) -> bool {
    site.problems().await.contains("durable rescan notes/changes warehouse")
}

#[test]
fn a_consumer_that_is_no_mirror_stops_at_a_gap_until_it_is_rescanned_or_declared_as_one() {
    let warehouse = Warehouse::default();
    on_build(1, with_plain_consumer(&warehouse), move |site| {
        let warehouse = warehouse.clone();
        async move {
            for becomes_mirror in [false, true] {
                write(&site, "a=erased").await;
                warehouse.is_down.store(true, Ordering::Relaxed);
                write(&site, &format!("a {}", "a=1 a=2 ".repeat(10))).await;
                warehouse.is_down.store(false, Ordering::Relaxed);
                site.world.run_for(12 * SECOND).await;
                assert!(is_stopped(&site).await);
                site.restart().await;
                write(&site, "a=3").await;
                assert_eq!((warehouse.mirror().as_str(), is_stopped(&site).await), ("a=erased", true));
                assert!(site.with(async |store| store.catalog().await).await?.streams[0].bytes <= 500);
                if becomes_mirror {
                    site.switch_to(warehouse.build(|feed| feed)).await;
                } else {
                    site.with(async |store| store.rescan(FEED, "warehouse").await).await?;
                }
                site.world.run_for(2 * SECOND).await;
                assert_eq!((warehouse.mirror().as_str(), is_stopped(&site).await), ("a=3", false));
            }
            Ok(())
        }
    });
}

#[test]
fn a_consumer_that_is_no_mirror_stops_after_a_restore() {
    in_a_world(|world| async move {
        let (warehouse, restored) = (Warehouse::default(), Arc::default());
        let site =
            Site::restoring(&world, 1, (with_plain_consumer(&warehouse), shards(2)), Arc::clone(&restored))
                .await?;
        write(&site, "a=1").await;
        let backup = site.backup().await.0;
        write(&site, "b=lost").await;
        world.lose_disk("n1");
        *restored.lock().unwrap() = Some(Arc::new(backup));
        site.restart().await;
        write(&site, "a=2").await;
        assert_eq!((warehouse.mirror().as_str(), is_stopped(&site).await), ("a=1 b=lost", true));
        site.with(async |store| store.rescan(FEED, "warehouse").await).await?;
        world.run_for(SECOND).await;
        assert_eq!((warehouse.mirror().as_str(), is_stopped(&site).await), ("a=2", false));
        Ok(())
    });
}

/// Runs a real node, whose files have an identity. It writes `key=text`, and stops when the mirror has these keys.
async fn run_in(data_dir: &Path, warehouse: &Warehouse, (key, text): (&str, &str), expected: &str) {
    let config = Config::builder("n1".parse().unwrap(), Insecure).listen("127.0.0.1:0".parse().unwrap());
    let kernel = Kernel::bind(config.build().unwrap()).await.unwrap();
    let me = kernel.local();
    let member = Member::new(kernel, &[(me.id, me.address)], data_dir).unwrap();
    let shared = warehouse.clone();
    let feed = Feed::new().mirror("warehouse", move |batch| std::future::ready(shared.take(batch)));
    CHANGES.declare(&member, feed).unwrap();
    NOTES.declare(&member, kind()).unwrap();
    let store = member.open(shards(1)).await.unwrap();
    store.ready(testkit::PATIENCE).await.unwrap();
    Caller::get(&store, NOTES)
        .key(key)
        .write(text.to_owned())
        .timeout(testkit::PATIENCE)
        .await
        .unwrap()
        .unwrap();
    testkit::eventually(expected, async || warehouse.is_complete() && warehouse.mirror() == expected).await;
    let is_own = |name: &String| {
        let identity = storage::identity(&data_dir.join("durable").join(name));
        name.strip_prefix("identity.")
            .is_none_or(|marked| identity.is_some_and(|own| marked == format!("{own:x}")))
    };
    let is_marked = async || storage::list(&data_dir.join("durable")).unwrap().iter().all(is_own);
    testkit::eventually("the node has marked its folder", is_marked).await;
    member.shutdown(testkit::PATIENCE).await;
}

fn copy_store(from: &Path, to: &Path) {
    std::fs::create_dir_all(to.join("durable")).unwrap();
    for file in std::fs::read_dir(from.join("durable")).unwrap().map(Result::unwrap) {
        std::fs::copy(file.path(), to.join("durable").join(file.file_name())).unwrap();
    }
}

#[tier::slow]
#[tokio::test]
async fn a_cold_copy_that_is_put_back_begins_a_new_epoch_and_a_restart_does_not() {
    let (folder, warehouse) = (tempfile::tempdir().unwrap(), Warehouse::default());
    let [data, copy] = ["data", "copy"].map(|name| folder.path().join(name));
    run_in(&data, &warehouse, ("a", "1"), "a=1").await;
    copy_store(&data, &copy);
    run_in(&data, &warehouse, ("b", "lost"), "a=1 b=lost").await;
    assert!(!warehouse.take_gap());
    std::fs::remove_dir_all(&data).unwrap();
    copy_store(&copy, &data);
    run_in(&data, &warehouse, ("a", "2"), "a=2").await;
    assert!(warehouse.take_gap());
    run_in(&data, &warehouse, ("a", "3"), "a=3").await;
    assert!(!warehouse.take_gap());
}
