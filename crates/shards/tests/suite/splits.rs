//! A shard splits while it serves, and no write is lost, whatever fails meanwhile.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use shards::{Error, Problem, Rule, Settings, SplitError};
use sim::SECOND;
use tokio::time::Instant;

use super::site::{Site, in_a_world, member};
use crate::store::{Node, Operation, Versioned};

const MS: Duration = Duration::from_millis(1);
const KEYS: [&str; 12] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"];

impl Site {
    pub(super) async fn split(&self, node: &str, shard: u16, depth: u8) -> Result<(), SplitError> {
        self.nodes
            .on(node, move |node| async move { node.host.split(shard, depth, 5 * SECOND).await })
            .await
            .unwrap()
    }

    /// Repeats the request for a minute, as an operator does.
    async fn try_to_split(&self, node: &str, shard: u16, depth: u8) -> bool {
        for _ in 0..120 {
            if self.depths(node).await.get(&shard).is_some_and(|reached| *reached > depth) {
                return true;
            }
            let _it_is_repeated = self.split(node, shard, depth).await;
            self.world.run_for(SECOND / 2).await;
        }
        false
    }

    pub(super) async fn split_fully(&self, node: &str, shard: u16, depth: u8) {
        assert!(self.try_to_split(node, shard, depth).await, "{:?}", self.status(node).await);
    }

    pub(super) async fn depths(&self, node: &str) -> BTreeMap<u16, u8> {
        self.status(node).await.shards.iter().map(|shard| (shard.shard, shard.depth)).collect()
    }

    /// Writes the versions `from..=until` of every key, each key by itself. Returns whether each write has followed the last.
    pub(super) async fn write_all(&self, node: &str, from: u64, until: u64) -> bool {
        let write = move |node: Arc<Node>| async move {
            let mut writers = tokio::task::JoinSet::new();
            for key in KEYS {
                let node = node.clone();
                writers.spawn(async move {
                    for version in from..=until {
                        if !node.put(key, version, key).await.is_ok_and(|stored| stored.version == version) {
                            return false;
                        }
                    }
                    true
                });
            }
            !writers.join_all().await.contains(&false)
        };
        self.nodes.on(node, write).await.unwrap()
    }

    pub(super) async fn has_all(&self, node: &str, version: u64) -> bool {
        for key in KEYS {
            if self.read(node, key).await.ok() != Some(Versioned { version, value: key.to_owned() }) {
                return false;
            }
        }
        true
    }
}

#[test]
fn shards_split_under_load_and_each_rule_is_needed() {
    for rule in [None, Some(Rule::ResendChanges), Some(Rule::CheckDepth)] {
        in_a_world(move |world| async move {
            let site = Site::start(&world, Settings::default().without(rule)).await?;
            let splits = async {
                for (shard, depth) in [(0, 0), (1, 1), (0, 1)] {
                    site.split_fully("n1", shard, depth).await;
                }
            };
            let (is_ordered, ()) = tokio::join!(site.write_all("n2", 1, 300), splits);
            assert_eq!(site.depths("n1").await, [(0, 2), (1, 2), (2, 2), (3, 2)].into());
            // The members learn of a split within moments, so only a caller that never learns stays with the parent.
            let is_current = founding_shard_has_all(&site, 300).await;
            assert_eq!(is_ordered && is_current && site.has_all("n3", 300).await, rule.is_none(), "{rule:?}");
            Ok(())
        });
    }
}

/// Reads as a caller does that knows of no split.
async fn founding_shard_has_all(site: &Site, version: u64) -> bool {
    let read = move |node: Arc<Node>| async move {
        let deadline = (Instant::now() + 20 * SECOND).into_std();
        let store = node.router.store(deadline).await.unwrap();
        for key in KEYS {
            let operation = Operation { key: key.to_owned(), write: None };
            let reply =
                node.router.send::<_, Error>(store.id, store.shard_of(key), &|_| &operation, deadline).await;
            if postcard::from_bytes::<Versioned>(&reply.unwrap()).unwrap().version != version {
                return false;
            }
        }
        true
    };
    site.nodes.on("n3", read).await.unwrap()
}

