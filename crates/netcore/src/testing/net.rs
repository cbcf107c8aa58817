//! The conformance suite for [`Net`].

use std::time::Duration;

use bytes::Bytes;
use tokio::io::AsyncWriteExt;

use super::step::step;
use super::{Arrived, PATIENCE, Recorder};
use crate::call::{Call, Responder};
use crate::error::{CallError, ConnectError, Executed, Refusal, SendError, Stage};
use crate::events::PeerEvents;
use crate::net::{Net, PeerEvent, PeerState, PeerStatus};
use crate::node::{Incarnation, Node, NodeId, ServerName};

/// Checks a [`Net`] against its [contract](Net#contract). `a` may serve anything. `b` listens and serves `at_b`. They must not be
/// connected yet, and must accept messages of 1 MiB. Streams are checked if the net supports them.
///
/// # Panics
///
/// Panics if the net does not conform.
pub async fn net(a: &dyn Net, b: &dyn Net, at_b: &Recorder) {
    let (a_node, b_node) = (a.local(), b.local());
    let mut events = a.events();
    let unknown = a.try_cast(&b_node.id, &server("sink"), Bytes::from("lost"));
    assert!(matches!(unknown, Err(SendError::NotConnected { body, .. }) if body == "lost"));
    step("both ends emit Up", connects(a, b, &mut events)).await;
    step("a session works in both directions", backwards(b, &a_node)).await;
    step("every cast arrives", ordered(a, &a_node, &b_node, at_b)).await;
    step("calls arrive in order with casts, before they are awaited", mixed(a, &b_node, at_b)).await;
    step("every call ends", outcomes(a, b, &b_node)).await;
    step("refusals reach their callers", refusals(a, &b_node, at_b)).await;
    step("local and priority casts arrive", other_casts(a, b, at_b)).await;
    step("casts to a full server arrive when it has room", full_server(a, &b_node, at_b)).await;
    step("a call can be cancelled", left_calls(a, &b_node, at_b)).await;
    step("a stream carries bytes, and ends", stream(a, &b_node, at_b)).await;
    step("a dial ends", dials(a, b)).await;
    step("a new incarnation is Down and then Up at both ends", later_instance(a, b, &mut events)).await;
    step("both ends emit Down", disconnects(a, b, at_b, &mut events)).await;
    step("both ends emit Up after a dial", first_dial(a, b, &mut events)).await;
    step("queued casts arrive before a drained session ends", drains(a, b, at_b, &mut events)).await;
}

async fn connects(a: &dyn Net, b: &dyn Net, events: &mut PeerEvents) {
    let mut events_at_b = b.events();
    a.connect(&b.local().id, &b.local().address);
    up(events, &b.local()).await;
    up(&mut events_at_b, &a.local()).await;
    lists(a, &b.local());
    lists(b, &a.local());
}

/// The node that was dialed can send too, although it never called `connect`.
async fn backwards(b: &dyn Net, a_node: &Node) {
    let rule = "a session must work in both directions";
    b.try_cast(&a_node.id, &server("nobody"), Bytes::new()).expect(rule);
    b.ping(&a_node.id, PATIENCE).await.expect(rule);
}

/// This is how `gossip` meets a node: it dials, and sends without a `connect`.
async fn first_dial(a: &dyn Net, b: &dyn Net, events: &mut PeerEvents) {
    let b_node = b.local();
    let mut events_at_b = b.events();
    a.dial(&b_node.address, None, PATIENCE).await.expect("a node can be dialed after a disconnect");
    a.ping(&b_node.id, PATIENCE).await.expect("a dial must leave a session");
    up(events, &b_node).await;
    up(&mut events_at_b, &a.local()).await;
}

/// This is how a removed node learns of its removal.
async fn drains(a: &dyn Net, b: &dyn Net, at_b: &Recorder, events: &mut PeerEvents) {
    let to = b.local().id;
    let mut events_at_b = b.events();
    a.try_cast(&to, &server("sink"), Bytes::from("last")).expect("a cast is accepted");
    a.disconnect(&to, true);
    assert_eq!(at_b.casts(1).await, [(a.local().id, Bytes::from("last"))]);
    down(events).await;
    down(&mut events_at_b).await;
}

