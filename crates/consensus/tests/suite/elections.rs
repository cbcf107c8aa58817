//! Campaigns, hand-overs and restarts.

use std::time::Duration;

use consensus::{Error, Request, Response, Role, Term, Vote};
use tokio::time::{Instant, sleep};

use crate::group::{A, B, C, D, Group, node, settle};

#[tokio::test(start_paused = true)]
async fn a_sole_voter_wins_without_a_message() {
    let group = Group::led_by_first(&[A]).await;
    group.write(A, "one").await;
    assert_eq!(group.network().requests, []);
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_was_cut_off_does_not_depose_the_leader() {
    let group = Group::led_by_first(&[A, B, C]).await;
    let term = group.replica(A).leading().unwrap();
    group.network().cut.insert(C);
    for _ in 0..3 {
        group.replica(C).campaign().await;
        settle().await;
    }
    assert_eq!(group.replica(C).status().term, term.number);
    group.replica(A).confirm(term).await.unwrap();
    group.network().cut.clear();
    group.replica(C).campaign().await;
    settle().await;
    group.replica(A).confirm(term).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_hand_over_does_not_wait_for_the_lease() {
    let group = Group::led_by_first(&[A, B, C]).await;
    group.write(A, "one").await;
    for stranger in [A, D] {
        assert!(matches!(group.replica(A).hand_over(stranger).await, Err(Error::Invalid(_))));
    }
    group.replica(A).hand_over(B).await.unwrap();
    sleep(Duration::from_millis(30)).await;
    group.write(B, "two").await;
    assert_eq!(group.replica(A).status().leader, Some(B));
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_hand_over_was_lost_stops_claiming_and_can_be_replaced() {
    let group = Group::led_by_first(&[A, B, C]).await;
    let (old, term) = (group.replica(A), group.write(A, "one").await.term);
    group.network().loses_hand_overs = true;
    old.hand_over(B).await.unwrap();
    settle().await;
    assert_eq!((old.status().role, old.leading()), (Role::Leader, None));
    assert_eq!(old.propose(term, "x".into()).await, Err(Error::NotLeader { leader: None }));
    group.elect(C).await;
    group.elect(A).await;
    group.write(A, "two").await;
}

#[tokio::test(start_paused = true)]
async fn a_restarted_leader_needs_a_new_election() {
    for voters in [&[A][..], &[A, B, C]] {
        let group = Group::led_by_first(voters).await;
        let before = group.write(A, "one").await.term;
        group.restart(A).await;
        settle().await;
        let status = group.replica(A).status();
        assert_eq!((status.role, status.leader, group.replica(A).leading()), (Role::Follower, None, None));
        assert!(group.elect(A).await > before);
        assert_eq!(group.commands(A), ["one"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_heartbeat_tells_a_restarted_follower_what_is_committed() {
    let group = Group::led_by_first(&[A, B, C]).await;
    group.write(A, "one").await;
    settle().await;
    group.restart(B).await;
    assert!(group.commands(B).is_empty());
    group.replica(A).heartbeat().await;
    settle().await;
    assert_eq!(group.commands(B), ["one"]);
}

#[tokio::test(start_paused = true)]
async fn voters_that_suspect_their_leader_do_not_wait_for_its_lease() {
    let group = Group::led_by_first(&[A, B, C]).await;
    group.write(A, "one").await;
    sleep(Duration::from_millis(10)).await;
    group.network().cut.insert(A);
    for (suspicious, wins) in [(B, false), (C, true)] {
        group.replica(suspicious).suspect_leader().await;
        group.replica(B).campaign().await;
        sleep(Duration::from_millis(30)).await;
        assert_eq!(group.replica(B).leading().is_some(), wins);
    }
}

#[tokio::test(start_paused = true)]
async fn empty_replicas_found_a_group_once() {
    let (group, voters) = (Group::default(), [A, B, C].map(|id| (id, node(id))));
    for (id, _) in &voters {
        group.start_empty(*id).await;
    }
    group.replica(A).found(voters.clone().into()).await.unwrap();
    settle().await;
    group.write(A, "one").await;
    assert!(matches!(group.replica(B).found(voters.into()).await, Err(Error::Invalid(_))));
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_missed_the_hand_over_disregards_the_lease_only_for_the_successor() {
    for voter in [A, C] {
        let group = Group::led_by_first(&[A, B, C]).await;
        let last = group.write(A, "one").await;
        let vote = Vote { term: Term { number: last.term.number + 1, leader: B }, committed: false };
        for hand_over in [false, true] {
            let request = Request::Vote { vote, last: Some(last), hand_over };
            let response = group.replica(voter).handle(request).await.unwrap();
            assert!(
                matches!(response, Response::Voted { granted, .. } if granted == hand_over),
                "{response:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_restarted_follower_votes_and_campaigns_at_once() {
    for restarted in [B, C] {
        let group = Group::led_by_first(&[A, B, C]).await;
        group.network().cut.insert(A);
        settle().await;
        group.restart(restarted).await;
        sleep(Duration::from_millis(1)).await;
        group.replica(B).campaign().await;
        sleep(Duration::from_millis(30)).await;
        assert!(group.replica(B).leading().is_some(), "{restarted} has restarted");
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_shuts_down_without_waiting_for_a_silent_follower() {
    let group = Group::led_by_first(&[A, B, C]).await;
    group.network().cut.insert(C);
    group.write(A, "one").await;
    let started = Instant::now();
    group.replica(A).shutdown().await;
    assert!(started.elapsed() < Duration::from_millis(100), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_restarted_follower_that_has_heard_its_leader_rejects_candidates() {
    let group = Group::led_by_first(&[A, B, C]).await;
    let term = group.replica(A).leading().unwrap();
    group.restart(B).await;
    group.network().cut.insert(C);
    group.replica(A).confirm(term).await.unwrap();
    sleep(Duration::from_millis(10)).await;
    group.network().cut.clear();
    group.replica(C).campaign().await;
    settle().await;
    assert_eq!(group.replica(A).leading(), Some(term));
}

#[tokio::test(start_paused = true)]
async fn a_campaign_just_after_a_restart_does_not_cost_the_leader_its_later_leases() {
    let group = Group::led_by_first(&[A, B, C]).await;
    let last = group.write(A, "one").await;
    settle().await;
    group.restart(B).await;
    let vote = Vote { term: Term { number: last.term.number + 1, leader: C }, committed: false };
    let would_vote = async || {
        let response = group.replica(B).handle(Request::PreVote { vote, last: Some(last) }).await;
        matches!(response.unwrap(), Response::Voted { granted: true, .. })
    };
    sleep(Duration::from_millis(1)).await;
    assert!(would_vote().await);
    group.replica(A).heartbeat().await;
    sleep(Duration::from_millis(30)).await;
    assert!(!would_vote().await);
}
