//! Rot, damaged files and full disks.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clusterluck::Builder;
use clusterluck::durable::{Error, OpenError, Problem, ShardStatus, Status};
use clusterluck::sim::{self, Damage, Place, SECOND, Simulation, World};

use super::notebook::Step::Write;
use super::notebook::{App, Site, on_nodes};
use super::one_seed::in_a_world;
use crate::kinds::serve;

const FOLDER: &str = "/data/durable";
const STATE: &str = "/data/durable/state.redb";
const SECRET: &str = "the only line of ada";
const CAPACITY_BYTES: u64 = 32 << 20;
const VALUE_BYTES: usize = 250_000;

/// Stores a line, and waits for the checkpoint.
async fn store_secret(site: &Site) -> sim::Result {
    site.call("n1", "ada", [Write(SECRET.into())]).await?;
    site.world.run_for(6 * SECOND).await;
    Ok(())
}

/// The files of a node's store, with their bytes.
async fn files(site: &Site, node: &str) -> sim::Result<Vec<(PathBuf, Vec<u8>)>> {
    let read = |_| async {
        let paths =
            storage::list(Path::new(FOLDER)).unwrap().into_iter().map(|name| Path::new(FOLDER).join(name));
        paths.map(|path| (path.clone(), storage::read(&path).unwrap())).collect()
    };
    Ok(site.on(node, read).await?)
}

/// Where a node's files have the line.
async fn places_of_secret(site: &Site, node: &str) -> sim::Result<Vec<(PathBuf, usize)>> {
    let mut places = Vec::new();
    for (path, bytes) in files(site, node).await? {
        let windows = bytes.windows(SECRET.len()).enumerate();
        places.extend(
            windows.filter(|(_, window)| *window == SECRET.as_bytes()).map(|(at, _)| (path.clone(), at)),
        );
    }
    Ok(places)
}

/// Flips a bit of the line in a node's state.
async fn rot(site: &Site, node: &str) -> sim::Result {
    damage_secret(site, node, Damage::Bit).await
}

/// Flips a bit in the footer of the file with the line. A start reads only that.
async fn rot_footer(site: &Site, node: &str) -> sim::Result {
    for (path, bytes) in files(site, node).await? {
        if is_sorted(&path) && bytes.windows(SECRET.len()).any(|window| window == SECRET.as_bytes()) {
            assert!(site.world.damage_file(node, &path, Damage::Bit, Place::Offset(bytes.len() as u64 - 1)));
        }
    }
    Ok(())
}

fn is_sorted(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "sorted")
}

async fn damage_secret(site: &Site, node: &str, damage: Damage) -> sim::Result {
    let mut places = places_of_secret(site, node).await?;
    places.retain(|(path, _)| is_sorted(path));
    assert!(!places.is_empty(), "{node} has not stored the line");
    for (path, at) in places {
        assert!(site.world.damage_file(node, path.to_str().unwrap(), damage, Place::Offset(at as u64)));
    }
    Ok(())
}

async fn status(site: &Site, node: &str) -> Option<Status> {
    site.on(node, |app| async move { app.store.status() }).await.ok().flatten()
}

async fn until(site: &Site, node: &str, seconds: u32, holds: impl Fn(&Status) -> bool) {
    for _ in 0..2 * seconds {
        if status(site, node).await.is_some_and(|status| holds(&status)) {
            return;
        }
        site.world.run_for(SECOND / 2).await;
    }
    panic!("{node} after {seconds} s: {:?}", status(site, node).await);
}

fn is_whole(shard: &ShardStatus) -> bool {
    shard.is_serving
        && shard.replicas.len() == 3
        && shard.replicas.iter().all(|replica| replica.behind == Some(0))
}

fn is_rebuilt(status: &Status) -> bool {
    status.disk.rebuilds == 1 && status.problems.is_empty() && status.shards.iter().all(is_whole)
}

fn is_refused(status: &Status) -> bool {
    matches!(status.problems[..], [Problem::Damaged { obstacle: Some(_), .. }]) && status.disk.rebuilds == 0
}

