//! The store's version, and changes of its replication factor. `cargo xtask deep upgrade` has nodes of the release before.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use durable::{Archive, ArchiveError, Error, ShardStatus, Store};
use shards::MemoryObjects;
use sim::{SECOND, Simulation};

use super::builds::{self, empty_backup, shards};
use super::node;
use super::notebook::Step::Write;
use super::notebook::{App, Site, on_nodes};
use super::one_seed::in_a_world;

async fn set_factor(site: &Site, node: &str, copies: u8) -> Result<(), Error> {
    site.on(node, move |app| async move { app.store.set_replication_factor(copies).await }).await.unwrap()
}

async fn has_voters(site: &Site, node: &str, copies: u8) -> bool {
    let status = site.status(node).await;
    let is_settled = |shard: &ShardStatus| {
        shard.is_serving
            && shard.replicas.len() == usize::from(copies)
            && shard.replicas.iter().all(|replica| replica.is_voter)
    };
    status.copies == copies && status.shards.iter().all(is_settled)
}

#[test]
fn the_version_waits_for_a_node_that_has_no_room_to_move_its_rows() {
    in_a_world(|world| async move {
        let holds = Arc::new(AtomicBool::new(true));
        let shared = Arc::clone(&holds);
        let service = move |builder| {
            let holds = shared.load(Ordering::Relaxed);
            App::start_with(builder, move |all| all.shards(1).hold_version(holds), |kind| kind)
        };
        let site = Site::of(&world, world.start(1, service).await?).await?;
        let write_all = async || -> sim::Result {
            for number in 0..40 {
                let set = move |app: Arc<App>| async move {
                    app.store.registers("files").set(&number.to_string(), "x".repeat(250_000)).await.map(drop)
                };
                site.on("n1", set).await??;
                world.run_for(SECOND / 2).await;
            }
            Ok(())
        };
        world.limit_disk("n1", 22 << 20);
        write_all().await?;
        holds.store(false, Ordering::Relaxed);
        world.kill("n1");
        world.restart("n1");
        world.run_for(10 * SECOND).await;
        write_all().await?;
        let status = site.status("n1").await;
        assert_eq!((status.version, status.outdated.len()), (4, 1), "{status:?}");
        assert!(matches!(status.problems[..], [durable::Problem::DiskLow { .. }]), "{status:?}");

        world.limit_disk("n1", 64 << 20);
        world.run_for(10 * SECOND).await;
        let status = site.status("n1").await;
        assert_eq!((status.version, status.problems), (durable::STORE_VERSION, vec![]));
        Ok(())
    });
}

