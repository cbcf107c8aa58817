//! The checker of backups, `terminate`, schedules, retention, garbage and dropped events.

use clusterluck::sim::SECOND;
use clusterluck::workflow::Status;
use stories::upkeep::check::{Garbage, Observed, Restored, Schedule, Tallies, Terminated};

/// Turn 3 has an unknown outcome, and turn 4 is refused.
fn correct() -> Observed {
    Observed {
        acknowledged: [1, 2].into(),
        refused: [4].into(),
        tallies: tallies(&[1, 2, 3]),
        restored: vec![Restored { acknowledged: [1].into(), tallies: tallies(&[1, 2]) }],
        consumed: [1, 3].into(),
        reported_missed: 1,
        rounds: [("run".into(), 2)].into(),
        terminated: [("run".into(), Terminated { entries: 3, last: Some((Status::Terminated, 3)) })].into(),
        lifetimes: vec![2 * SECOND],
        kept: Vec::new(),
        schedule: Schedule { when_settled: 4, when_cancelled: 5, in_the_end: 5, age: Some(10 * SECOND) },
        garbage: Garbage { round_rows: 10, most_rows: 208, rows_in_the_end: 0, torn_carts: 0 },
    }
}

fn tallies(ids: &[u64]) -> Tallies {
    Tallies { ids: ids.to_vec(), mirrored: ids.to_vec() }
}

/// A promise, and a change that breaks it.
type Case = (&'static str, fn(&mut Observed));

const CASES: &[Case] = &[
    ("a turn takes effect once", |seen| seen.tallies = tallies(&[1, 2, 2])),
    ("an acknowledged turn is stored", |seen| seen.tallies = tallies(&[1, 3])),
    ("an acknowledged turn is stored", |seen| seen.restored[0].tallies = tallies(&[])),
    ("a refused turn changes nothing", |seen| seen.tallies = tallies(&[1, 2, 4])),
    ("each message arrives once and in order", |seen| seen.tallies.mirrored.push(4)),
    ("each message arrives once and in order", |seen| seen.restored[0].tallies.mirrored[1] = 1),
    ("a backup has only committed turns", |seen| seen.restored[0].tallies = tallies(&[1, 5])),
    ("a consumer gets only committed events", |seen| seen.consumed.extend([4])),
    ("a batch reports how many events the consumer has missed", |seen| seen.reported_missed = 0),
    ("a terminated run stays as it is", |seen| {
        seen.terminated.get_mut("run").unwrap().last = Some((Status::Waiting, 3));
    }),
    ("a terminated run stays as it is", |seen| seen.terminated.get_mut("run").unwrap().entries = 2),
    ("a terminated run begins no further step", |seen| seen.rounds.extend([("run".into(), 3)])),
    ("a run is kept for its retention", |seen| seen.lifetimes.push(SECOND)),
    ("a run is deleted after its retention", |seen| seen.kept.push("run".into())),
    ("the backlog is bounded", |seen| seen.garbage.most_rows += 1),
    ("all garbage is deleted in the end", |seen| seen.garbage.rows_in_the_end = 1),
    ("the clean-up deletes only garbage", |seen| seen.garbage.torn_carts = 1),
    ("a schedule outlasts the faults", |seen| seen.schedule.when_settled = 5),
    ("a cancelled schedule starts no run", |seen| seen.schedule.in_the_end = 6),
    ("a schedule starts one run for each period", |seen| seen.schedule.age = Some(9 * SECOND)),
];

#[test]
fn the_checker_finds_each_broken_promise() {
    assert_eq!(correct().check(), Ok(()));
    for (promise, change) in CASES {
        let mut observed = correct();
        change(&mut observed);
        assert_eq!(observed.check(), Err(*promise));
    }
}
