//! Dials that cross, and dials that wait for their turn.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use netkernel::testing::Recorder;
use netkernel::{
    Address, BoxFuture, Channel, Config, ConnectError, Connection, DownReason, Kernel, Listener, MemoryHost,
    MemoryNetwork, Net, Noise, PeerEvent, RefusedReason, Security, Transport,
};
use tokio::io::AsyncReadExt;

use crate::common::{SECOND, TestNode, config, cookie, id, next, node, server, settle, start};
use crate::shim::{Shim, put_varint};

/// The node `own` dials a peer, which has the connection answered only when the peer's own session to the node is up.
async fn crossing(network: &MemoryNetwork, own: &str, peer: &str) -> (TestNode, Shim, Channel) {
    let this = node(network, own).await;
    let mut listener = network.host(peer).bind(&format!("{peer}:0").parse().unwrap()).await.unwrap();
    this.kernel.connect(&id(peer), &listener.local_address());
    let dialed: Connection = listener.accept().await.unwrap();
    let theirs = Shim::connect(network, &this, peer).await;
    settle().await;
    assert_eq!(this.kernel.peers()[0].traffic.sessions, 1);
    (this, theirs, answered(dialed, peer, 77).await)
}

/// The accepting end of a handshake, as the node `name`, up to WELCOME.
async fn answered(connection: Connection, name: &str, session: u64) -> Channel {
    let mut welcome = Shim::hello(name, 1);
    put_varint(&mut welcome, session);
    let noise = Noise::new(&cookie(false));
    let (channel, _hello) = noise.server(connection, welcome, &|| {}).await.unwrap();
    channel
}

/// Whether a record 0 comes, or the end of the connection.
async fn confirms(mut channel: Channel) -> bool {
    channel.read.read(&mut [0]).await.unwrap() == 1
}

#[tokio::test(start_paused = true)]
async fn a_dial_that_finds_its_peer_connected_is_given_up() {
    for (own, peer) in [("a", "z"), ("z", "a")] {
        let network = MemoryNetwork::new();
        let (this, theirs, channel) = crossing(&network, own, peer).await;
        assert!(!confirms(channel).await);
        settle().await;
        assert_eq!((this.kernel.peers()[0].sessions, this.kernel.peers()[0].connected), (1, true));
        // A session is still asked for: with this one gone, the peer is dialed again.
        let mut events = this.kernel.events();
        drop(theirs);
        next(&mut events, |event| matches!(event, PeerEvent::Down { .. })).await;
        next(&mut events, |event| matches!(event, PeerEvent::Unreachable { .. })).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_dial_beside_a_live_session_gives_that_one() {
    let network = MemoryNetwork::new();
    let (a, z) = (node(&network, "a").await, node(&network, "z").await);
    a.connect(&z);
    a.echo(&z, "connected").await.unwrap();
    for (from, to) in [(&a, &z), (&z, &a)] {
        let dialed = from.kernel.dial(&to.address(), Some(&to.id()), SECOND).await.unwrap();
        assert_eq!(dialed, to.kernel.local());
    }
    settle().await;
    assert_eq!((a.kernel.peers()[0].traffic.sessions, z.kernel.peers()[0].traffic.sessions), (1, 1));
}

/// The peer has restarted behind a connection that never broke: its session is found dead, and another is made.
#[tokio::test(start_paused = true)]
async fn a_dial_beside_a_dead_session_makes_another() {
    let network = MemoryNetwork::new();
    let a = node(&network, "a").await;
    let mut listener = network.host("z").bind(&"z:0".parse().unwrap()).await.unwrap();
    let address = listener.local_address();
    let mut events = a.kernel.events();
    let (first, dead) =
        tokio::join!(a.kernel.dial(&address, None, SECOND), Shim::accepted(&mut *listener, "z", 1));
    first.unwrap();
    let begun = tokio::time::Instant::now();
    let accepting = async {
        // The first dial finds the dead session, and gives way to one that makes the next.
        let _probed = answered(listener.accept().await.unwrap(), "z", 2).await;
        Shim::accepted(&mut *listener, "z", 3).await
    };
    let (second, _alive) = tokio::join!(a.kernel.dial(&address, None, 20 * SECOND), accepting);
    second.unwrap();
    assert_eq!(begun.elapsed().as_secs(), 5);
    let down = next(&mut events, |event| matches!(event, PeerEvent::Down { .. })).await;
    assert!(matches!(down, PeerEvent::Down { reason: DownReason::Silent, .. }), "{down:?}");
    next(&mut events, |event| matches!(event, PeerEvent::Up { .. })).await;
    drop(dead);
}

/// The shim, like release 0.1.6, sends no release.
#[tokio::test(start_paused = true)]
async fn both_ends_name_their_release_and_accept_a_peer_that_names_none() {
    let network = MemoryNetwork::new();
    let a = node(&network, "a").await;
    let mut listener = network.host("z").bind(&"z:0".parse().unwrap()).await.unwrap();
    let address = listener.local_address();
    let (_, of_dialer) =
        tokio::join!(a.kernel.dial(&address, None, SECOND), Shim::release_of_dialer(&mut *listener, "z"));
    let of_acceptor = Shim::release_of_acceptor(&network, &a).await;
    assert_eq!([of_dialer, of_acceptor], [env!("CARGO_PKG_VERSION"); 2]);

    let b = node(&network, "b").await;
    let mut listener = network.host("y").bind(&"y:0".parse().unwrap()).await.unwrap();
    let address = listener.local_address();
    let (dialed, _acceptor) =
        tokio::join!(b.kernel.dial(&address, None, SECOND), Shim::accepted(&mut *listener, "y", 1));
    dialed.unwrap();
    let _dialer = Shim::connect(&network, &b, "x").await;
    assert_eq!([b.kernel.is_connected(&id("x")), b.kernel.is_connected(&id("y"))], [true; 2]);
}

/// Counts the connections that are dialed.
#[derive(Debug, Clone)]
struct Counted(MemoryHost, Arc<AtomicU64>);

impl Transport for Counted {
    fn bind<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.0.bind(address)
    }

    fn connect<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, io::Result<Connection>> {
        self.1.fetch_add(1, Ordering::Relaxed);
        self.0.connect(address)
    }
}

/// Hosts whose names take ten seconds to be looked up, as where the first name servers are down.
#[derive(Debug, Clone)]
struct SlowNames(MemoryHost);

impl Transport for SlowNames {
    fn bind<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.0.bind(address)
    }

    fn connect<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, io::Result<Connection>> {
        self.0.connect(address)
    }

    fn connect_within<'a>(
        &'a self,
        address: &'a Address,
        within: Duration,
    ) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            tokio::time::sleep(10 * SECOND).await;
            self.0.connect_within(address, within).await
        })
    }
}

