//! Disks that are full or have stalled, and the promotion of learners.

use std::time::Duration;

use consensus::Host;
use tokio::time::timeout;

use crate::group::{A, B, C, D, Group, node, settle};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn a_leader_appends_nothing_while_its_disk_is_full() {
    let group = Group::led_by_first(&[A, B, C]).await;
    let leader = group.member(A);
    let before = leader.log.state();
    leader.machine.set_pressure(true, false);
    let mut write = std::pin::pin!(group.write(A, "one"));
    assert!(timeout(60 * SECOND, &mut write).await.is_err());
    assert_eq!(leader.log.state(), before);
    leader.machine.set_pressure(false, false);
    write.await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_takes_no_entry_while_its_disk_is_full_or_stalled_and_then_catches_up() {
    let group = Group::led_by_first(&[A, B, C]).await;
    let follower = group.member(B);
    for (is_full, is_stalled) in [(true, false), (false, true)] {
        let before = follower.log.state();
        follower.machine.set_pressure(is_full, is_stalled);
        group.write(A, "one").await;
        settle().await;
        assert_eq!(follower.log.state(), before);
        follower.machine.set_pressure(false, false);
        settle().await;
        assert_eq!(group.commands(B), group.commands(A));
    }
}

#[tokio::test(start_paused = true)]
async fn a_stalled_leader_hands_over_only_to_a_voter_that_could_lead() {
    let group = Group::led_by_first(&[A, B, C]).await;
    let host = Host::new(group.replica(A), SECOND, Some(SECOND / 10));
    group.member(A).machine.set_pressure(true, true);
    assert!(timeout(5 * SECOND, host.run(|_| false)).await.is_err());
    assert!(group.replica(A).leading().is_some());
    assert!(timeout(5 * SECOND, host.run(|at| *at == node(B))).await.is_err());
    assert!(group.replica(A).leading().is_none() && group.replica(B).leading().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_learner_votes_only_after_it_has_caught_up() {
    let group = Group::led_by_first(&[A, B]).await;
    let (leader, target) = (group.replica(A), [A, B, C].map(|id| (id, node(id))).into());
    let host = Host::new(leader.clone(), SECOND, None);
    leader.add_learner(D, node(D)).await.unwrap();
    for _ in 0..2 {
        assert_eq!(host.promote(&target, 0).await, Ok(Some(node(C))));
        settle().await;
    }
    group.start_empty(C).await;
    settle().await;
    assert_eq!(host.promote(&target, 0).await, Ok(None));
    settle().await;
    let membership = leader.status().membership;
    assert_eq!((membership.voter_ids(), membership.nodes), ([A, B, C].into(), target));
}
