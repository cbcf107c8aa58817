//! The store's version, and changes of its replication factor. `cargo xtask deep upgrade` has nodes of the release before.

use std::sync::{Arc, Mutex};

use durable::{Error, ShardStatus};
use sim::{SECOND, Simulation, World};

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

#[derive(Clone, Copy, Default, PartialEq)]
enum Release {
    #[default]
    Current,
    /// It knows one more version of the store.
    Next,
    NextWithHold,
}

/// Three nodes, which begin with the current release.
struct Upgrade {
    site: Site,
    /// Of the next start of a node.
    release: Arc<Mutex<Release>>,
}

impl Upgrade {
    async fn start(world: &World) -> sim::Result<Self> {
        let release = Arc::<Mutex<Release>>::default();
        let shared = Arc::clone(&release);
        let service = move |builder| {
            let release = *shared.lock().unwrap();
            let newest = if release == Release::Current { CURRENT } else { NEXT };
            let holds = release == Release::NextWithHold;
            App::start_with(
                builder,
                move |all| all.pretend_versions(CURRENT..=newest).hold_version(holds),
                |kind| kind,
            )
        };
        Ok(Self { site: Site::of(world, world.start(3, service).await?).await?, release })
    }

    /// Restarts the nodes one by one.
    async fn deploy(&self, release: Release, nodes: &[&str]) {
        *self.release.lock().unwrap() = release;
        for node in nodes {
            self.site.world.kill(node);
            self.site.world.restart(node);
            self.site.world.run_for(3 * SECOND).await;
        }
    }

    async fn assert_version(&self, version: u32) {
        for node in ALL {
            let status = self.site.status(node).await;
            assert_eq!(status.version, version, "{status:?}");
        }
    }
}

const CURRENT: u32 = durable::STORE_VERSION;
const NEXT: u32 = CURRENT + 1;
const ALL: [&str; 3] = ["n1", "n2", "n3"];

#[test]
fn the_version_rises_only_when_every_node_with_a_replica_is_up_and_allows_it() {
    in_a_world(|world| async move {
        let upgrade = Upgrade::start(&world).await?;
        let site = &upgrade.site;
        site.call("n1", "ada", [Write("before".into())]).await?;
        upgrade.deploy(Release::Next, &["n1", "n2"]).await;
        for is_down in [false, true] {
            if is_down {
                world.kill("n3");
                world.run_for(3 * SECOND).await;
            }
            let status = site.status("n1").await;
            assert!(
                status.version == CURRENT && status.outdated.iter().map(ToString::to_string).eq(["n3"]),
                "{status:?}"
            );
        }
        world.restart("n3");
        world.run_for(3 * SECOND).await;

        // Holding a version that has risen changes nothing.
        *upgrade.release.lock().unwrap() = Release::NextWithHold;
        world.members().iter().for_each(|node| world.crash(node));
        world.members().iter().for_each(|node| world.restart(node));
        world.run_for(4 * SECOND).await;
        for node in ALL {
            let status = site.status(node).await;
            assert!(status.version == NEXT && status.outdated.is_empty(), "{status:?}");
        }
        assert_eq!(site.lines("n3", "ada").await, ["before"]);
        Ok(())
    });
}

#[test]
fn a_store_whose_version_is_held_can_be_rolled_back() {
    in_a_world(|world| async move {
        let upgrade = Upgrade::start(&world).await?;
        let site = &upgrade.site;
        upgrade.deploy(Release::NextWithHold, &ALL).await;
        site.call("n1", "ada", [Write("held".into())]).await?;
        upgrade.assert_version(CURRENT).await;

        upgrade.deploy(Release::Current, &ALL).await;
        site.call("n1", "ada", [Write("rolled back".into())]).await?;
        upgrade.assert_version(CURRENT).await;

        upgrade.deploy(Release::Next, &ALL).await;
        upgrade.assert_version(NEXT).await;
        assert_eq!(site.lines("n3", "ada").await, ["held", "rolled back"]);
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
