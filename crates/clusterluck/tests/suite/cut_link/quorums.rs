//! Durable servers and locks keep their leaders while a link is cut, and serve every node.

use std::sync::Arc;

use clusterluck::control::{self, Shards};
use clusterluck::durable::{Caller, Store};
use clusterluck::lock::Locks;
use clusterluck::sim::bank::{self, Account};
use clusterluck::sim::{self, Nodes, SECOND, Simulation, World};
use clusterluck::{Builder, Cluster, client};

use super::{Calls, assert_is_cut, cut};
use crate::kinds::serve;

/// Three nodes, each of which leads a shard.
async fn stores(world: &World) -> sim::Result<Nodes<(Cluster, Store)>> {
    let service = |builder: Builder| async {
        let cluster = builder.start().await?;
        let store = cluster.open_store(Some("n1"), |store| store.shards(4)).await?;
        serve(&cluster, "accounts", Account::new)?;
        Ok((cluster, store))
    };
    let nodes = world.start(3, service).await?;
    nodes.on("n1", |node| async move { node.1.ready(30 * SECOND).await }).await??;
    world.run_for(3 * SECOND).await;
    let leaders = leaders(&nodes, "n3").await?;
    assert!(["n1", "n2"].iter().all(|node| leaders.iter().any(|(leader, _)| leader == node)), "{leaders:?}");
    Ok(nodes)
}

/// Each shard's leader and term, as one node knows them.
async fn leaders(nodes: &Nodes<(Cluster, Store)>, name: &str) -> sim::Result<Vec<(String, u64)>> {
    let store = nodes.on(name, |node| async move {
        control::ask(node.0.kernel(), &node.0.id(), &Shards {}, SECOND).await
    });
    Ok(store.await??.shards.into_iter().map(|shard| (shard.leader.unwrap_or_default(), shard.term)).collect())
}

async fn write(store: Caller, number: u64) -> Result<(), String> {
    let written = store.registers("numbers").set(&(number % 16).to_string(), number).await;
    written.map(drop).map_err(|error| error.to_string())
}

#[test]
fn no_durable_call_fails_while_a_link_is_cut() {
    let simulation = Simulation::new(|world| async move {
        let nodes = stores(&world).await?;
        let clients =
            world.start(1, |builder: client::Builder| async { Ok(builder.connect().await?) }).await?;
        let (before, calls) = (leaders(&nodes, "n3").await?, Calls::new());
        calls.make(&nodes, |node, number| write(node.0.durable_store(), number));
        let of_client = Calls::new();
        of_client.make(&clients, |client, number| write(client.durable_store().clone(), number));
        world.run_for(2 * SECOND).await;
        let cut_at = world.elapsed();
        cut(&world, "n1", "n2");
        cut(&world, "c1", "n2");
        world.run_for(20 * SECOND).await;
        assert_is_cut(&nodes, ["n1", "n2"]).await?;
        assert_eq!(calls.errors(cut_at, 3), [""; 0]);
        assert_eq!(of_client.errors(cut_at + 2 * SECOND, 1), [""; 0]);
        for name in nodes.names() {
            assert_eq!(leaders(&nodes, &name).await?, before, "{name}");
        }
        Ok(())
    });
    simulation.self_check(0).run(0..2);
}

#[test]
fn idle_shards_keep_their_leaders_while_a_link_is_cut_and_their_messages_arrive() {
    let simulation = Simulation::new(|world| async move {
        let nodes = stores(&world).await?;
        let before = leaders(&nodes, "n3").await?;
        world.run_for(4 * SECOND).await;
        cut(&world, "n1", "n2");
        world.run_for(12 * SECOND).await;
        assert_is_cut(&nodes, ["n1", "n2"]).await?;
        let paid = nodes.on("n3", |node| async move {
            let _stopped = tokio::time::timeout(6 * SECOND, bank::load(node.1.kind("accounts"))).await;
            let audited = tokio::time::timeout(8 * SECOND, bank::audit(&node.1.kind("accounts"))).await;
            audited.expect("a payment has not arrived")
        });
        paid.await??;
        for name in nodes.names() {
            assert!(nodes.on(&name, |node| async move { node.0.health().await.is_ready() }).await?, "{name}");
        }
        world.heal();
        world.run_for(6 * SECOND).await;
        for name in nodes.names() {
            assert_eq!(leaders(&nodes, &name).await?, before, "{name}");
        }
        Ok(())
    });
    simulation.self_check(0).run(0..2);
}

async fn lock_once(node: Arc<(Cluster, Locks)>, _number: u64) -> Result<(), String> {
    let lock = node.1.write(node.0.id().to_string()).await.map_err(|error| error.to_string())?;
    lock.release().await.map_err(|error| error.to_string())
}

#[test]
fn no_lock_is_refused_or_lost_while_the_link_to_the_leader_is_cut() {
    let simulation = Simulation::new(|world| async move {
        let service = |builder: Builder| async {
            let cluster = builder.start().await?;
            let locks = cluster.locks(["n1", "n2", "n3"]).lease(5 * SECOND).await?;
            Ok((cluster, locks))
        };
        let (nodes, calls) = (world.start(3, service).await?, Calls::new());
        let leader = || nodes.on("n3", |node| async move { node.1.status(None).await.unwrap().leader });
        let before = leader().await?;
        let follower = if before.as_str() == "n2" { "n1" } else { "n2" };
        let held = nodes.on(follower, |node| async move { node.1.write("held").await }).await??;
        calls.make(&nodes, lock_once);
        world.run_for(2 * SECOND).await;
        let cut_at = world.elapsed();
        cut(&world, before.as_str(), follower);
        for _ in 0..20 {
            world.run_for(SECOND).await;
            assert_eq!(leader().await?, before);
        }
        assert_eq!(calls.errors(cut_at, 3), [""; 0]);
        assert!(nodes.on(follower, |_| async move { held.is_held() }).await?);
        assert_is_cut(&nodes, [before.as_str(), follower]).await
    });
    simulation.self_check(0).run(0..2);
}
