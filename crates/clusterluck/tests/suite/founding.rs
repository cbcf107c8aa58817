//! Who founds a store, and what happens when a cluster has two.

use std::sync::Arc;

use clusterluck::app::{App, Node};
use clusterluck::durable::{self, Error, MemoryObjects, Part, Settings};
use clusterluck::genserver::Executed;
use clusterluck::netkernel::MemoryNetwork;
use clusterluck::{Builder, LocksError};
use sim::{Machine, SECOND, Simulation, World};

use crate::common::{builder, cookie};

/// How a node starts.
#[derive(Clone, Default)]
struct Setup {
    variables: Vec<(&'static str, &'static str)>,
    founder_in_code: Option<&'static str>,
    backup: Option<Vec<u8>>,
    archive: Option<MemoryObjects>,
}

fn with(variables: &[(&'static str, &'static str)]) -> Setup {
    Setup { variables: variables.to_vec(), ..Setup::default() }
}

const SEEDS: (&str, &str) = ("MEET", "n1:7000,n2:7000,n3:7000");
const FOUNDER: (&str, &str) = ("DURABLE", "n1");
const ALL: [&str; 3] = ["n1", "n2", "n3"];

type Site = crate::simulated::Site<Node, Setup>;

async fn boot(setup: Setup) -> sim::Result<Node> {
    let machine = Machine::current().unwrap();
    let name = machine.name();
    if let Some(backup) = &setup.backup {
        durable::restore(
            &backup[..],
            "/data".as_ref(),
            &name.parse()?,
            &Settings::default().shards(1).copies(1),
            drop,
        )?;
    }
    let variables = setup.variables.iter().copied().chain([("ID", name.as_str())]);
    let builder = Builder::from_vars(variables.map(|(name, value)| (format!("CLUSTERLUCK_{name}"), value)))?;
    let builder = builder.cookie(cookie(false)).transport(machine.transport());
    let app = setup.founder_in_code.into_iter().fold(App::new(), App::founder);
    let app = setup.archive.iter().map(MemoryObjects::archive).fold(app, App::archive);
    Ok(app.start(builder.listen(format!("{name}:7000")).data_dir("/data")).await?)
}

/// Runs a test after three nodes have stored the number 500, and were killed.
fn after_a_stop<F: Future<Output = ()> + Send + 'static>(test: fn(Site) -> F) {
    let run = move |world: World| async move {
        let site =
            Site::with_setup(&world, 3, with(&[SEEDS, FOUNDER]), |_: Builder, setup| boot(setup)).await?;
        site.set("n1", 500).await?;
        site.world.run_for(10 * SECOND).await;
        ALL.iter().for_each(|node| site.world.kill(node));
        test(site).await;
        Ok(())
    };
    // These sessions are encrypted, so the replay of a failure would report their bytes as nondeterminism.
    let (_, failures) = Simulation::new(run).self_check(0).survey(0..1);
    assert!(failures.is_empty(), "{failures:?}");
}

impl Site {
    /// Starts or restarts nodes, and gives them time to meet.
    async fn start(&self, nodes: &[&str], setup: Setup) {
        self.change_setup(|next| *next = setup);
        for node in nodes {
            self.world.kill(node);
            self.world.restart(node);
        }
        self.world.run_for(12 * SECOND).await;
    }

    async fn start_wiped(&self, nodes: &[&str], setup: Setup) {
        for node in nodes {
            self.world.kill(node);
            self.world.lose_disk(node);
        }
        self.start(nodes, setup).await;
    }

    async fn set(&self, node: &str, number: u64) -> Result<(), Error> {
        let set =
            move |node: Arc<Node>| async move { node.store().registers("numbers").set("a", number).await };
        self.nodes.on(node, set).await.unwrap().map(drop)
    }

    async fn init(&self, node: &str) -> Result<(), String> {
        let init = self.nodes.on(node, |node| async move { node.store().init().await });
        init.await.unwrap().map_err(|error| error.to_string())
    }

    /// Empty if it is ready.
    async fn obstacles(&self, node: &str) -> String {
        self.nodes.on(node, |node| async move { node.health().await.obstacles.join("; ") }).await.unwrap()
    }

    async fn assert_serves(&self, name: &str) {
        let get = |node: Arc<Node>| async move { node.store().registers::<u64>("numbers").get("a").await };
        assert_eq!(self.nodes.on(name, get).await.unwrap().unwrap().value(), Some(&500), "{name}");
        assert_eq!(self.obstacles(name).await, "", "{name}");
    }

    /// Calls fail and the node is not ready, both with these words.
    async fn assert_rejects(&self, node: &str, words: &str) {
        let obstacles = self.obstacles(node).await;
        assert!(obstacles.contains(words), "{node}: {obstacles}");
        let error = self.set(node, 7).await.unwrap_err();
        assert_eq!(error.executed(), Executed::No);
        assert!(error.to_string().contains(words), "{node}: {error}");
    }
}

