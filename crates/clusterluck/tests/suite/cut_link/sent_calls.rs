//! What becomes of a call that is on a link when it falls silent.

use std::sync::Arc;
use std::time::Duration;

use clusterluck::genserver::{CallError, Executed};
use clusterluck::prelude::*;
use clusterluck::sim::{self, Nodes, SECOND, Simulation, World};
use clusterluck::{Builder, Cluster};
use tokio::time::{Instant, sleep};

#[cfg(feature = "durable")]
use crate::kinds::serve;

#[derive(Default, Serialize, Deserialize, Wire)]
struct Worker(u64);

#[clusterluck::server]
impl Worker {
    /// Returns how many calls have run.
    async fn work(&mut self, takes: Duration) -> u64 {
        sleep(takes).await;
        self.0 += 1;
        self.0
    }
}

/// Three nodes, after one call from n1 to n2.
async fn start(world: &World) -> sim::Result<Nodes<Cluster>> {
    let service =
        |builder: Builder| async { Ok(builder.keyed("workers", |_: &str| Worker(0)).start().await?) };
    let nodes = world.start(3, service).await?;
    world.run_for(2 * SECOND).await;
    nodes.on("n1", call_n2).await?.0?;
    Ok(nodes)
}

async fn call_n2(node: Arc<Cluster>) -> (Result<u64, CallError>, Duration) {
    let mut keys = (0..1_000).map(|number| node.keyed::<Worker>("workers").key(number.to_string()));
    let key = keys.find(|key| key.owner().is_some_and(|node| node.as_str() == "n2")).unwrap();
    let began = Instant::now();
    (key.work(Duration::ZERO).await, began.elapsed())
}

#[test]
fn a_keyed_call_outlasts_a_stall_of_its_link_while_later_calls_go_around() {
    for stall in [1_500, 3_000].map(Duration::from_millis) {
        let simulation = Simulation::new(move |world| async move {
            let nodes = start(&world).await?;
            world.partition_partly(["n1", "n2"]);
            let later = async {
                world.run_for(stall).await;
                let later = nodes.on("n1", call_n2).await;
                world.heal();
                later
            };
            let (stalled, later) = tokio::join!(nodes.on("n1", call_n2), later);
            assert_eq!((later?.0?, stalled?.0?), (2, 3));
            Ok(())
        });
        simulation.self_check(0).run(0..1);
    }
}

#[test]
fn the_first_keyed_call_on_an_idle_link_that_fell_silent_is_lost_and_the_next_goes_around() {
    let simulation = Simulation::new(|world| async move {
        let nodes = start(&world).await?;
        world.run_for(2 * SECOND).await;
        world.partition_partly(["n1", "n2"]);
        world.run_for(3 * SECOND).await;
        assert_eq!(nodes.on("n1", call_n2).await?.0.unwrap_err().executed(), Executed::Maybe);
        let (next, took) = nodes.on("n1", call_n2).await?;
        assert_eq!(next?, 2);
        assert!(took < SECOND / 2, "{took:?}");
        Ok(())
    });
    simulation.self_check(0).run(0..1);
}

#[cfg(feature = "durable")]
mod durable {
    use std::sync::atomic::{AtomicBool, Ordering};

    use clusterluck::client::{self, Client};

    use super::*;

    /// Three nodes with one shard, which n1 leads, and a client that has made one call.
    async fn start(world: &World) -> sim::Result<Nodes<Client>> {
        let service = |builder: Builder| async {
            let cluster = builder.start().await?;
            let store = cluster.open_store(Some("n1"), |store| store.shards(1)).await?;
            serve(&cluster, "workers", |_: &str| Worker(0))?;
            Ok((cluster, store))
        };
        world.start(3, service).await?;
        let clients =
            world.start(1, |builder: client::Builder| async { Ok(builder.connect().await?) }).await?;
        world.run_for(8 * SECOND).await;
        call(&clients, Duration::ZERO).await?;
        Ok(clients)
    }

    async fn call(clients: &Nodes<Client>, takes: Duration) -> sim::Result<(u64, Duration)> {
        let called = clients.on("c1", move |client| async move {
            let began = Instant::now();
            let count = client.durable::<Worker>("workers").key("one").work(takes).await;
            count.map(|count| (count, began.elapsed()))
        });
        Ok(called.await??)
    }

    #[test]
    fn a_slow_durable_call_is_resent_within_two_seconds_of_a_cut_and_runs_once() {
        let simulation = Simulation::new(|world| async move {
            let clients = start(&world).await?;
            let (takes, cut_after) = (3 * SECOND, 29 * SECOND / 10);
            let cut = async {
                world.run_for(cut_after).await;
                world.partition_partly(["c1", "n1"]);
            };
            let (count, took) = tokio::join!(call(&clients, takes), cut).0?;
            assert_eq!(count, 2);
            assert!((takes + SECOND / 2..cut_after + 2 * SECOND).contains(&took), "{took:?}");
            Ok(())
        });
        simulation.self_check(0).run(0..2);
    }

    #[test]
    fn a_watch_that_has_waited_for_seconds_goes_around_a_cut_within_two_seconds() {
        let simulation = Simulation::new(|world| async move {
            let clients = start(&world).await?;
            let operator = world.clone();
            let watched = clients.on("c1", move |client| async move {
                let numbers = client.durable_store().registers::<u64>("numbers");
                let mut watch = numbers.watch("").await?;
                sleep(5 * SECOND).await;
                operator.partition_partly(["c1", "n1"]);
                // No other call has revealed the cut by then.
                sleep(2 * SECOND).await;
                let began = Instant::now();
                numbers.set("one", 1).await?;
                watch.next().await.map(|_| began.elapsed())
            });
            let took = watched.await??;
            assert!(took < SECOND / 4, "{took:?}");
            Ok(())
        });
        simulation.self_check(0).run(0..1);
    }

    #[test]
    fn a_durable_call_is_resent_when_its_relay_falls_silent() {
        static WAS_RELAY_CUT: AtomicBool = AtomicBool::new(false);
        // Both runs have one seed, so they choose the same relay.
        for member in ["n2", "n3"] {
            let simulation = Simulation::new(move |world| async move {
                let clients = start(&world).await?;
                world.close_link("c1", "n1");
                call(&clients, Duration::ZERO).await?;
                world.partition_partly(["c1", member]);
                let (count, took) = call(&clients, Duration::ZERO).await?;
                assert_eq!(count, 3);
                assert!(took < 3 * SECOND, "{took:?}");
                WAS_RELAY_CUT.fetch_or(took > SECOND, Ordering::Relaxed);
                Ok(())
            });
            simulation.self_check(0).run(0..1);
        }
        assert!(WAS_RELAY_CUT.load(Ordering::Relaxed));
    }
}
