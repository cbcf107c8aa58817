//! Recovery after most voters have lost their disks.

use std::collections::BTreeSet;

use lock::{RecoverError, Voters};
use netkernel::{MemoryNetwork, NodeId};
use tokio::time::{sleep, timeout};

use crate::common::{LEASE, Node, SECOND, VOTERS, answering, mesh, open_all, wipe};

const NODES: [&str; 4] = ["ash", "birch", "cedar", "guest"];

async fn recover(nodes: &[Node], voters: &[&str], above: u64) -> Result<u64, RecoverError> {
    let members: BTreeSet<NodeId> = nodes.iter().map(Node::id).collect();
    nodes[0].service.recover(&Voters::new(voters).unwrap(), &members, above).await
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn tokens_and_exclusion_survive_although_the_only_survivor_missed_the_last_grants() {
    let network = MemoryNetwork::new();
    let mut nodes = Vec::from(mesh(&network, NODES).await);
    let locks = open_all(&nodes, &VOTERS).await;
    NODES[1..].iter().for_each(|other| network.mute("ash", other));
    let patient = nodes[3].service.open(&Voters::new(VOTERS).unwrap(), 6 * LEASE, 30 * SECOND).await.unwrap();
    let held = patient.write("billing").await.unwrap();
    nodes.remove(2).stop().await;
    nodes.remove(1).stop().await;
    NODES[1..].iter().for_each(|other| network.heal("ash", other));
    for at in [1, 2] {
        nodes.insert(at, Node::start(&network, NODES[at], None).await);
        wipe(&network, &mut nodes, at, &VOTERS).await;
    }
    let error = locks[0].status(None).await.unwrap_err().to_string();
    assert!(error.contains("`birch` is in no group yet"), "{error}");
    assert!(held.is_held());

    let floor = recover(&nodes, &VOTERS, 0).await.unwrap();
    assert!(!held.is_held() && floor > held.token());
    assert_eq!(locks[0].write("billing").await.unwrap().token(), floor + 1);
    assert_eq!(answering(&patient).await, VOTERS);

    // A second loss, to other voters. The nodes still name the first ones.
    nodes.remove(2).stop().await;
    nodes.remove(1).stop().await;
    assert!(recover(&nodes, &["guest"], 0).await.unwrap() > floor + 1);
    assert!(locks[0].write("billing").await.unwrap().token() > floor + 1);
}

#[tokio::test(start_paused = true)]
async fn recovery_changes_nothing_while_a_quorum_is_alive_or_a_member_is_silent() {
    let network = MemoryNetwork::new();
    let mut nodes = Vec::from(mesh(&network, NODES).await);
    let locks = open_all(&nodes, &VOTERS).await;
    let held = locks[3].write("billing").await.unwrap();
    wipe(&network, &mut nodes, 2, &VOTERS).await;
    let alive = recover(&nodes, &VOTERS, held.token()).await.unwrap_err();
    assert!(alive.to_string().starts_with("a quorum of the voters ash, birch, cedar is alive"), "{alive}");
    assert!(matches!(recover(&nodes, &VOTERS, u64::MAX).await, Err(RecoverError::TokenTooHigh { .. })));
    assert!(matches!(recover(&nodes, &["oak"], 99).await, Err(RecoverError::CannotVote { .. })));

    sleep(LEASE).await;
    ["birch", "cedar"].into_iter().for_each(|other| network.mute("ash", other));
    let cut_off = recover(&nodes, &["ash"], 0).await.unwrap_err();
    assert!(matches!(&cut_off, RecoverError::Absent { node, .. } if node.as_str() == "birch"), "{cut_off}");
    sleep(LEASE).await;
    held.release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn tokens_that_restarted_after_the_loss_of_every_disk_are_raised() {
    let network = MemoryNetwork::new();
    let mut nodes = Vec::from(mesh(&network, ["ash", "guest"]).await);
    let locks = open_all(&nodes, &["ash"]).await;
    drop(locks[1].write("billing").await.unwrap());
    let in_use = locks[1].write("billing").await.unwrap().token();
    wipe(&network, &mut nodes, 0, &["ash"]).await;
    let restarted = locks[1].write("billing").await.unwrap();
    assert!(restarted.token() < in_use);
    recover(&nodes, &["ash"], in_use).await.unwrap();
    assert!(!restarted.is_held());
    assert!(locks[1].write("billing").await.unwrap().token() > in_use);
}

#[tokio::test(start_paused = true)]
async fn of_interrupted_and_overlapping_recoveries_only_the_last_takes_effect() {
    let network = MemoryNetwork::new();
    let mut nodes = Vec::from(mesh(&network, NODES).await);
    let locks = open_all(&nodes, &VOTERS).await;
    nodes.remove(2).stop().await;
    nodes.remove(1).stop().await;
    timeout(SECOND, recover(&nodes, &["ash"], 0)).await.unwrap_err();
    sleep(2 * LEASE).await;
    locks[0].status(None).await.unwrap_err();

    let (first, second) = tokio::join!(recover(&nodes, &["ash"], 0), async {
        sleep(LEASE / 2).await;
        recover(&nodes, &["guest"], 0).await
    });
    assert!(matches!(first, Err(RecoverError::Interrupted { .. })), "{first:?}");
    assert_eq!(locks[0].write("billing").await.unwrap().token(), second.unwrap() + 1);
    assert_eq!(answering(&locks[3]).await, ["guest"]);
}
