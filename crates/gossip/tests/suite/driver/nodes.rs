//! `Node`: its start, its seeds, and the ways in which it ends.

use std::io;
use std::sync::{Arc, Mutex};

use gossip::liveness::RemoveAfter;
use gossip::{
    Address, Config, ConfigError, Cookie, Gossip, MemoryStore, Node, NodeBuilder, NodeError, Stopped,
};
use netkernel::MemoryNetwork;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::common::{SECOND, id, kernel, ring};

fn cookie() -> Cookie {
    "0".repeat(64).parse().unwrap()
}

pub(super) fn builder(network: &MemoryNetwork, name: &str) -> NodeBuilder {
    Node::builder(name).cookie(cookie()).transport(network.host(name)).listen(format!("{name}:1"))
}

/// A short-lived node whose seed is `a`, once the others know it.
pub(super) async fn pod(network: &MemoryNetwork, name: &str) -> Node {
    let node = builder(network, name).seeds(["a:1"]).short_lived().start().await.unwrap();
    sleep(3 * SECOND).await;
    node
}

/// Gossip without `Node`, as on a user's own network.
async fn bare(network: &MemoryNetwork, name: &str, config: gossip::Builder) -> Gossip {
    let kernel = kernel(network, name).await;
    let config = config.ring(ring("ring")).build().unwrap();
    let gossip = Gossip::start(Arc::new(kernel.clone()), config, Arc::new(MemoryStore::new())).await.unwrap();
    kernel.serve(gossip.dispatch());
    gossip
}

fn members(gossip: &Gossip) -> Vec<String> {
    gossip.view().members().iter().map(|member| member.id.to_string()).collect()
}

async fn no_such_name(_: Address) -> io::Result<Vec<Address>> {
    Err(io::ErrorKind::NotFound.into())
}

#[tokio::test(start_paused = true)]
async fn a_seed_that_does_not_resolve_is_reported_and_retried() {
    let network = MemoryNetwork::new();
    let records = Arc::new(Mutex::new(Vec::new()));
    let served = Arc::clone(&records);
    let lookup = move |_| std::future::ready(Ok(served.lock().unwrap().clone()));
    let a = builder(&network, "a").seeds(["api:1"]).lookup(lookup).start().await.unwrap();
    let error = a.joined(20 * SECOND).await.unwrap_err();
    assert_eq!(error.unresolved, ["api:1".parse().unwrap()]);
    assert_eq!(members(a.gossip()), ["a"]);

    *records.lock().unwrap() = vec![a.address(), "b:1".parse().unwrap()];
    assert!(a.joined(20 * SECOND).await.unwrap_err().unresolved.is_empty());
    let _b = builder(&network, "b").start().await.unwrap();
    a.joined(20 * SECOND).await.unwrap();
    assert_eq!(members(a.gossip()), ["a", "b"]);
}

