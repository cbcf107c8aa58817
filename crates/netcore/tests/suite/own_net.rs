//! The net of the example conforms, and carries both layers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use genserver::CallError;
use netcore::testing::{self, Recorder};
use netcore::{Dispatch, Net, Peer, Refusal, Responder, ServerName};
use tokio::time::sleep;

use crate::pipes::Network;
use crate::stack::{Greet, Greeter, Stack};

#[tokio::test(start_paused = true)]
async fn a_net_over_byte_pipes_conforms() {
    let network = Network::default();
    let a = network.node("a".parse().unwrap(), "a:1".parse().unwrap());
    let b = network.node("b".parse().unwrap(), "b:1".parse().unwrap());
    let at_b = Arc::new(Recorder::default());
    a.serve(Arc::new(Recorder::default()));
    b.serve(at_b.clone());
    testing::net(&*a, &*b, &at_b).await;
}

#[tokio::test(start_paused = true)]
async fn gossip_and_gen_servers_share_an_own_net() {
    let network = Network::default();
    let mut nodes = vec![Stack::start(&network, "a").await.unwrap()];
    for name in ["b", "c"] {
        let node = Stack::start(&network, name).await.unwrap();
        node.gossip.meet(&"a:1".parse().unwrap()).await.unwrap();
        nodes.push(node);
    }
    sleep(Duration::from_secs(30)).await;
    for node in &nodes {
        assert_eq!(members_up(node), 3);
        for member in node.gossip.view().members() {
            let greeting = node.system.addr::<Greeter>(&member.id, "greeter").call(Greet).await;
            assert_eq!(greeting.unwrap(), format!("hello from {}", member.id));
            let absent = node.system.addr::<Greeter>(&member.id, "nobody").call(Greet).await;
            assert!(matches!(absent, Err(CallError::NoProc { .. })), "{absent:?}");
        }
    }

    drop(nodes.pop());
    sleep(Duration::from_secs(30)).await;
    assert!(nodes.iter().all(|node| members_up(node) == 2));
}

#[tokio::test(start_paused = true)]
async fn a_session_reconnects_after_its_dispatch_panics() {
    let network = Network::default();
    let [a, b] = ["a", "b"].map(|id| network.node(id.parse().unwrap(), format!("{id}:1").parse().unwrap()));
    a.serve(Arc::new(Recorder::default()));
    b.serve(Arc::new(Panicking));
    let peer = b.local();
    a.connect(&peer.id, &peer.address);
    a.try_cast(&peer.id, &ServerName::new("any").unwrap(), Bytes::new()).unwrap();
    sleep(Duration::from_secs(1)).await;
    a.ping(&peer.id, Duration::from_secs(1)).await.unwrap();
}

struct Panicking;

impl Dispatch for Panicking {
    fn cast(&self, _: &Arc<Peer>, _: &ServerName, _: Bytes) -> Result<(), Refusal> {
        panic!("a bug in a dispatch")
    }

    fn call(&self, _: &Arc<Peer>, _: &ServerName, _: Bytes, _: Responder) {}
}

fn members_up(node: &Stack) -> usize {
    node.gossip.view().members().iter().filter(|member| member.is_up()).count()
}
