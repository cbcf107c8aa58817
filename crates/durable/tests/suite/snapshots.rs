//! Replicas that catch up by a snapshot.

use sim::SECOND;

use super::builds::{Site, shards};
use super::one_seed::in_a_world;
use super::shelf::{Step, build, kind};

/// How far a node's replica is behind the leader, in entries.
async fn lag(site: &Site, leader: &str, node: &str) -> Option<u64> {
    let status = site.on(leader, |app| async move { app.store.status().unwrap() }).await.unwrap();
    status.shards[0].replicas.iter().find(|replica| replica.node.as_str() == node)?.behind
}

async fn leader(site: &Site) -> String {
    site.with(async |store| store.status().unwrap().shards[0].leader.clone().unwrap().to_string()).await
}

#[tier::slow]
#[test]
fn a_replica_catches_up_although_more_is_written_during_its_snapshot_than_the_journal_keeps() {
    in_a_world(|world| async move {
        let site = Site::start(&world, 3, (build(kind), shards(1).journal_bytes(4 << 10)), None).await?;
        world.run_for(5 * SECOND).await;
        let slow = if leader(&site).await == "n3" { "n2" } else { "n3" };
        world.kill(slow);
        for _ in 0..40 {
            site.call("large", [Step::PushLarge(200_000)]).await?;
            // A log that fills quickly grows, and is then rarely drained and purged.
            world.run_for(2 * SECOND).await;
        }
        world.run_for(11 * SECOND).await;
        world.restart(slow);

        for round in 0..60_u8 {
            // Its disk does a few writes every two seconds.
            world.run_for(SECOND / 100).await;
            world.stall_disk(slow);
            site.call("busy", [Step::Label(vec![("x".repeat(150_000), round)])]).await?;
            world.run_for(2 * SECOND).await;
            world.repair_disk(slow);
            if lag(&site, &leader(&site).await, slow).await.is_some_and(|entries| entries <= 2) {
                assert!(round > 6, "the snapshot must outlast two checkpoints");
                return Ok(());
            }
        }
        panic!("it is still behind after two minutes");
    });
}
