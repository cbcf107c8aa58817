//! Deletions in the background keep pace with the writes that make them necessary, or those wait.

use std::sync::Arc;
use std::time::Duration;

use clusterluck::app::prelude::*;
use clusterluck::durable::Feed;
use clusterluck::durable::seams::testing::TestingStore;
use clusterluck::metrics::open_metrics;
use clusterluck::sim::{self, Nodes, SECOND, Simulation, World};
use tokio::task::JoinSet;

const CARTS: Server<Cart> = Server::named("carts");
const FOLLOWED: Server<Cart> = Server::named("followed");
const IDLE: Server<Cart> = Server::named("idle");
const BRIEF: Flow<(), ()> = Flow::named("brief");

#[derive(Default, Serialize, Deserialize, Wire)]
struct Cart {
    items: Log<u32>,
}

#[clusterluck::server]
impl Cart {
    fn add(&mut self, count: u32, kept: u64) {
        for item in 0..count {
            self.items.push(item);
        }
        self.items.keep_last(kept);
    }
}

async fn brief(wf: Workflow, (): ()) -> Result<(), Failure> {
    wf.step("first", async |_| Ok(())).await?;
    wf.step("second", async |_| Ok(())).await
}

#[derive(Debug, Clone, Copy)]
enum Load {
    DeletedKeys,
    TrimmedLogs,
    ExpiredRuns,
    IdleKeys,
    FullFeed,
}

impl Load {
    async fn call(self, node: &Node, caller: u32, round: u32) -> sim::Result {
        let key = format!("{caller}-{round}");
        match self {
            Self::DeletedKeys => {
                node.get(CARTS).key(&key).add(ROWS, u64::MAX).await?;
                node.get(CARTS).key(&key).delete().await?;
            }
            Self::TrimmedLogs => node.get(CARTS).key(caller.to_string()).add(ROWS, ROWS.into()).await?,
            Self::ExpiredRuns => drop(node.get(BRIEF).key(key).start(&()).await?),
            Self::IdleKeys => node.get(IDLE).key(key).add(1, 1).await?,
            Self::FullFeed => node.get(FOLLOWED).key(caller.to_string()).add(1, 1).await?,
        }
        Ok(())
    }

    /// How many calls' worth is stored, and is due or will soon be due for deletion.
    async fn backlog(self, node: &Node) -> sim::Result<u64> {
        Ok(match self {
            Self::DeletedKeys | Self::TrimmedLogs => node.store().garbage_rows().await? / u64::from(ROWS),
            Self::ExpiredRuns => node.store().garbage_rows().await? / 4,
            Self::IdleKeys => node.get(IDLE).keys("").take(usize::MAX).await?.len() as u64,
            Self::FullFeed => node.store().status().unwrap().streams[0].events,
        })
    }

    /// The backlog just after all callers have had their rounds.
    fn backlog_after(self, (callers, rounds): (u32, u32), limits: &'static [(&'static str, usize)]) -> u64 {
        let backlog = Arc::new(std::sync::OnceLock::new());
        let found = Arc::clone(&backlog);
        on_a_node(limits, async move |_, nodes| {
            let load = async move |node: Arc<Node>| {
                let mut tasks = JoinSet::new();
                for caller in 0..callers {
                    let node = Arc::clone(&node);
                    tasks.spawn(async move {
                        for round in 0..rounds {
                            self.call(&node, caller, round).await.unwrap();
                        }
                    });
                }
                tasks.join_all().await;
                self.backlog(&node).await.unwrap()
            };
            found.set(nodes.on("n1", load).await?).unwrap();
            Ok(())
        });
        *backlog.get().unwrap()
    }
}

fn on_a_node<F: Future<Output = sim::Result> + Send + 'static>(
    limits: &'static [(&'static str, usize)],
    test: impl FnOnce(World, Nodes<Node>) -> F + Clone + Send + Sync + 'static,
) {
    let app = || {
        App::new()
            .shards(1)
            .server(CARTS)
            .server(FOLLOWED)
            .changes_with(FOLLOWED.changes(), Feed::new().limit(1_000))
            .server_with(IDLE, durable::Kind::default().delete_after(LIFE))
            .workflow_with(BRIEF, workflow::Kind::new(brief).retention(LIFE))
    };
    let simulation = Simulation::new(move |world: World| {
        let test = test.clone();
        async move {
            for (name, value) in limits {
                world.set_limit(name, *value);
            }
            let nodes = world.start(1, move |builder| async move { Ok(app().start(builder).await?) }).await?;
            nodes.on("n1", async |node| node.store().ready(30 * SECOND).await).await??;
            test(world, nodes).await
        }
    });
    simulation.self_check(0).watchdog(300 * SECOND).run(0..1);
}

