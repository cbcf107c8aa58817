//! A forced recovery from a survivor that is at any stage of a split.

use std::sync::Arc;

use netkernel::Net;
use shards::Settings;
use sim::{MeshNode, SECOND, World};

use super::site::{Site, caller, in_a_world, register};
use crate::store::Node;

const MEMBERS: [&str; 3] = ["n1", "n2", "n3"];
/// It only calls the store.
const CALLER: &str = "n4";
const OLD_KEYS: u64 = 120;

async fn member_or_caller(node: MeshNode) -> sim::Result<Node> {
    let (kernel, all) = (node.bind().await?, node.members());
    let opened = if kernel.local().id.as_str() == CALLER {
        caller(&kernel, &all)?
    } else {
        Node::open(&kernel, &all[..MEMBERS.len()], "/data".as_ref(), Settings::default().shards(1)).await?
    };
    register(node, kernel);
    Ok(opened)
}

impl Site {
    /// Every replica has stored the old keys. Returns the leader, and a follower.
    async fn with_old_keys(world: &World) -> sim::Result<(Self, String, String)> {
        world.set_limit("rows of a page of a split", 4);
        let site = Self::new(world, world.start(4, member_or_caller).await?);
        let fill = |node: Arc<Node>| async move {
            for key in 0..OLD_KEYS {
                node.put(&key.to_string(), 1, "old").await.unwrap();
            }
        };
        site.nodes.on(CALLER, fill).await?;
        world.run_for(10 * SECOND).await;
        let (leader, follower) = site.leader().await;
        Ok((site, leader, follower))
    }

    /// How many of the old keys a node reads, until the first error.
    async fn old_keys(&self, node: &str) -> u64 {
        let count = |node: Arc<Node>| async move {
            let mut found = 0;
            for key in 0..OLD_KEYS {
                let Ok(stored) = node.get(&key.to_string()).await else { break };
                found += stored.version;
            }
            found
        };
        self.nodes.on(node, count).await.unwrap()
    }

    /// Returns when the child has its first pages.
    pub(crate) async fn begin_copy(&self, leader: &str) {
        self.split(leader, 0, 0).await.unwrap();
        while self.status(leader).await.shards[0].split.as_ref().is_none_or(|split| split.copied_bytes < 50) {
            self.world.run_for(SECOND / 1_000).await;
        }
    }

    pub(crate) async fn await_child(&self, node: &str) {
        while self.depths(node).await.len() < 2 {
            self.world.run_for(SECOND / 1_000).await;
        }
    }

    /// The other two members lose their disks, and an operator recovers the store with one command.
    pub(crate) async fn recover_on(&self, survivor: &str) {
        let lost = MEMBERS.into_iter().filter(|member| *member != survivor);
        lost.clone().for_each(|member| self.world.lose_disk(member));
        self.world.heal();
        self.world.restart(survivor);
        self.world.run_for(SECOND).await;
        lost.for_each(|member| self.world.restart(member));
        self.world.run_for(5 * SECOND).await;
        let recover = |node: Arc<Node>| async move { node.host.recover_accepting_loss().await };
        let recovered = self.nodes.on(survivor, recover).await.unwrap().unwrap();
        assert!(recovered.iter().all(|shard| shard.survivor.is_some()), "{recovered:?}");
        self.world.run_for(5 * SECOND).await;
    }
}

#[tier::slow]
#[test]
fn a_recovery_at_any_moment_of_a_split_keeps_every_key_and_can_split_again() {
    for delay_ms in [10, 40, 80, 120, 160, 200, 300, 1_000] {
        // A restarted survivor has applied only its last checkpoint.
        for (keeps_leader, restarts) in [(true, false), (false, false), (false, true)] {
            in_a_world(move |world| async move {
                let site = Site::start(&world, Settings::default()).await?;
                assert!(site.write_all("n1", 1, 1).await);
                let (leader, follower) = site.leader().await;
                site.split(&follower, 0, 0).await?;
                world.run_for(SECOND / 1_000 * delay_ms).await;
                let survivor = if keeps_leader { leader } else { follower };
                if restarts {
                    world.kill(&survivor);
                }
                site.recover_on(&survivor).await;
                assert!(site.write_all(&survivor, 2, 2).await, "{delay_ms} {survivor} {restarts}");
                site.split_fully(&survivor, 0, 0).await;
                assert!(site.has_all(&survivor, 2).await, "{delay_ms} {survivor} {restarts}");
                Ok(())
            });
        }
    }
}

#[tier::slow]
#[test]
fn a_child_that_is_half_copied_gets_its_keys_from_the_parent() {
    in_a_world(|world| async move {
        let (site, leader, survivor) = Site::with_old_keys(&world).await?;
        site.begin_copy(&leader).await;
        world.close_link(&leader, &survivor);
        site.await_child(&survivor).await;
        site.recover_on(&survivor).await;
        assert_eq!(site.depths(&survivor).await, [(0, 1), (1, 1)].into());
        assert_eq!(site.old_keys(&survivor).await, OLD_KEYS);
        site.split_fully(&survivor, 1, 1).await;
        assert_eq!(site.old_keys(CALLER).await, OLD_KEYS);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_split_waits_for_a_replica_of_its_child_that_is_up_and_lags() {
    in_a_world(|world| async move {
        let (site, leader, follower) = Site::with_old_keys(&world).await?;
        site.begin_copy(&leader).await;
        world.stall_disk(&follower);
        world.run_for(3 * SECOND).await;
        assert_eq!(site.depths(&leader).await, [(0, 0)].into());
        world.repair_disk(&follower);
        site.await_child(&leader).await;
        site.recover_on(&follower).await;
        assert_eq!(site.old_keys(&follower).await, OLD_KEYS);
        Ok(())
    });
}

#[test]
fn a_caller_forgets_a_split_that_no_survivor_knows() {
    in_a_world(|world| async move {
        let (site, leader, survivor) = Site::with_old_keys(&world).await?;
        site.begin_copy(&leader).await;
        world.kill(&survivor);
        site.await_child(&leader).await;
        assert_eq!(site.old_keys(CALLER).await, OLD_KEYS);
        site.recover_on(&survivor).await;
        assert_eq!(site.depths(&survivor).await, [(0, 0)].into());
        assert_eq!(site.old_keys(CALLER).await, OLD_KEYS);
        Ok(())
    });
}
