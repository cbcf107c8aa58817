//! The promises of the guide's page "Guarantees", on whole nodes in the simulation. Each test injects its fault by hand.

mod calls;
mod locks;
mod membership;
mod names;
mod stalls;
mod tables;

use clusterluck::Cluster;
use clusterluck::gossip::View;
use clusterluck::netkernel::NodeId;
use clusterluck::sim::{self, Nodes, SECOND, Simulation, World};

fn in_a_world<F: Future<Output = sim::Result> + 'static>(test: impl Fn(World) -> F + Send + Sync + 'static) {
    Simulation::new(test).self_check(0).run(0..1);
}

fn id(name: &str) -> NodeId {
    name.parse().unwrap()
}

/// Waits until one node considers another a member that is down.
async fn marks_down(nodes: &Nodes<Cluster>, observer: &str, other: &str) -> sim::Result {
    let other = id(other);
    let is_down = move |view: &View| view.member(&other).is_some_and(|member| !member.is_up());
    let marked = nodes.on(observer, |node| async move {
        tokio::time::timeout(15 * SECOND, node.gossip().watch().until(is_down)).await.map(drop)
    });
    Ok(marked.await??)
}
