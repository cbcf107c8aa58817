//! Members of other releases, which the settings pretend.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex};

use shards::{Problem, Rule, STORE_VERSION, Settings};
use sim::{Machine, SECOND, World};

use crate::rules::needs;
use crate::site::{Site, in_a_world, member};

const OLD: RangeInclusive<u32> = STORE_VERSION - 1..=STORE_VERSION - 1;
const THIS: RangeInclusive<u32> = STORE_VERSION..=STORE_VERSION;
const NEXT: RangeInclusive<u32> = STORE_VERSION..=STORE_VERSION + 1;

/// Three members with one shard, which `n1` leads.
struct Mixed {
    site: Site,
    releases: Arc<Mutex<BTreeMap<String, RangeInclusive<u32>>>>,
}

impl Mixed {
    async fn start(
        world: &World,
        settings: Settings,
        releases: [RangeInclusive<u32>; 3],
    ) -> sim::Result<Self> {
        let names = ["n1", "n2", "n3"].map(str::to_owned);
        let releases = Arc::new(Mutex::new(BTreeMap::from_iter(names.into_iter().zip(releases))));
        let shared = Arc::clone(&releases);
        let program = move |node| {
            let versions = shared.lock().unwrap()[&Machine::current().unwrap().name()].clone();
            member(node, settings.clone().shards(1).pretend_versions(versions))
        };
        let site = Site::new(world, world.start(3, program).await?);
        site.append("n1", "ada", "first").await?;
        world.run_for(2 * SECOND).await;
        Ok(Self { site, releases })
    }

    async fn restart(&self, node: &str, versions: RangeInclusive<u32>) {
        self.releases.lock().unwrap().insert(node.to_owned(), versions);
        self.site.world.kill(node);
        self.site.world.restart(node);
        self.site.world.run_for(5 * SECOND).await;
    }

    async fn old_members(&self, node: &str) -> Vec<String> {
        let named = self.site.status(node).await.problems.into_iter().filter_map(|problem| match problem {
            Problem::OldMembers { nodes } => Some(nodes),
            _ => None,
        });
        named.flatten().map(|member| member.to_string()).collect()
    }
}

#[test]
fn no_old_member_takes_an_entry_of_a_new_leader() {
    needs(Rule::FenceOldMembers, |world, settings| async move {
        let mixed = Mixed::start(&world, settings, [OLD; 3]).await?;
        world.kill("n3");
        mixed.restart("n1", THIS).await;
        // Its only possible quorum has an old member, which could lead those rows later.
        Ok(mixed.site.append("n1", "ada", "second").await.is_err())
    });
}

#[test]
fn a_new_member_without_a_store_names_the_old_ones_and_calls_none_gone() {
    in_a_world(|world| async move {
        let mixed = Mixed::start(&world, Settings::default(), [OLD; 3]).await?;
        world.lose_disk("n3");
        mixed.restart("n3", THIS).await;
        let problems = mixed.site.status("n3").await.problems;
        let [Problem::OldMembers { .. }, Problem::NotFounded { reason, .. }] = &problems[..] else {
            panic!("{problems:?}")
        };
        assert!(reason.starts_with("`n1` has an older version of the store"), "{reason}");
        Ok(())
    });
}

#[test]
fn an_upgrade_of_one_old_member_after_the_other_loses_no_write() {
    in_a_world(|world| async move {
        let mixed = Mixed::start(&world, Settings::default(), [OLD; 3]).await?;
        let site = &mixed.site;
        mixed.restart("n3", THIS).await;
        assert_eq!(mixed.old_members("n3").await, ["n1", "n2"]);
        // The old leader keeps its quorum, so `n3` lacks this line.
        site.append("n1", "ada", "second").await?;
        // It still claims the shard, and the new members must elect `n2` nevertheless.
        mixed.restart("n2", THIS).await;
        assert_eq!(site.append("n3", "ada", "third").await?, ["first", "second", "third"]);
        mixed.restart("n1", THIS).await;
        world.kill("n2");
        assert_eq!(site.lines("n1", "ada").await, ["first", "second", "third"]);
        assert!(mixed.old_members("n3").await.is_empty());
        Ok(())
    });
}

#[test]
fn an_old_store_serves_again_with_only_two_of_its_nodes() {
    in_a_world(|world| async move {
        let mixed = Mixed::start(&world, Settings::default(), [OLD; 3]).await?;
        ["n1", "n2", "n3"].into_iter().for_each(|node| world.kill(node));
        mixed.restart("n2", THIS).await;
        mixed.restart("n3", THIS).await;
        assert_eq!(mixed.site.append("n2", "ada", "second").await?, ["first", "second"]);
        Ok(())
    });
}

#[test]
fn a_new_member_does_not_join_the_store_of_old_ones() {
    in_a_world(|world| async move {
        let mixed = Mixed::start(&world, Settings::default(), [OLD; 3]).await?;
        world.lose_disk("n1");
        mixed.restart("n1", THIS).await;
        assert_eq!(mixed.site.status("n1").await.store, None, "it has not founded another either");
        assert_eq!(mixed.old_members("n1").await, ["n2", "n3"]);
        Ok(())
    });
}

#[test]
fn a_new_store_begins_at_the_newest_version_that_all_members_allow() {
    for (last, expected) in [(NEXT, STORE_VERSION + 1), (THIS, STORE_VERSION)] {
        in_a_world(move |world| {
            let releases = [NEXT, NEXT, last.clone()];
            async move {
                let mixed = Mixed::start(&world, Settings::default(), releases).await?;
                for node in ["n1", "n2", "n3"] {
                    assert_eq!(mixed.site.status(node).await.version, expected);
                }
                Ok(())
            }
        });
    }
}

#[test]
fn the_version_rises_with_the_last_member_and_until_then_each_can_go_back() {
    in_a_world(|world| async move {
        let mixed = Mixed::start(&world, Settings::default(), [THIS; 3]).await?;
        for (node, release) in [("n1", NEXT), ("n2", NEXT), ("n1", THIS), ("n3", NEXT)] {
            mixed.restart(node, release).await;
            assert_eq!(mixed.site.status(node).await.version, STORE_VERSION);
        }
        mixed.restart("n1", NEXT).await;
        assert_eq!(mixed.site.status("n2").await.version, STORE_VERSION + 1);
        assert_eq!(mixed.site.append("n2", "ada", "second").await?, ["first", "second"]);
        Ok(())
    });
}
