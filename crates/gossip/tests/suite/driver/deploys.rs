//! Automatic removals in a ring with stopped members.

use std::sync::Arc;

use gossip::liveness::RemoveAfter;
use gossip::{Config, MemoryStore};
use netkernel::MemoryNetwork;
use tokio::time::sleep;

use super::common::{SECOND, TestNode, id, ring, start_with};

/// Starts a node without a disk, which meets the previous one.
async fn pod(network: &MemoryNetwork, number: usize) -> TestNode {
    let policy = RemoveAfter { after: 30 * SECOND, max_per_hour: 10 };
    let config = Config::builder().ring(ring("ring")).removal(policy).rejoin(true).build().unwrap();
    let pod = start_with(network, &format!("p{number}"), config, Arc::new(MemoryStore::new())).await;
    pod.gossip.meet(&format!("p{}:7022", number.saturating_sub(1)).parse().unwrap()).await.unwrap();
    sleep(5 * SECOND).await;
    pod
}

#[tokio::test(start_paused = true)]
async fn a_crashed_pod_is_removed_after_two_deploys() {
    let network = MemoryNetwork::new();
    let mut pods = Vec::new();
    for number in 0..9 {
        pods.push(pod(&network, number).await);
        if number >= 3 {
            pods.remove(0).stop().await;
        }
    }
    pods.pop().unwrap().door.shut();
    sleep(120 * SECOND).await;
    let view = pods[0].gossip.view();
    assert!(view.member(&id("p8")).is_none());
    assert_eq!(view.members().len(), 8);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_was_cut_off_with_restarted_members_rejoins() {
    let network = MemoryNetwork::new();
    let mut pods = Vec::new();
    for number in 0..5 {
        pods.push(pod(&network, number).await);
    }
    for stopped in pods.split_off(3) {
        stopped.stop().await;
    }
    sleep(5 * SECOND).await;
    let links = || ["p0", "p1"].into_iter().flat_map(|one| ["p2", "p3", "p4"].map(|other| (one, other)));
    links().for_each(|(one, other)| network.cut(one, other));
    for number in 3..5 {
        pods.push(pod(&network, number).await);
    }
    let sizes = || pods.iter().map(|pod| pod.gossip.view().members().len()).collect::<Vec<_>>();
    sleep(180 * SECOND).await;
    assert_eq!(sizes(), [4, 4, 5, 5, 5]);

    links().for_each(|(one, other)| network.heal(one, other));
    sleep(60 * SECOND).await;
    assert_eq!(sizes(), [5; 5]);
}
