//! The roster under power losses, partitions and resets. Nothing is lost, and every operation ends by its deadline.

use std::sync::Arc;

use clusterluck::gossip::{LeaveError, Member, PropagationError, Reach, View};
use clusterluck::netkernel::{Address, Net, PeerEvent, PeerEvents};
use clusterluck::sim::{self, Nodes, SECOND, World};
use clusterluck::{Builder, Cluster};

use super::{id, in_a_world, marks_down};

async fn node(builder: Builder) -> sim::Result<Cluster> {
    Ok(builder.start().await?)
}

/// The weight of n1, as a node sees it.
async fn weight(nodes: &Nodes<Cluster>, observer: &str) -> sim::Result<u32> {
    Ok(nodes.on(observer, |node| async move { node.view().member(&id("n1")).unwrap().weight }).await?)
}

#[test]
fn a_change_is_on_disk_before_it_is_published_and_a_crashed_node_stays_a_member() {
    in_a_world(|world| async move {
        let nodes = world.start(2, node).await?;
        let update =
            |weight| nodes.on("n2", move |node| async move { node.gossip().update(&id("n1"), weight).await });
        let before = weight(&nodes, "n1").await?;
        world.fail_syncs("n2");
        update(7).await?.unwrap_err();
        world.run_for(3 * SECOND).await;
        assert_eq!([weight(&nodes, "n1").await?, weight(&nodes, "n2").await?], [before; 2]);
        world.repair_disk("n2");

        // Only the disk of n2 can keep this change.
        world.partition(["n2"]);
        update(8).await??;
        world.crash("n2");
        marks_down(&nodes, "n1", "n2").await?;
        world.restart("n2");
        world.run_for(SECOND).await;
        assert_eq!([weight(&nodes, "n1").await?, weight(&nodes, "n2").await?], [before, 8]);
        world.settle(SECOND).await?;
        assert_eq!(weight(&nodes, "n1").await?, 8);
        Ok(())
    });
}

#[test]
fn hosts_that_crash_and_come_back_agree_on_everything_that_was_acknowledged() {
    in_a_world(|world| async move {
        let nodes = world.start(NAMES.len(), node).await?;
        for (round, name) in NAMES.into_iter().enumerate() {
            insert(&nodes, name, &format!("before{round}")).await?;
            world.crash(name);
            weight(&nodes, name).await.unwrap_err();
            insert(&nodes, NAMES[(round + 1) % 5], &format!("meanwhile{round}")).await?;
            world.run_for(SECOND).await;
            world.restart(name);
            world.run_for(SECOND / 2).await;
        }
        all_agree(&world, &nodes, 15).await
    });
}

#[test]
fn changes_on_both_sides_of_a_partition_are_kept() {
    in_a_world(|world| async move {
        let nodes = world.start(NAMES.len(), node).await?;
        world.partition(["n4", "n5"]);
        insert(&nodes, "n1", "left").await?;
        insert(&nodes, "n5", "right").await?;
        let reached = update(&nodes, 33, Reach::All).await?;
        assert!(matches!(reached, Err(PropagationError::Deadline { needed: 4, .. })), "{reached:?}");
        // Two of five are too few to acknowledge a leave: it ends with its deadline, and the node stays.
        let began = world.elapsed();
        let left = nodes.on("n5", |node| async move { node.gossip().leave(false).await }).await?;
        assert!(matches!(left, Err(LeaveError::NotAcknowledged { .. })), "{left:?}");
        assert!((5 * SECOND..8 * SECOND).contains(&(world.elapsed() - began)));
        world.heal();
        all_agree(&world, &nodes, 7).await?;
        assert_eq!(weight(&nodes, "n5").await?, 33);
        Ok(())
    });
}

