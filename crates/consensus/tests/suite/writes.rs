//! Proposals, confirmations and replication.

use std::time::Duration;

use bytes::Bytes;
use consensus::{Config, Entry, Error, Payload, Request, Role, Vote};
use tokio::time::{Instant, timeout};

use crate::group::{A, B, C, Group, position, settle, state_at};

#[tokio::test(start_paused = true)]
async fn an_idle_group_is_silent_and_its_leader_still_writes() {
    let group = Group::led_by_first(&[A, B, C]).await;
    group.network().requests.clear();
    settle().await;
    assert_eq!(group.network().requests, []);

    let term = group.replica(A).leading().unwrap();
    let (at, reply) = group.replica(A).propose(term, "one".into()).await.unwrap();
    assert_eq!((at.term, reply), (term, "1".into()));
    settle().await;
    assert_eq!([A, B, C].map(|id| group.commands(id)), [["one"]; 3]);
    assert_eq!(group.replica(A).status().matched, [A, B, C].map(|id| (id, Some(at.index))).into());
}

#[tokio::test(start_paused = true)]
async fn a_spare_replica_gets_entries_in_bulk_and_steps_in_when_the_other_falls_silent() {
    let group = Group::led_by_first(&[A, B, C]).await;
    group.write(A, "renews the lease").await;
    group.network().distant = Some(C);
    group.network().requests.clear();
    let began = Instant::now();
    for _ in 0..100 {
        group.write(A, "x").await;
    }
    assert_eq!(began.elapsed(), Duration::from_millis(200), "each write takes one round trip to B");
    let to_spare = group.network().requests.iter().filter(|(to, _)| *to == C).count();
    assert!(to_spare <= 14, "{to_spare} appends");

    group.network().cut.insert(B);
    for limit_ms in [32, 6, 6] {
        let write = timeout(Duration::from_millis(limit_ms + 1), group.write(A, "x"));
        write.await.expect("only the first write waits for the rest");
    }
    settle().await;
    assert_eq!(group.commands(C).len(), 104);
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_a_quorum_appends_nothing() {
    let group = Group::led_by_first(&[A, B, C]).await;
    let (leader, before) = (group.replica(A), group.replica(A).status().last_index);
    let term = leader.leading().unwrap();
    group.network().cut.insert(A);
    assert_eq!(leader.confirm(term).await, Err(Error::NoQuorum));
    assert_eq!(leader.propose(term, "lost".into()).await, Err(Error::NoQuorum));
    assert_eq!(leader.status().last_index, before);
}

#[tokio::test(start_paused = true)]
async fn a_proposal_for_an_earlier_term_is_rejected() {
    let group = Group::led_by_first(&[A, B, C]).await;
    let old = group.replica(A).leading().unwrap();
    group.elect(B).await;
    assert_eq!(group.replica(A).propose(old, "x".into()).await, Err(Error::NotLeader { leader: Some(B) }));
    group.elect(A).await;
    assert_eq!(group.replica(A).propose(old, "x".into()).await, Err(Error::NotLeader { leader: None }));
    assert_eq!(group.replica(A).confirm(old).await, Err(Error::NotLeader { leader: None }));
}

#[tokio::test(start_paused = true)]
async fn a_deposed_leader_does_not_confirm_and_reports_its_pending_entry_as_unknown() {
    let group = Group::led_by_first(&[A, B, C]).await;
    let term = group.write(A, "kept").await.term;
    group.network().cut.insert(A);
    let old = group.replica(A);
    let (pending, ()) = tokio::join!(old.propose(term, "dropped".into()), async {
        group.elect(B).await;
        group.network().cut.clear();
        assert!(old.confirm(term).await.is_err());
    });
    assert_eq!(pending, Err(Error::Unknown));
    settle().await;
    assert_eq!([A, B, C].map(|id| group.commands(id)), [["kept"]; 3]);
}

#[tokio::test(start_paused = true)]
async fn replication_resumes_by_itself_in_appends_of_bounded_size() {
    let group = Group::led_by_first(&[A, B, C]).await;
    let (term, command) = (group.replica(A).leading().unwrap(), Bytes::from(vec![0; 3 << 19]));
    group.network().cut.insert(C);
    for _ in 0..7 {
        group.replica(A).propose(term, command.clone()).await.unwrap();
    }
    group.replica(A).propose(term, vec![0; 5 << 20].into()).await.unwrap();
    settle().await;
    group.network().cut.clear();
    settle().await;
    assert_eq!(group.commands(C).len(), 8);
    let lengths = |(_, request): &(_, Request)| match request {
        Request::Append { entries, .. } => entries.len(),
        _ => 0,
    };
    assert_eq!(group.network().requests.iter().map(lengths).max(), Some(2));
}

#[tokio::test(start_paused = true)]
async fn a_group_works_at_any_round_trip_below_its_lease() {
    let mut group = Group::default();
    group.config = Config::default().lease(Duration::from_secs(1));
    group.network().extra_latency = Duration::from_millis(400);
    group.found(&[A, B, C]).await;
    group.elect(A).await;
    settle().await;
    group.write(A, "far").await;
}

#[tokio::test(start_paused = true)]
async fn entries_do_not_wake_a_watcher_but_an_election_and_a_shutdown_do() {
    let group = Group::led_by_first(&[A, B, C]).await;
    let (replica, limit) = (group.replica(C), Duration::from_secs(60));
    let seen = replica.status();
    let (woken, _) = tokio::join!(timeout(limit, replica.changed(&seen)), group.write(A, "one"));
    assert!(woken.is_err());
    let (woken, _) = tokio::join!(timeout(limit, replica.changed(&seen)), group.elect(B));
    assert!(woken.is_ok());
    let seen = replica.status();
    let (woken, ()) = tokio::join!(timeout(limit, replica.changed(&seen)), replica.shutdown());
    assert!(woken.is_ok());
    assert_eq!((replica.status().role, replica.status().failure), (Role::Stopped, None));
}

#[tokio::test(start_paused = true)]
async fn a_malformed_message_is_rejected_and_the_replica_keeps_running() {
    let group = Group::led_by_first(&[A, B, C]).await;
    let last = group.write(A, "one").await;
    let (follower, vote) = (group.replica(B), Vote { term: last.term, committed: true });
    let append = |vote, position, payload| Request::Append {
        vote,
        previous: Some(last),
        entries: vec![Entry { position, payload }],
        committed: None,
    };
    let next = position(last.term.number, A, last.index + 1);
    let mut nodeless = state_at(next, &[A]).applied.membership;
    nodeless.nodes.clear();
    for request in [
        append(vote, position(last.term.number, A, last.index + 2), Payload::Blank),
        append(vote, position(99, A, next.index), Payload::Blank),
        append(Vote { committed: false, ..vote }, next, Payload::Blank),
        append(vote, next, Payload::Membership(nodeless)),
        Request::Vote { vote, last: Some(last), hand_over: false },
    ] {
        assert!(matches!(follower.handle(request).await, Err(Error::Invalid(_))));
    }
    let installed = follower.install(vote, state_at(position(99, A, 99), &[A])).await;
    assert!(matches!(installed, Err(Error::Invalid(_))));
    group.write(A, "two").await;
    settle().await;
    assert_eq!(group.commands(B), ["one", "two"]);
}

#[tokio::test(start_paused = true)]
async fn a_commit_travels_with_the_next_entry_and_alone_only_after_the_last() {
    let group = Group::led_by_first(&[A, B]).await;
    group.write(A, "renews the lease").await;
    settle().await;
    group.replica(A).confirm(group.replica(A).leading().unwrap()).await.unwrap();
    group.network().requests.clear();
    for _ in 0..3 {
        group.write(A, "x").await;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    settle().await;
    let entries = |(_, request): &(_, Request)| match request {
        Request::Append { entries, .. } => entries.len(),
        other => panic!("{other:?}"),
    };
    assert_eq!(group.network().requests.iter().map(entries).collect::<Vec<_>>(), [1, 1, 1, 0]);
    assert_eq!(group.commands(B).len(), 4);
}