#[test]
fn a_founder_without_seeds_that_has_lost_its_disk_founds_nothing_and_is_rebuilt() {
    after_a_stop(|site| async move {
        site.start_wiped(&["n1"], with(&[FOUNDER])).await;
        site.assert_rejects("n1", "clusterluck durable init").await;
        site.start(&["n2", "n3"], with(&[SEEDS, FOUNDER])).await;
        site.assert_serves("n1").await;
        assert!(site.init("n1").await.unwrap_err().contains("`n1` has a store"));
    });
}

#[test]
fn empty_folders_beside_an_archive_found_nothing_and_name_the_restore() {
    after_a_stop(|site| async move {
        let objects = MemoryObjects::default();
        let beside =
            |objects: &MemoryObjects| Setup { archive: Some(objects.clone()), ..with(&[SEEDS, FOUNDER]) };
        site.start(&ALL, beside(&objects)).await;
        ALL.iter().for_each(|node| site.world.kill(node));

        objects.fail(100);
        site.start_wiped(&ALL, beside(&objects)).await;
        site.assert_rejects("n1", "cannot use the archive").await;
        objects.fail(0);
        site.world.run_for(10 * SECOND).await;
        for node in ["n1", "n2"] {
            site.assert_rejects(node, "clusterluck durable restore --archive memory").await;
        }
        assert!(site.init("n1").await.unwrap_err().contains("durable restore"));

        site.start(&ALL, beside(&MemoryObjects::default())).await;
        site.set("n1", 1).await.unwrap();
    });
}

#[test]
fn a_command_to_found_that_has_failed_permits_nothing_later() {
    after_a_stop(|site| async move {
        let objects = MemoryObjects::default();
        objects.fail(100);
        site.start_wiped(&["n1"], Setup { archive: Some(objects.clone()), ..with(&[]) }).await;
        assert!(site.init("n1").await.unwrap_err().contains("cannot use the archive"));
        objects.fail(0);
        site.world.run_for(10 * SECOND).await;
        site.assert_rejects("n1", "clusterluck durable init").await;
    });
}

#[test]
fn the_first_node_behind_a_name_is_ready_so_that_an_orchestrator_starts_the_next() {
    after_a_stop(|site| async move {
        site.start_wiped(&["n1"], with(&[("MEET", "n1:7000"), FOUNDER, ("EXPECT", "3")])).await;
        assert_eq!(site.obstacles("n1").await, "");
        site.set("n1", 1).await.unwrap_err();
    });
}

#[tier::slow]
#[test]
fn a_wiped_node_is_not_ready_before_it_is_rebuilt_however_long_the_others_are_silent() {
    after_a_stop(|site| async move {
        for (name, setup) in [
            ("n1", &[SEEDS, FOUNDER][..]),
            ("n1", &[FOUNDER, ("EXPECT", "3")]),
            ("n2", &[SEEDS, FOUNDER]),
            ("n2", &[FOUNDER]),
        ] {
            site.start(&ALL, with(&[SEEDS, FOUNDER])).await;
            site.world.partition([name]);
            site.start_wiped(&[name], with(setup)).await;
            assert!(site.obstacles(name).await.contains("is not founded"), "{name} with {setup:?}");
            site.world.heal();
            let first_ready = site.nodes.on(name, |node| async move {
                while !node.health().await.is_ready() {
                    tokio::time::sleep(SECOND / 100).await;
                }
                node.store().status().unwrap().shards
            });
            let shards = first_ready.await.unwrap();
            assert!(!shards.is_empty() && shards.iter().all(|shard| shard.here == Part::Voter), "{shards:?}");
        }
    });
}

#[test]
fn a_second_store_rejects_calls_once_it_has_met_the_first_which_goes_on() {
    after_a_stop(|site| async move {
        site.start_wiped(&["n1"], with(&[])).await;
        site.init("n1").await.unwrap();
        site.set("n1", 1).await.unwrap();
        site.start(&["n2", "n3"], with(&[SEEDS, FOUNDER])).await;
        site.assert_rejects("n1", "the store on n1 is the new one").await;
        site.assert_serves("n2").await;
        site.start(&["n3"], with(&[SEEDS, FOUNDER])).await;
        site.assert_serves("n3").await;

        site.world.partition(["n1"]);
        site.start(&["n1"], with(&[])).await;
        site.assert_rejects("n1", "stop n1, move the folder `durable` away").await;

        site.world.heal();
        site.start_wiped(&["n1"], with(&[SEEDS, FOUNDER])).await;
        site.assert_serves("n1").await;
        let findings = site.nodes.on("n2", |node| async move { node.health().await.findings });
        assert_eq!(findings.await.unwrap(), []);
    });
}

