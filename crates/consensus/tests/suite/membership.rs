//! Learners and changes of voters.

use std::collections::BTreeSet;

use consensus::{Error, Role};

use crate::group::{A, B, C, D, Group, node, settle};

#[tokio::test(start_paused = true)]
async fn an_idle_group_grows_from_one_voter_to_three_and_moves_away_from_its_leader() {
    let group = Group::led_by_first(&[A]).await;
    group.write(A, "one").await;
    for id in [B, C] {
        group.start_empty(id).await;
        group.replica(A).add_learner(id, node(id)).await.unwrap();
        settle().await;
        assert_eq!(group.replica(id).status().role, Role::Learner);
    }
    group.replica(A).set_voters([A, B, C].into()).await.unwrap();
    settle().await;
    group.replica(A).set_voters([B].into()).await.unwrap();
    settle().await;
    assert_eq!(group.replica(A).leading(), None);
    group.write(B, "two").await;
    assert_eq!(group.commands(B), ["one", "two"]);
    assert_eq!(group.replica(B).status().committed_membership.nodes, [(B, node(B))].into());
}

#[tokio::test(start_paused = true)]
async fn a_node_that_lost_its_log_returns_under_a_new_id() {
    let group = Group::led_by_first(&[A, B, C]).await;
    group.write(A, "one").await;
    group.replica(C).shutdown().await;
    group.start_empty(D).await;
    group.replica(A).add_learner(D, node(C)).await.unwrap();
    group.replica(A).set_voters([A, B, D].into()).await.unwrap();
    // The change commits without D, which cannot win before it has the last entry.
    settle().await;
    group.network().cut.insert(A);
    group.elect(D).await;
    assert_eq!(group.commands(D), ["one"]);
}

#[tokio::test(start_paused = true)]
async fn a_follower_whose_log_went_back_does_not_stop_the_leader() {
    let group = Group::led_by_first(&[A, B, C]).await;
    group.write(A, "one").await;
    settle().await;
    group.replica(C).shutdown().await;
    group.start_empty(C).await;
    group.write(A, "two").await;
    settle().await;
    assert_eq!(group.commands(C), ["one", "two"]);
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_change_is_finished_by_the_next_leader() {
    let group = Group::led_by_first(&[A, B, C]).await;
    group.replica(A).add_learner(D, node(D)).await.unwrap();
    let (old, target) = (group.replica(A), BTreeSet::from([B, D]));
    // D is not running, so the joint membership cannot commit.
    let (interrupted, ()) = tokio::join!(old.set_voters(target.clone()), async {
        settle().await;
        assert!(group.replica(B).status().membership.is_joint());
        group.network().cut.insert(A);
        group.start_empty(D).await;
        group.elect(B).await;
        group.replica(B).set_voters(target.clone()).await.unwrap();
        old.shutdown().await;
    });
    assert!(matches!(interrupted, Err(Error::Stopped(_))), "{interrupted:?}");
    assert_eq!(group.replica(B).status().committed_membership.voters, [target]);
}

#[tokio::test(start_paused = true)]
async fn a_change_that_makes_no_sense_changes_nothing() {
    let group = Group::led_by_first(&[A, B, C]).await;
    let (leader, before) = (group.replica(A), group.replica(A).status().membership);
    assert!(matches!(leader.set_voters([].into()).await, Err(Error::Invalid(_))));
    assert!(matches!(leader.set_voters([A, B, D].into()).await, Err(Error::Invalid(_))));
    assert!(matches!(leader.remove_learners([B].into()).await, Err(Error::Invalid(_))));
    assert_eq!(group.replica(B).set_voters([B].into()).await, Err(Error::NotLeader { leader: Some(A) }));
    let (first, second) = tokio::join!(leader.add_learner(D, node(D)), leader.add_learner(D, node(D)));
    assert_eq!(
        [first.err(), second.err()].into_iter().flatten().collect::<Vec<_>>(),
        [Error::ChangeInProgress]
    );
    leader.remove_learners([D].into()).await.unwrap();
    assert_eq!(leader.status().membership, before);
}
