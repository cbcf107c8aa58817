//! Locks over three nodes: who gets them, who waits, and what a wrong request is told.

use std::num::NonZeroU32;
use std::time::Duration;

use crate::common::{LEASE, Node, SECOND, VOTERS, mesh, voters};
use lock::{Event, LockError, Locks, OpenError, ReleaseError, Voters};
use netkernel::MemoryNetwork;

fn slots(of: u32) -> NonZeroU32 {
    NonZeroU32::new(of).unwrap()
}

#[tokio::test(start_paused = true)]
async fn one_writes_at_a_time_and_tokens_rise() {
    let (_nodes, [a, b, c]) = voters(&MemoryNetwork::new()).await;
    let first = a.write("billing").await.unwrap();
    assert!(first.is_held());
    let (second, third) = tokio::join!(
        async {
            let lock = b.write("billing").await.unwrap();
            let token = lock.token();
            lock.release().await.unwrap();
            token
        },
        async {
            let held = c.write("billing").at_once().await.unwrap_err();
            assert_eq!(
                held.to_string(),
                "`billing` is already held: `clusterluck locks billing` shows the holders"
            );
            let token = c.write("other").await.unwrap().token();
            first.release().await.unwrap();
            token
        }
    );
    assert!(1 < third && third < second, "{third} {second}");
}

