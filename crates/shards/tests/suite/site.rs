//! Three members of the example's store, with one shard.

use std::sync::Arc;

use netkernel::{Address, Kernel, NodeId};
use shards::{Error, FixedMembers, Host, Router, Settings, Status};
use sim::{MeshNode, SECOND, Simulation, World};

use crate::store::{Node, Versioned};

pub(crate) type Site = crate::simulated::Site<Node>;

pub(crate) async fn member(node: MeshNode, settings: Settings) -> sim::Result<Node> {
    let kernel = node.bind().await?;
    let opened = Node::open(&kernel, &node.members(), "/data".as_ref(), settings).await?;
    register(node, kernel);
    Ok(opened)
}

/// A node that only calls the store.
pub(crate) fn caller(kernel: &Kernel, members: &[(NodeId, Address)]) -> sim::Result<Node> {
    let (members, net) = (FixedMembers::connect(kernel, members)?, Arc::new(kernel.clone()));
    let router = Arc::new(Router::new(net.clone(), members.clone()));
    let host = Host::new(net, Arc::clone(&router), Arc::new(members), None);
    kernel.serve(host.dispatch());
    Ok(Node { host, router })
}

/// No test here shuts a member down gracefully.
pub(crate) fn register(node: MeshNode, kernel: Kernel) {
    node.register(kernel, || Box::pin(async {}));
}

pub(crate) fn in_a_world<F: Future<Output = sim::Result> + 'static>(
    test: impl Fn(World) -> F + Send + Sync + 'static,
) {
    Simulation::new(test).self_check(0).run(0..1);
}

impl Site {
    pub(crate) async fn start(world: &World, settings: Settings) -> sim::Result<Self> {
        let nodes = world.start(3, move |node| member(node, settings.clone().shards(1))).await?;
        let site = Self::new(world, nodes);
        site.read("n1", "any").await?;
        // Leadership has then moved to where it stays.
        world.run_for(2 * SECOND).await;
        Ok(site)
    }

    pub(crate) async fn read(&self, node: &str, key: &'static str) -> Result<Versioned, Error> {
        self.nodes.on(node, move |node| async move { node.get(key).await }).await.unwrap()
    }

    pub(crate) async fn put(
        &self,
        node: &str,
        key: &'static str,
        version: u64,
        value: &str,
    ) -> Result<Versioned, Error> {
        let value = value.to_owned();
        self.nodes.on(node, move |node| async move { node.put(key, version, &value).await }).await.unwrap()
    }

    /// Adds a line to a value, and returns all its lines.
    pub(crate) async fn append(
        &self,
        node: &str,
        key: &'static str,
        line: &str,
    ) -> Result<Vec<String>, Error> {
        let Versioned { version, value } = self.read(node, key).await?;
        let stored = self.put(node, key, version + 1, &format!("{value}{line}\n")).await?;
        Ok(stored.value.lines().map(str::to_owned).collect())
    }

    pub(crate) async fn lines(&self, node: &str, key: &'static str) -> Vec<String> {
        self.read(node, key).await.unwrap().value.lines().map(str::to_owned).collect()
    }

    pub(crate) async fn status(&self, node: &str) -> Status {
        self.nodes.on(node, |node| async move { node.host.status() }).await.unwrap().unwrap()
    }

    /// The leader, and a follower.
    pub(crate) async fn leader(&self) -> (String, String) {
        let leader = self.status("n1").await.shards[0].leader.as_ref().unwrap().to_string();
        let follower = self.world.members().into_iter().find(|member| *member != leader).unwrap();
        (leader, follower)
    }
}
