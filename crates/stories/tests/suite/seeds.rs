//! Each story of the durable store, under every kind of fault. `cargo xtask deep` runs more seeds.

use clusterluck::sim::{Fault, Faults, SECOND, Summary};
use stories::harness::{SPLITTING_SEED, Stage, Story, app, open};
use stories::{
    archive, bank, changes, collections, fleet, migration, operations, transactions, upkeep, workers,
    workflows,
};

/// A failure is not minimised, which would take minutes. The program `world` does that.
#[track_caller]
fn one_seed(story: Story, faults: Faults, seed: u64) -> Summary {
    let (summary, failures) = story.simulation(faults).self_check(0).survey(seed..seed + 1);
    assert!(failures.is_empty(), "{}", failures[0]);
    summary
}

/// Runs seeds of a story until every kind of fault has had an effect, and every branch was reached. The fast tier runs only the first,
/// which plans every kind.
///
/// A seed destroys one disk at most, and a fault may find its machine down. So later seeds plan the kinds that are still missing. Those
/// are few, and therefore last longer: their pause and partition outlast the silence after which a leader is replaced.
fn under_every_fault(story: Story, first_seed: u64) -> Summary {
    let mut summary = Summary::default();
    for seed in first_seed..first_seed + SEEDS_MAX {
        let is_missing = |kind: &Fault| !summary.faults.contains_key(kind);
        let faults = if Fault::KINDS.iter().any(is_missing) {
            let is_planned =
                |kind: &Fault| is_missing(kind) || matches!(kind, Fault::Pause | Fault::Partition);
            Faults::only(Fault::KINDS.iter().copied().filter(is_planned)).each_once()
        } else if summary.unreached().iter().any(|branch| *branch != bank::SCRUB) {
            // A single damage may hit bytes that nothing reads. These seeds end before their first scrub.
            // Only a consumer that hangs fills a stream.
            Faults::only([Fault::Crash, Fault::HungHandler, Fault::DamagedFile, Fault::DamagedLastWrite])
        } else {
            println!("{}: {summary}", story.name);
            return summary;
        };
        summary += one_seed(story.short(), faults, seed);
        if tier::pick!(true, false) {
            assert!(summary.faults.len() > Fault::KINDS.len() / 2, "{summary}");
            return summary;
        }
    }
    panic!(
        "no seed has reached {:?}, or a kind of fault is not among {:?}",
        summary.unreached(),
        summary.faults
    );
}

#[test]
fn the_bank_keeps_every_promise() {
    // It shrinks the gate, the outbox, the pages of snapshots and the life of receipts. The draw depends only on their names.
    let summary = under_every_fault(bank::STORY, 17_889);
    assert!(summary.operations > tier::pick!(50, 500) + summary.failed_operations, "{summary}");
}

#[tier::slow]
#[test]
fn the_bank_keeps_every_promise_while_its_replication_factor_or_its_version_changes() {
    let kinds = [Fault::Crash, Fault::Partition];
    // An odd seed of the upgrade begins with an old release, and an even one ends with the next.
    let to_next = Story { branches: bank::FACTOR.branches, ..bank::UPGRADE };
    for (story, seed) in [(bank::FACTOR, 0), (to_next, 0), (bank::UPGRADE, 1)] {
        let story = Story { storm: 6 * SECOND, recovery: 5 * SECOND, ..story };
        let summary = one_seed(story, Faults::only(kinds).each_once(), seed);
        assert!(kinds.iter().all(|kind| summary.faults.contains_key(kind)), "{summary}");
        assert_eq!(summary.unreached(), [""; 0]);
    }
}

#[test]
fn collections_indexes_and_streams_keep_every_promise() {
    let summary = under_every_fault(collections::STORY, SEED);
    assert!(summary.operations > tier::pick!(10, 100) + summary.failed_operations, "{summary}");
}

#[tier::slow]
#[test]
fn mirrors_of_feeds_end_equal_to_the_store_and_to_a_restored_one() {
    assert_eq!(under_every_fault(changes::STORY, SPLITTING_SEED).unreached(), [""; 0]);
}

