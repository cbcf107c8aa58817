//! Stopping, leaving and removing members that keep data. The clock is paused (`start_paused = true`).

use clusterluck::control::{Depart, Remove, RiskKind};
use clusterluck::gossip::{LeaveError, Status};

use super::*;

fn remove(ids: &[&str], force: bool) -> Remove {
    Remove { ids: ids.iter().map(ToString::to_string).collect(), force, wait_ms: None }
}

/// `a` has keys in a table with one replica, and `b` is a member that could take them.
async fn single_replicas(machines: &Machines) -> Vec<Cluster> {
    let nodes = start(
        ["a", "b"]
            .map(|id| machines.on_disk(id).weight(100).table_with::<u64>("one", |table| table.copies(1))),
    )
    .await;
    let table = nodes[0].table::<u64>("one").copies(1).open().await.unwrap();
    for number in 0..KEYS {
        table.set(number.to_string(), number).await.unwrap();
    }
    nodes
}

/// Begins to leave, and cuts the network as soon as the hand-over has begun.
async fn cut_during_hand_over(machines: &Machines, node: &Cluster) {
    node.gossip().watch().until(|view| view.members()[0].weight == 0).await.unwrap();
    machines.network.cut("a", "b");
}

#[tokio::test(start_paused = true)]
async fn a_leave_that_stalls_names_what_is_left_and_the_node_is_a_full_member_again() {
    let machines = Machines::new();
    let nodes = single_replicas(&machines).await;
    let (left, ()) = tokio::join!(nodes[0].leave(false), cut_during_hand_over(&machines, &nodes[0]));
    let Err(LeaveError::NotDrained { remaining }) = left else { panic!("{left:?}") };
    assert!(remaining[0].ends_with("partitions of table `one`"), "{remaining:?}");
    assert_eq!((weight(&nodes[0]), nodes[0].view().members()[0].status), (100, Status::Member));
    assert!(!machines.folder.path().join("a/leaving").exists());

    let keys = keys_on(&nodes[0]).await;
    let risks = run(&nodes[0], &Depart { force: true }).await.unwrap().risks;
    assert_eq!((risks[0].kind, risks[0].keys), (RiskKind::Loss, keys), "{risks:?}");
}

#[tokio::test(start_paused = true)]
async fn a_failed_leave_keeps_the_draining_flag_of_the_application() {
    let machines = Machines::new();
    let nodes = single_replicas(&machines).await;
    nodes[0].gossip().set_draining(true).await.unwrap();
    let (left, ()) = tokio::join!(nodes[0].leave(false), cut_during_hand_over(&machines, &nodes[0]));
    assert!(matches!(left, Err(LeaveError::NotDrained { .. })), "{left:?}");
    assert_eq!((weight(&nodes[0]), nodes[0].view().members()[0].status), (100, Status::Draining));
}

