//! The next session of a node: nothing of an earlier one passes to it, and the earlier one has ended at both ends before.

use bytes::Bytes;
use netkernel::{CallError, DownReason, MemoryNetwork, Net, PeerEvent, PeerEvents};

use crate::common::{SECOND, TestNode, id, node, server, settle, small};
use crate::shim::{GOAWAY, Shim, call, cast, define, frames, goaway};

const READY: u8 = 0;
const UNAVAILABLE: u8 = 3;

/// What is told until nothing more is.
async fn told(events: &mut PeerEvents) -> Vec<(&'static str, u64)> {
    let mut told = Vec::new();
    while let Ok(event) = tokio::time::timeout(SECOND / 100, events.recv()).await {
        told.extend(match event.unwrap().unwrap() {
            PeerEvent::Up { peer } => Some(("up", peer.node.incarnation.0)),
            PeerEvent::Down { peer, reason: DownReason::Restarted } => {
                Some(("restarted", peer.node.incarnation.0))
            }
            PeerEvent::Down { peer, .. } => Some(("down", peer.node.incarnation.0)),
            _ => None,
        });
    }
    told
}

/// A session of the node that `hello` describes, and the session's id.
async fn session(network: &MemoryNetwork, with: &TestNode, hello: Vec<u8>) -> (Shim, u64) {
    let (mut shim, session) = Shim::welcomed(network, with, "host", hello).await;
    assert_eq!(shim.finish().await.unwrap()[0], READY);
    shim.is_heard().await;
    settle().await;
    (shim, session)
}

/// A handshake whose FINISH names a session as lost, and the first byte of the answer.
async fn after_loss(network: &MemoryNetwork, with: &TestNode, hello: Vec<u8>, lost: u64) -> (Shim, u8) {
    let mut shim = Shim::unconfirmed(network, with, "host", hello).await;
    shim.record(&postcard::to_vec(&(*b"FINISH", vec![lost])).unwrap()).await;
    let answer = shim.next_record().await.expect("an answer")[0];
    if answer == READY {
        shim.is_heard().await;
        settle().await;
    }
    (shim, answer)
}

/// The same kernel has lost its session, and this end does not know.
#[tokio::test(start_paused = true)]
async fn a_session_that_its_peer_names_as_lost_ends_with_all_that_was_under_way() {
    let network = MemoryNetwork::new();
    let mut b = node(&network, "b").await;
    let mut events = b.kernel.events();
    let (mut first, lost) = session(&network, &b, Shim::hello("a", 1)).await;
    let mut refused = Shim::unconfirmed(&network, &b, "host", Shim::hello("a", 1)).await;
    assert_eq!(refused.finish().await.unwrap(), [UNAVAILABLE], "the session is not named as lost");
    first
        .record(&[define(1, "sink"), define(2, "hold"), cast(1, b"earlier"), call(1, 2, b"")].concat())
        .await;
    let executing = b.held.recv().await.unwrap();
    let waiting = b.kernel.call(&id("a"), &server("x"), Bytes::new(), 60 * SECOND);
    while b.kernel.try_cast(&id("a"), &server("x"), Bytes::from("one")).is_ok() {}
    settle().await;

    let (mut next, answer) = after_loss(&network, &b, Shim::hello("a", 1), lost).await;
    assert_eq!(answer, READY);
    assert_eq!((waiting.await, executing.is_cancelled()), (Err(CallError::LinkDown), true));
    assert_eq!(b.kernel.peers()[0].casts_unacknowledged.messages, 0, "its windows are whole");
    first.record(&cast(1, b"too late")).await;
    next.record(&[define(1, "sink"), cast(1, b"later")].concat()).await;
    settle().await;
    let arrived: Vec<_> = std::iter::from_fn(|| b.casts.try_recv().ok()).map(|(_, body)| body).collect();
    assert_eq!(arrived, ["earlier", "later"]);
    assert_eq!(told(&mut events).await, [("up", 1), ("down", 1), ("up", 1)]);
}

#[tokio::test(start_paused = true)]
async fn a_member_that_names_the_session_of_another_as_lost_does_not_end_it() {
    let network = MemoryNetwork::new();
    let b = node(&network, "b").await;
    let (_first, of_a) = session(&network, &b, Shim::hello("a", 1)).await;
    let mut events = b.kernel.events();
    let (_member, answer) = after_loss(&network, &b, Shim::hello("c", 2), of_a).await;
    assert_eq!(answer, READY);
    assert_eq!(told(&mut events).await, [("up", 2)]);
    assert!(b.kernel.peers().iter().all(|peer| peer.connected));
}

