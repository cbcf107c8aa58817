//! What every store promises after its faults: its replicas are all back and agree, and all that is due runs.

use std::time::Duration;

use clusterluck::durable::{DueItem, Part, ShardStatus, Store};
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

/// Every reminder and message that is due now gets its turn. The nodes report an overdue one only after most stories have ended.
pub async fn check_due_items(world: &World, nodes: &Nodes<Store>, within: Duration) -> sim::Result {
    let deadline = world.elapsed() + within;
    let mut left: Option<Vec<DueItem>> = None;
    loop {
        if let Some(due) = due_items(nodes).await {
            left.get_or_insert_with(|| due.clone()).retain(|item| due.contains(item));
        }
        match &left {
            Some(left) if left.is_empty() => return Ok(()),
            _ if world.elapsed() < deadline => world.run_for(SECOND / 4).await,
            Some(left) => return Err(format!("reminders or messages are overdue: {left:?}").into()),
            None => return Err("a node cannot read its due items".into()),
        }
    }
}

async fn due_items(nodes: &Nodes<Store>) -> Option<Vec<DueItem>> {
    let mut items = Vec::new();
    for node in nodes.names() {
        items.extend(nodes.on(&node, |store| async move { store.due_items().await }).await.ok()?.ok()?);
    }
    Some(items)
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
