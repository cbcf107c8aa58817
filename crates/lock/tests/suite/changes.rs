//! Changes of the number of voters, while locks are held.

use std::time::Duration;

use lock::{LockError, ReplaceError, SetVotersError, Voters};
use netkernel::MemoryNetwork;
use tokio::time::sleep;

use crate::common::{LEASE, Node, SECOND, VOTERS, answering, leader, mesh, open_all, wipe};
use crate::inbox::Inbox;

const NODES: [&str; 6] = ["ash", "birch", "cedar", "dogwood", "elm", "fir"];

fn voters(names: &[&str]) -> Voters {
    Voters::new(names).unwrap()
}

#[tokio::test(start_paused = true)]
async fn voters_grow_from_one_to_five_shrink_and_move_while_a_lock_is_held() {
    let nodes = mesh(&MemoryNetwork::new(), NODES).await;
    let locks = open_all(&nodes, &["ash"]).await;
    let held = locks[5].write("billing").await.unwrap();
    let mut last = held.token();
    for target in
        [&NODES[..3], &NODES[..5], &NODES[..5], &NODES[2..5], &NODES[1..2], &NODES[3..], &NODES[..3]]
    {
        locks[0].set_voters(&voters(target)).await.unwrap();
        assert_eq!(answering(&locks[1]).await, target);
        for session in &locks {
            let token = session.write("reports").within(2 * SECOND).await.unwrap().token();
            assert!(token > std::mem::replace(&mut last, token));
        }
        sleep(LEASE / 2).await;
        assert!(held.is_held(), "{target:?}");
    }
    assert!(matches!(locks[0].write("billing").at_once().await, Err(LockError::Held { .. })));
}

#[tokio::test(start_paused = true)]
async fn nodes_that_were_started_with_the_new_list_become_voters() {
    let nodes = mesh(&MemoryNetwork::new(), VOTERS).await;
    let locks = nodes[0].open(&["ash"]).await.unwrap();
    for node in &nodes[1..] {
        node.service.open(&voters(&VOTERS), LEASE, 2 * SECOND).await.unwrap_err();
    }
    locks.set_voters(&voters(&VOTERS)).await.unwrap();
    assert_eq!(answering(&nodes[2].open(&VOTERS).await.unwrap()).await, VOTERS);
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn a_change_whose_leader_dies_at_any_step_ends_in_the_old_or_the_new_voters() {
    let mut outcomes = std::collections::BTreeSet::new();
    for step in 0..7 {
        let (network, mut nodes) = (MemoryNetwork::new(), Vec::new());
        for name in NODES {
            let (node, inbox) = Inbox::node(&network, name, None).await;
            inbox.set_round_trip(Duration::from_millis(10));
            nodes.iter().for_each(|other| node.connect(other));
            nodes.push(node);
        }
        let locks = open_all(&nodes, &VOTERS).await;
        let held = locks[5].write("billing").await.unwrap();
        let (at, target) = (leader(&nodes, &locks[5]).await, voters(&NODES[..5]));
        // The operator dies with the leader, so nobody retries.
        let _unfinished =
            tokio::time::timeout(Duration::from_millis(100 + 20 * step), locks[at].set_voters(&target)).await;
        nodes.remove(at).stop().await;
        sleep(3 * SECOND).await;
        let count = locks[5].status(None).await.unwrap().voters.len();
        outcomes.insert(count);
        locks[5].set_voters(&voters(&NODES[3..])).await.unwrap();
        held.release().await.unwrap();
    }
    assert_eq!(outcomes, [3, 5].into());
}

#[tokio::test(start_paused = true)]
async fn a_second_change_is_refused_while_the_first_is_under_way() {
    let network = MemoryNetwork::new();
    let nodes = mesh(&network, NODES).await;
    let locks = open_all(&nodes, &VOTERS).await;
    NODES[..4].iter().for_each(|other| network.mute("elm", other));
    let (five, one) = (voters(&NODES[..5]), voters(&["ash"]));
    let (first, second) = tokio::join!(locks[0].set_voters(&five), async {
        sleep(SECOND).await;
        let replaced = locks[1].replace(&nodes[2].id(), &nodes[5].id()).await;
        assert!(matches!(replaced, Err(ReplaceError::InProgress { .. })), "{replaced:?}");
        locks[1].set_voters(&one).await
    });
    assert_eq!(
        second.unwrap_err().to_string(),
        "a change to the voters ash, birch, cedar, dogwood, elm is in progress: retry when it has finished"
    );
    assert!(matches!(first, Err(SetVotersError::CannotVote { node, .. }) if node.as_str() == "elm"));
    assert_eq!(answering(&locks[0]).await, VOTERS);
    locks[1].set_voters(&one).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_unknown_has_no_locks_or_has_another_group_cannot_vote() {
    let network = MemoryNetwork::new();
    let (nodes, birch) = (mesh(&network, ["ash", "cedar"]).await, Node::start(&network, "birch", None).await);
    let (locks, _other) = (nodes[0].open(&["ash"]).await.unwrap(), birch.open(&["birch"]).await.unwrap());
    birch.connect(&nodes[0]);
    for (name, says) in
        [("oak", "no connection"), ("cedar", "with the locks open"), ("birch", "another group")]
    {
        let error = locks.set_voters(&voters(&[name])).await.unwrap_err();
        assert!(
            matches!(&error, SetVotersError::CannotVote { node, why } if node.as_str() == name && why.contains(says)),
            "{error}"
        );
    }
    assert_eq!(answering(&locks).await, ["ash"]);
}

#[tokio::test(start_paused = true)]
async fn a_former_sole_voter_with_its_old_list_and_no_disk_founds_no_second_group() {
    let network = MemoryNetwork::new();
    let mut nodes = Vec::from(mesh(&network, VOTERS).await);
    let locks = open_all(&nodes, &["ash"]).await;
    locks[1].set_voters(&voters(&VOTERS)).await.unwrap();
    let held = locks[1].write("billing").await.unwrap();
    wipe(&network, &mut nodes, 0, &["ash"]).await;
    let again = nodes[0].open(&["ash"]).await.unwrap();
    assert!(matches!(again.write("billing").at_once().await, Err(LockError::Held { .. })));
    sleep(LEASE).await;
    assert_eq!(answering(&again).await, VOTERS);
    assert!(held.is_held());
}

#[tokio::test(start_paused = true)]
async fn only_the_last_replacement_can_be_repeated() {
    let nodes = mesh(&MemoryNetwork::new(), NODES).await;
    let (locks, [ash, cedar, dogwood]) =
        (open_all(&nodes, &VOTERS).await, [0, 2, 3].map(|at| nodes[at].id()));
    for _ in 0..2 {
        locks[0].replace(&cedar, &dogwood).await.unwrap();
    }
    assert!(matches!(locks[0].replace(&cedar, &ash).await, Err(ReplaceError::NoVoter { .. })));
}