fn lists(net: &dyn Net, node: &Node) {
    let status = connected(net, node).expect("`peers` must list a peer that is up as connected");
    assert_eq!(status.state, PeerState::Connected);
    assert!(status.role.is_some(), "`peers` must give a connected peer's role");
    assert_eq!(status.incarnation, Some(node.incarnation), "`peers` must give the current incarnation");
}

fn connected(net: &dyn Net, node: &Node) -> Option<PeerStatus> {
    net.peers().into_iter().find(|peer| peer.id == node.id && peer.connected)
}

async fn disconnects(a: &dyn Net, b: &dyn Net, at_b: &Recorder, events: &mut PeerEvents) {
    let mut events_at_b = b.events();
    let (call, executing) = executing(a, &b.local(), at_b).await;
    a.disconnect(&b.local().id, false);
    down(events).await;
    assert_eq!(call.await, Err(CallError::LinkDown), "a call ends with its link");
    is_told(&executing).await;
    down(&mut events_at_b).await;
    let listed = connected(a, &b.local()).or(connected(b, &a.local()));
    assert!(listed.is_none(), "`peers` lists a peer that is down as connected");
}

/// A dial reports who is at the address, and leaves an existing session alone.
async fn dials(a: &dyn Net, b: &dyn Net) {
    let b_node = b.local();
    for expected in [Some(&b_node.id), None] {
        assert_eq!(a.dial(&b_node.address, expected, PATIENCE).await.expect("a session"), b_node);
    }
    let stranger = NodeId::new("a stranger").expect("a good name");
    let wrong = a.dial(&b_node.address, Some(&stranger), PATIENCE).await;
    assert!(matches!(wrong, Err(ConnectError::WrongNode { .. })), "a dial must check the node: {wrong:?}");
    let own = b.dial(&b_node.address, None, PATIENCE).await;
    assert!(matches!(own, Err(ConnectError::Myself { .. })), "a node must recognise itself: {own:?}");
}

/// Calls keep their place among casts, carry their deadlines, and may be answered in any order.
async fn mixed(a: &dyn Net, b_node: &Node, at_b: &Recorder) {
    let sink = server("sink");
    let first = a.call(&b_node.id, &sink, Bytes::from("1"), PATIENCE);
    a.cast(&b_node.id, &sink, Bytes::from("2"), PATIENCE).await.expect("a cast is accepted");
    let third = a.call(&b_node.id, &sink, Bytes::from("3"), PATIENCE);
    let arrived = [at_b.next().await, at_b.next().await, at_b.next().await];
    let [Arrived::Call(_, _, earlier), Arrived::Cast(..), Arrived::Call(_, _, later)] = arrived else {
        panic!("calls and casts were repeated or reordered");
    };
    let remaining = earlier.remaining();
    let is_close = !remaining.is_zero() && remaining <= PATIENCE + Duration::from_secs(1);
    assert!(is_close, "a server must see its caller's deadline, not one in {remaining:?}");
    later.reply(Bytes::from("3"));
    assert_eq!(third.await, Ok(Bytes::from("3")), "a reply must reach its own caller");
    earlier.reply(Bytes::from("1"));
    assert_eq!(first.await, Ok(Bytes::from("1")), "a reply must reach its own caller");
}

async fn refusals(a: &dyn Net, b_node: &Node, at_b: &Recorder) {
    let layer = |executed| Refusal::Layer { code: 7, executed, detail: Bytes::from("detail") };
    let plain =
        [Refusal::Overloaded, Refusal::NoReply, Refusal::ForeignRing, Refusal::Draining, Refusal::NotAllowed];
    for refusal in plain.into_iter().chain([Executed::No, Executed::Maybe, Executed::Yes].map(layer)) {
        let (call, responder) = executing(a, b_node, at_b).await;
        responder.refuse(refusal.clone());
        assert_eq!(call.await, Err(refusal.into()), "a refusal must arrive unchanged");
    }
    let system = ServerName::system("nobody").expect("a good name");
    let outcome = a.call(&b_node.id, &system, Bytes::new(), PATIENCE).await;
    assert_eq!(outcome, Err(Refusal::NoProc.into()), "a net must carry the names of system servers");
}