#[tier::slow]
#[test]
fn a_second_store_rejects_calls_even_if_most_members_have_it() {
    after_a_stop(|site| async move {
        site.start_wiped(&["n1"], with(&[FOUNDER])).await;
        site.init("n1").await.unwrap();
        site.start_wiped(&["n2"], with(&[SEEDS, FOUNDER])).await;
        site.set("n2", 500).await.unwrap();
        site.start(&["n3"], with(&[SEEDS, FOUNDER])).await;
        for node in ["n1", "n2"] {
            site.assert_rejects(node, "the store on n1, n2 is the new one").await;
        }
        site.assert_rejects("n1", "stop either n1, n2 or else n3").await;
        // The operator keeps the new one.
        site.start_wiped(&["n3"], with(&[SEEDS, FOUNDER])).await;
        site.assert_serves("n3").await;
    });
}

#[tier::slow]
#[test]
fn a_restored_store_goes_on_when_a_node_of_the_old_one_returns() {
    after_a_stop(|site| async move {
        site.start(&ALL, with(&[SEEDS, FOUNDER])).await;
        let backup = site.nodes.on("n1", |node| async move {
            let (mut backup, mut file) = (node.store().backup().await.unwrap(), Vec::new());
            while let Some(chunk) = backup.chunk().await.unwrap() {
                file.extend(chunk);
            }
            file
        });
        let backup = Some(backup.await.unwrap());
        ALL.iter().for_each(|node| site.world.kill(node));
        site.start_wiped(&["n1"], Setup { backup, ..with(&[SEEDS, FOUNDER]) }).await;
        site.start_wiped(&["n2"], with(&[SEEDS, FOUNDER])).await;
        site.start(&["n3"], with(&[SEEDS, FOUNDER])).await;
        site.assert_serves("n1").await;
        site.assert_serves("n2").await;
        site.assert_rejects("n3", "the store on n1, n2 is the new one, restored from a backup").await;
    });
}

#[tier::slow]
#[test]
fn a_founder_without_seeds_waits_for_all_members_that_it_expects() {
    after_a_stop(|site| async move {
        site.start_wiped(&["n1"], with(&[("EXPECT", "3")])).await;
        let error = site.set("n1", 1).await.unwrap_err().to_string();
        assert!(error.contains("knows 1 of the 3 members"), "{error}");
        site.start_wiped(&["n2"], with(&[SEEDS])).await;
        site.assert_rejects("n2", "knows 2 of the 3 members").await;
        site.start_wiped(&["n3"], with(&[SEEDS])).await;
        site.set("n1", 1).await.unwrap();

        site.start_wiped(&ALL, with(&[SEEDS, FOUNDER, ("EXPECT", "5")])).await;
        site.set("n1", 1).await.unwrap();
    });
}

#[test]
fn two_founders_found_nothing() {
    after_a_stop(|site| async move {
        site.start_wiped(&["n1"], with(&[SEEDS, FOUNDER])).await;
        site.start_wiped(&["n2", "n3"], with(&[SEEDS, ("DURABLE", "n2")])).await;
        for node in ALL {
            site.assert_rejects(node, "each of n1, n2 is configured as its founder").await;
        }
        site.start(&["n2"], with(&[SEEDS, FOUNDER])).await;
        site.set("n3", 1).await.unwrap();
    });
}

#[tier::slow]
#[test]
fn members_without_a_founder_are_not_ready_and_name_the_setting_that_counts() {
    after_a_stop(|site| async move {
        site.start_wiped(&ALL, with(&[SEEDS])).await;
        site.assert_rejects("n1", "no member names a founder: set CLUSTERLUCK_DURABLE").await;
        site.start(&ALL, with(&[SEEDS, ("DURABLE", "oak")])).await;
        site.assert_rejects("n2", "the founder is `oak`, set by CLUSTERLUCK_DURABLE").await;
        site.start(&ALL, Setup { founder_in_code: Some("ash"), ..with(&[SEEDS, FOUNDER]) }).await;
        site.assert_rejects("n3", "`ash`, set by `App::founder`, which overrides CLUSTERLUCK_DURABLE=n1")
            .await;
        site.start(&ALL, with(&[SEEDS, FOUNDER])).await;
        site.set("n1", 500).await.unwrap();
        site.assert_serves("n2").await;
    });
}

#[tokio::test(start_paused = true)]
async fn a_sole_lock_voter_founds_no_group_before_it_has_met_a_seed() {
    let network = MemoryNetwork::new();
    let ash = builder(&network, "ash").meet("birch:7").locks(["ash"]).start().await.unwrap();
    let error = ash.locks(["ash"]).await.unwrap_err();
    assert!(matches!(error, LocksError::Alone { .. }), "{error}");
    let health = ash.health().await;
    assert!(health.is_ready(), "its seeds may wait for that: {health:?}");
    assert_eq!(health.findings[0].code, "not-founded");
    let _birch = builder(&network, "birch").listen("birch:7").start().await.unwrap();
    let locks = ash.locks(["ash"]).await.unwrap();
    assert_eq!(locks.write("billing").await.unwrap().token(), 1);
}
