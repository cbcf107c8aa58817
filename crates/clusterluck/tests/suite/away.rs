//! Calls to nodes that die, vanish or stop: none waits for them.

use std::time::Duration;

use clusterluck::Cluster;
use clusterluck::genserver::CallError;
use clusterluck::gossip::View;
use clusterluck::netkernel::{Executed, MemoryNetwork, NodeId};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::common::{Echo, SECOND, Say, ring_of, serve_echo};
use crate::holders::{Ask, Silent};

/// A call to a node that has died ends this soon after its connection broke.
const SOON: Duration = Duration::from_millis(50);

/// Waits until this node finds another down, and says how long it took.
async fn found_down(node: &Cluster, other: &NodeId) -> Duration {
    let begun = Instant::now();
    let is_down = |view: &View| view.member(other).is_some_and(|member| !member.is_up());
    let found = tokio::time::timeout(60 * SECOND, node.gossip().watch().until(is_down)).await;
    found.expect("it is found down").expect("the node runs");
    begun.elapsed()
}

#[tokio::test(start_paused = true)]
async fn no_call_waits_for_a_node_that_has_died() {
    let network = MemoryNetwork::new();
    let mut nodes = ring_of(&network, 3).await;
    serve_echo(&nodes).await;
    tokio::time::sleep(SECOND).await;
    let dead = nodes[0].addr::<Echo>(&nodes[2].id(), "echo");
    nodes[2].spawn("silent", Silent).await.unwrap();
    let in_flight = nodes[0].addr::<Silent>(dead.node(), "silent").call(Ask);
    let kill = async {
        tokio::time::sleep(SECOND).await;
        // Its connections break, and its port refuses others.
        drop(nodes.pop());
        Instant::now()
    };
    let (in_flight, killed) = tokio::join!(in_flight, kill);
    assert_eq!(in_flight.unwrap_err().executed(), Executed::Maybe);
    assert!(killed.elapsed() < SOON, "{:?}", killed.elapsed());
    while killed.elapsed() < 60 * SECOND {
        let begun = Instant::now();
        let error = dead.call(Say("there?".into())).timeout(2 * SECOND).await.unwrap_err();
        assert!(begun.elapsed() < SOON, "{error} after {:?}", begun.elapsed());
        if killed.elapsed() > SOON {
            assert_eq!(error, CallError::NotConnected { node: dead.node().clone() });
            assert_eq!(error.executed(), Executed::No);
        }
        tokio::time::sleep(SECOND / 100).await;
    }
}

/// A cable is pulled out: no connection breaks.
#[tokio::test(start_paused = true)]
async fn calls_to_a_host_that_vanishes_end_when_its_node_is_found_down() {
    let network = MemoryNetwork::new();
    let nodes = ring_of(&network, 3).await;
    serve_echo(&nodes).await;
    let id = nodes[2].id();
    let gone = nodes[0].addr::<Echo>(&id, "echo");
    tokio::time::sleep(SECOND).await;
    for other in ["n0", "n1"] {
        network.mute(other, "n2");
    }
    let begun = Instant::now();
    let (error, found) =
        tokio::join!(gone.call(Say("there?".into())).timeout(60 * SECOND), found_down(&nodes[0], &id));
    assert_eq!(error, Err(CallError::LinkDown { node: id.clone() }));
    assert!(begun.elapsed() - found < SOON && found < 15 * SECOND, "{found:?}, {:?}", begun.elapsed());
    let (later, begun) = (gone.call(Say("there?".into())).await, Instant::now());
    assert_eq!((later, begun.elapsed()), (Err(CallError::NotConnected { node: id.clone() }), Duration::ZERO));
}

/// What it has accepted it handles, and nobody waits for its return.
#[tokio::test(start_paused = true)]
async fn no_call_waits_for_a_node_that_stops_in_good_order() {
    let network = MemoryNetwork::new();
    let nodes = ring_of(&network, 3).await;
    serve_echo(&nodes).await;
    tokio::time::sleep(SECOND).await;
    let stop = CancellationToken::new();
    let mut callers = JoinSet::new();
    for _ in 0..8 {
        let (stop, echo) = (stop.clone(), nodes[0].addr::<Echo>(&nodes[2].id(), "echo"));
        callers.spawn(async move {
            let mut longest = Duration::ZERO;
            while !stop.is_cancelled() {
                let begun = Instant::now();
                let _answered_or_not = echo.call(Say("there?".into())).await;
                longest = longest.max(begun.elapsed());
                tokio::time::sleep(SECOND / 1_000).await;
            }
            longest
        });
    }
    tokio::time::sleep(SECOND).await;
    nodes[2].shutdown(5 * SECOND).await;
    tokio::time::sleep(SECOND).await;
    stop.cancel();
    let longest = callers.join_all().await.into_iter().max().unwrap();
    assert!(longest < SOON, "{longest:?}");
}