#[derive(Debug, Clone, Copy)]
enum Moment {
    AfterRequest {
        ms: u32,
    },
    /// The parent has decided, and the child is closed. The wait before the request varies which of them has a leader first.
    AtDecision {
        wait_ms: u32,
    },
}

/// Whether a shard splits and keeps all keys, although its leader crashes.
async fn survives_a_crash(site: &Site, moment: Moment) -> bool {
    assert!(site.write_all("n1", 1, 1).await);
    let (leader, follower) = site.leader().await;
    match moment {
        Moment::AfterRequest { ms } => {
            site.split(&follower, 0, 0).await.unwrap();
            site.world.run_for(MS * ms).await;
        }
        Moment::AtDecision { wait_ms } => {
            site.world.run_for(MS * wait_ms).await;
            site.split(&follower, 0, 0).await.unwrap();
            while site.world.reached_by("a shard splits").is_empty() {
                site.world.run_for(MS).await;
            }
        }
    }
    site.world.crash(&leader);
    let has_served = site.write_all(&follower, 2, 2).await;
    site.world.restart(&leader);
    has_served && site.try_to_split(&follower, 0, 0).await && site.has_all(&follower, 2).await
}

#[tier::slow]
#[test]
fn a_crash_of_the_leader_at_any_moment_loses_nothing_and_each_rule_is_needed() {
    for rule in
        [None, Some(Rule::ChildAwaitsDecision), Some(Rule::ParentAwaitsChild), Some(Rule::AttemptsRise)]
    {
        let early = (0..=200).step_by(20).map(|ms| Moment::AfterRequest { ms });
        let late = (0..1_000).step_by(77).map(|wait_ms| Moment::AtDecision { wait_ms });
        let failing = early.chain(late).find(|&moment| {
            let has_survived = Arc::new(AtomicBool::new(false));
            let outcome = Arc::clone(&has_survived);
            in_a_world(move |world| {
                let outcome = Arc::clone(&outcome);
                async move {
                    let site = Site::start(&world, Settings::default().without(rule)).await?;
                    outcome.store(survives_a_crash(&site, moment).await, Ordering::Relaxed);
                    Ok(())
                }
            });
            !has_survived.load(Ordering::Relaxed)
        });
        assert_eq!(failing.is_some(), rule.is_some(), "without {rule:?}, {failing:?}");
    }
}

