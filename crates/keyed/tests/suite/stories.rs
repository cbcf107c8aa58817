//! Seeded simulations: the fast subset. `cargo xtask sim --keyed` runs as many more as there is time for.
#![expect(clippy::panic, reason = "a test fails by panicking")]

use std::thread;

use keyed::sim::{Report, Scenario, Story, Violation};

/// Runs the story with seeds shared out among the processors, and adds up what happened.
fn run(story: Story) -> Report {
    let threads = thread::available_parallelism().map_or(1, usize::from);
    let work = |first: usize| -> Result<Report, Violation> {
        let mut total = Report::default();
        for seed in (0..SEEDS).skip(first).step_by(threads) {
            total += Scenario::new(story, seed).run()?;
        }
        Ok(total)
    };
    let reports: Vec<Result<Report, Violation>> = thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|first| scope.spawn(move || work(first))).collect();
        workers.into_iter().map(|worker| worker.join().expect("a run does not panic")).collect()
    });
    let mut total = Report::default();
    for report in reports {
        match report {
            Ok(report) => total += report,
            Err(violation) => panic!("{story:?}, {violation}"),
        }
    }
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

#[test]
fn a_key_that_runs_twice_because_a_lone_node_hears_late_of_a_death_is_merged() {
    let report = Scenario::new(Story::Crashes, 15_414).run().unwrap();
    assert!(report.doubles > 0 && report.merges > 0, "{report}");
}

#[test]
fn keys_that_ran_on_both_sides_of_a_partition_are_merged() {
    let report = run(Story::Opinions);
    assert!(report.doubles > 0 && report.merges > 0, "{report}");
}

const SEEDS: u64 = 200;
