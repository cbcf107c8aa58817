//! The nodes of these tests: members of a fixed list. The umbrella's tests have a module of this name with gossip.

pub(super) use durable::Member as Cluster;
use durable::{Settings, Store};
pub(super) use sim::MeshNode as Builder;
use sim::SECOND;

pub(super) async fn start(node: Builder) -> sim::Result<Cluster> {
    let kernel = node.bind().await?;
    let member = Cluster::new(kernel.clone(), &node.members(), "/data")?;
    let stopped = member.clone();
    node.register(kernel, move || {
        let member = stopped.clone();
        Box::pin(async move { member.shutdown(4 * SECOND).await })
    });
    Ok(member)
}

pub(super) async fn open(node: Builder, settings: Settings) -> sim::Result<(Cluster, Store)> {
    let member = start(node).await?;
    let store = member.open(settings).await?;
    Ok((member, store))
}
