//! The sessions of a node that is no longer a member.

use std::sync::Arc;

use gossip::{Affiliation, Config, MemoryStore};
use netkernel::{MemoryNetwork, Net};
use tokio::time::{sleep, timeout};

use super::common::{SECOND, TestNode, id, ring, start, start_with};

async fn start_c(network: &MemoryNetwork, store: &Arc<MemoryStore>) -> TestNode {
    start_with(network, "c", Config::builder().ring(ring("ring")).build().unwrap(), store.clone()).await
}

async fn three(network: &MemoryNetwork, store: &Arc<MemoryStore>) -> [TestNode; 3] {
    let a = start(network, "a", "ring").await;
    let b = start(network, "b", "ring").await;
    let c = start_c(network, store).await;
    b.gossip.meet(&a.address()).await.unwrap();
    c.gossip.meet(&a.address()).await.unwrap();
    sleep(5 * SECOND).await;
    [a, b, c]
}

fn sessions(node: &TestNode) -> usize {
    node.kernel.peers().iter().filter(|peer| peer.connected).count()
}

async fn assert_closed(nodes: [&TestNode; 3]) {
    sleep(60 * SECOND).await;
    assert_eq!(nodes.map(sessions), [1, 1, 0]);
    let event = timeout(30 * SECOND, nodes[2].kernel.events().recv()).await;
    assert!(event.is_err(), "it is still dialed: {event:?}");
}

#[tokio::test(start_paused = true)]
async fn the_sessions_of_a_removed_node_close_and_it_can_return() {
    let [a, b, c] = three(&MemoryNetwork::new(), &Arc::default()).await;
    for force in [false, true] {
        a.gossip.remove(&id("c"), force).await.unwrap();
        assert_closed([&a, &b, &c]).await;
        assert!(matches!(c.gossip.view().affiliation(), Affiliation::Evicted(_)));

        c.gossip.join(ring("ring")).await.unwrap();
        c.gossip.meet(&a.address()).await.unwrap();
        sleep(10 * SECOND).await;
        assert_eq!([&a, &b, &c].map(sessions), [2, 2, 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_sessions_of_a_node_that_was_removed_while_it_was_away_close() {
    let network = MemoryNetwork::new();
    let store = Arc::default();
    let [a, b, c] = three(&network, &store).await;
    c.stop().await;
    a.gossip.remove(&id("c"), false).await.unwrap();
    sleep(10 * SECOND).await;
    let c = start_c(&network, &store).await;
    assert_closed([&a, &b, &c]).await;
    assert!(matches!(c.gossip.view().affiliation(), Affiliation::Evicted(_)));
}

#[tokio::test(start_paused = true)]
async fn the_sessions_of_a_removed_node_that_joins_another_ring_close() {
    let [a, b, c] = three(&MemoryNetwork::new(), &Arc::default()).await;
    a.gossip.remove(&id("c"), false).await.unwrap();
    c.until(|view| view.ring_name().is_none()).await;
    c.gossip.join(ring("other")).await.unwrap();
    assert_closed([&a, &b, &c]).await;
}

#[tokio::test(start_paused = true)]
async fn the_sessions_of_a_node_that_has_left_close() {
    for force in [false, true] {
        let [a, b, c] = three(&MemoryNetwork::new(), &Arc::default()).await;
        c.gossip.leave(force).await.unwrap();
        assert_closed([&a, &b, &c]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_session_that_the_application_opens_to_a_removed_node_stays() {
    let [a, b, c] = three(&MemoryNetwork::new(), &Arc::default()).await;
    a.gossip.remove(&id("c"), false).await.unwrap();
    assert_closed([&a, &b, &c]).await;
    a.kernel.connect(&c.id(), &c.address());
    sleep(60 * SECOND).await;
    assert_eq!([&a, &b, &c].map(sessions), [2, 1, 1]);
}
