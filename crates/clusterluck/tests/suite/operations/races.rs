//! Operations that race with each other or with a fault. They run in the simulation, where a seed decides the interleaving.

use std::sync::Arc;
use std::time::Duration;

use clusterluck::gossip::Status;
use clusterluck::sim::{self, Nodes, Simulation, World};

use super::*;

/// A table with one replica, so that any key that is not handed over is lost.
async fn single_replicas(builder: Builder) -> sim::Result<Cluster> {
    Ok(builder.weight(100).table_with::<u64>("one", |table| table.copies(1)).start().await?)
}

/// Two members that have keys in that table.
async fn filled_pair(world: &World) -> sim::Result<Nodes<Cluster>> {
    let nodes = world.start(2, single_replicas).await?;
    let fill = |node: Arc<Cluster>| async move {
        ready(&node).await;
        let table = node.table::<u64>("one").copies(1).open().await.unwrap();
        for number in 0..KEYS {
            table.set(number.to_string(), number).await.unwrap();
        }
    };
    nodes.on("n1", fill).await?;
    Ok(nodes)
}

/// Checks that the node is a full member, and that every key is readable through it.
async fn serves_every_key(node: Arc<Cluster>) {
    let status = node.view().member(&node.id()).unwrap().status;
    assert_eq!((weight(&node), status), (100, Status::Member));
    ready(&node).await;
    let table = node.table::<u64>("one").copies(1).open().await.unwrap();
    for number in 0..KEYS {
        assert_eq!(table.get(number.to_string()).timeout(30 * SECOND).await, Ok(Some(number)));
    }
}

/// Lets two members leave, the second a little later in some seeds. Returns for each whether it has left.
async fn both_leave(world: &World, nodes: &Nodes<Cluster>, names: [&str; 2]) -> sim::Result<[bool; 2]> {
    let leave = |after: Duration| {
        move |node: Arc<Cluster>| async move {
            tokio::time::sleep(after).await;
            // The last member is allowed to leave, because it keeps its data.
            node.view().members().len() > 1 && node.leave(false).await.is_ok()
        }
    };
    let delay = Duration::from_millis(world.random().below(1 << (3 * (world.seed() % 4))));
    let left = tokio::join!(nodes.on(names[0], leave(Duration::ZERO)), nodes.on(names[1], leave(delay)));
    let left = [left.0?, left.1?];
    world.sometimes(left == [false; 2], "both are refused");
    world.sometimes(left[0] != left[1], "one is refused in time for the other to leave");
    Ok(left)
}

async fn has_lowered_its_weight(node: &Cluster) {
    node.gossip().watch().until(|view| view.member(&node.id()).unwrap().weight == 0).await.unwrap();
}

#[test]
fn of_members_that_all_leave_at_once_one_stays_and_no_key_is_lost() {
    let simulation = Simulation::new(|world| async move {
        let nodes = filled_pair(&world).await?;
        let left = both_leave(&world, &nodes, ["n1", "n2"]).await?;
        assert_ne!(left, [true; 2]);
        let (gone, staying): (Vec<_>, Vec<_>) =
            ["n1", "n2"].into_iter().zip(left).partition(|(_, left)| *left);
        gone.iter().for_each(|(name, _)| world.crash(name));
        for (name, _) in staying {
            nodes.on(name, serves_every_key).await?;
        }
        Ok(())
    });
    simulation.self_check(0).run(0..4);
}

#[tier::slow]
#[test]
fn of_two_voters_that_leave_at_once_one_stays_and_locks_are_granted() {
    const VOTERS: [&str; 3] = ["n1", "n2", "n3"];
    let simulation = Simulation::new(|world| async move {
        let nodes =
            world.start(3, |builder: Builder| async { Ok(builder.locks(VOTERS).start().await?) }).await?;
        for name in VOTERS {
            nodes.on(name, |node| async move { ready(&node).await }).await?;
        }
        let left = both_leave(&world, &nodes, ["n2", "n3"]).await?;
        assert_ne!(left, [true; 2]);
        ["n2", "n3"].into_iter().zip(left).filter(|(_, left)| *left).for_each(|(name, _)| world.crash(name));
        let lock = |node: Arc<Cluster>| async move {
            drop(node.locks(VOTERS).await.unwrap().write("name").within(30 * SECOND).await.unwrap());
        };
        Ok(nodes.on("n1", lock).await?)
    });
    simulation.self_check(0).run(0..8);
}

#[test]
fn a_node_that_loses_power_during_its_hand_over_restarts_as_a_full_member() {
    let simulation = Simulation::new(|world| async move {
        let nodes = filled_pair(&world).await?;
        let leave = nodes.on("n1", |node| async move { node.leave(false).await });
        let crash = async {
            nodes.on("n1", |node| async move { has_lowered_its_weight(&node).await }).await.unwrap();
            world.run_for(Duration::from_millis(world.random().below(20))).await;
            world.crash("n1");
        };
        assert!(tokio::join!(leave, crash).0.is_err());
        world.restart("n1");
        world.run_for(2 * SECOND).await;
        Ok(nodes.on("n1", serves_every_key).await?)
    });
    simulation.self_check(0).run(0..2);
}

#[test]
fn a_drain_that_a_full_disk_keeps_from_being_undone_is_undone_after_the_repair() {
    let simulation = Simulation::new(|world| async move {
        let nodes = filled_pair(&world).await?;
        let leave = nodes.on("n1", |node| async move { node.leave_within(SECOND).await });
        let fail = async {
            nodes.on("n1", |node| async move { has_lowered_its_weight(&node).await }).await.unwrap();
            world.fill_disk("n1");
            world.partition(["n1"]);
        };
        assert!(tokio::join!(leave, fail).0?.is_err());
        world.run_for(6 * SECOND).await;
        assert_eq!(nodes.on("n1", |node| async move { weight(&node) }).await?, 0);
        world.repair_disk("n1");
        world.heal();
        world.run_for(6 * SECOND).await;
        Ok(nodes.on("n1", serves_every_key).await?)
    });
    simulation.self_check(0).run(0..1);
}

#[test]
fn a_voter_whose_disk_fails_is_not_ready_until_it_is_repaired() {
    let test = |world: World| async move {
        const VOTERS: [&str; 3] = ["n1", "n2", "n3"];
        let nodes =
            world.start(3, |builder: Builder| async { Ok(builder.locks(VOTERS).start().await?) }).await?;
        nodes.on("n2", |node| async move { ready(&node).await }).await?;
        world.fail_syncs("n2");
        nodes
            .on(
                "n1",
                |node| async move { sim::Result::Ok(node.locks(VOTERS).await?.write("a").await.map(drop)?) },
            )
            .await??;
        let stopped =
            |node: Arc<Cluster>| async move { (finding(&node, "voter-stopped").await, node.health().await) };
        let (found, health) = nodes.on("n2", stopped).await?;
        assert_eq!(health.obstacles, [found]);
        world.run_for(20 * SECOND).await;
        world.repair_disk("n2");
        world.run_for(15 * SECOND).await;
        nodes.on("n2", |node| async move { ready(&node).await }).await?;
        // A grant now needs its vote.
        world.crash("n3");
        nodes
            .on("n1", |node| async move { Ok(node.locks(VOTERS).await?.write("b").await.map(drop)?) })
            .await?
    };
    Simulation::new(test).self_check(0).run(0..1);
}