#[test]
fn a_growing_store_begins_with_a_shard_for_about_each_member() {
    in_a_world(|world| async move {
        let nodes = world.start(3, |node| member(node, Settings::default().growing())).await?;
        let site = Site::new(&world, nodes);
        assert!(site.write_all("n1", 1, 1).await);
        let shards = site.status("n1").await.shards;
        assert_eq!(Vec::from_iter(shards.iter().map(|shard| (shard.depth, shard.grows))), [(1, true); 2]);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_fixed_store_grows_only_when_an_operator_lets_it() {
    in_a_world(|world| async move {
        let site = Site::start(&world, Settings::default()).await?;
        world.run_for(90 * SECOND).await;
        assert_eq!(site.depths("n1").await.len(), 1);
        site.nodes.on("n2", |node| async move { node.host.set_growing(true, 5 * SECOND).await }).await??;
        world.run_for(150 * SECOND).await;
        let shards = site.status("n1").await.shards;
        assert_eq!(Vec::from_iter(shards.iter().map(|shard| (shard.depth, shard.grows))), [(1, true); 2]);
        assert_ne!(shards[0].leader, shards[1].leader);
        Ok(())
    });
}

#[test]
fn a_large_shard_splits_by_itself() {
    in_a_world(|world| async move {
        let nodes =
            world.start(1, |node| member(node, Settings::default().growing().shard_bytes(500_000))).await?;
        let site = Site::new(&world, nodes);
        world.run_for(90 * SECOND).await;
        assert_eq!(site.depths("n1").await.len(), 1);
        // Only its largest file counts, and a checkpoint may fall between these writes.
        for key in KEYS {
            site.put("n1", key, 1, &"x".repeat(100_000)).await?;
        }
        world.run_for(90 * SECOND).await;
        assert!(site.depths("n1").await.len() > 1);
        Ok(())
    });
}

#[test]
fn a_shard_that_is_due_shows_its_obstacle_for_as_long_as_that_lasts() {
    in_a_world(|world| async move {
        let nodes = world.start(1, |node| member(node, Settings::default().growing().shard_bytes(0))).await?;
        let site = Site::new(&world, nodes);
        site.put("n1", "a", 1, &"x".repeat(50_000)).await?;
        world.limit_disk("n1", 3 << 20);
        world.run_for(100 * SECOND).await;
        for _ in 0..20 {
            let split = site.status("n1").await.shards.remove(0).split;
            assert!(split.and_then(|split| split.obstacle).is_some_and(|it| it.contains("has no room")));
            world.run_for(7 * SECOND).await;
        }
        Ok(())
    });
}

#[test]
fn a_split_is_refused_with_its_reason() {
    in_a_world(|world| async move {
        let site = Site::start(&world, Settings::default()).await?;
        let refusal = site.split("n1", 7, 0).await.unwrap_err().to_string();
        assert!(refusal.contains("no such shard"), "{refusal}");
        assert!(site.write_all("n1", 1, 1).await);
        Ok(())
    });
}

#[test]
fn a_split_is_refused_while_a_disk_has_no_room() {
    in_a_world(|world| async move {
        let site = Site::start(&world, Settings::default()).await?;
        world.run_for(5 * SECOND).await;
        assert!(site.write_all("n1", 1, 1).await);
        for capacity in (1..16).rev().map(|part| part << 18) {
            world.limit_disk("n3", capacity);
            world.run_for(11 * SECOND).await;
            if site
                .status("n3")
                .await
                .problems
                .iter()
                .any(|problem| matches!(problem, Problem::DiskFull { .. }))
            {
                break;
            }
        }
        let refusal = site.split("n1", 0, 0).await.unwrap_err().to_string();
        assert!(refusal.contains("the disk of `n3` has no room"), "{refusal}");
        assert!(site.write_all("n1", 2, 1).await);
        world.repair_disk("n3");
        site.split_fully("n1", 0, 0).await;
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_split_is_refused_if_a_follower_would_become_full() {
    in_a_world(|world| async move {
        let site = Site::start(&world, Settings::default()).await?;
        for key in KEYS {
            site.put("n1", key, 1, &"x".repeat(900_000)).await?;
        }
        let (leader, follower) = site.leader().await;
        let is_low = async || matches!(site.status(&follower).await.problems[..], [Problem::DiskLow { .. }]);
        let mut capacity = 64 << 20;
        while !is_low().await {
            capacity -= 1 << 20;
            world.limit_disk(&follower, capacity);
            world.run_for(11 * SECOND).await;
        }
        let refusal = site.split(&leader, 0, 0).await.unwrap_err().to_string();
        assert!(refusal.contains(&format!("the disk of `{follower}` has no room")), "{refusal}");
        Ok(())
    });
}

#[test]
fn an_idle_leader_without_a_quorum_is_not_shown_as_serving() {
    in_a_world(|world| async move {
        let site = Site::start(&world, Settings::default()).await?;
        let (leader, _) = site.leader().await;
        world.members().iter().filter(|member| **member != leader).for_each(|member| world.crash(member));
        world.run_for(5 * SECOND).await;
        let shard = site.status(&leader).await.shards.remove(0);
        assert_eq!((shard.leader, shard.is_serving), (None, false));
        Ok(())
    });
}

#[test]
fn shards_split_up_to_256() {
    in_a_world(|world| async move {
        let site = Site::start(&world, Settings::default()).await?;
        assert!(site.write_all("n1", 1, 1).await);
        for depth in 0..8 {
            site.split_fully("n1", 0, depth).await;
        }
        let refusal = site.split("n1", 0, 8).await.unwrap_err().to_string();
        assert!(refusal.contains("256"), "{refusal}");
        assert!(site.has_all("n2", 1).await);
        Ok(())
    });
}
