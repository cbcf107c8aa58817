//! Two disks are lost during a split, and an operator recovers the store by force. Then the shard splits again.
//!
//! The store is quiet and has three replicas, so no write is lost, and every promise still holds.

use std::sync::Arc;
use std::time::Duration;

use clusterluck::durable::{MemoryObjects, ShardStatus, Store};
use clusterluck::sim::{self, SECOND, World};

use super::load::Load;
use crate::harness::{HEALING, Stage};
use crate::health::check_healing;

/// Returns the archive as it was when the disks were lost.
pub(super) async fn lose_quorum(load: &Load, stage: &Stage) -> sim::Result<MemoryObjects> {
    let world = &load.world;
    repair_latent_damage(world, stage).await?;
    let members = stage.nodes.names();
    let status = stage.nodes.on(&members[0], |store| async move { store.status() }).await?;
    let shard = world.random().sample(status.ok_or("a node has no store")?.shards, 1).remove(0);
    let lost = victims(&shard);
    let survivors = Vec::from_iter(members.into_iter().filter(|member| !lost.contains(member)));

    // If the survivors miss the decision, the recovery undoes the split.
    begin_split(stage, &lost[0], &shard).await?;
    for node in &survivors {
        world.kill(node);
    }
    world.run_for(UPLOADED_WITHIN).await;
    for node in &lost {
        world.lose_disk(node);
    }
    let before = load.objects.copy();
    for node in survivors.iter().chain(&lost) {
        world.restart(node);
        world.run_for(SECOND).await;
    }
    recover(world, stage, &survivors[0]).await?;
    check_healing(world, &stage.nodes, HEALING).await?;

    // The second child then differs from the first.
    let caller = load.clone();
    stage.clients.on("c1", move |client| caller.transfer_some(client.durable_store().clone())).await?;
    begin_split(stage, &survivors[0], &shard).await?;
    world.run_for(UPLOADED_WITHIN).await;
    Ok(before)
}

/// Some damage of a journal shows only at a start. Beside two lost disks, it would take a shard's last replica.
async fn repair_latent_damage(world: &World, stage: &Stage) -> sim::Result {
    check_healing(world, &stage.nodes, HEALING).await?;
    for node in stage.nodes.names().iter().filter(|node| world.was_damaged(node)) {
        world.kill(node);
        world.restart(node);
        world.run_for(SECOND).await;
        check_healing(world, &stage.nodes, HEALING).await?;
    }
    Ok(())
}

/// Two nodes with a replica of the shard, its leader first. The founder is spared, because it might found another store.
fn victims(shard: &ShardStatus) -> Vec<String> {
    let mut nodes = Vec::from_iter(shard.replicas.iter().map(|replica| &replica.node));
    nodes.sort_by_key(|node| shard.leader.as_ref() != Some(*node));
    nodes.iter().map(ToString::to_string).filter(|node| node != "n1").take(2).collect()
}

/// Returns when the child has its first rows, or after a second.
async fn begin_split(stage: &Stage, node: &str, shard: &ShardStatus) -> sim::Result {
    let ShardStatus { shard, depth, .. } = *shard;
    let split = move |store: Arc<Store>| async move {
        let is_copying = |it: &ShardStatus| {
            it.shard == shard && it.split.as_ref().is_some_and(|split| split.copied_bytes > 0)
        };
        let _it_may_be_refused = store.split(shard, depth).await;
        for _ in 0..1_000 {
            if store.status().is_some_and(|status| status.shards.iter().any(is_copying)) {
                return;
            }
            tokio::time::sleep(SECOND / 1_000).await;
        }
    };
    Ok(stage.nodes.on(node, split).await?)
}

/// The command is refused until all members answer.
async fn recover(world: &World, stage: &Stage, node: &str) -> sim::Result {
    let deadline = world.elapsed() + HEALING;
    loop {
        world.run_for(5 * SECOND).await;
        match stage.nodes.on(node, |store| async move { store.recover_accepting_loss().await }).await? {
            Ok(shards) => {
                world.sometimes(!shards.is_empty(), RECOVERED);
                return Ok(());
            }
            Err(error) if world.elapsed() >= deadline => return Err(error.into()),
            Err(_) => {}
        }
    }
}

pub(super) const RECOVERED: &str = "a store with an archive is recovered by force";
/// With an election.
const UPLOADED_WITHIN: Duration = Duration::from_secs(8);
