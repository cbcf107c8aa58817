//! The last record of a journal is unreadable after a crash.

use shards::{Problem, Rule, Settings};
use sim::{Damage, Place, SECOND, World};

use crate::site::{Site, in_a_world};

const LOG: &str = "/data/durable/journal.wal";

/// One shard on three nodes, with a first line.
async fn start(world: &World, without: Option<Rule>) -> sim::Result<Site> {
    let site = Site::start(world, Settings::default().without(without)).await?;
    site.append("n1", "ada", "first").await?;
    Ok(site)
}

async fn is_in_doubt(site: &Site, node: &str) -> bool {
    site.status(node).await.problems.contains(&Problem::InDoubt { shards: vec![0] })
}

/// The leader and one follower acknowledge a line and crash, and the follower's record of it is damaged. Returns the lines in the end.
async fn damage_a_follower(site: &Site, damage: Damage, expects_doubt: bool) -> sim::Result<Vec<String>> {
    let (world, (leader, damaged)) = (&site.world, site.leader().await);
    let lagging = world.members().into_iter().find(|node| ![&leader, &damaged].contains(&node)).unwrap();
    world.crash(&lagging);
    site.append(&leader, "ada", "second").await?;
    [&leader, &damaged].into_iter().for_each(|node| world.crash(node));
    assert!(world.damage_file(&damaged, LOG, damage, Place::LastWrite));
    // The second start no longer finds the record, and has to remember the doubt.
    for _ in 0..2 {
        [&damaged, &lagging].into_iter().for_each(|node| world.restart(node));
        world.run_for(4 * SECOND).await;
        assert_eq!(is_in_doubt(site, &damaged).await, expects_doubt);
        world.crash(&damaged);
    }
    [&damaged, &leader].into_iter().for_each(|node| world.restart(node));
    world.run_for(5 * SECOND).await;
    assert!(!is_in_doubt(site, &damaged).await);
    // The damaged replica counts again.
    world.crash(&leader);
    world.run_for(3 * SECOND).await;
    Ok(site.lines(&damaged, "ada").await)
}

#[test]
fn a_damaged_last_record_loses_no_acknowledged_write() {
    for damage in [Damage::Bit, Damage::Sector] {
        in_a_world(move |world| async move {
            let site = start(&world, None).await?;
            assert_eq!(damage_a_follower(&site, damage, true).await?, ["first", "second"]);
            Ok(())
        });
    }
}

#[test]
fn a_replica_that_asks_nobody_erases_the_write_from_the_healthy_disk() {
    in_a_world(|world| async move {
        let site = start(&world, Some(Rule::AskWhenInDoubt)).await?;
        assert_eq!(damage_a_follower(&site, Damage::Bit, false).await?, ["first"]);
        Ok(())
    });
}

/// All nodes crash, and the last record of each is unreadable.
async fn damage_all(site: &Site) -> sim::Result {
    let world = &site.world;
    site.append("n1", "other", "last").await?;
    world.run_for(SECOND / 10).await;
    for node in world.members() {
        world.crash(&node);
        assert!(world.damage_file(&node, LOG, Damage::Bit, Place::LastWrite));
    }
    world.restart("n1");
    world.restart("n2");
    world.run_for(3 * SECOND).await;
    assert!(is_in_doubt(site, "n1").await && is_in_doubt(site, "n2").await);
    world.restart("n3");
    world.run_for(4 * SECOND).await;
    Ok(())
}

#[test]
fn records_that_are_damaged_on_a_majority_wait_for_an_operator() {
    in_a_world(|world| async move {
        let site = start(&world, None).await?;
        damage_all(&site).await?;
        assert!(is_in_doubt(&site, "n3").await && site.read("n3", "ada").await.is_err());
        let recovered =
            site.nodes.on("n1", |node| async move { node.host.recover_accepting_loss().await }).await??;
        assert_eq!(recovered.len(), 1);
        world.run_for(3 * SECOND).await;
        assert_eq!(site.lines("n3", "ada").await, ["first"]);
        Ok(())
    });
}

#[test]
fn a_replica_in_doubt_and_a_lost_disk_are_a_lost_quorum() {
    in_a_world(|world| async move {
        let site = start(&world, None).await?;
        world.run_for(SECOND / 10).await;
        world.crash("n1");
        world.crash("n2");
        world.lose_disk("n3");
        assert!(world.damage_file("n2", LOG, Damage::Bit, Place::LastWrite));
        world.members().iter().for_each(|node| world.restart(node));
        world.run_for(5 * SECOND).await;
        assert!(is_in_doubt(&site, "n2").await && site.read("n1", "ada").await.is_err());
        let recovered =
            site.nodes.on("n1", |node| async move { node.host.recover_accepting_loss().await }).await??;
        assert_eq!(recovered[0].survivor.as_ref().unwrap().as_str(), "n1");
        world.run_for(3 * SECOND).await;
        assert_eq!(site.lines("n2", "ada").await, ["first"]);
        Ok(())
    });
}

#[test]
fn a_learner_in_doubt_replaces_the_voter_that_its_node_has_lost() {
    in_a_world(|world| async move {
        let site = start(&world, None).await?;
        let (leader, other) = site.leader().await;
        let third = world.members().into_iter().find(|node| ![&leader, &other].contains(&node)).unwrap();
        // Nothing commits meanwhile, so the new replica stays a learner.
        world.stall_disk(&third);
        world.lose_disk(&other);
        world.restart(&other);
        world.run_for(SECOND).await;
        let last_record = site.put(&leader, "bob", 1, "uncommitted");
        tokio::time::timeout(SECOND / 2, last_record).await.unwrap_err();
        world.crash(&other);
        assert!(world.damage_file(&other, LOG, Damage::Bit, Place::LastWrite));
        // The next leader does not know how far the learner has come.
        world.crash(&leader);
        world.repair_disk(&third);
        world.restart(&other);
        world.run_for(SECOND).await;
        assert!(is_in_doubt(&site, &other).await);
        world.restart(&leader);
        world.run_for(5 * SECOND).await;
        assert!(!is_in_doubt(&site, &other).await);
        world.crash(&leader);
        world.run_for(3 * SECOND).await;
        assert_eq!(site.lines(&other, "ada").await, ["first"]);
        Ok(())
    });
}

#[test]
fn a_replica_in_doubt_whose_disk_stalls_takes_part_again_when_it_answers() {
    in_a_world(|world| async move {
        let site = start(&world, None).await?;
        world.run_for(SECOND / 10).await;
        let (leader, _) = site.leader().await;
        let other = world.members().into_iter().find(|node| *node != leader).unwrap();
        world.crash(&leader);
        assert!(world.damage_file(&leader, LOG, Damage::Bit, Place::LastWrite));
        // The others reach a term that it will have to store.
        world.run_for(4 * SECOND).await;
        world.crash(&other);
        world.restart(&leader);
        world.run_for(3 * SECOND).await;
        world.stall_disk(&leader);
        world.run_for(65 * SECOND).await;
        assert!(site.status(&leader).await.problems.contains(&Problem::StalledDisk));
        world.restart(&other);
        world.run_for(5 * SECOND).await;
        assert!(is_in_doubt(&site, &leader).await);
        world.repair_disk(&leader);
        world.run_for(5 * SECOND).await;
        assert!(!is_in_doubt(&site, &leader).await);
        Ok(())
    });
}