#[test]
fn the_version_rises_only_when_every_node_with_a_replica_is_up_and_allows_it() {
    in_a_world(|world| async move {
        let holds = Arc::new(AtomicBool::new(true));
        let shared = Arc::clone(&holds);
        let service = move |builder| {
            let holds = shared.load(Ordering::Relaxed);
            App::start_with(builder, move |all| all.hold_version(holds), |kind| kind)
        };
        let site = Site::of(&world, world.start(3, service).await?).await?;
        site.call("n1", "ada", [Write("before".into())]).await?;
        holds.store(false, Ordering::Relaxed);
        for node in ["n1", "n2"] {
            world.kill(node);
            world.restart(node);
            world.run_for(3 * SECOND).await;
        }
        for is_down in [false, true] {
            if is_down {
                world.kill("n3");
                world.run_for(3 * SECOND).await;
            }
            let status = site.status("n1").await;
            assert!(
                status.version == 1 && status.outdated.iter().map(ToString::to_string).eq(["n3"]),
                "{status:?}"
            );
            let refusal = set_factor(&site, "n2", 1).await.unwrap_err();
            assert!(
                matches!(&refusal, Error::Invalid { reason } if reason.contains("waits for `n3`")),
                "{refusal}"
            );
        }
        world.restart("n3");
        world.run_for(3 * SECOND).await;

        // Holding a version that has risen changes nothing.
        holds.store(true, Ordering::Relaxed);
        world.members().iter().for_each(|node| world.crash(node));
        world.members().iter().for_each(|node| world.restart(node));
        world.run_for(4 * SECOND).await;
        for node in world.members() {
            let status = site.status(&node).await;
            assert!(status.version == durable::STORE_VERSION && status.outdated.is_empty(), "{status:?}");
        }
        assert_eq!(site.lines("n3", "ada").await, ["before"]);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn the_replication_factor_changes_while_calls_go_on() {
    on_nodes(5, |site| async move {
        let mut written = 0;
        for (node, copies) in [("n2", 5), ("n5", 1), ("n3", 3)] {
            set_factor(&site, node, copies).await?;
            let began = site.world.elapsed();
            while !has_voters(&site, "n4", copies).await {
                assert!(site.world.elapsed() - began < 20 * SECOND, "{:?}", site.status("n4").await);
                written += 1;
                assert_eq!(site.call("n1", "ada", [Write(String::new())]).await?.len(), written);
                site.world.run_for(SECOND / 10).await;
            }
        }
        assert!(written >= 3);
        Ok(())
    });
}

#[test]
fn a_power_loss_does_not_bring_back_the_first_replication_factor() {
    in_a_world(|world| async move {
        let service = |builder| App::start_with(builder, |all| all.copies(1), |kind| kind);
        let site = Site::of(&world, world.start(3, service).await?).await?;
        set_factor(&site, "n1", 3).await?;
        world.run_for(2 * SECOND).await;
        assert!(has_voters(&site, "n2", 3).await);
        // No checkpoint has stored it, so only the logs have it.
        world.members().iter().for_each(|node| world.crash(node));
        world.members().iter().for_each(|node| world.restart(node));
        for _ in 0..40 {
            world.run_for(SECOND / 10).await;
            let Ok(Some(status)) = site.on("n2", |app| async move { app.store.status() }).await else {
                continue;
            };
            let mut led = status.shards.iter().filter(|shard| shard.leader.is_some());
            assert!(led.all(|shard| shard.replicas.len() == 3), "{status:?}");
        }
        assert!(has_voters(&site, "n2", 3).await);
        sim::Result::Ok(())
    });
}

#[test]
fn an_impossible_replication_factor_is_refused() {
    on_nodes(3, |site| async move {
        for (copies, text) in
            [(5, "the ring has 3: add members first"), (2, "expected 1, 3 or 5"), (0, "expected")]
        {
            let refusal = set_factor(&site, "n2", copies).await.unwrap_err();
            assert!(matches!(&refusal, Error::Invalid { reason } if reason.contains(text)), "{refusal}");
        }
        assert!(has_voters(&site, "n1", 3).await);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn shards_that_grow_to_their_replication_factor_delete_none_of_their_new_replicas() {
    const DELETED: &str = "a replica outside its membership is deleted";
    let simulation = Simulation::new(|world| async move {
        world.must_reach(DELETED);
        let service = |builder| App::start_with(builder, |all| all.shards(16), |kind| kind);
        Site::of(&world, world.start(3, service).await?).await.map(drop)
    });
    let report = simulation.self_check(0).try_run(0..2).unwrap_err().to_string();
    assert!(report.contains(&format!("`{DELETED}` held in none of 2 seeds")), "{report}");
}

#[test]
fn a_store_that_is_held_at_version_3_splits() {
    in_a_world(|world| async move {
        let held = shards(2).hold_version(true);
        let site = builds::Site::start(&world, 1, (Arc::new(|_| Ok(())), held), Some(empty_backup(3).into()))
            .await?;
        world.run_for(30 * SECOND).await;
        Ok(site.with(async |store| store.split(0, 0).await).await?)
    });
}

#[test]
fn a_store_that_is_restored_from_an_archive_keeps_its_version() {
    /// Its first start founds a store with an archive, and its second restores that.
    async fn start(
        builder: node::Builder,
        version: u32,
        archive: Archive,
    ) -> sim::Result<(Store, node::Cluster)> {
        let member = node::start(builder).await?;
        let id = member.caller().system().node().clone();
        let mut held = shards(2).hold_version(true);
        match archive.history().await {
            Err(ArchiveError::Empty { .. }) => {
                durable::restore(&empty_backup(version)[..], "/data".as_ref(), &id, &held, drop)?;
                held = held.archive(archive);
            }
            history => _ = history?.restore(None, ("/data".as_ref(), &id), &held, drop).await?,
        }
        Ok((member.open(held).await?, member))
    }
    for version in [3, durable::STORE_VERSION] {
        in_a_world(move |world| async move {
            let objects = MemoryObjects::default();
            let archive = objects.archive();
            let nodes = world.start(1, move |builder| start(builder, version, objects.archive())).await?;
            world.run_for(30 * SECOND).await;
            archive.history().await?;
            world.kill("n1");
            world.lose_disk("n1");
            world.restart("n1");
            world.run_for(5 * SECOND).await;
            assert_eq!(nodes.on("n1", async |node| node.0.status()).await?.unwrap().version, version);
            Ok(())
        });
    }
}
