//! What every store promises after its faults: its replicas are all back, and agree.

use std::time::Duration;

use clusterluck::durable::{Part, ShardStatus, Store};
use clusterluck::sim::{self, Nodes, SECOND, World};

/// Calls succeed with a bare quorum. This requires that every shard has all its voters again, and that no node reports a problem.
pub async fn check_healing(world: &World, nodes: &Nodes<Store>, within: Duration) -> sim::Result {
    let deadline = world.elapsed() + within;
    while let Some(report) = unhealthy(nodes).await {
        if world.elapsed() >= deadline {
            return Err(format!("the store has not healed: {report}").into());
        }
        world.run_for(SECOND).await;
    }
    Ok(())
}

pub(crate) async fn unhealthy(nodes: &Nodes<Store>) -> Option<String> {
    for node in nodes.names() {
        let Ok(Some(status)) = nodes.on(&node, |store| async move { store.status() }).await else {
            return Some(format!("{node} has no store"));
        };
        let is_whole = |shard: &ShardStatus| {
            shard.is_serving
                && matches!(shard.here, Part::None | Part::Voter)
                && shard.replicas.len() == usize::from(status.copies)
                && shard.replicas.iter().all(|replica| replica.is_voter && replica.behind.is_some())
        };
        if !status.problems.is_empty() {
            return Some(format!("{node} reports {:?}", status.problems));
        }
        if let Some(shard) = status.shards.iter().find(|shard| !is_whole(shard)) {
            return Some(format!("{node} sees {shard:?}"));
        }
    }
    None
}

/// A rebuild would hide a fault of the store. No fault of the nemesis changes a row, because every read is verified.
pub fn check_rebuilds(world: &World) -> sim::Result {
    let differing = world.reached_by(DIVERGENCE);
    let mut rebuilt = world.reached_by(REBUILD);
    rebuilt.retain(|node| !world.was_damaged(node));
    if differing.is_empty() && rebuilt.is_empty() {
        return Ok(());
    }
    Err(format!("differs from its quorum: {differing:?}; rebuilt without damage: {rebuilt:?}").into())
}

const DIVERGENCE: &str = "a replica differs from its quorum";

pub const REBUILD: &str = "damaged files are set aside";