#[tokio::test(start_paused = true)]
async fn readers_share_and_a_writer_waits_for_them() {
    let (_nodes, [a, b, c]) = voters(&MemoryNetwork::new()).await;
    let (one, two) = (a.read("page").await.unwrap(), b.read("page").await.unwrap());
    let held = c.write("page").within(SECOND).await;
    assert!(matches!(held, Err(LockError::Held { .. })), "{held:?}");
    drop((one, two));
    drop(c.write("page").await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_semaphore_has_its_slots_and_no_more() {
    let (_nodes, [a, b, _]) = voters(&MemoryNetwork::new()).await;
    let (one, _two) =
        (a.slot("reports", slots(2)).await.unwrap(), b.slot("reports", slots(2)).await.unwrap());
    assert!(matches!(a.slot("reports", slots(2)).at_once().await, Err(LockError::Held { .. })));
    let other = a.slot("reports", slots(3)).await.unwrap_err();
    assert_eq!(
        other.to_string(),
        "`reports` is in use as a semaphore of 2: request the same kind everywhere, or use another name"
    );
    one.release().await.unwrap();
    drop(a.slot("reports", slots(2)).at_once().await.unwrap());
}

/// Whoever stops waiting, by a timeout of its own say, neither gets the lock nor keeps others from it.
#[tokio::test(start_paused = true)]
async fn a_dropped_request_is_taken_back() {
    let (_nodes, [a, b, c]) = voters(&MemoryNetwork::new()).await;
    let lock = a.write("billing").await.unwrap();
    let waiting = tokio::time::timeout(SECOND, b.write("billing").into_future());
    assert!(waiting.await.is_err());
    lock.release().await.unwrap();
    drop(c.write("billing").await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_session_tells_what_happens_to_its_locks_and_ends_with_its_last_handle() {
    let (_nodes, [a, b, _]) = voters(&MemoryNetwork::new()).await;
    let mut events = a.events();
    let lock = a.write("billing").await.unwrap();
    let (name, token) = ("billing".to_owned(), lock.token());
    assert_eq!(events.recv().await, Ok(Some(Event::Granted { name: name.clone(), token })));
    drop(a);
    assert!(lock.is_held(), "the lock keeps its session");
    drop(lock);
    assert_eq!(events.recv().await, Ok(Some(Event::Released { name, token })));
    drop(b.write("billing").within(SECOND).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn an_operator_sees_all_and_releases_by_token() {
    let (_nodes, [a, b, c]) = voters(&MemoryNetwork::new()).await;
    let lock = a.write("billing").await.unwrap();
    let operator = async {
        let status = loop {
            let status = c.status(Some("billing")).await.unwrap();
            if status.names[0].waiting_total > 0 {
                break status;
            }
            tokio::time::sleep(SECOND / 10).await;
        };
        let name = &status.names[0];
        assert_eq!((name.holders[0].node.as_str(), name.holders[0].token), ("ash", lock.token()));
        assert_eq!((name.waiting[0].node.as_str(), name.waiting[0].mode.as_str()), ("birch", "write"));
        assert_eq!((status.sessions, status.voters.len()), (3, 3));
        assert!(status.voters.iter().all(|voter| voter.behind.is_some()), "{status:?}");

        let foreign = c.release("billing", 99).await.unwrap_err();
        assert!(matches!(foreign, ReleaseError::NotHeld { token: 99, .. }));
        let says = "token 99 does not hold `billing`: `clusterluck locks billing` shows the holders";
        assert_eq!(foreign.to_string(), says);
        c.release("billing", lock.token()).await.unwrap();
    };
    let (next, ()) = tokio::join!(b.write("billing").into_future(), operator);
    drop(next.unwrap());
    lock.lost().await;
    assert!(matches!(lock.release().await, Err(ReleaseError::Lost { .. })));
}

/// Until its next renewal the holder does not know, and would take its work for undisturbed.
#[tokio::test(start_paused = true)]
async fn a_holder_whose_lock_an_operator_released_cannot_release_it() {
    let (_nodes, [a, b, _]) = voters(&MemoryNetwork::new()).await;
    let mut events = a.events();
    let lock = a.write("billing").await.unwrap();
    let (name, token) = ("billing".to_owned(), lock.token());
    b.release("billing", token).await.unwrap();
    assert!(lock.is_held());
    assert!(matches!(lock.release().await, Err(ReleaseError::Lost { .. })));
    assert_eq!(events.recv().await, Ok(Some(Event::Granted { name: name.clone(), token })));
    assert_eq!(events.recv().await, Ok(Some(Event::Lost { name, token })));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_shuts_down_loses_its_locks_and_others_get_them() {
    let network = MemoryNetwork::new();
    let (nodes, [a, ..]) = voters(&network).await;
    for closes in [true, false] {
        let guest = Node::start(&network, "guest", None).await;
        nodes.iter().for_each(|node| guest.connect(node));
        let locks = guest.open(&VOTERS).await.unwrap();
        let lock = locks.write("billing").await.unwrap();
        if closes {
            guest.service.close().await;
            assert!(!lock.is_held());
            drop(a.write("billing").at_once().await.unwrap());
        }
        guest.service.shutdown().await;
        tokio::time::timeout(SECOND, lock.lost()).await.expect("nothing renews it any more");
        guest.kernel.shutdown(Duration::ZERO).await;
    }
    drop(a.write("billing").within(2 * LEASE).await.unwrap());
}

/// Its lease does not begin before there is anyone to open the session.
#[tokio::test(start_paused = true)]
async fn a_node_that_waited_for_the_other_voters_has_its_first_lock_at_once() {
    let [a, b, c] = mesh(&MemoryNetwork::new(), VOTERS).await;
    let late = async |node: &Node| {
        tokio::time::sleep(2 * LEASE).await;
        node.open(&VOTERS).await.unwrap()
    };
    let first = async {
        let locks = a.open(&VOTERS).await.unwrap();
        locks.write("billing").at_once().await
    };
    let (lock, _b, _c) = tokio::join!(first, late(&b), late(&c));
    assert!(lock.unwrap().is_held());
}

#[tokio::test(start_paused = true)]
async fn wrong_requests_are_told_what_to_do() {
    let network = MemoryNetwork::new();
    let nodes = mesh(&network, VOTERS).await;
    let three = Voters::new(VOTERS).unwrap();
    for lease in [Duration::ZERO, SECOND / 2, 365 * 86_400 * SECOND] {
        let error = nodes[0].service.open(&three, lease, SECOND).await.unwrap_err();
        assert!(
            error.to_string().contains("is outside the range of 1 s to 1 h: 10 s suits most uses"),
            "{error}"
        );
    }
    let alone = nodes[0].service.open(&three, 10 * SECOND, 2 * SECOND).await.unwrap_err();
    let says = "no leader of the voters has answered within 2s: the group of voters is forming, and is waiting for birch, cedar";
    assert_eq!(alone.to_string(), says);

    let others = nodes[1].open(&["ash", "birch", "dogwood"]).await.unwrap_err();
    assert!(matches!(others, OpenError::OtherVoters { .. }), "{others}");
    let says = "`ash` has the voters ash, birch, cedar, and this node was given ash, birch, dogwood: name the same on every node";
    assert_eq!(others.to_string(), says);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_does_not_vote_has_locks_too_and_must_name_the_same_voters() {
    let network = MemoryNetwork::new();
    let (nodes, [a, ..]) = voters(&network).await;
    let guest = Node::start(&network, "guest", None).await;
    nodes.iter().for_each(|node| guest.connect(node));
    let locks: Locks = guest.open(&VOTERS).await.unwrap();
    let lock = locks.write("billing").await.unwrap();
    assert!(matches!(a.write("billing").at_once().await, Err(LockError::Held { .. })));
    drop(lock);
    let others = guest.open(&["ash", "birch", "guest2"]).await.unwrap_err();
    assert!(matches!(others, OpenError::OtherVoters { .. }), "{others}");
    let long = a.write("x".repeat(256)).await.unwrap_err();
    assert!(matches!(long, LockError::Name(_)), "{long}");
}

/// The one voter of a node that has no others.
#[tokio::test(start_paused = true)]
async fn one_voter_is_a_majority_of_one() {
    let network = MemoryNetwork::new();
    let node = Node::start(&network, "ash", None).await;
    let locks = node.open(&["ash"]).await.unwrap();
    assert_eq!(locks.write("billing").await.unwrap().token(), 1);
    let patient = node.service.open(&Voters::new(["ash"]).unwrap(), LEASE, Duration::MAX).await.unwrap();
    drop(patient.write("billing").within(Duration::MAX).await.unwrap());
}