#[tokio::test(start_paused = true)]
async fn a_peer_is_reached_though_its_name_takes_longer_than_a_handshake_may() {
    let network = MemoryNetwork::new();
    let a = start(config(&network, "a", 1).transport(SlowNames(network.host("a")))).await;
    let (b, c) = (node(&network, "b").await, node(&network, "c").await);
    let mut events = a.kernel.events();
    a.connect(&b);
    let event = next(&mut events, |_any| true).await;
    assert!(matches!(event, PeerEvent::Up { .. }), "{event:?}");
    // Whoever dials waits for all of it, and no longer.
    let dial = async |within| a.kernel.dial(&c.address(), None, within).await;
    assert!(matches!(dial(9 * SECOND).await, Err(ConnectError::Timeout { .. })));
    dial(11 * SECOND).await.unwrap();
}

/// Takes no connection and refuses none, as a host behind a firewall.
#[derive(Debug, Clone)]
struct Silent(MemoryHost);

impl Transport for Silent {
    fn bind<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.0.bind(address)
    }

    fn connect<'a>(&'a self, _address: &'a Address) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(std::future::pending())
    }
}

#[tokio::test(start_paused = true)]
async fn a_transport_without_a_limit_of_its_own_has_the_time_of_a_handshake() {
    let network = MemoryNetwork::new();
    let a = start(config(&network, "a", 1).transport(Silent(network.host("a")))).await;
    let begun = tokio::time::Instant::now();
    let dialed = a.kernel.dial(&"b:1".parse().unwrap(), None, 60 * SECOND).await;
    let Err(ConnectError::Unreachable { source, .. }) = dialed else { panic!("{dialed:?}") };
    assert_eq!((source.kind(), begun.elapsed().as_secs()), (io::ErrorKind::TimedOut, 3));
}

