//! What a power loss leaves of the roster.

use clusterluck::sim::{self, Nodes, SECOND};
use clusterluck::{Builder, Cluster};

use super::{id, in_a_world, marks_down};

async fn node(builder: Builder) -> sim::Result<Cluster> {
    Ok(builder.start().await?)
}

/// The weight of n1, as a node sees it.
async fn weight(nodes: &Nodes<Cluster>, observer: &str) -> sim::Result<u32> {
    Ok(nodes.on(observer, |node| async move { node.view().member(&id("n1")).unwrap().weight }).await?)
}

#[test]
fn a_change_is_on_disk_before_it_is_published_and_a_crashed_node_stays_a_member() {
    in_a_world(|world| async move {
        let nodes = world.start(2, node).await?;
        let update =
            |weight| nodes.on("n2", move |node| async move { node.gossip().update(&id("n1"), weight).await });
        let before = weight(&nodes, "n1").await?;
        world.fail_syncs("n2");
        update(7).await?.unwrap_err();
        world.run_for(3 * SECOND).await;
        assert_eq!([weight(&nodes, "n1").await?, weight(&nodes, "n2").await?], [before; 2]);
        world.repair_disk("n2");

        // Only the disk of n2 can keep this change.
        world.partition(["n2"]);
        update(8).await??;
        world.crash("n2");
        marks_down(&nodes, "n1", "n2").await?;
        world.restart("n2");
        world.run_for(SECOND).await;
        assert_eq!([weight(&nodes, "n1").await?, weight(&nodes, "n2").await?], [before, 8]);
        world.settle(SECOND).await?;
        assert_eq!(weight(&nodes, "n1").await?, 8);
        Ok(())
    });
}