#[tokio::test(start_paused = true)]
async fn a_node_reports_that_it_is_leaving_until_its_leave_is_cancelled() {
    let machines = Machines::new();
    let nodes = single_replicas(&machines).await;
    let is_leaving = || async { run(&nodes[0], &control::Status {}).await.unwrap().is_leaving };
    assert!(!is_leaving().await);
    let during = async {
        cut_during_hand_over(&machines, &nodes[0]).await;
        assert!(is_leaving().await);
    };
    tokio::select! {
        left = nodes[0].leave(false) => panic!("{left:?}"),
        () = during => {}
    }
    eventually("a cancelled leave is undone", || async { !is_leaving().await }).await;
    assert_eq!(weight(&nodes[0]), 100);
    nodes[0].leave(true).await.unwrap();
    assert!(is_leaving().await);
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_weight_was_set_to_zero_still_hands_over_before_it_leaves() {
    let machines = Machines::new();
    let nodes = single_replicas(&machines).await;
    nodes[0].gossip().update(&nodes[0].id(), 0).await.unwrap();
    nodes[0].leave(false).await.unwrap();
    assert_eq!(keys_on(&nodes[1]).await, KEYS);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_drained_and_left_is_a_full_member_when_it_joins_again() {
    let machines = Machines::new();
    let nodes = single_replicas(&machines).await;
    nodes[0].leave(false).await.unwrap();
    nodes[0].join("clusterluck".parse().unwrap()).await.unwrap();
    agree(&nodes, 2).await;
    ready(&nodes[0]).await;
    assert_eq!(weight(&nodes[0]), 100);
}

#[tokio::test(start_paused = true)]
async fn a_leave_that_cannot_succeed_is_refused_before_anything_moves() {
    let machines = Machines::new();
    let nodes = start([machines.diskless("a").table::<u64>("numbers"), machines.diskless("b")]).await;
    let refused = nodes[0].leave(false).await.unwrap_err().to_string();
    let expected = "still a member: too few members can take over table `numbers`: b does not have it open";
    assert!(refused.starts_with(expected), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_lost_its_disk_leaves_only_after_it_has_met_a_seed() {
    let machines = Machines::new();
    let mut nodes = start(["a", "b"].map(|id| machines.diskless(id))).await;
    nodes.pop().unwrap().shutdown(SECOND).await;
    machines.network.cut("a", "b");
    let node = machines.diskless("b").start().await.unwrap();
    let refused = node.leave(false).await.unwrap_err().to_string();
    assert!(refused.starts_with("still a member: it has not reached any of its seeds"), "{refused}");

    node.shutdown(SECOND).await;
    machines.network.heal("a", "b");
    machines.diskless("b").start().await.unwrap().leave(false).await.unwrap();
    agree(&nodes, 1).await;
}

#[tokio::test(start_paused = true)]
async fn the_last_member_leaves_after_a_restart_although_its_seeds_are_gone() {
    let machines = Machines::new();
    let nodes = start(["a", "b"].map(|id| machines.on_disk(id))).await;
    nodes[1].leave(false).await.unwrap();
    for node in nodes {
        node.shutdown(SECOND).await;
    }
    let last = machines.on_disk("a").start().await.unwrap();
    last.leave(false).await.unwrap();
    assert_eq!(last.view().ring_name(), None);
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn live_members_are_removed_only_if_their_data_survives_or_by_force() {
    let machines = Machines::new();
    let node = |id| machines.diskless(id).table::<u64>("numbers").keyed("counters", counter);
    let nodes = start(["a", "b", "c", "d"].map(node)).await;
    fill(&nodes[0]).await;
    let refused = run(&nodes[0], &remove(&["c", "d"], false)).await.unwrap_err().to_string();
    assert!(
        refused.starts_with("nothing was removed: table `numbers` may lose acknowledged writes"),
        "{refused}"
    );
    eventually("d can be stopped", || async { risks_of_stopping(&nodes[0], &["d"]).await.is_empty() }).await;
    run(&nodes[0], &remove(&["d"], false)).await.unwrap();

    agree(&nodes[..3], 3).await;
    for key in 0..20 {
        nodes[0].keyed::<Counter>("counters").key(key.to_string()).call(Add).await.unwrap();
    }
    let refused = run(&nodes[0], &remove(&["c"], false)).await.unwrap_err().to_string();
    assert!(refused.contains("kind `counters` would lose the state of"), "{refused}");
    run(&nodes[0], &remove(&["c"], true)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_dead_member_with_the_only_replicas_is_removed_only_by_force() {
    let machines = Machines::new();
    let mut nodes = single_replicas(&machines).await;
    drop(nodes.pop());
    eventually("b is down", || async { !nodes[0].view().members()[1].is_up() }).await;
    let refusal = run(&nodes[0], &remove(&["b"], false)).await.unwrap_err().to_string();
    assert!(refusal.contains("replicas were all on b"), "{refusal}");
    run(&nodes[0], &remove(&["b"], true)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn voters_leave_only_while_a_quorum_stays_and_the_rest_can_restart() {
    let machines = Machines::new();
    let mut nodes = start(ABC.map(|id| machines.on_disk(id).locks(ABC))).await;
    eventually("c can be stopped", || async { risks_of_stopping(&nodes[2], &["c"]).await.is_empty() }).await;
    nodes[2].leave(false).await.unwrap();
    nodes[2].shutdown(10 * SECOND).await;
    let refused = nodes[1].leave(false).await.unwrap_err().to_string();
    assert!(
        refused.contains("would lose its quorum of voters") && refused.contains("--replace"),
        "{refused}"
    );

    nodes[1].shutdown(10 * SECOND).await;
    nodes[1] = machines.on_disk("b").locks(ABC).start().await.unwrap();
    nodes[1].locks(ABC).await.unwrap().write("name").await.unwrap().release().await.unwrap();
    let leader = run(&nodes[0], &control::Locks { name: None }).await.unwrap().leader;
    let absent = finding(&nodes[usize::from(leader == "b")], "voter-absent").await;
    assert!(absent.contains("the voter c, which is not a member"), "{absent}");
}

#[tokio::test(start_paused = true)]
async fn a_new_voter_that_has_lost_its_leader_does_not_leave() {
    let machines = Machines::new();
    let nodes = start(["a", "b", "c", "d"].map(|id| machines.diskless(id).locks(ABC))).await;
    run(&nodes[0], &control::ReplaceVoter { old: "c".into(), new: "d".into() }).await.unwrap();
    ABC.iter().for_each(|other| machines.network.cut("d", other));
    let refused = nodes[3].leave(false).await.unwrap_err().to_string();
    assert!(refused.contains("the lock service would lose its quorum"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn an_unknown_id_and_all_members_at_once_are_errors() {
    let machines = Machines::new();
    let nodes = start(["a", "b"].map(|id| machines.diskless(id))).await;
    for (ids, expected) in [(&["b", "x"][..], "'x' is not defined"), (&["a", "b"], "these are all members")] {
        let ids = ids.iter().map(ToString::to_string).collect();
        let error = run(&nodes[0], &Risks { ids, departure: Departure::Stop }).await.unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
    assert_eq!(risks_of_stopping(&nodes[0], &["b"]).await, []);
}

#[tokio::test(start_paused = true)]
async fn down_members_that_may_have_the_only_replicas_of_a_write_are_removed_only_by_force() {
    let machines = Machines::new();
    let node = |id| machines.on_disk(id).table::<u64>("numbers");
    let nodes = start(ABC.map(node)).await;
    nodes[2].shutdown(10 * SECOND).await;
    numbers(&nodes[0]).await.set("ada", 2).await.unwrap();
    for node in &nodes[..2] {
        node.shutdown(10 * SECOND).await;
    }
    let survivor = node("c").start().await.unwrap();
    tokio::time::sleep(20 * SECOND).await;
    for ids in [&["a"][..], &["b"], &["a", "b"]] {
        let refusal = run(&survivor, &remove(ids, false)).await.unwrap_err().to_string();
        assert!(refusal.contains("may lose acknowledged writes") && refusal.contains("--force"), "{refusal}");
    }
    assert_eq!(survivor.view().members().len(), 3);

    let _returned = node("b").start().await.unwrap();
    eventually("a is removed", || async { run(&survivor, &remove(&["a"], false)).await.is_ok() }).await;
    let table = numbers(&survivor).await;
    assert_eq!(table.get("ada").await, Ok(Some(2)));
}