/// Of all handshakes of a mesh that starts at once, few more than one a pair are made, and no more at one moment than
/// may be.
#[tokio::test(start_paused = true)]
async fn nodes_that_start_together_spare_most_of_the_handshakes_that_would_be_for_nothing() {
    let network = MemoryNetwork::new();
    let (mut nodes, dialed) = (Vec::new(), Arc::new(AtomicU64::new(0)));
    for number in 10..40 {
        let name = format!("node-{number}");
        let counted = Counted(network.host(&name), Arc::clone(&dialed));
        nodes.push(start(config(&network, &name, 1).transport(counted)).await);
    }
    for one in &nodes {
        for other in &nodes {
            one.kernel.connect(&other.id(), &other.address());
        }
    }
    tokio::time::sleep(5 * SECOND).await;
    let pairs = 30 * 29 / 2;
    let peers = || nodes.iter().flat_map(|node| node.kernel.peers());
    assert!(peers().all(|peer| peer.connected && peer.sessions == 1));
    let made = peers().map(|peer| peer.traffic.sessions).sum::<u64>() / 2;
    let dialed = dialed.load(Ordering::Relaxed);
    assert!(made < pairs * 5 / 4 && dialed < pairs * 5 / 4, "{dialed} dials, {made} sessions, {pairs} pairs");
    let refused: Vec<(RefusedReason, u64)> = nodes.iter().flat_map(|node| node.kernel.refused()).collect();
    assert_eq!(refused, [], "a dial that is given up is no refusal");
}

#[tokio::test(start_paused = true)]
async fn as_many_dials_as_configured_are_under_way_and_a_further_one_waits_half_a_second() {
    let network = MemoryNetwork::new();
    let a = start(config(&network, "a", 1).dials(2)).await;
    // They take connections in and say nothing.
    let frozen = network.host("frozen");
    let mut listeners = Vec::new();
    for number in 0..6 {
        let listener = frozen.bind(&"frozen:0".parse().unwrap()).await.unwrap();
        a.kernel.connect(&id(&format!("frozen-{number}")), &listener.local_address());
        listeners.push(listener);
    }
    settle().await;
    let dialed = |listener: &mut Box<dyn Listener>| {
        let accepting = std::pin::pin!(listener.accept());
        let ready = accepting.poll(&mut std::task::Context::from_waker(std::task::Waker::noop()));
        ready.is_ready()
    };
    assert_eq!(listeners.iter_mut().map(dialed).filter(|dialed| *dialed).count(), 2);
    let b = node(&network, "b").await;
    let begun = tokio::time::Instant::now();
    a.connect(&b);
    a.echo(&b, "answered").await.unwrap();
    assert!(begun.elapsed() <= Duration::from_millis(510), "{:?}", begun.elapsed());
}

/// A peer that takes every connection, makes it a session and hangs up: a node whose limits differ, one that crashes when
/// it starts, or one that means harm.
#[tokio::test(start_paused = true)]
async fn a_peer_whose_sessions_do_not_last_is_dialed_ever_more_rarely() {
    let network = MemoryNetwork::new();
    let a = node(&network, "a").await;
    let mut listener = network.host("z").bind(&"z:0".parse().unwrap()).await.unwrap();
    a.kernel.connect(&id("z"), &listener.local_address());
    let mut made = 0;
    let accepting = async {
        loop {
            drop(Shim::accepted(&mut *listener, "z", made).await);
            made += 1;
            assert!(made < 1_000, "it is dialed as fast as handshakes go");
        }
    };
    assert!(tokio::time::timeout(60 * SECOND, accepting).await.is_err());
    assert!((12..30).contains(&made), "{made} sessions in a minute");
    // One that has lasted for a second is made again at once.
    let lasting = Shim::accepted(&mut *listener, "z", 10_000).await;
    tokio::time::sleep(SECOND + SECOND / 10).await;
    let lost = tokio::time::Instant::now();
    drop(lasting);
    Shim::accepted(&mut *listener, "z", 10_001).await;
    assert!(lost.elapsed() < SECOND / 50, "{:?}", lost.elapsed());
}

/// A node that dials and does not listen, as a client does, says so by an address that nobody can dial.
#[tokio::test(start_paused = true)]
async fn a_peer_that_does_not_listen_has_no_address() {
    let network = MemoryNetwork::new();
    let b = node(&network, "b").await;
    let silent = Config::builder(id("a"), Noise::new(&cookie(false))).transport(network.host("a"));
    let a = start(silent).await;
    a.connect(&b);
    a.echo(&b, "hello").await.unwrap();
    assert_eq!(b.kernel.peers()[0].address, None);
    assert_eq!(a.kernel.peers()[0].address, Some(b.address()));
}

/// A program whose main thread is not the runtime's connects and serves as any other.
#[test]
fn a_kernel_connects_and_serves_from_outside_its_runtime() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let network = MemoryNetwork::new();
    let (a, b) = runtime.block_on(async {
        let kernel = Kernel::bind(config(&network, "a", 1).build().unwrap()).await.unwrap();
        (kernel, node(&network, "b").await)
    });
    a.serve(Arc::new(Recorder::default()));
    a.connect(&b.id(), &b.address());
    runtime.block_on(async {
        let call = a.call(&b.id(), &server("echo"), Bytes::from("hello"), SECOND);
        assert_eq!(call.await.unwrap(), "hello");
    });
}