fn is_full(status: &Status) -> bool {
    status.problems.iter().any(|problem| matches!(problem, Problem::DiskFull { .. }))
}

async fn set(site: &Site, number: usize) -> Result<(), Error> {
    let set = move |app: Arc<App>| async move {
        app.store.registers("files").set(&number.to_string(), "x".repeat(VALUE_BYTES)).await.map(drop)
    };
    site.on("n1", set).await.unwrap()
}

async fn remove(site: &Site, numbers: impl Iterator<Item = usize>) -> sim::Result {
    for number in numbers {
        let remove = move |app: Arc<App>| async move {
            app.store.registers::<String>("files").remove(&number.to_string()).await
        };
        site.on("n1", remove).await??;
    }
    Ok(())
}

async fn available_bytes(site: &Site, node: &str) -> u64 {
    site.on(node, |_| async { storage::free_space(Path::new("/data")).unwrap().available_bytes })
        .await
        .unwrap()
}

#[test]
fn the_scrub_finds_a_byte_that_rots_on_a_running_leader_and_the_node_is_rebuilt() {
    on_nodes(3, |site| async move {
        // A large value has a block of its own, which nothing else reads.
        let line = format!("{SECRET}{}", " ".repeat(8_000));
        let (leader, other) = site.leader("n1", "ada").await;
        site.call("n1", "ada", [Write(line.clone())]).await?;
        site.world.run_for(12 * SECOND).await;
        damage_secret(&site, &leader, Damage::Bit).await?;
        until(&site, &leader, 90, is_rebuilt).await;
        until(&site, &other, 10, |status| status.disk.scrub_passes > 0 && status.disk.rebuilds == 0).await;
        let names =
            site.on(&leader, |_| async { storage::list(Path::new("/data/durable")).unwrap() }).await?;
        assert!(names.contains(&"state.redb.damaged".to_owned()), "{names:?}");
        site.world.kill(&other);
        assert_eq!(site.lines(&leader, "ada").await, [line]);
        Ok(())
    });
}

#[test]
fn a_node_with_an_unreadable_sector_is_rebuilt() {
    on_nodes(3, |site| async move {
        store_secret(&site).await?;
        damage_secret(&site, "n2", Damage::Unreadable).await?;
        until(&site, "n2", 90, is_rebuilt).await;

        site.world.kill("n3");
        assert!(site.world.damage_file(
            "n3",
            "/data/durable/journal.wal",
            Damage::Unreadable,
            Place::LastWrite
        ));
        site.world.restart("n3");
        until(&site, "n3", 20, is_rebuilt).await;
        site.world.kill("n1");
        assert_eq!(site.lines("n2", "ada").await, [SECRET]);
        Ok(())
    });
}

#[test]
fn a_founder_that_starts_damaged_keeps_its_files_until_the_others_have_a_quorum() {
    on_nodes(3, |site| async move {
        store_secret(&site).await?;
        rot_footer(&site, "n1").await?;
        ["n1", "n2"].iter().for_each(|node| site.world.kill(node));
        site.world.restart("n1");
        site.world.run_for(8 * SECOND).await;
        until(&site, "n1", 1, is_refused).await;
        site.world.restart("n2");
        until(&site, "n1", 20, is_rebuilt).await;
        assert_eq!(site.lines("n1", "ada").await, [SECRET]);
        Ok(())
    });
}

