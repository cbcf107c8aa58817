//! Seeded simulations: the fast subset. `cargo xtask deep keyed` runs as many more as there is time for.

use keyed::sim::{Report, Scenario, Story};
use sim::Seeds;

/// Runs the story with seeds shared out among the processors, and adds up what happened.
fn run(story: Story) -> Report {
    let total = Seeds::new(0..SEEDS).check(|seed| Scenario::new(story, seed).run()).total();
    assert_eq!((total.runs, total.late), (SEEDS, 0), "{total}");
    total
}

#[test]
fn keys_move_with_the_members_and_run_once() {
    let report = run(Story::Changes);
    assert_eq!((report.doubles, report.lost, report.merges), (0, 0, 0));
    assert!(report.moved > 10 * SEEDS && report.left > 0, "{report}");
}

#[test]
fn a_killed_node_takes_only_its_own_keys_along() {
    let report = run(Story::Crashes);
    assert_eq!((report.doubles, report.merges), (0, 0));
    assert!(report.lost > 0, "{report}");
}

#[tier::slow]
#[test]
fn keys_that_ran_on_both_sides_of_a_partition_are_merged() {
    let report = run(Story::Opinions);
    assert!(report.doubles > 0 && report.merges > 0, "{report}");
}

const SEEDS: u64 = 25;
