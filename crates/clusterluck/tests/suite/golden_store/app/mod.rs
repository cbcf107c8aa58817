//! An app's store opens whole from its folder, its backup and its archive.
//!
//! It has split twice, and has a queue, schedules, strict runs with nested scopes, and a resumed run.
//! [`writer`] wrote `golden/0.1.4/app` to `golden/0.1.6/app`, built against the commits d9d7be69, e793f694 and 6b04c2fe.
//! The last has also written `golden/0.1.6/restored`, and `golden/0.1.6/moving` from the folder of 0.1.5. Those are the folders of
//! version 5 that have rows in `state.redb`.

mod program;
mod writer;

use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use clusterluck::app::prelude::*;
use clusterluck::durable::MemoryObjects;
use clusterluck::sim::{self, Nodes, SECOND, Simulation, World};
use tokio::time::sleep;

use self::program::*;
use super::files::{self, golden};

#[test]
fn a_folder_of_0_1_4_opens_whole() {
    check(golden("0.1.4/app"), Source::Folder);
}

#[test]
fn a_backup_of_0_1_4_restores_whole() {
    check(golden("0.1.4/app"), Source::Backup);
}

#[tier::slow]
#[test]
fn an_archive_of_0_1_4_restores_to_times_before_and_after_its_splits() {
    check(golden("0.1.4/app"), Source::Archive);
    check(golden("0.1.4/app"), Source::ArchiveBeforeSplits);
}

#[tier::slow]
#[test]
fn a_folder_a_backup_and_an_archive_of_0_1_5_open_whole() {
    for source in [Source::Folder, Source::Backup, Source::Archive, Source::ArchiveBeforeSplits] {
        check(golden("0.1.5/app"), source);
    }
}

#[test]
fn a_folder_a_backup_and_an_archive_of_0_1_6_open_whole() {
    for source in [Source::Folder, Source::Backup, Source::Archive, Source::ArchiveBeforeSplits] {
        check(golden("0.1.6/app"), source);
    }
}

#[test]
fn a_folder_that_0_1_6_has_restored_opens_whole() {
    check(golden("0.1.6/restored"), Source::RestoredFolder);
}

#[test]
fn a_folder_that_0_1_6_was_moving_to_sorted_files_opens_whole() {
    check(golden("0.1.6/moving"), Source::MovingFolder);
}

#[tier::slow]
#[test]
fn the_files_of_this_build_open_whole() {
    let temporary = tempfile::tempdir().unwrap();
    let folder = files::new_folder(&temporary).join("app");
    files::write(&folder, writer::write);
    for source in [Source::Folder, Source::Backup, Source::Archive, Source::ArchiveBeforeSplits] {
        check(folder.clone(), source);
    }
    let restored = folder.with_file_name("restored");
    files::write(&restored, move |world| writer::restore(world, folder.clone()));
    check(restored, Source::RestoredFolder);
}

/// Version 3 has no record of its archive, so only the archive's own files tie the two together.
#[test]
fn a_folder_of_0_1_4_records_only_an_archive_that_it_has_used() {
    for is_own in [false, true] {
        in_a_world(move |world| async move {
            let golden = golden("0.1.4/app");
            let objects = if is_own { files::archive(&golden)? } else { MemoryObjects::default() };
            let _nodes = start_archiving(&world, golden, &objects).await?;
            world.run_for(20 * SECOND).await;
            let markers = names(&objects).iter().filter(|name| name.starts_with("archive-")).count();
            assert_eq!((markers, names(&objects).is_empty()), (is_own.into(), !is_own));
            Ok(())
        });
    }
}

/// Version 4 does not count the leaders of a shard.
#[test]
fn a_copy_from_before_the_upgrade_leaves_the_later_history_alone() {
    in_a_world(|world| async move {
        let objects = files::archive(&golden("0.1.5/app"))?;
        let nodes = start_archiving(&world, golden("0.1.5/app"), &objects).await?;
        world.run_for(20 * SECOND).await;
        world.lose_disk("n1");
        let before = names(&objects);
        world.restart("n1");
        world.run_for(60 * SECOND).await;
        let problems = nodes.on("n1", async |node| node.store().status().unwrap().problems).await?;
        assert!(format!("{problems:?}").contains("put back from a copy"), "{problems:?}");
        assert_eq!(names(&objects), before);
        Ok(())
    });
}

/// A node with an empty disk gets the golden folder.
async fn start_archiving(
    world: &World,
    golden: PathBuf,
    objects: &MemoryObjects,
) -> sim::Result<Nodes<Node>> {
    let objects = objects.clone();
    let service = move |builder| {
        let (golden, app) = (golden.clone(), app(Arc::default()).archive(objects.archive()));
        async move {
            if !files::has_store() {
                files::install_folder(&golden)?;
            }
            Ok(app.start(builder).await?)
        }
    };
    world.start(1, service).await
}

fn in_a_world<F: Future<Output = sim::Result> + 'static>(test: impl Fn(World) -> F + Send + Sync + 'static) {
    Simulation::new(test).self_check(0).run(0..1);
}