#[test]
fn a_damaged_majority_keeps_its_files_until_an_operator_recovers_the_store() {
    on_nodes(3, |site| async move {
        store_secret(&site).await?;
        for node in ["n1", "n2"] {
            rot_footer(&site, node).await?;
        }
        ["n1", "n2"].iter().for_each(|node| site.world.kill(node));
        ["n1", "n2"].iter().for_each(|node| site.world.restart(node));
        until(&site, "n1", 10, is_refused).await;
        let before = files(&site, "n1").await?;
        site.world.run_for(10 * SECOND).await;
        until(&site, "n1", 1, is_refused).await;
        until(&site, "n2", 1, is_refused).await;
        assert!(files(&site, "n1").await? == before);
        let recovered =
            site.on("n3", |app| async move { app.store.recover_accepting_loss().await }).await??;
        assert!(recovered.len() == 4 && recovered.iter().all(|shard| shard.survivor == "n3".parse().ok()));
        for node in ["n1", "n2"] {
            until(&site, node, 20, is_rebuilt).await;
        }
        assert_eq!(site.lines("n1", "ada").await, [SECRET]);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn the_bytes_of_deleted_keys_leave_the_folders_of_an_idle_store_within_a_day() {
    let test = |world: World| async move {
        let service = |builder| App::start_with(builder, |all| all.shards(1), |kind| kind);
        let site = Site::of(&world, world.start(1, service).await?).await?;
        // The early renewal of the journal passes.
        world.run_for(700 * SECOND).await;
        // Much else stays in the line's file, so that only its age makes it merge.
        site.call("n1", "ada", [Write(SECRET.into())]).await?;
        for number in 0..4 {
            set(&site, number).await?;
        }
        world.run_for(60 * SECOND).await;
        assert_eq!(site.on("n1", |app| async move { app.notes.delete_prefix("ad").await }).await??, 1);
        world.run_for(600 * SECOND).await;
        assert!(places_of_secret(&site, "n1").await?.iter().any(|(path, _)| is_sorted(path)));
        // Simulating the idle hours would take minutes.
        world.pause("n1");
        world.run_for(12 * 3_600 * SECOND).await;
        world.resume("n1");
        world.run_for(60 * SECOND).await;
        assert_eq!(places_of_secret(&site, "n1").await?, []);
        Ok(())
    };
    Simulation::new(test).self_check(0).time_limit(86_400 * SECOND).run(0..1);
}

#[test]
fn the_only_replica_of_a_shard_is_never_given_up() {
    in_a_world(|world| async move {
        let service = |builder: Builder| async {
            let cluster = builder.start().await?;
            let store = cluster.open_store(Some("n1"), |store| store.shards(8).copies(1)).await?;
            let notes =
                serve(&cluster, super::notebook::KIND, |_: &str| super::notebook::Notebook::default())?;
            Ok(App { cluster, store, notes })
        };
        let site = Site::of(&world, world.start(2, service).await?).await?;
        store_secret(&site).await?;
        let (leader, _) = site.leader("n1", "ada").await;
        rot(&site, &leader).await?;
        world.kill(&leader);
        world.restart(&leader);
        world.run_for(8 * SECOND).await;
        until(&site, &leader, 1, is_refused).await;
        Ok(())
    });
}

#[test]
fn a_single_node_that_has_lost_its_state_founds_no_new_store() {
    in_a_world(|world| async move {
        let service = |builder: Builder| async {
            let cluster = builder.start().await?;
            let has_state = storage::remove(Path::new(STATE)).is_ok();
            let opened = cluster.open_store(None, |store| store.shards(1)).await;
            assert_eq!(matches!(opened, Err(OpenError::Damaged { .. })), has_state, "{opened:?}");
            Ok((cluster, opened.err()))
        };
        let nodes = world.start(1, service).await?;
        world.run_for(SECOND).await;
        world.kill("n1");
        world.restart("n1");
        world.run_for(SECOND).await;
        let error = nodes.on("n1", |node| async move { node.1.as_ref().unwrap().to_string() }).await?;
        assert!(error.contains("state.redb is missing") && error.contains("keep the folder"), "{error}");
        Ok(())
    });
}

#[test]
fn disks_that_fill_together_warn_and_then_reject_only_writes_that_add_data() {
    on_nodes(3, |site| async move {
        site.world.members().iter().for_each(|node| site.world.limit_disk(node, CAPACITY_BYTES));
        let (mut stored, mut has_warned) = (0, false);
        let error = loop {
            // A full leader hands over, so the outcome of the first write that fails may be unknown.
            if set(&site, stored).await.is_err()
                && let Err(error) = set(&site, stored).await
            {
                break error;
            }
            stored += 1;
            site.world.run_for(SECOND / 50).await;
            let problems = status(&site, "n1").await.unwrap().problems;
            has_warned |= matches!(problems[..], [Problem::DiskLow { .. }]);
        };
        assert!(error.is_disk_full() && has_warned, "{error}");
        for node in site.world.members() {
            // The reserve, and the room to merge one of four shards.
            assert!(available_bytes(&site, &node).await < CAPACITY_BYTES * 2 / 5);
        }
        assert!(stored * VALUE_BYTES > 18 << 20, "{stored} values");
        let read = site.on("n2", |app| async move { app.store.registers::<String>("files").get("0").await });
        assert_eq!(read.await??.value().map(String::len), Some(VALUE_BYTES));

        remove(&site, (0..stored).step_by(4)).await?;
        for node in site.world.members() {
            until(&site, &node, 30, |status| status.store.is_some() && !is_full(status)).await;
        }
        set(&site, 0).await?;

        remove(&site, 1..stored).await?;
        for node in site.world.members() {
            until(&site, &node, 30, |status| status.problems.is_empty() && status.disk.used_bytes < 4 << 20)
                .await;
        }
        site.world.run_for(SECOND).await;
        assert!(available_bytes(&site, "n1").await > CAPACITY_BYTES * 2 / 3);
        Ok(())
    });
}

#[test]
fn a_running_node_whose_files_have_vanished_reports_that_and_founds_no_second_store() {
    on_nodes(1, |site| async move {
        store_secret(&site).await?;
        let paths = Vec::from_iter(files(&site, "n1").await?.into_iter().map(|(path, _)| path));
        site.on("n1", async move |_| storage::remove_files(&paths)).await??;
        site.world.run_for(30 * SECOND).await;
        let findings = site.findings("n1").await;
        assert!(findings.contains("cannot-open") && findings.contains("durable has vanished"), "{findings}");
        assert_eq!(files(&site, "n1").await?, []);
        Ok(())
    });
}

#[test]
fn a_full_node_hands_over_and_its_shards_stop_growing_only_when_a_quorum_needs_it() {
    on_nodes(3, |site| async move {
        let (leader, _) = site.leader("n1", "ada").await;
        let others: Vec<_> = site.world.members().into_iter().filter(|node| *node != leader).collect();
        let fill = async |node: &str| {
            let total_bytes =
                site.on(node, |_| async { storage::free_space(Path::new("/data")).unwrap().total_bytes });
            let used_bytes = total_bytes.await.unwrap() - available_bytes(&site, node).await;
            site.world.limit_disk(node, used_bytes + (1 << 20));
            until(&site, node, 5, is_full).await;
            site.world.run_for(SECOND).await;
        };
        fill(&leader).await;
        assert_ne!(site.leader("n1", "ada").await.0, leader);
        site.call("n1", "ada", [Write("one".into())]).await?;
        fill(&others[0]).await;
        assert_eq!(site.leader("n1", "ada").await.0, others[1]);
        assert!(site.call("n1", "ada", [Write("two".into())]).await.unwrap_err().is_disk_full());
        assert!(site.cast("n1", "ada", [Write("two".into())]).await.unwrap_err().is_disk_full());
        assert_eq!(site.lines("n1", "ada").await, ["one"]);
        site.world.repair_disk(&leader);
        site.world.run_for(3 * SECOND).await;
        assert_eq!(site.call("n1", "ada", [Write("three".into())]).await?, ["one", "three"]);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_replica_that_has_no_room_to_merge_its_deletions_is_replaced() {
    in_a_world(|world| async move {
        let service = |builder| App::start_with(builder, |all| all.shards(1), |kind| kind);
        let site = Site::of(&world, world.start(3, service).await?).await?;
        world.limit_disk("n3", CAPACITY_BYTES);
        let values = (22 << 20) / VALUE_BYTES;
        for number in 0..values {
            set(&site, number).await?;
            world.run_for(SECOND / 10).await;
        }
        world.run_for(10 * SECOND).await;
        remove(&site, 0..values / 2).await?;
        world.run_for(20 * SECOND).await;
        assert!(is_full(&status(&site, "n3").await.unwrap()));
        until(&site, "n3", 120, |status| !is_full(status) && status.shards.first().is_some_and(is_whole))
            .await;
        assert!(available_bytes(&site, "n3").await > CAPACITY_BYTES / 2);
        Ok(())
    });
}

/// One shard fills more than half of n3's disk. Then n3 is down until it needs a snapshot.
async fn lag_on_a_filled_disk(world: &World) -> sim::Result<Site> {
    let service = |builder| App::start_with(builder, |all| all.shards(1).journal_bytes(4 << 10), |kind| kind);
    let site = Site::of(world, world.start(3, service).await?).await?;
    world.limit_disk("n3", CAPACITY_BYTES);
    for number in 0..64 {
        set(&site, number).await?;
        world.run_for(SECOND / 10).await;
    }
    world.shutdown("n3").await;
    for number in 0..16 {
        set(&site, number).await?;
        world.run_for(2 * SECOND).await;
    }
    store_secret(&site).await?;
    world.run_for(30 * SECOND).await;
    Ok(site)
}

#[tier::slow]
#[test]
fn a_replica_whose_snapshot_does_not_fit_beside_it_is_replaced_once_the_others_have_a_quorum() {
    in_a_world(|world| async move {
        let site = lag_on_a_filled_disk(&world).await?;
        let (_, follower) = site.leader("n1", "ada").await;
        world.kill(&follower);
        world.restart("n3");
        world.run_for(70 * SECOND).await;
        let kept = status(&site, "n3").await.unwrap();
        assert!(
            kept.pages_copied > 0
                && kept.shards[0]
                    .replicas
                    .iter()
                    .any(|replica| replica.node.as_str() == "n3" && replica.behind > Some(0)),
            "{kept:?}"
        );

        world.restart(&follower);
        until(&site, "n3", 90, |status| status.shards.first().is_some_and(is_whole)).await;
        world.kill("n1");
        assert_eq!(site.lines("n3", "ada").await, [SECRET]);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_replica_keeps_its_vote_through_a_short_lack_of_room_for_its_snapshot() {
    in_a_world(|world| async move {
        let site = lag_on_a_filled_disk(&world).await?;
        let (leader, follower) = site.leader("n1", "ada").await;
        world.restart("n3");
        until(&site, "n3", 10, |status| status.pages_copied > 0).await;
        world.run_for(10 * SECOND).await;
        let status = status(&site, "n3").await.unwrap();
        assert!(!is_whole(&status.shards[0]), "the replica was replaced: {status:?}");

        world.kill(&leader);
        world.repair_disk("n3");
        world.run_for(10 * SECOND).await;
        assert_eq!(site.lines(&follower, "ada").await, [SECRET]);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_node_whose_disk_is_too_small_for_a_snapshot_reports_it_until_the_volume_is_enlarged() {
    in_a_world(|world| async move {
        let service =
            |builder| App::start_with(builder, |all| all.shards(1).journal_bytes(4 << 10), |kind| kind);
        let site = Site::of(&world, world.start(3, service).await?).await?;
        world.limit_disk("n3", CAPACITY_BYTES / 2);
        world.shutdown("n3").await;
        for number in 0..64 {
            set(&site, number).await?;
            world.run_for(if number < 48 { SECOND / 10 } else { 2 * SECOND }).await;
        }
        world.run_for(30 * SECOND).await;
        world.restart("n3");
        world.run_for(2 * SECOND).await;
        // Between two attempts the volume is nearly empty, and the node's files stay open.
        for _ in 0..100 {
            world.run_for(SECOND / 10).await;
            let problems = status(&site, "n3").await.unwrap().problems;
            assert!(
                matches!(problems[..], [Problem::DiskLow { .. } | Problem::DiskFull { .. }]),
                "{problems:?}"
            );
        }
        assert!(available_bytes(&site, "n3").await > CAPACITY_BYTES / 4);
        world.repair_disk("n3");
        until(&site, "n3", 10, |status| {
            status.problems.is_empty() && status.shards.first().is_some_and(is_whole)
        })
        .await;
        Ok(())
    });
}