/// The host of a node loses power, and the node is started anew.
#[tokio::test(start_paused = true)]
async fn a_new_instance_inherits_nothing_of_a_dead_one() {
    let network = MemoryNetwork::new();
    let mut b = node(&network, "b").await;
    let mut events = b.kernel.events();
    let (mut dead, _) = session(&network, &b, Shim::hello("a", 1)).await;
    dead.record(&[define(1, "hold"), call(1, 1, b"")].concat()).await;
    let executing = b.held.recv().await.unwrap();
    let waiting = b.kernel.call(&id("a"), &server("x"), Bytes::new(), 60 * SECOND);
    while b.kernel.try_cast(&id("a"), &server("x"), Bytes::from("one")).is_ok() {}
    settle().await;
    let _again = session(&network, &b, Shim::hello_of("a", 2, 9)).await;
    assert_eq!(told(&mut events).await, [("up", 1), ("restarted", 1), ("up", 2)]);
    assert_eq!((waiting.await, executing.is_cancelled()), (Err(CallError::LinkDown), true));
    assert_eq!(b.kernel.peers()[0].casts_unacknowledged.messages, 0, "its windows are whole");
}

#[tokio::test(start_paused = true)]
async fn nothing_held_of_a_dead_instance_arrives_after_its_down() {
    let network = MemoryNetwork::new();
    let (kernel, mut mailbox) = small(&network, "b", 1).await;
    let (casts, held) = (tokio::sync::mpsc::channel(1).1, tokio::sync::mpsc::channel(1).1);
    let b = TestNode { kernel, casts, held };
    let mut events = b.kernel.events();
    let (mut dead, _) = session(&network, &b, Shim::hello("a", 1)).await;
    dead.record(&[define(1, "full"), cast(1, b"taken"), cast(1, b"held")].concat()).await;
    settle().await;
    let _again = session(&network, &b, Shim::hello_of("a", 2, 9)).await;
    assert_eq!(told(&mut events).await, [("up", 1), ("restarted", 1), ("up", 2)]);
    assert_eq!(mailbox.recv().await.unwrap().1, "taken");
    let after = tokio::time::timeout(5 * SECOND, mailbox.recv()).await;
    assert!(after.is_err(), "{after:?}");
    assert_eq!(b.kernel.peers()[0].traffic.casts_refused, 1, "it is counted");
}

/// The layers above know of nodes and clients, and of no command line.
#[tokio::test(start_paused = true)]
async fn a_peer_told_as_up_is_told_as_down_whatever_role_it_claims_next() {
    for (role, next) in [(0, 2), (2, 0), (1, 0)] {
        let network = MemoryNetwork::new();
        let b = node(&network, "b").await;
        let mut events = b.kernel.events();
        let hello = |role| {
            let mut hello = Shim::hello("a", 1);
            // After its id, host, port and incarnation.
            assert_eq!(std::mem::replace(&mut hello[6], role), 0);
            hello
        };
        let (first, lost) = session(&network, &b, hello(role)).await;
        let (second, answer) = after_loss(&network, &b, hello(next), lost).await;
        assert_eq!(answer, READY);
        drop((first, second));
        settle().await;
        let of_role = |role| if role == 2 { vec![] } else { vec![("up", 1), ("down", 1)] };
        assert_eq!(told(&mut events).await, [of_role(role), of_role(next)].concat());
        assert_eq!(b.kernel.peers().len(), 0);
    }
}

/// A peer dials again while this end still reads the session that it closes.
#[tokio::test(start_paused = true)]
async fn a_dial_beside_a_closing_session_is_answered_when_that_has_been_read_to_its_end() {
    let network = MemoryNetwork::new();
    let mut b = node(&network, "b").await;
    let mut events = b.kernel.events();
    let (mut earlier, _) = session(&network, &b, Shim::hello("a", 1)).await;
    earlier.record(&define(1, "sink")).await;
    let waiting = b.kernel.call(&id("a"), &server("x"), Bytes::new(), 60 * SECOND);
    settle().await;
    b.kernel.disconnect(&id("a"), true);
    let closes = async {
        while frames(&earlier.next_record().await.unwrap()).iter().all(|frame| frame.kind != GOAWAY) {}
        tokio::time::sleep(SECOND / 2).await;
        earlier.record(&[cast(1, b"the last"), goaway(1)].concat()).await;
    };
    let mut later = Shim::unconfirmed(&network, &b, "host", Shim::hello("a", 2)).await;
    let (answer, ()) = tokio::join!(later.finish(), closes);
    assert_eq!(answer.unwrap()[0], READY);
    assert_eq!(b.casts.try_recv().unwrap().1, "the last", "it has arrived by READY");
    later.is_heard().await;
    assert_eq!(waiting.await, Err(CallError::LinkDown));
    assert_eq!(told(&mut events).await, [("up", 1), ("down", 1), ("up", 2)]);
}