async fn other_casts(a: &dyn Net, b: &dyn Net, at_b: &Recorder) {
    let to = b.local().id;
    // A rejected cast must neither end the session nor hold up later ones.
    a.try_cast(&to, &server("nobody"), Bytes::new()).expect("a cast is accepted");
    a.try_cast_ahead(&to, &server("sink"), Bytes::from("ahead")).expect("a priority cast is accepted");
    assert_eq!(at_b.casts(1).await, [(a.local().id, Bytes::from("ahead"))]);
    b.try_cast(&to, &server("sink"), Bytes::from("me")).expect("a node reaches itself");
    assert_eq!(at_b.casts(1).await, [(to, Bytes::from("me"))]);
}

async fn stream(a: &dyn Net, b_node: &Node, at_b: &Recorder) {
    match a.open(&b_node.id, &server("echo"), Bytes::from("plain"), PATIENCE).await {
        Err(CallError::NoStreams { .. }) => return,
        Ok((body, None)) if body == "plain" => {}
        other => panic!("a server may reply without a stream: {other:?}"),
    }
    let opening = a.open(&b_node.id, &server("sink"), Bytes::new(), PATIENCE);
    let Arrived::Call(_, _, responder) = at_b.next().await else { panic!("a call arrived as a cast") };
    let mut far = responder.open(Bytes::new()).expect("the server gets its end of the stream");
    let mut near = opening.await.expect("a reply").1.expect("the caller gets its end of the stream");
    near.write_all(b"bytes").await.expect("a stream takes bytes");
    near.shutdown().await.expect("a stream can be shut down");
    assert_eq!(far.collect(100).await, Ok(Bytes::from("bytes")));
    far.abort("enough");
    assert!(near.read_chunk().await.is_err(), "an aborted stream must not look complete");
}

/// Messages of all sizes arrive once each, in order, from whom they are.
async fn ordered(a: &dyn Net, a_node: &Node, b_node: &Node, at_b: &Recorder) {
    let sink = server("sink");
    let sizes = [0, 1, 100, 70_000, 3, 1 << 20, 16_384, 16_385, 5].repeat(3);
    for (number, bytes) in sizes.iter().enumerate() {
        let body = Bytes::from(vec![number as u8; *bytes]);
        a.cast(&b_node.id, &sink, body, PATIENCE).await.expect("a cast is accepted");
    }
    let arrived = at_b.casts(sizes.len()).await;
    for (number, ((from, body), bytes)) in arrived.into_iter().zip(sizes).enumerate() {
        assert_eq!(from, a_node.id);
        assert!(
            body.len() == bytes && body.iter().all(|&byte| byte == number as u8),
            "cast {number} was lost, changed, repeated or reordered"
        );
    }
}

/// How calls end, each once.
async fn outcomes(a: &dyn Net, b: &dyn Net, b_node: &Node) {
    let call = |name, body: &'static str| a.call(&b_node.id, &server(name), Bytes::from(body), PATIENCE);
    assert_eq!(call("echo", "hello").await.expect("an echo"), "hello");
    assert_eq!(call("nobody", "").await, Err(CallError::Refused(Refusal::NoProc)));
    let late: Call = a.call(&b_node.id, &server("never"), Bytes::new(), Duration::from_millis(50));
    assert_eq!(
        late.await,
        Err(CallError::Timeout { stage: Stage::Sent }),
        "a call that was sent may have been executed"
    );
    assert!(a.ping(&b_node.id, PATIENCE).await.is_ok());
    let to = [b_node.id.clone(), NodeId::new("a stranger").expect("a good name")];
    let both = a.multicall(&to, &server("echo"), &Bytes::from("all"), PATIENCE).await;
    assert_eq!(both[0], (to[0].clone(), Ok(Bytes::from("all"))));
    assert_eq!(both[1].1, Err(CallError::NotConnected { node: to[1].clone() }));
    // A node reaches itself by its own id.
    assert_eq!(
        b.call(&b_node.id, &server("echo"), Bytes::from("me"), PATIENCE).await.expect("an echo"),
        "me"
    );
}