#[tier::slow]
#[test]
fn a_migration_loses_no_write_and_converts_each_key_once() {
    assert_eq!(under_every_fault(migration::STORY, SEED).unreached(), [""; 0]);
}

#[test]
fn transactions_keep_every_promise() {
    let summary = under_every_fault(transactions::STORY, SEED);
    assert!(summary.operations > tier::pick!(4, 40) + summary.failed_operations, "{summary}");
}

#[test]
fn workflows_keep_every_promise_through_deploys() {
    let summary = under_every_fault(workflows::STORY, SEED);
    assert!(summary.operations > tier::pick!(20, 200) + summary.failed_operations, "{summary}");
}

#[tier::slow]
#[test]
fn backups_schedules_retention_and_termination_keep_every_promise() {
    assert_eq!(under_every_fault(upkeep::STORY, SEED).unreached(), [""; 0]);
}

#[tier::slow]
#[test]
fn queues_resumes_and_deletions_keep_every_promise() {
    let summary = one_seed(operations::STORY.short(), Faults::all().each_once(), SEED);
    assert!(summary.faults.len() > Fault::KINDS.len() / 2, "{summary}");
}

#[tier::slow]
#[test]
fn tasks_keep_every_promise_while_their_workers_die() {
    let summary = one_seed(workers::STORY, Faults::all().each_once(), SEED);
    assert!(summary.faults.len() > Fault::KINDS.len() / 2, "{summary}");
    for branch in ["a worker is lost with a ticket", "a task that ends its workers is held back"] {
        assert!(!summary.unreached().contains(&branch), "{branch}");
    }
}

#[test]
fn stores_that_are_restored_from_a_failing_archive_keep_every_promise_through_splits() {
    let mut summary = Summary::default();
    for seed in SPLITTING_SEED..SPLITTING_SEED + SEEDS_MAX {
        summary += one_seed(archive::STORY.short(), Faults::all().each_once(), seed);
        if tier::pick!(true, summary.unreached().is_empty()) {
            return;
        }
    }
    panic!("no seed has reached {:?}", summary.unreached());
}

#[tier::slow]
#[test]
fn seeds_that_have_failed_pass() {
    for (story, seed) in [
        (archive::STORY, 5_943), // thirty power losses hold a step back until an operator retries it
        (archive::STORY, 1_000_958), // a restore after two crashes holds a run back for a minute
        (bank::STORY, 1_000_520), // all members that a client knows leave, while the one that it follows hangs
        (bank::STORY, 1_001_010), // a flipped bit in the header of `state.redb` hides its last commit
        (changes::STORY, 1_001_451), // a prepared turn commits after its key should have expired
        (collections::STORY, 993), // a reader meets a leader without a quorum
        (collections::STORY, 1_054), // a map is cleared and filled while a scan reads it
        (collections::STORY, 2_843), // a leader wants a voter on a node that has already drained
        (fleet::STORY, 270),      // a lost worker comes back while its run asks for another
        (migration::STORY, 995),  // a second migration follows the build that has dropped an alias
        (transactions::STORY, 1_293), // the clocks leap twice before a reminder has run
        (transactions::STORY, 9_284), // two nodes leave while the others are down
        (workers::STORY, 999_017), // a paused worker is shut down
    ] {
        one_seed(story, Faults::all(), seed);
    }
}

#[test]
fn the_harness_finds_a_store_that_does_not_heal_and_a_branch_that_is_not_reached() {
    let story = Story {
        branches: &["no such branch"],
        run: |world, _| {
            Box::pin(async move {
                let stage = Stage::start(&world, |builder| open(app(1), builder)).await?;
                assert!(bank::check_version(&stage, 9).await.is_err());
                world.members().iter().for_each(|node| world.kill(node));
                Ok(stage)
            })
        },
        ..bank::STORY
    };
    let (summary, failures) = story.simulation(Faults::all()).self_check(0).survey(0..1);
    assert!(failures[0].message.contains("has not healed"), "{}", failures[0]);
    assert_eq!(summary.unreached(), ["no such branch"]);
}

/// It shrinks the limits, has the most shards, mixes builds, and has a deadly task and true clocks.
const SEED: u64 = 3;
const SEEDS_MAX: u64 = 80;
