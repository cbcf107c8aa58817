//! Each rule of this crate has a schedule that is right with it, and wrong without it. `last_record` has `AskWhenInDoubt`, and
//! `versions` has `FenceOldMembers`.
//!
//! The first member of the list leads the shard.

use std::sync::Arc;

use shards::{FixedMembers, Host, Router, Rule, Settings};
use sim::{MeshNode, SECOND, World};
use tokio::time::timeout;

use crate::site::{Site, in_a_world, member, register};

/// The schedule returns whether the promise has held.
pub(crate) fn needs<F: Future<Output = sim::Result<bool>> + 'static>(
    rule: Rule,
    schedule: fn(World, Settings) -> F,
) {
    for without in [None, Some(rule)] {
        in_a_world(move |world| async move {
            let holds = schedule(world, Settings::default().without(without)).await?;
            assert_eq!(holds, without.is_none(), "without {without:?}");
            Ok(())
        });
    }
}

#[test]
fn a_deposed_leader_answers_no_read() {
    needs(Rule::ConfirmReads, |world, settings| async move {
        let site = Site::start(&world, settings).await?;
        world.partition(["n1"]);
        site.put("n2", "tea", 1, "new").await?;
        Ok(site.read("n1", "tea").await.is_err())
    });
}

#[test]
fn no_reply_rests_on_an_entry_that_has_failed() {
    needs(Rule::FailedEntryEndsServers, |world, settings| async move {
        let site = Site::start(&world, settings).await?;
        // Dead followers elect nobody, so the term outlasts the entry.
        world.kill("n2");
        world.kill("n3");
        world.run_for(2 * SECOND).await;
        // Its caller gives up, so only the leader has this write.
        let write =
            site.nodes.on("n1", |node| async move { timeout(SECOND / 10, node.put("tea", 1, "lost")).await });
        assert!(write.await?.is_err());
        let (first, ()) = tokio::join!(site.read("n1", "tea"), async {
            world.run_for(5 * SECOND).await;
            world.restart("n2");
        });
        Ok(first? == site.read("n1", "tea").await?)
    });
}

#[tier::slow]
#[test]
fn a_new_leader_sees_the_last_write_of_the_old_one() {
    needs(Rule::BarrierEntry, |world, settings| async move {
        let site = Site::start(&world, settings).await?;
        // The write follows a checkpoint, so a restarted follower has it only in its log.
        world.run_for(6 * SECOND).await;
        site.put("n1", "tea", 1, "acknowledged").await?;
        for node in ["n1", "n2", "n3"] {
            world.kill(node);
        }
        world.restart("n2");
        world.restart("n3");
        let read = |node| {
            site.nodes.on(node, |node| async move {
                let mut reads = tokio::task::JoinSet::new();
                for _ in 0..1_000 {
                    let node = Arc::clone(&node);
                    reads.spawn(async move { node.get("tea").await.unwrap().version });
                    tokio::time::sleep(SECOND / 400).await;
                }
                reads.join_all().await
            })
        };
        let (second, third) = tokio::join!(read("n2"), read("n3"));
        Ok(![second?, third?].concat().contains(&0))
    });
}

#[test]
fn no_write_is_acknowledged_by_the_disk_of_the_founder_alone() {
    needs(Rule::ReplicateFirst, |world, settings| async move {
        let program = move |node: MeshNode| {
            let settings = settings.clone().shards(1);
            async move {
                if sim::Machine::current().unwrap().name() == "n1" {
                    return Ok(Ok(member(node, settings).await?));
                }
                // It answers that it has no store, and never opens one.
                let kernel = Arc::new(node.bind().await?);
                let members = FixedMembers::connect(&kernel, &node.members())?;
                let router = Arc::new(Router::new(kernel.clone(), members.clone()));
                let host = Host::new(kernel.clone(), router, Arc::new(members), None);
                kernel.serve(host.dispatch());
                register(node, (*kernel).clone());
                Ok(Err(host))
            }
        };
        let nodes = world.start(3, program).await?;
        let written =
            nodes.on("n1", |node| async move { (*node).as_ref().unwrap().put("tea", 1, "alone").await });
        Ok(written.await?.is_err())
    });
}