/// A cast to a full server is returned to its sender, which may wait. Accepted casts arrive.
async fn full_server(a: &dyn Net, b_node: &Node, at_b: &Recorder) {
    let sink = server("sink");
    let numbered = |number: u32| Bytes::from(number.to_be_bytes().repeat(64));
    at_b.set_room(1);
    let mut accepted = 0;
    // The sender's queue may fill several times, until the buffers on the way are full too.
    let body = loop {
        assert!(accepted < ACCEPTED_MAX, "a full mailbox was not reported to the sender");
        let sent = match a.try_cast(&b_node.id, &sink, numbered(accepted)) {
            Err(SendError::Busy { body, .. }) => {
                a.cast(&b_node.id, &sink, body, Duration::from_millis(50)).await
            }
            sent => sent,
        };
        match sent {
            Ok(()) => accepted += 1,
            Err(SendError::Busy { body, .. }) => break body,
            Err(error) => panic!("a full mailbox must be reported as Busy: {error:?}"),
        }
    };
    assert_eq!(body, numbered(accepted), "a rejected message must be returned unchanged");
    let waiting = a.cast(&b_node.id, &sink, body, PATIENCE);
    let taking = async {
        tokio::task::yield_now().await;
        at_b.set_room(usize::MAX);
    };
    let (waited, ()) = tokio::join!(waiting, taking);
    waited.expect("a cast that waits goes when there is room");
    let arrived = at_b.casts(accepted as usize + 1).await;
    for (number, (_, body)) in (0..).zip(arrived) {
        assert_eq!(body, numbered(number), "accepted messages must arrive in order");
    }
}

/// The callee learns that its caller has left.
async fn left_calls(a: &dyn Net, b_node: &Node, at_b: &Recorder) {
    let (call, executing) = executing(a, b_node, at_b).await;
    assert!(!executing.is_cancelled());
    drop(call);
    is_told(&executing).await;
}

/// A call that has reached its server, which has not answered yet.
async fn executing(a: &dyn Net, b_node: &Node, at_b: &Recorder) -> (Call, Responder) {
    let call = a.call(&b_node.id, &server("sink"), Bytes::from("call"), PATIENCE);
    match at_b.next().await {
        Arrived::Call(_, body, responder) if body == "call" => (call, responder),
        other => panic!("a call arrives at its server: {other:?}"),
    }
}

async fn is_told(executing: &Responder) {
    let told = tokio::time::timeout(PATIENCE, executing.cancelled()).await;
    assert!(told.is_ok(), "a callee must be notified that its call was cancelled");
}

/// A later instance of a node is down and up again for its peers; an earlier one is ignored.
async fn later_instance(a: &dyn Net, b: &dyn Net, events: &mut PeerEvents) {
    let (before, b_node, mut at_b) = (a.local().incarnation, b.local(), b.events());
    let later = Incarnation(before.0 + 1);
    a.set_incarnation(later);
    a.set_incarnation(before);
    let a_node = a.local();
    assert_eq!(a_node.incarnation, later);
    down(&mut at_b).await;
    up(&mut at_b, &a_node).await;
    down(events).await;
    up(events, &b_node).await;
    lists(b, &a_node);
}

async fn up(events: &mut PeerEvents, node: &Node) {
    let event = next_change(events).await;
    assert!(matches!(&event, PeerEvent::Up { peer } if peer.node == *node), "{event:?}, not up {node}");
}

async fn down(events: &mut PeerEvents) {
    let event = next_change(events).await;
    assert!(matches!(event, PeerEvent::Down { .. }), "{event:?}");
}

async fn next_change(events: &mut PeerEvents) -> PeerEvent {
    loop {
        let event = events.recv().await.expect("few events").expect("the net runs");
        if matches!(event, PeerEvent::Up { .. } | PeerEvent::Down { .. }) {
            return event;
        }
    }
}

fn server(name: &str) -> ServerName {
    ServerName::new(name).expect("a good name")
}

/// Many times what any net accepts for a server that takes nothing.
const ACCEPTED_MAX: u32 = 100_000;
