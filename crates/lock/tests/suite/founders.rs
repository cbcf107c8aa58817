//! A former sole voter that restarts alone, with its old list and without its disk.

use lock::LockError;
use netkernel::MemoryNetwork;
use tokio::time::sleep;

use crate::common::{LEASE, Node, SECOND, VOTERS, answering, mesh, open_all};

#[tokio::test(start_paused = true)]
async fn a_second_group_serves_no_other_node_and_its_founder_rejoins_the_first() {
    let (network, folder) = (MemoryNetwork::new(), tempfile::tempdir().unwrap());
    let mut nodes = Vec::from(mesh(&network, ["ash", "birch", "cedar", "guest"]).await);
    let locks = open_all(&nodes, &["ash"]).await;
    locks[1].set_voters(&lock::Voters::new(VOTERS).unwrap()).await.unwrap();
    let held = locks[3].write("billing").await.unwrap();
    sleep(LEASE / 2).await;
    nodes.remove(0).stop().await;

    // The second time it knows that there is a group.
    for founds in [true, false] {
        let ash = Node::start(&network, "ash", Some(folder.path().to_owned())).await;
        let alone = ash.service.open(&lock::Voters::new(["ash"]).unwrap(), LEASE, 2 * SECOND).await;
        assert_eq!(alone.is_ok(), founds);
        // The guest has no voter, and still takes ash for the leader.
        ash.connect(&nodes[2]);
        sleep(SECOND / 10).await;
        assert_eq!(ash.service.has_stopped(), founds);
        nodes.iter().for_each(|other| ash.connect(other));
        sleep(LEASE).await;
        assert!(held.is_held());
        if founds {
            ash.stop().await;
        } else {
            let again = ash.open(&["ash"]).await.unwrap();
            assert!(matches!(again.write("billing").at_once().await, Err(LockError::Held { .. })));
            assert_eq!(answering(&again).await, VOTERS);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_voter_of_an_earlier_group_does_not_stop_a_sole_founder() {
    let network = MemoryNetwork::new();
    let nodes = mesh(&network, VOTERS).await;
    drop(open_all(&nodes, &VOTERS).await);
    let [ash, birch, cedar] = nodes;
    tokio::join!(ash.stop(), birch.stop());
    let ash = Node::start(&network, "ash", None).await;
    let locks = ash.open(&["ash"]).await.unwrap();
    ash.connect(&cedar);
    sleep(LEASE).await;
    drop(locks.write("billing").await.unwrap());
}
