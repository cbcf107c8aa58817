//! When a node is ready. The clock is paused (`start_paused = true`).

use clusterluck::StartError;
use clusterluck::gossip::liveness::Liveness;

use super::*;
use crate::common::cookie;

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn a_node_that_has_lost_its_disk_is_ready_only_when_it_has_every_key() {
    let machines = Machines::new();
    let node = |id| machines.diskless(id).table::<u64>("numbers");
    let mut nodes = start(ABC.map(node)).await;
    fill(&nodes[0]).await;
    for (at, id) in ABC.into_iter().enumerate() {
        nodes[at].shutdown(10 * SECOND).await;
        nodes[at] = node(id).start().await.unwrap();
        assert!(!nodes[at].health().await.is_ready());
        ready(&nodes[at]).await;
        assert_eq!(keys_on(&nodes[at]).await, KEYS, "{id}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_has_lost_its_disk_is_ready_only_when_it_votes_again() {
    let machines = Machines::new();
    let mut nodes = start(ABC.map(|id| machines.diskless(id).locks(ABC))).await;
    for (at, id) in ABC.into_iter().enumerate() {
        let lock = nodes[at].locks(ABC).await.unwrap().write("name").await.unwrap();
        assert_eq!(lock.token(), at as u64 + 1, "tokens continue");
        lock.release().await.unwrap();
        nodes[at].shutdown(10 * SECOND).await;
        nodes[at] = machines.diskless(id).locks(ABC).start().await.unwrap();
        ready(&nodes[at]).await;
        let voters = run(&nodes[at], &control::Locks { name: None }).await.unwrap().voters;
        assert!(voters[at].behind.is_some(), "{voters:?}");
    }
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn a_cluster_starts_one_node_after_the_other_both_new_and_stopped() {
    let machines = Machines::new();
    for is_new in [true, false] {
        let mut nodes = Vec::new();
        for id in ABC {
            let node = machines.on_disk(id).table::<u64>("numbers").locks(ABC).start().await.unwrap();
            ready(&node).await;
            nodes.push(node);
        }
        if is_new {
            fill(&nodes[0]).await;
        }
        assert_eq!(numbers(&nodes[2]).await.get("7").await, Ok(Some(7)));
        for node in nodes {
            node.shutdown(10 * SECOND).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn every_node_stays_ready_in_a_partition_and_none_is_ok_to_stop() {
    let machines = Machines::new();
    let nodes = start(ABC.map(|id| machines.diskless(id).table::<u64>("numbers").locks(ABC))).await;
    eventually("a can be stopped", || async { risks_of_stopping(&nodes[1], &["a"]).await.is_empty() }).await;
    ["a", "b"].iter().for_each(|other| machines.network.cut("c", other));
    for _ in 0..4 {
        for (node, id) in nodes.iter().zip(ABC) {
            assert!(node.health().await.is_ready(), "{id}");
            assert!(!risks_of_stopping(node, &[id]).await.is_empty(), "{id}");
        }
    }
    assert_eq!(nodes[0].view().members()[2].liveness, Liveness::Down);
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn a_node_is_not_ready_without_a_table_that_has_keys_and_a_new_table_can_be_rolled_out() {
    let machines = Machines::new();
    let mut nodes = start(ABC.map(|id| machines.diskless(id).table::<u64>("numbers"))).await;
    fill(&nodes[0]).await;
    nodes[2].shutdown(10 * SECOND).await;
    nodes[2] = machines.diskless("c").table::<u64>("new").start_joined(10 * SECOND).await.unwrap();
    tokio::time::sleep(10 * SECOND).await;
    let lacks =
        "table `numbers` (type `u64`, 3 replicas) has keys on a and is not open here; open it as a does";
    assert_eq!(nodes[2].health().await.obstacles, [lacks]);
    numbers(&nodes[2]).await;
    ready(&nodes[2]).await;
    assert!(nodes[0].health().await.is_ready(), "it lacks only a table without keys");
}

#[tokio::test(start_paused = true)]
async fn what_is_declared_is_there_when_the_node_has_started() {
    let machines = Machines::new();
    let alone = || builder(&machines.network, "a").data_dir(machines.folder.path());
    let node = alone().keyed("counters", counter).names().table::<u64>("numbers").start().await.unwrap();
    assert_eq!(node.keyed::<Counter>("counters").key("ada").call(Add).await, Ok(1));
    assert_eq!(node.names().unwrap().whereis::<Counter>("nobody").await.unwrap(), None);
    assert_eq!(keys_on(&node).await, 0);
    node.shutdown(10 * SECOND).await;

    let unlike = alone().table_with::<u64>("numbers", |table| table.copies(5)).start().await;
    assert!(matches!(unlike, Err(StartError::Table { name, .. }) if name == "numbers"));
    let twice = alone().keyed("counters", counter).keyed("counters", counter).start().await;
    assert!(matches!(twice, Err(StartError::Keyed(_))));
    assert!(matches!(alone().locks(["a", "b"]).start().await, Err(StartError::Locks(_))));
    // The failed starts have released the data directory.
    alone().table::<u64>("numbers").start().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn tables_and_voters_need_a_data_directory() {
    let network = MemoryNetwork::new();
    let node =
        |id| Cluster::builder(id).cookie(cookie(false)).transport(network.host(id)).listen(format!("{id}:0"));
    let is_refusal = |error: &dyn std::fmt::Display| error.to_string().contains("needs a data directory");
    assert!(is_refusal(&node("a").table::<u64>("numbers").start().await.unwrap_err()));
    assert!(is_refusal(&node("a").locks(ABC).start().await.unwrap_err()));
    let diskless = node("b").start().await.unwrap();
    assert!(is_refusal(&diskless.table::<u64>("numbers").open().await.unwrap_err()));
    assert!(is_refusal(&diskless.locks(["b"]).await.unwrap_err()));

    // A member that does not vote needs none, and cannot be made a voter.
    let folder = tempfile::tempdir().unwrap();
    let voter = node("a").data_dir(folder.path()).locks(["a"]).start().await.unwrap();
    diskless.meet(voter.address().to_string()).await.unwrap();
    let locks = diskless.locks(["a"]).await.unwrap();
    assert!(is_refusal(&locks.replace(&voter.id(), &diskless.id()).await.unwrap_err()));
    assert_eq!(locks.write("billing").await.unwrap().token(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_node_is_not_ready_while_its_program_opens_its_data() {
    let node = builder(&MemoryNetwork::new(), "a").defer_readiness().start().await.unwrap();
    assert_eq!(node.health().await.obstacles, ["it is starting"]);
    node.set_starting(false);
    assert!(node.health().await.is_ready());
}
