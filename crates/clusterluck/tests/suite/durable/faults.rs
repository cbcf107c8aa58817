//! The bank under a nemesis, and the rules that it needs. `cargo xtask deep durable` runs more seeds.

use clusterluck::Builder;
use clusterluck::durable::{Read, Rule};
use clusterluck::sim::{self, Fault, Faults, SECOND, Simulation, Summary, World};

use super::bank;

/// Runs seeds of a story until every kind of fault has had an effect.
///
/// A seed destroys one disk at most, and a fault may find its machine down. So later seeds plan the kinds that are still missing. Those
/// are few, and therefore last longer: their pause and partition outlast the silence after which a leader is replaced.
pub(super) fn under_every_fault(first_seed: u64, story: impl Fn(Faults) -> Simulation) -> Summary {
    let (mut summary, mut missing) = (Summary::default(), Fault::KINDS.to_vec());
    while !missing.is_empty() {
        let seed = first_seed + summary.seeds;
        assert!(summary.seeds < 6, "{missing:?} have had no effect: {summary}");
        let is_planned =
            |kind: &Fault| missing.contains(kind) || matches!(kind, Fault::Pause | Fault::Partition);
        let faults = Faults::only(Fault::KINDS.iter().copied().filter(is_planned)).each_once();
        // A failure is not minimised, which would take minutes. The example `world` does, with `--each-once`.
        let (counts, failures) = story(faults).self_check(0).survey(seed..seed + 1);
        assert!(failures.is_empty(), "{}", failures[0]);
        summary += counts;
        missing.retain(|kind| !summary.faults.contains_key(kind));
    }
    summary
}

#[test]
fn the_bank_keeps_every_promise_under_all_faults() {
    let story = |faults| bank::simulation(faults, 12 * SECOND, 10 * SECOND, bank::BRANCHES);
    let mut summary = under_every_fault(FIRST_SEED, story);
    // These seeds end before their first scrub, which `disks` tests.
    for branch in bank::BRANCHES.iter().filter(|branch| **branch != bank::SCRUB) {
        // A single damage may hit bytes that nothing reads, so further seeds repeat it.
        while summary.claims[*branch] == 0 {
            assert!(summary.seeds < 20, "{branch}: {:?}", summary.claims);
            let seed = FIRST_SEED + summary.seeds;
            let damage = Faults::only([Fault::Crash, Fault::DamagedFile, Fault::DamagedLastWrite]);
            let (counts, failures) = story(damage).self_check(0).survey(seed..seed + 1);
            assert!(failures.is_empty(), "{}", failures[0]);
            summary += counts;
        }
    }
    assert!(summary.operations > 500 + summary.failed_operations, "{summary}");
    println!("{summary}");
}

/// It shrinks the gate, the outbox, the pages of snapshots and the life of receipts. The draw depends only on the names of the limits.
const FIRST_SEED: u64 = 17_889;

#[test]
fn the_bank_keeps_every_promise_while_the_replication_factor_changes_under_faults() {
    let kinds = [Fault::Crash, Fault::Partition];
    let story = bank::changing_factor(Faults::only(kinds).each_once(), 6 * SECOND, 5 * SECOND);
    let (summary, failures) = story.self_check(0).survey(0..1);
    assert!(failures.is_empty(), "{}", failures[0]);
    assert!(kinds.iter().all(|kind| summary.faults.contains_key(kind)), "{summary}");
}

/// The first failure of a busy bank without a rule, in a few rounds of one fault.
fn failure_without(rule: Rule, fault: fn(&World, &str), pause_ms: u32) -> String {
    let simulation = Simulation::new(move |world| async move {
        let nodes = bank::start(&world, Some(rule)).await?;
        world.run_for(SECOND).await;
        (0..5).for_each(|_| nodes.each(|store| sim::bank::load(store.kind("accounts"))));
        for node in world.members() {
            world.run_for(SECOND / 3).await;
            fault(&world, &node);
            world.run_for(pause_ms * SECOND / 1_000).await;
            world.heal();
            world.restart(&node);
            world.check()?;
        }
        nodes.on("n1", |store| async move { sim::bank::violation(&store.kind("accounts")).await }).await?
    });
    let simulation = simulation.self_check(0);
    let mut failures =
        (0..20).filter_map(|seed| Some(simulation.survey(seed..seed + 1).1.pop()?.to_string()));
    // One of the store's own assertions may notice first, but the bank's checks have to notice too.
    failures.find(|failure| !failure.contains("panic at")).expect("no seed has failed")
}

