//! Seeded simulations: the fast subset. `cargo xtask deep tables` runs as many more as there is time for.

use sim::Seeds;
use table::sim::{Report, Scenario, Story};

/// Runs the story with seeds shared out among the processors, and adds up what happened.
fn run(story: Story) -> Report {
    let total = Seeds::new(0..SEEDS).check(|seed| Scenario::new(story, seed).run()).total();
    assert!(total.runs == SEEDS && total.acknowledged > 100 * SEEDS, "{total}");
    total
}

#[test]
fn acknowledged_writes_survive_crashes_and_nothing_removed_returns() {
    let report = run(Story::Crashes);
    assert!(report.kills > SEEDS && report.unsure > 0 && report.concurrent > 0, "{report}");
}

#[test]
fn a_lost_restored_or_damaged_disk_loses_nothing() {
    assert!(run(Story::Disks).disks > SEEDS);
}

#[test]
fn a_wrong_clock_expires_nothing_early() {
    assert_eq!(Scenario::new(Story::Disks, 778).run().unwrap().expired_early, 0);
}

#[test]
fn reads_are_right_while_other_nodes_become_replicas() {
    assert!(run(Story::Moves).changes > SEEDS);
}

#[test]
fn copies_agree_after_everything_at_once() {
    let report = run(Story::Storms);
    assert!(report.changes > SEEDS && report.kills > SEEDS && report.cuts > SEEDS, "{report}");
}

#[test]
fn a_dead_replica_keeps_no_other_from_its_work() {
    let report = run(Story::Deaths);
    assert!(report.changes > SEEDS && report.kills == SEEDS, "{report}");
}

#[test]
fn no_request_misses_a_write_while_the_replication_factor_changes_amid_faults() {
    let report =
        Seeds::new(0..SEEDS).check(|seed| Scenario::new(Story::Crashes, seed).resizing().run()).total();
    assert!(report.changes > SEEDS && report.kills > SEEDS && report.cuts > SEEDS, "{report}");
    assert_eq!((report.stale, report.survived, report.claimed_lost), (0, 0, 0), "{report}");
}

const SEEDS: u64 = 12;