#[test]
fn changes_get_around_a_link_that_is_cut() {
    in_a_world(|world| async move {
        let nodes = world.start(NAMES.len(), node).await?;
        let events = nodes.on("n1", |node| async move { node.kernel().events() }).await?;
        world.partition_partly(["n1", "n5"]);
        for changed in 50..55 {
            update(&nodes, changed, Reach::Members(3)).await??;
            all_agree(&world, &nodes, 5).await?;
            assert_eq!(weight(&nodes, "n5").await?, changed);
        }
        loses_a_session(&nodes, events).await
    });
}

#[tier::slow]
#[test]
fn connections_that_are_reset_all_the_time_lose_nothing() {
    in_a_world(|world| async move {
        let nodes = world.start(NAMES.len(), node).await?;
        let events = nodes.on("n1", |node| async move { node.kernel().events() }).await?;
        for round in 0..20 {
            insert(&nodes, NAMES[round % 5], &format!("x{round}")).await?;
            NAMES.iter().for_each(|name| world.reset_connections(name));
            world.run_for(SECOND / 27 * u32::try_from(round)?).await;
        }
        loses_a_session(&nodes, events).await?;
        all_agree(&world, &nodes, 25).await
    });
}

#[test]
fn a_meet_that_is_held_up_succeeds_and_one_that_is_cut_off_ends_by_its_deadline() {
    in_a_world(|world| async move {
        let nodes = world.start(2, node).await?;
        let other = nodes.on("n2", |node| async move { node.address() }).await?;
        let meet = || {
            let other = other.clone();
            nodes.on("n1", |node| async move {
                tokio::time::timeout(7 * SECOND, node.gossip().meet(&other)).await
            })
        };
        world.partition(["n2"]);
        let heal = async {
            world.run_for(2 * SECOND).await;
            world.heal();
        };
        tokio::join!(meet(), heal).0???;
        world.partition(["n2"]);
        meet().await??.unwrap_err();
        Ok(())
    });
}

/// Waits until n1 has lost a session, since it subscribed to these events.
async fn loses_a_session(nodes: &Nodes<Cluster>, mut events: PeerEvents) -> sim::Result {
    let lost = async move {
        while !matches!(events.recv().await?, Some(PeerEvent::Down { .. })) {}
        Ok(())
    };
    nodes.on("n1", |_| async { tokio::time::timeout(30 * SECOND, lost).await }).await??
}

/// Inserts a member that nobody can reach.
async fn insert(nodes: &Nodes<Cluster>, by: &str, name: &str) -> sim::Result {
    let (name, address) = (id(name), Address::new("192.0.2.1", 1)?);
    nodes.on(by, |node| async move { node.gossip().insert(name, address, None, false).await }).await??;
    Ok(())
}

/// Lets n1 change its weight, and waits until the change has spread.
async fn update(
    nodes: &Nodes<Cluster>,
    weight: u32,
    reach: Reach,
) -> sim::Result<Result<(), PropagationError>> {
    let spread = nodes.on("n1", move |node| async move {
        let operation = node.gossip().update(&node.id(), weight).await?;
        Ok(node.gossip().propagated(operation, reach, 3 * SECOND).await.map(drop))
    });
    spread.await?
}

/// Waits until all nodes have the same ring with this number of members, and consider each other up.
async fn all_agree(world: &World, nodes: &Nodes<Cluster>, members: usize) -> sim::Result {
    let began = world.elapsed();
    loop {
        let mut views = Vec::new();
        for name in NAMES {
            views.push(nodes.on(name, |node| async move { node.view() }).await?);
        }
        let agrees = |view: &Arc<View>| {
            view.members().len() == members
                && view.ring().fingerprint() == views[0].ring().fingerprint()
                && NAMES.iter().all(|name| view.member(&id(name)).is_some_and(Member::is_up))
        };
        if views.iter().all(agrees) {
            return Ok(());
        }
        assert!(world.elapsed() - began < 120 * SECOND, "{views:?}");
        world.run_for(SECOND / 10).await;
    }
}

const NAMES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];