#[tokio::test(start_paused = true)]
async fn a_failed_start_names_its_cause_and_frees_the_port() {
    let network = MemoryNetwork::new();
    let a = || builder(&network, "a");
    assert!(matches!(Node::builder("a").start().await, Err(NodeError::NoCookie)));
    assert!(matches!(Node::builder("").start().await, Err(NodeError::Id(_))));
    assert!(matches!(a().ring("").start().await, Err(NodeError::Ring(_))));
    assert!(matches!(a().listen("a").start().await, Err(NodeError::Address { .. })));
    assert!(matches!(a().advertise("0.0.0.0:0").start().await, Err(NodeError::Bind(_))));
    let started = a().seeds(["b:1", "c"]).start().await;
    assert!(matches!(started, Err(NodeError::Config(ConfigError::Seed { index: 1, .. }))));
    let started = a().tag("key", "x".repeat(4_096)).start().await;
    assert!(matches!(started, Err(NodeError::Config(ConfigError::TagsTooLarge { .. }))));
    let file = tempfile::NamedTempFile::new().unwrap();
    assert!(matches!(a().data_dir(file.path().join("data")).start().await, Err(NodeError::DataDir { .. })));
    let started = a().seeds(["api:1"]).lookup(no_such_name).start_joined(SECOND).await;
    assert!(matches!(started, Err(NodeError::NotJoined(_))));
    let _a = a().start().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_on_all_interfaces_advertises_its_route_to_the_seeds() {
    let a = Node::builder("a").cookie(cookie()).start().await.unwrap();
    let everywhere = || Node::builder("b").cookie(cookie()).listen("0.0.0.0:0");
    assert!(matches!(everywhere().start().await, Err(NodeError::Advertise { .. })));
    let started = everywhere().seeds(["api:1"]).lookup(no_such_name).start().await;
    assert!(matches!(started, Err(NodeError::Advertise { .. })));
    let b = everywhere().seeds([a.address()]).start_joined(60 * SECOND).await.unwrap();
    assert_eq!(b.address().host(), "127.0.0.1");
}

#[tokio::test(start_paused = true)]
async fn a_dropped_node_stops_and_frees_its_port() {
    let network = MemoryNetwork::new();
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let a = pod(&network, "a").await;
    let b = pod(&network, "b").await;
    let _kept = (b.events(), b.gossip().dispatch());
    let _silent = kernel(&network, "silent").await;
    network.mute("b", "silent");
    let address = "silent:7022".parse().unwrap();
    assert!(tokio::time::timeout(SECOND / 10, b.gossip().meet(&address)).await.is_err(), "a dial is pending");
    drop((a, b));
    sleep(SECOND / 100).await;
    assert_eq!(tasks(), 0);
    let _b = pod(&network, "b").await;
}

#[tokio::test(start_paused = true)]
async fn short_lived_nodes_leave_when_they_stop_and_are_removed_when_they_crash() {
    let network = MemoryNetwork::new();
    let a = pod(&network, "a").await;
    let mut old = pod(&network, "b").await;
    for name in ["c", "b", "d"] {
        let new = pod(&network, name).await;
        assert_eq!(old.shutdown(10 * SECOND).await, Stopped::Drained);
        assert_eq!(members(a.gossip()), ["a", name]);
        old = new;
    }
    drop(old);
    sleep(90 * SECOND).await;
    assert_eq!(members(a.gossip()), ["a", "d"], "one of two is no majority");
    let e = pod(&network, "e").await;
    sleep(90 * SECOND).await;
    assert_eq!(members(a.gossip()), ["a", "e"]);

    let stopped = tokio::join!(e.shutdown(10 * SECOND), e.shutdown(10 * SECOND));
    assert_eq!(stopped, (Stopped::Drained, Stopped::Drained));
    assert_eq!(members(a.gossip()), ["a"]);
}

#[tokio::test(start_paused = true)]
async fn a_short_lived_node_that_cannot_leave_is_removed() {
    let network = MemoryNetwork::new();
    let a = pod(&network, "a").await;
    let _b = pod(&network, "b").await;
    let c = pod(&network, "c").await;
    network.mute("c", "a");
    network.mute("c", "b");
    assert_eq!(c.shutdown(4 * SECOND).await, Stopped::Forced);
    sleep(90 * SECOND).await;
    assert_eq!(members(a.gossip()), ["a", "b"]);
}

#[tokio::test(start_paused = true)]
async fn a_short_lived_node_that_crashes_while_draining_is_removed() {
    let network = MemoryNetwork::new();
    let a = pod(&network, "a").await;
    let _b = pod(&network, "b").await;
    let c = pod(&network, "c").await;
    c.set_draining(true).await.unwrap();
    sleep(SECOND).await;
    drop(c);
    sleep(90 * SECOND).await;
    assert_eq!(members(a.gossip()), ["a", "b"]);
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn short_lived_nodes_that_stop_together_all_leave() {
    for (count, staying) in [(2, 0), (3, 0), (6, 0), (6, 1), (8, 2), (20, 0)] {
        let network = MemoryNetwork::new();
        let mut nodes = vec![pod(&network, "a").await];
        for number in 1..count {
            nodes.push(pod(&network, &format!("pod-{number}")).await);
        }
        let mut stops = JoinSet::new();
        for node in nodes.split_off(staying) {
            stops.spawn(async move { node.shutdown(10 * SECOND).await });
        }
        assert_eq!(
            stops.join_all().await,
            vec![Stopped::Drained; count - staying],
            "{staying} of {count} stay"
        );
        for node in nodes {
            assert_eq!(node.view().members().len(), staying);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_with_a_data_directory_returns_without_seeds() {
    let network = MemoryNetwork::new();
    let directory = tempfile::tempdir().unwrap();
    let stored = || builder(&network, "b").data_dir(directory.path().join("b"));
    let a = builder(&network, "a").start().await.unwrap();
    let b = stored().seeds(["a:1"]).start_joined(5 * SECOND).await.unwrap();
    assert_eq!(b.shutdown(10 * SECOND).await, Stopped::Drained);
    sleep(10 * SECOND).await;
    assert!(!a.view().member(&id("b")).unwrap().is_up());
    let b = stored().listen("b:2").start().await.unwrap();
    sleep(20 * SECOND).await;
    assert!(a.view().member(&id("b")).is_some_and(|member| member.is_up() && member.address == b.address()));
}

#[tokio::test(start_paused = true)]
async fn on_any_network_a_node_rejoins_only_if_it_was_removed_while_unreachable() {
    let network = MemoryNetwork::new();
    let config =
        Config::builder().seeds(["a:7022"]).removal(RemoveAfter { after: 30 * SECOND, max_per_hour: 9 });
    let c = bare(&network, "c", config.clone()).await;
    let _b = bare(&network, "b", config.clone()).await;
    let a = bare(&network, "a", config).await;
    sleep(10 * SECOND).await;
    assert_eq!(members(&a), ["a", "b", "c"]);
    network.mute("c", "a");
    network.mute("c", "b");
    sleep(90 * SECOND).await;
    assert_eq!(members(&a), ["a", "b"]);
    network.heal("c", "a");
    network.heal("c", "b");
    sleep(90 * SECOND).await;
    assert_eq!(members(&a), ["a", "b", "c"]);
    assert_eq!(members(&c), ["a", "b", "c"]);

    a.remove(&id("c"), false).await.unwrap();
    sleep(90 * SECOND).await;
    assert_eq!(members(&a), ["a", "b"]);
}
