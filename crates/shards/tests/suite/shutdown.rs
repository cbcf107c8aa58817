//! After `shutdown`, another host can open the files at once.

use std::time::Duration;

use shards::{Host, Settings};
use sim::{SECOND, Simulation};
use storage::{DatabaseError, DatabaseFile};

use crate::site::{Site, member};

#[test]
fn a_shutdown_unlocks_the_files_while_they_are_closed_after_a_failure() {
    shut_down_soon_after(|host| !host.status().unwrap().shards.iter().any(|shard| shard.is_serving));
}

#[test]
fn a_shutdown_unlocks_the_files_while_they_are_reopened() {
    shut_down_soon_after(Host::is_opening);
}

/// Lets a write fail. Each seed shuts down at another time after the host has reached `phase`.
fn shut_down_soon_after(phase: fn(&Host) -> bool) {
    let simulation = Simulation::new(move |world| async move {
        let nodes = world.start(1, |node| member(node, Settings::default().shards(1))).await?;
        let site = Site::new(&world, nodes);
        site.put("n1", "tea", 1, "sencha").await?;
        world.run_for(SECOND).await;
        let delay = Duration::from_millis(world.seed());
        world.fail_syncs("n1");
        let is_locked = site.nodes.on("n1", move |node| async move {
            let shutdown = async {
                while !phase(&node.host) {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
                world.repair_disk("n1");
                tokio::time::sleep(delay).await;
                node.host.shutdown().await;
                let opened = DatabaseFile::open("/data/durable/state.redb".as_ref(), 1 << 20, |_| Ok(()));
                matches!(opened, Err(DatabaseError::InUse { .. }))
            };
            tokio::join!(shutdown, node.put("tea", 2, "matcha")).0
        });
        assert!(!is_locked.await?);
        Ok(())
    });
    simulation.self_check(0).run(0..8);
}