#[test]
fn the_rows_of_many_deleted_keys_go_in_one_commit() {
    let backlog = Load::DeletedKeys.backlog_after((16, 12), &[]);
    assert!(backlog <= 2 * 16, "{backlog}");
}

#[tier::slow]
#[test]
fn the_backlog_of_64_callers_does_not_grow_with_their_rounds() {
    for load in [Load::DeletedKeys, Load::TrimmedLogs, Load::ExpiredRuns] {
        let backlog = load.backlog_after((64, 40), &[]);
        println!("{load:?}: {backlog}");
        // The debt at which writers wait is nearly six rounds.
        assert!(backlog <= 10 * 64, "{load:?}: {backlog}");
    }
}

#[tier::slow]
#[test]
fn writers_wait_for_a_slow_clean_up_and_would_outpace_it_otherwise() {
    const SLOW: [(&str, usize); 5] = [
        ("rows of a page of garbage", 4),
        ("events that are dropped at once", 1),
        ("rows of a page of expired rows", 1),
        ("ms between expiries", 250),
        (DEBT, 4 << 10),
    ];
    const WITHOUT_WAITING: [(&str, usize); 5] = [SLOW[0], SLOW[1], SLOW[2], SLOW[3], (DEBT, usize::MAX)];
    for (load, rounds) in [
        (Load::DeletedKeys, 40),
        (Load::TrimmedLogs, 40),
        (Load::ExpiredRuns, 80),
        (Load::FullFeed, 40),
        (Load::IdleKeys, 500),
    ] {
        let calls = u64::from(8 * rounds);
        let bounded = load.backlog_after((8, rounds), &SLOW);
        let unbounded = load.backlog_after((8, rounds), &WITHOUT_WAITING);
        println!("{load:?}: {bounded} and {unbounded} of {calls}");
        assert!(bounded < calls / 4 && unbounded > calls / 2, "{load:?}: {bounded}, {unbounded} of {calls}");
    }
}

#[tier::slow]
#[test]
fn a_large_deletion_is_reported_stops_no_writer_and_outlasts_a_restart() {
    on_a_node(&[("rows of a page of garbage", 1), (DEBT, 4 << 10)], async |world, nodes| {
        let observe = async |node: Arc<Node>| {
            let findings =
                Vec::from_iter(node.health().await.findings.iter().map(|found| found.code.clone()));
            (findings, open_metrics(&node.metrics()))
        };
        let delete_and_write = async |node: Arc<Node>| {
            for _ in 0..15 {
                node.get(CARTS).key("large").add(1_000, u64::MAX).await?;
            }
            node.get(CARTS).key("large").delete().await?;
            for _ in 0..100 {
                node.get(CARTS).key("small").add(1, u64::MAX).timeout(SECOND / 2).await?;
            }
            Ok::<_, durable::Error>(())
        };
        nodes.on("n1", delete_and_write).await??;
        world.run_for(30 * SECOND).await;
        let (findings, metrics) = nodes.on("n1", observe).await?;
        assert_eq!(findings, ["clean-up-behind"]);
        assert!(metrics.contains("\nclusterluck_durable_clean_up_backlog_seconds 3"), "{metrics}");
        assert!(metrics.contains("\nclusterluck_durable_clean_up_backlog_collections 1.0"), "{metrics}");

        world.kill("n1");
        world.set_limit("rows of a page of garbage", 512);
        world.restart("n1");
        world.run_for(5 * SECOND).await;
        let (findings, metrics) = nodes.on("n1", observe).await?;
        assert_eq!(findings, [""; 0]);
        assert!(metrics.contains("\nclusterluck_durable_clean_up_backlog_seconds 0."), "{metrics}");
        assert_eq!(nodes.on("n1", async |node| node.store().garbage_rows().await).await??, 0);
        Ok(())
    });
}

/// More than a turn deletes of a log itself.
const ROWS: u32 = 20;
const LIFE: Duration = Duration::from_millis(20);
const DEBT: &str = "bytes that are written while the clean-up is behind";