fn names(objects: &MemoryObjects) -> Vec<String> {
    objects.with(|objects| objects.keys().cloned().collect())
}

#[derive(Clone, Copy, PartialEq)]
enum Source {
    Folder,
    /// No node has opened it since the restore of a backup.
    RestoredFolder,
    /// Its guests have visited a third time.
    MovingFolder,
    Backup,
    Archive,
    ArchiveBeforeSplits,
}

fn check(golden: PathBuf, source: Source) {
    Simulation::new(move |world| open_and_finish(world, golden.clone(), source)).self_check(0).run(0..1);
}

async fn open_and_finish(world: World, golden: PathBuf, source: Source) -> sim::Result {
    let earlier_requests = fs::read_to_string(golden.join("requests.txt"))?;
    let agency = Arc::<Agency>::default();
    let shared = Arc::clone(&agency);
    let service = move |builder| {
        let golden = golden.clone();
        let app = app(Arc::clone(&shared));
        async move {
            if !files::has_store() {
                install(&golden, source).await?;
            }
            Ok(app.start(builder).await?)
        }
    };
    if [Source::RestoredFolder, Source::MovingFolder].contains(&source) {
        world.must_reach(ROWS_HAVE_MOVED);
    }
    let nodes = world.start(1, service).await?;
    // What a migration has written must survive a power loss.
    world.run_for(90 * SECOND).await;
    world.crash("n1");
    world.restart("n1");
    world.run_for(20 * SECOND).await;
    let checks = nodes.on("n1", move |node| async move {
        if source == Source::ArchiveBeforeSplits {
            return check_guests(&node, 0).await;
        }
        if ![Source::Backup, Source::RestoredFolder].contains(&source) {
            assert_eq!(node.store().status().unwrap().shards.len(), 3);
        }
        check_guests(&node, if source == Source::MovingFolder { 2 } else { 1 }).await?;
        finish_runs(&node).await?;
        check_requests(&agency, &earlier_requests);
        Ok(())
    });
    checks.await?
}

async fn install(golden: &Path, source: Source) -> sim::Result {
    let time = match source {
        Source::Folder | Source::RestoredFolder | Source::MovingFolder => {
            return files::install_folder(golden);
        }
        Source::Backup => return files::restore_backup(golden, 1),
        Source::Archive => None,
        Source::ArchiveBeforeSplits => {
            let time_ms = fs::read_to_string(golden.join("before-splits.txt"))?.parse()?;
            Some(SystemTime::UNIX_EPOCH + Duration::from_millis(time_ms))
        }
    };
    files::restore_archive(golden, time).await
}

async fn check_guests(node: &Node, last_visit: u8) -> sim::Result {
    let servers = node.get(GUESTS);
    for (number, (key, first)) in guests(0).enumerate() {
        let address = |visit| guests(visit).nth(number).unwrap().1;
        // The receipt answers, so this changes nothing.
        assert_eq!(servers.key(key.clone()).visit(first).idempotency_key(first.to_string()).await?, 0);
        assert_eq!(servers.key(key.clone()).last().await?, Some(address(last_visit)));
        let visits = servers.rows::<u64, IpAddr>(key, "visits").take(9).await?;
        assert_eq!(visits, Vec::from_iter((0..=last_visit).map(|visit| (visit.into(), address(visit)))));
    }
    Ok(())
}

async fn finish_runs(node: &Node) -> sim::Result {
    let trips = node.get(TRIPS);
    for (key, _, status) in RUNS {
        assert_eq!(trips.key(key).describe().await?.status, status, "{key}");
    }
    let queue = node.get(AIRLINE).describe().await?;
    assert_eq!((queue.is_paused, queue.waiting, queue.limits), (true, 2, Limits::new().concurrency(1)));

    node.get(AIRLINE).resume().await?;
    trips.key("refunded").resume().await?;
    for (nights, (key, ..)) in (1..).zip(RUNS) {
        trips.key(key).send(GO, &nights).await?;
        assert_eq!(trips.key(key).result().await?, nights, "{key}");
    }
    World::current().unwrap().set_clock_ahead("n1", 86_400 * SECOND);
    sleep(60 * SECOND).await;
    Ok(())
}

/// No finished step is repeated, the paused schedule starts nothing, and the queue has kept its order.
fn check_requests(agency: &Agency, earlier: &str) {
    let steps = [
        "guarded: confirm",
        "nightly: audit",
        "queued: fly",
        "refunded: charge ticket",
        "scopes: confirm",
        "urgent: fly",
    ];
    assert_eq!(agency.steps(), steps);
    let requests = agency.requests();
    let flights = requests.iter().filter(|[_, step, _]| step == "fly");
    assert!(flights.map(|[run, ..]| run).eq(["urgent", "queued"]));
    for [run, step, key] in &requests {
        let is_used = earlier.lines().any(|line| line.rsplit('\t').next() == Some(key));
        assert!(!is_used, "`{step}` of `{run}` has an idempotency key that was used before");
    }
}

const ROWS_HAVE_MOVED: &str = "rows have moved from state.redb to a sorted file";
