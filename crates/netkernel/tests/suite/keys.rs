//! A cluster gets another cookie while it works.

use bytes::Bytes;
use netkernel::{
    ConnectError, Cookie, DownReason, HandshakeError, KeyName, KeyRing, MemoryNetwork, Net, Noise, PeerEvent,
};

use crate::common::{SECOND, TestNode, id, next, node, server, settle, start};
use crate::shim::{Shim, frames};

const KEYS: u8 = 0x44;

/// Cookies by number: 0 is that of all tests.
fn key(number: u32) -> Cookie {
    format!("{number:064x}").parse().unwrap()
}

fn ring(numbers: &[u32]) -> KeyRing {
    let mut ring = KeyRing::new(key(numbers[0]));
    for number in &numbers[1..] {
        ring.add(key(*number)).unwrap();
    }
    ring
}

fn names(numbers: &[u32]) -> Vec<KeyName> {
    ring(numbers).names().collect()
}

async fn node_of(network: &MemoryNetwork, name: &str, numbers: &[u32]) -> TestNode {
    let config = netkernel::Config::builder(id(name), Noise::with_keys(&ring(numbers)));
    start(config.transport(network.host(name)).listen(format!("{name}:0").parse().unwrap())).await
}

/// The keys that a node has in common with a peer.
fn common(node: &TestNode, with: &str) -> Vec<KeyName> {
    let peers = node.kernel.peers();
    peers.into_iter().find(|peer| peer.id == id(with)).map_or_default(|peer| peer.keys)
}

#[tokio::test(start_paused = true)]
async fn a_cookie_is_changed_for_another_and_no_call_or_session_is_lost() {
    let network = MemoryNetwork::new();
    let mut nodes = Vec::new();
    for name in ["a", "b", "c", "d"] {
        let node = node(&network, name).await;
        nodes.iter().for_each(|other| node.connect(other));
        nodes.push(node);
    }
    settle().await;
    // Each node has a call under way to each other one from before the first step until after the last.
    let mut calls = Vec::new();
    for (from, to) in (0..4).flat_map(|from| (0..4).map(move |to| (from, to))).filter(|(from, to)| from != to)
    {
        let (from, to) = (&nodes[from].kernel, nodes[to].id());
        calls.push(from.call(&to, &server("hold"), Bytes::from("held"), 60 * SECOND));
    }
    settle().await;
    for step in [&[0, 1][..], &[1, 0], &[1]] {
        for node in &nodes {
            assert!(node.kernel.set_keys(&ring(step)));
            settle().await;
            for (from, to) in [(0, 3), (3, 1), (2, 0)] {
                assert_eq!(nodes[from].echo(&nodes[to], "x").await.unwrap(), "x");
            }
        }
        tokio::time::sleep(5 * SECOND).await;
    }
    for node in &mut nodes {
        for _ in 0..3 {
            node.held.recv().await.unwrap().reply(Bytes::from("late"));
        }
    }
    for call in calls {
        assert_eq!(call.await.unwrap(), "late");
    }
    for peer in nodes.iter().flat_map(|node| node.kernel.peers()) {
        assert_eq!((peer.traffic.sessions, peer.keys), (1, names(&[1])));
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_dials_under_its_other_keys_where_the_first_is_refused() {
    let network = MemoryNetwork::new();
    let rotated = node_of(&network, "rotated", &[1, 2, 0]).await;
    for (name, numbers, shared) in [
        ("old", &[0][..], &[0][..]),
        ("new", &[1], &[1]),
        ("both", &[0, 1], &[1, 0]),
        ("other", &[3, 2], &[2]),
    ] {
        let peer = node_of(&network, name, numbers).await;
        let (from, to) = if name == "both" { (&peer, &rotated) } else { (&rotated, &peer) };
        from.kernel.dial(&to.address(), None, SECOND).await.unwrap();
        settle().await;
        assert_eq!(common(&rotated, name), names(shared), "{name}");
    }
    let stranger = node_of(&network, "stranger", &[4, 5, 6, 7]).await;
    for (from, to) in [(&rotated, &stranger), (&stranger, &rotated)] {
        let error = from.kernel.dial(&to.address(), None, SECOND).await.unwrap_err();
        assert!(matches!(error, ConnectError::Handshake { source: HandshakeError::Authentication, .. }));
    }
}

#[tokio::test(start_paused = true)]
async fn a_retired_key_is_refused_and_ends_the_sessions_that_know_no_other() {
    let network = MemoryNetwork::new();
    let (a, old) = (node(&network, "a").await, node(&network, "old").await);
    a.kernel.set_keys(&ring(&[1, 0]));
    old.connect(&a);
    settle().await;
    assert_eq!(common(&a, "old"), names(&[0]));
    let mut events = a.kernel.events();
    a.kernel.set_keys(&ring(&[1]));
    assert_eq!(old.echo(&a, "whoever retires a key has an answer").await.unwrap().len(), 35);
    let down = next(&mut events, |event| matches!(event, PeerEvent::Down { .. })).await;
    assert!(matches!(down, PeerEvent::Down { reason: DownReason::KeyRetired, .. }), "{down:?}");
    let refused = old.kernel.dial(&a.address(), None, SECOND).await.unwrap_err();
    assert!(matches!(refused, ConnectError::Handshake { source: HandshakeError::Authentication, .. }));

    // The old node is given the new key, and is let in.
    old.kernel.set_keys(&ring(&[0, 1]));
    next(&mut events, |event| matches!(event, PeerEvent::Up { .. })).await;
    assert_eq!(common(&old, "a"), names(&[1]));
}

#[tokio::test(start_paused = true)]
async fn a_release_that_knows_one_cookie_skips_what_is_proven_to_it() {
    let network = MemoryNetwork::new();
    let a = node(&network, "a").await;
    let mut peer = Shim::connect(&network, &a, "peer").await;
    // However often the keys change while a peer does not read, one frame waits for it.
    for _ in 0..1_000 {
        a.kernel.set_keys(&ring(&[0, 1]));
    }
    let record = peer.next_record().await.unwrap();
    let came: Vec<(u8, usize)> = frames(&record).iter().map(|frame| (frame.kind, frame.body.len())).collect();
    assert_eq!(came, [(KEYS, 64)]);
    assert_eq!(common(&a, "peer"), names(&[0]));
}

#[tokio::test]
async fn without_cookies_there_are_no_keys_to_change() {
    let network = MemoryNetwork::new();
    let config = netkernel::Config::builder(id("a"), netkernel::Insecure).transport(network.host("a"));
    let node = start(config).await;
    assert!(!node.kernel.set_keys(&ring(&[0])));
}
