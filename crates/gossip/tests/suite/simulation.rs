//! Seeded simulations: the fast subset. `cargo xtask deep sim` runs as many more as there is time for.

use std::ops::Range;

use gossip::proto::Rule;
use gossip::sim::{Fault, Report, Scenario, Story};
use sim::Seeds;

/// Runs the story with every seed, shared out among the processors, and adds up what happened.
fn run(story: Story, nodes: usize, seeds: Range<u64>) -> Report {
    Seeds::new(seeds).check(|seed| Scenario::new(story, nodes, seed).run()).total()
}

#[test]
fn two_concurrent_inserts_both_survive() {
    let report = run(Story::ConcurrentInserts, 4, 0..100);
    assert_eq!((report.runs, report.conflicts, report.divergences), (100, 0, 0));
}

#[test]
fn chained_meets_of_ten_nodes_end_in_one_ring() {
    assert_eq!(run(Story::ChainedMeets, 10, 0..12).divergences, 0);
}

#[test]
fn simultaneous_meets_of_ten_nodes_end_in_one_ring() {
    assert_eq!(run(Story::SimultaneousMeets, 10, 0..12).divergences, 0);
}

#[tier::slow]
#[test]
fn five_nodes_agree_within_a_second() {
    for story in [Story::ChainedMeets, Story::SimultaneousMeets, Story::ConcurrentInserts] {
        let report = run(story, 5, 1_000..1_100);
        assert!(report.settled_ms <= 1_000, "{story:?} took {} ms", report.settled_ms);
    }
}

#[test]
fn inserts_on_both_sides_of_a_partition_survive() {
    let report = run(Story::Partition, 4, 0..12);
    assert_eq!(report.faults.runs_with(Fault::Partition), report.runs);
}

#[test]
fn two_rings_of_one_name_become_one_whatever_their_histories() {
    run(Story::TwoRings, 6, 0..20);
}

#[test]
fn nothing_is_lost_or_resurrected_in_a_storm() {
    let report = run(Story::Storm, 6, 0..80);
    for fault in Fault::ALL.into_iter().filter(|fault| *fault != Fault::ReturnAfterCollection) {
        assert!(report.faults.runs_with(fault) * 20 >= report.runs, "{fault:?} is too rare: {report}");
    }
}

/// Nodes that did not know each other asked each other without end.
#[test]
fn storms_of_messages_end() {
    for seed in [350, 823] {
        run(Story::Storm, 20, seed..seed + 1);
    }
}

#[test]
fn nodes_that_rejoin_whenever_they_start_lose_nothing() {
    for story in [Story::Storm, Story::LongStorm] {
        for seed in 0..8 {
            if let Err(violation) = Scenario::new(story, 6, seed).with_rejoining().run() {
                panic!("{story:?}: {violation}");
            }
        }
    }
}

#[tier::slow]
#[test]
fn nothing_comes_back_when_the_tombstones_are_gone() {
    let report = run(Story::LongStorm, 6, 0..40);
    for fault in Fault::ALL {
        assert!(report.faults.runs_with(fault) * 20 >= report.runs, "{fault:?} is too rare: {report}");
    }
    assert!(report.collected > 0 && report.retired > 0, "{report}");
}

/// The oracle can tell: these rules are missed by some of the first long storms.
#[tier::slow]
#[test]
fn storms_miss_a_rule_that_nobody_keeps() {
    for (rule, seed) in MISSED {
        let scenario = Scenario::new(Story::LongStorm, 6, seed);
        if let Err(violation) = scenario.run() {
            panic!("{violation}");
        }
        assert!(scenario.without(rule).run().is_err(), "the storm does not miss {rule:?}");
    }
}

/// What a storm of so few nodes misses soon. The other rules it can do without so often that only a test by hand shows what
/// they are for (`ablation.rs`).
///
/// `cargo xtask sim --story LongStorm --without <rule>` finds a seed.
const MISSED: [(Rule, u64); 10] = [
    (Rule::CoveredIsIgnored, 71),
    (Rule::UnknownIsPulled, 0),
    (Rule::BroughtIsTried, 0),
    (Rule::RemovalBeatsMember, 0),
    (Rule::FloorKills, 38),
    (Rule::InsertIsAboveRemoval, 4),
    (Rule::FloorIsTold, 30),
    (Rule::RetiredIsTold, 28),
    (Rule::UnusedIsRetired, 0),
    (Rule::GoneIsAnswered, 1),
];
