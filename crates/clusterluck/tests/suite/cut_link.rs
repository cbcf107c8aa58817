//! Two members have no link, and a third reaches both.

use std::sync::Arc;
use std::time::Duration;

use clusterluck::genserver::{CallError, Executed};
use clusterluck::keyed::Keyed;
use clusterluck::sim::{self, Nodes, SECOND, Simulation};
use clusterluck::{Builder, Cluster};
use tokio::time::Instant;

use crate::traces::{Which, Witness};

async fn start(builder: Builder) -> sim::Result<(Cluster, Keyed<Witness>)> {
    let cluster = builder.keyed("witnesses", |_: &str| Witness).start().await?;
    let witnesses = cluster.keyed("witnesses");
    Ok((cluster, witnesses))
}

/// Calls a key of `owner`, and returns the outcome and how long it took.
async fn call(
    nodes: &Nodes<(Cluster, Keyed<Witness>)>,
    from: &str,
    owner: &'static str,
) -> (Result<(), CallError>, Duration) {
    let called = nodes.on(from, move |node: Arc<(Cluster, Keyed<Witness>)>| async move {
        let mut keys = (0..1_000).map(|number| node.1.key(number.to_string()));
        let key = keys.find(|key| key.owner().is_some_and(|node| node.as_str() == owner)).unwrap();
        let began = Instant::now();
        (key.call(Which).timeout(20 * SECOND).await.map(drop), began.elapsed())
    });
    called.await.unwrap()
}

#[test]
fn calls_to_keys_across_a_cut_link_fail_at_once_and_all_others_succeed() {
    let simulation = Simulation::new(|world| async move {
        let nodes = world.start(3, start).await?;
        world.run_for(2 * SECOND).await;
        for owner in ["n1", "n2", "n3"] {
            call(&nodes, "n1", owner).await.0?;
        }
        world.partition_partly(["n1", "n2"]);
        // The session ends within 15 s, and is given 3 s to return.
        world.run_for(18 * SECOND).await;
        for _ in 0..10 {
            for (from, owner) in [("n1", "n2"), ("n2", "n1")] {
                let (outcome, took) = call(&nodes, from, owner).await;
                let error = outcome.unwrap_err();
                assert_eq!(error.to_string(), format!("no connection to node `{owner}`"));
                assert_eq!((error.executed(), took), (Executed::No, Duration::ZERO));
                call(&nodes, "n3", owner).await.0?;
                call(&nodes, from, "n3").await.0?;
            }
            world.run_for(3 * SECOND).await;
        }
        world.heal();
        world.run_for(15 * SECOND).await;
        call(&nodes, "n1", "n2").await.0?;
        Ok(())
    });
    simulation.self_check(1).run(0..3);
}

#[test]
fn a_call_still_waits_for_the_successor_of_a_silent_owner() {
    let simulation = Simulation::new(|world| async move {
        let nodes = world.start(3, start).await?;
        world.run_for(2 * SECOND).await;
        world.partition(["n2"]);
        world.reset_connections("n2");
        world.run_for(SECOND / 10).await;
        call(&nodes, "n1", "n2").await.0?;
        world.heal();
        Ok(())
    });
    simulation.self_check(0).run(0..3);
}

#[test]
fn calls_succeed_again_after_a_silence_that_the_sessions_outlast() {
    let simulation = Simulation::new(|world| async move {
        let nodes = world.start(4, start).await?;
        world.run_for(2 * SECOND).await;
        world.partition_one_way(["n3"]);
        world.run_for(6 * SECOND + Duration::from_millis(world.random().below(2_000))).await;
        world.heal();
        world.run_for(15 * SECOND).await;
        for from in ["n1", "n2", "n4"] {
            call(&nodes, from, "n3").await.0?;
        }
        Ok(())
    });
    simulation.self_check(0).run(0..12);
}
