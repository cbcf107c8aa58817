//! A task that panics restarts, or its node hands over and is not ready.

use std::sync::atomic::{AtomicBool, Ordering};

use clusterluck::app::prelude::*;
use clusterluck::gossip::liveness::{Outage, RemovalPolicy};
use clusterluck::netkernel::{MemoryNetwork, NodeId};
use clusterluck::sim::{self, SECOND};

use crate::common::{agree, builder, node};

/// A panic that bypasses the hook with which a simulation would fail the run.
fn bug() -> ! {
    std::panic::resume_unwind(Box::new("a bug"))
}

/// Whether it is ready, and its findings about tasks.
async fn health(node: &Cluster) -> (bool, String) {
    let health = node.health().await;
    let findings = health.findings.iter().filter(|finding| finding.code.starts_with("task-"));
    (
        health.is_ready(),
        Vec::from_iter(findings.map(|finding| format!("{}: {}", finding.code, finding.subject))).join(", "),
    )
}

#[tokio::test(start_paused = true)]
async fn the_search_for_seeds_restarts() {
    let network = MemoryNetwork::new();
    let ash = node(&network, "ash").await;
    let has_panicked = AtomicBool::new(false);
    let birch = builder(&network, "birch").meet(ash.address().to_string()).lookup(move |address| {
        assert!(has_panicked.swap(true, Ordering::Relaxed), "a bug in the resolver");
        async { Ok(vec![address]) }
    });
    let nodes = [ash, birch.start().await.unwrap()];
    agree(&nodes, 2).await;
    tokio::time::sleep(SECOND).await;
    assert_eq!(health(&nodes[1]).await, (true, "task-panicked: the search for seeds".into()));
}

#[derive(Debug)]
struct BuggyPolicy;

impl RemovalPolicy for BuggyPolicy {
    fn remove(&self, _: &Outage) -> Vec<NodeId> {
        bug()
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_without_its_gossip_is_not_ready() {
    let network = MemoryNetwork::new();
    let ash = builder(&network, "ash").removal(BuggyPolicy).start().await.unwrap();
    let birch = builder(&network, "birch").meet(ash.address().to_string()).start().await.unwrap();
    agree(&[ash.clone(), birch], 2).await;
    tokio::time::sleep(120 * SECOND).await;
    assert_eq!(health(&ash).await, (false, "task-failed: gossip".into()));
    ash.shutdown(SECOND).await;
}

const ROOMS: Server<Room> = Server::named("rooms");

#[derive(Default, Serialize, Deserialize, Wire)]
struct Room {
    visits: u64,
}

#[derive(Deserialize, Wire)]
struct BuggyNews;

impl Serialize for BuggyNews {
    fn serialize<S: serde::Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
        bug()
    }
}

#[clusterluck::server]
impl Room {
    fn visit(&mut self) -> u64 {
        self.visits += 1;
        self.visits
    }

    fn announce(&mut self, cx: &mut Cx<Self>) {
        cx.publish("guests", BuggyNews);
    }
}

async fn start(builder: Builder) -> sim::Result<Node> {
    Ok(App::new().server(ROOMS).shards(1).start(builder).await?)
}

#[test]
fn publications_continue_after_one_has_panicked() {
    sim::run(0..1, |world| async move {
        let nodes = world.start(1, start).await?;
        nodes
            .on("n1", |node| async move {
                for _ in 0..2 {
                    node.get(ROOMS).key("hall").announce().await.unwrap();
                    tokio::time::sleep(SECOND).await;
                }
                assert_eq!(health(&node).await, (true, "task-panicked: a publication to a group".into()));
                assert_eq!(node.servers().panics().survived()[0].1, 2);
            })
            .await?;
        Ok(())
    });
}

#[test]
fn a_node_that_has_lost_a_vital_task_hands_its_shards_over() {
    sim::run(0..1, |world| async move {
        let nodes = world.start(3, start).await?;
        let visit = || {
            nodes.on("n1", |node| async move {
                let visits = node.get(ROOMS).key("hall").visit().await.unwrap();
                (visits, node.store().status().unwrap().shards[0].leader.as_ref().unwrap().to_string())
            })
        };
        world.run_for(15 * SECOND).await;
        let (_, leader) = visit().await?;
        nodes
            .on(&leader, |node| async move { node.servers().tasks("a layer").spawn(async { bug() }) })
            .await?;
        world.run_for(15 * SECOND).await;
        let (visits, successor) = visit().await?;
        assert!(visits == 2 && successor != leader);
        assert_eq!(
            nodes.on(&leader, |node| async move { health(&node).await }).await?,
            (false, "task-failed: a layer".into())
        );
        Ok(())
    });
}
