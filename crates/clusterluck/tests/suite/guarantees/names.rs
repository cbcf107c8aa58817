//! Groups and names of a node that crashes or pauses.

use clusterluck::genserver::Addr;
use clusterluck::netkernel::Net;
use clusterluck::sim::{self, Nodes, SECOND, World};
use clusterluck::{Builder, Cluster};

use super::in_a_world;
use crate::common::Echo;

/// Of the server, and of its group.
const NAME: &str = "billing";

/// Nodes, of which one has a named server in a group. Another one looks after the name, and observes.
struct NamedServer {
    nodes: Nodes<Cluster>,
    holder: &'static str,
    observer: &'static str,
    server: Addr<Echo>,
}

impl NamedServer {
    async fn start(world: &World) -> sim::Result<Self> {
        let service = |builder: Builder| async {
            let cluster = builder.start().await?;
            cluster.spawn_names()?;
            Ok(cluster)
        };
        let nodes = world.start(2, service).await?;
        let owner = nodes.on("n1", |node| async move { node.keyed::<Echo>("$names").key(NAME).owner() });
        let (observer, holder) =
            if owner.await?.unwrap().as_str() == "n1" { ("n1", "n2") } else { ("n2", "n1") };
        let server = nodes.on(holder, |node| async move {
            let server = node.spawn("echo", Echo::of(node.id())).await?;
            node.groups().join(NAME, &server)?;
            node.names().unwrap().register(NAME, &server).await?;
            sim::Result::Ok(server.addr())
        });
        let billing = Self { server: server.await??, nodes, holder, observer };
        world.run_for(SECOND).await;
        assert_eq!(billing.observed().await?, (Some(billing.server.clone()), 1));
        Ok(billing)
    }

    async fn session_times_out(&self) -> sim::Result {
        let ended = self.nodes.on(self.observer, |node| async move {
            let began = tokio::time::Instant::now();
            while node.kernel().peers().iter().any(|peer| peer.connected) {
                assert!(began.elapsed() < 30 * SECOND, "the session outlasts its silent peer");
                tokio::time::sleep(SECOND).await;
            }
        });
        Ok(ended.await?)
    }

    /// The server that has the name, and the size of the group.
    async fn observed(&self) -> sim::Result<(Option<Addr<Echo>>, usize)> {
        let observed = self.nodes.on(self.observer, |node| async move {
            let named = node.names().unwrap().whereis::<Echo>(NAME).await?;
            sim::Result::Ok((named, node.groups().members::<Echo>(NAME).len()))
        });
        observed.await?
    }
}

#[test]
fn the_servers_of_a_crashed_node_leave_their_groups_and_lose_their_names() {
    in_a_world(|world| async move {
        let billing = NamedServer::start(&world).await?;
        world.crash(billing.holder);
        billing.session_times_out().await?;
        assert_eq!(billing.observed().await?, (None, 0));
        world.restart(billing.holder);
        world.settle(SECOND).await?;
        assert_eq!(billing.observed().await?, (None, 0));
        Ok(())
    });
}

#[test]
fn the_name_of_a_paused_node_is_free_until_it_reconnects() {
    in_a_world(|world| async move {
        let billing = NamedServer::start(&world).await?;
        world.pause(billing.holder);
        billing.session_times_out().await?;
        assert_eq!(billing.observed().await?, (None, 0));
        world.resume(billing.holder);
        world.run_for(5 * SECOND).await;
        assert_eq!(billing.observed().await?, (Some(billing.server.clone()), 1));
        Ok(())
    });
}
