//! A whole node's router, and what a relay and a target do with the messages of a peer that speaks the protocol by hand.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use genserver::testing::Gated;
use netkernel::testing::Recorder;
use netkernel::{
    CallError, Config, Cookie, Kernel, MemoryNetwork, Net, NodeId, Noise, Refusal, Role, ServerName,
};
use routing::relay::wire::{Hop, Layer, NO_ROUTE, Names, error_at_origin};
use routing::{DownMembers, Router};

use crate::Cluster;

/// Two members, and a peer that has a session with the first.
struct Mesh {
    relay: Cluster,
    target: Cluster,
    peer: Kernel,
}

impl Mesh {
    async fn with_peer(role: Role) -> Self {
        let (network, cookie) = (MemoryNetwork::new(), "0".repeat(64).parse::<Cookie>().unwrap());
        let node = |id: &str| {
            Cluster::builder(id).cookie(cookie.clone()).transport(network.host(id)).listen(format!("{id}:1"))
        };
        let relay = node("relay").start().await.unwrap();
        let target = node("target").meet("relay:1").start_joined(WITHIN).await.unwrap();
        relay.gossip().watch().until(|view| view.members().len() == 2).await.unwrap();
        let config = Config::builder(NodeId::new("peer").unwrap(), Noise::new(&cookie)).role(role);
        let config = config.transport(network.host("peer"));
        let config = if role == Role::Node { config.listen("peer:1".parse().unwrap()) } else { config };
        let peer = Kernel::bind(config.build().unwrap()).await.unwrap();
        peer.serve(Arc::new(Recorder::default()));
        peer.dial(&relay.address(), None, WITHIN).await.unwrap();
        Self { relay, target, peer }
    }

    async fn send(&self, message: Bytes) -> Result<Bytes, CallError> {
        self.peer.call(&self.relay.id(), &Names::default().relay, message, WITHIN).await
    }

    async fn forward(&self, layer: Option<Layer>, body: &[u8]) -> Result<Bytes, CallError> {
        let sent = self.send(Hop::Forward { to: self.target.id(), layer }.encode(body)).await;
        sent.map_err(|error| error_at_origin(error, self.target.id()))
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_gains_no_rights_of_a_member() {
    let mesh = Mesh::with_peer(Role::Client).await;
    assert_eq!(mesh.forward(None, &[]).await, Ok(Bytes::new()));
    let as_member = Hop::Deliver { origin: mesh.target.node(), role: Role::Node, layer: None };
    assert_eq!(mesh.send(as_member.encode(&[])).await, Err(Refusal::NotAllowed.into()));
    // The kind of a keyed message, and its empty key. One kind is for members only.
    let mut for_members = 0;
    for what in 0..3 {
        let body = Bytes::from(vec![what, 0, 0, 0]);
        let direct = mesh.peer.call(&mesh.relay.id(), &keyed::server_name(), body.clone(), WITHIN).await;
        for_members += usize::from(direct == Err(Refusal::NotAllowed.into()));
        assert_eq!(mesh.forward(Some(Layer::Keyed), &body).await, direct);
    }
    assert_eq!(for_members, 1);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_relayed_for_an_operator_or_a_node_that_is_no_member() {
    for role in [Role::Control, Role::Node] {
        let mesh = Mesh::with_peer(role).await;
        assert_eq!(mesh.forward(None, &[]).await.unwrap_err().executed(), netkernel::Executed::No);
    }
}

#[tokio::test(start_paused = true)]
async fn a_relay_rejects_garbage_unknown_targets_and_calls_beyond_its_limit() {
    let mesh = Mesh::with_peer(Role::Client).await;
    let nowhere = Hop::Forward { to: NodeId::new("absent").unwrap(), layer: None }.encode(&[]);
    for message in [Bytes::new(), Bytes::from(vec![0xff; 40]), nowhere.slice(..3), nowhere] {
        assert_eq!(mesh.send(message).await, Err(NO_ROUTE.into()));
    }
    let all = router(&mesh.relay).relay.saturate();
    assert_eq!(mesh.forward(None, &[]).await, Err(Refusal::Overloaded.into()));
    drop(all);
    mesh.forward(None, &[]).await.unwrap();
}

#[test]
fn the_relay_has_the_names_of_the_layers() {
    let names = Names::default();
    assert_eq!(*names.server(Layer::Keyed), keyed::server_name());
    #[cfg(feature = "durable")]
    assert_eq!(*names.server(Layer::Durable), durable::server_name());
    #[cfg(feature = "locks")]
    assert_eq!(*names.server(Layer::Locks), lock::server_name());
}

#[tokio::test(start_paused = true)]
async fn a_nodes_router_is_a_dispatch() {
    let network = MemoryNetwork::new();
    let cookie = "0".repeat(64).parse().unwrap();
    let builder = Cluster::builder("a").cookie(cookie).transport(network.host("a")).listen("a:0");
    let node = builder.start().await.unwrap();
    let mut gated = Gated::start(node.servers(), "gated").await.unwrap();
    let absent = ServerName::new("absent").unwrap();
    netkernel::testing::dispatch(&router(&node), &node.node(), &absent, &mut gated).await;
}

fn router(node: &Cluster) -> Router {
    node.router(Arc::new(DownMembers::new(node.gossip().clone())))
}

const WITHIN: Duration = Duration::from_secs(5);