#[test]
fn a_reply_before_the_commit_loses_a_write() {
    let failure = failure_without(Rule::ReplyAfterCommit, |world, node| world.partition([node]), 3_000);
    assert!(failure.contains("not linearizable"), "{failure}");
}

#[test]
fn a_leader_without_an_entry_of_its_own_overwrites_a_turn() {
    let failure = failure_without(Rule::BarrierEntry, World::kill, 700);
    assert!(
        ["not linearizable", "payment", "reminder"].iter().any(|text| failure.contains(text)),
        "{failure}"
    );
}

#[test]
fn a_retry_without_a_receipt_takes_effect_twice() {
    let failure = failure_without(Rule::Receipts, World::reset_connections, 300);
    assert!(["not linearizable", "one reply"].iter().any(|text| failure.contains(text)), "{failure}");
}

#[test]
fn a_shard_that_forgets_what_it_has_received_doubles_a_payment() {
    let failure = failure_without(Rule::DeliverOnce, World::reset_connections, 300);
    assert!(failure.contains("has followed payment"), "{failure}");
}

#[test]
fn a_read_that_no_quorum_confirms_is_stale() {
    for (without, expected) in [(None, None), (Some(Rule::ConfirmReads), Some(Some(1)))] {
        super::notebook::in_a_world(move |world| async move {
            let service = move |builder: Builder| async move {
                let open = builder.start().await?.durable().founder("n1").shards(1);
                Ok(open.settings(|settings| settings.without(without)).open().await?)
            };
            let nodes = world.start(3, service).await?;
            let set = |node, number: u64| {
                nodes.on(node, move |store| async move { store.registers("numbers").set("n", number).await })
            };
            set("n1", 1).await??;
            world.run_for(2 * SECOND).await;
            let leader = nodes
                .on("n1", |store| async move { store.kind::<()>("any").key("key").inspect().await })
                .await??
                .leader;
            world.partition([&leader]);
            set(if leader.as_str() == "n1" { "n2" } else { "n1" }, 2).await??;
            let read = nodes
                .on(leader.as_str(), |store| async move { store.registers::<u64>("numbers").get("n").await })
                .await?;
            assert_eq!(read.ok().map(Read::into_value), expected);
            Ok(())
        });
    }
}

#[test]
fn a_server_that_outlives_its_failed_entry_shows_a_write_that_no_disk_has() {
    for (without, expected) in [(None, 1), (Some(Rule::FailedEntryEndsServers), 2)] {
        super::notebook::in_a_world(move |world| async move {
            let service = move |builder: Builder| async move {
                let open = builder.start().await?.durable().founder("n1").shards(1);
                Ok(open.settings(|settings| settings.without(without)).open().await?)
            };
            let nodes = world.start(3, service).await?;
            let set = |node, number: u64| {
                nodes.on(node, move |store| async move { store.registers("numbers").set("n", number).await })
            };
            set("n1", 1).await??;
            world.run_for(2 * SECOND).await;
            let inspected =
                nodes.on("n1", |store| async move { store.kind::<()>("any").key("key").inspect().await });
            let leader = inspected.await??.leader.to_string();
            // Dead followers elect nobody, so the term outlasts the entry.
            let followers: Vec<_> = world.members().into_iter().filter(|node| *node != leader).collect();
            followers.iter().for_each(|node| world.kill(node));
            world.run_for(2 * SECOND).await;
            set(&leader, 2).await?.unwrap_err();
            world.run_for(SECOND).await;
            world.restart(&followers[0]);
            world.run_for(6 * SECOND).await;
            let read =
                nodes.on(&leader, |store| async move { store.registers::<u64>("numbers").get("n").await });
            assert_eq!(read.await??.into_value(), Some(expected));
            Ok(())
        });
    }
}
