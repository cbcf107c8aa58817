//! The checker of tasks and workers.

use clusterluck::sim::SECOND;
use clusterluck::workflow::{Progress, Status};
use stories::workers::check::{Attempt, Contact, DISCARD, Job, Observed, PERMITS, RENDER};

/// It takes five seconds, emits one value, and succeeds.
fn attempt(run: &str, operation: &str, process: usize, second: u32) -> Attempt {
    Attempt {
        run: run.into(),
        operation: operation.into(),
        idempotency_key: "first".into(),
        process: Some(process),
        began: second * SECOND,
        ended: Some((second + 5) * SECOND),
        success: Some(1),
    }
}

/// Process 2 is cut off. So its task is repeated while it still runs, and its other task is undone meanwhile.
fn correct() -> Observed {
    let contact = |second| Contact { sent: second * SECOND, answered: second * SECOND };
    let connected = Vec::from_iter((0..40).map(contact));
    let ended = |status| Job { allowed: vec![Some(status)], end: Some(status), ..Job::default() };
    let repeated = Job {
        holds: vec![3],
        results: [(RENDER.into(), 2)].into(),
        accounted_attempts: [(RENDER.into(), 2)].into(),
        progress: vec![value(0), Progress::Restarted(RENDER.into()), value(2)],
        ..ended(Status::Completed)
    };
    Observed {
        jobs: [("repeated".into(), repeated), ("undone".into(), ended(Status::Cancelled))].into(),
        attempts: vec![
            attempt("repeated", RENDER, 2, 7),
            attempt("undone", RENDER, 2, 7),
            attempt("repeated", RENDER, 0, 11),
            attempt("undone", DISCARD, 1, 11),
        ],
        contacts: vec![connected.clone(), connected, vec![contact(0), contact(15)]],
        most_permits: PERMITS.into(),
        leaked_tickets: 0,
    }
}

fn value(attempt: usize) -> Progress<(usize, u32)> {
    Progress::Value(RENDER.into(), (attempt, 0))
}

fn repeated(observed: &mut Observed) -> &mut Job {
    observed.jobs.get_mut("repeated").unwrap()
}

fn begin_at_once(observed: &mut Observed, runs: &[&str], processes: usize) {
    observed
        .attempts
        .extend(runs.iter().enumerate().map(|(nth, run)| attempt(run, RENDER, nth % processes, 20)));
}

/// A promise, and a change that breaks it.
type Case = (&'static str, fn(&mut Observed));

const CASES: &[Case] = &[
    ("a run ends as", |seen| repeated(seen).end = Some(Status::Failed)),
    ("a run ends as", |seen| repeated(seen).end = None),
    ("only three lost attempts", |seen| repeated(seen).holds.push(2)),
    ("each attempt is accounted for", |seen| seen.attempts.push(attempt("repeated", RENDER, 0, 20))),
    ("attempts overlap only", |seen| seen.attempts[0].process = Some(1)),
    ("an undo overtakes", |seen| seen.attempts[1].process = Some(0)),
    ("an undo overtakes", |seen| seen.attempts.push(attempt("undone", RENDER, 0, 20))),
    ("a saga that has failed has undone", |seen| seen.attempts[3].success = None),
    ("a result comes from", |seen| seen.attempts[2].success = None),
    ("a result comes from", |seen| repeated(seen).results = [(RENDER.into(), 1)].into()),
    ("a result has the present", |seen| seen.attempts.push(attempt("repeated", DISCARD, 0, 20))),
    ("a result has the present", |seen| {
        seen.attempts[2].idempotency_key = "second".into();
        repeated(seen).results = [(RENDER.into(), 0)].into();
    }),
    ("progress is exact", |seen| repeated(seen).progress.clear()),
    ("progress is exact", |seen| repeated(seen).progress.truncate(1)),
    ("progress is exact", |seen| repeated(seen).progress.insert(0, value(0))),
    ("a worker keeps to its slots", |seen| begin_at_once(seen, &["a", "b", "c", "d"], 1)),
    ("a tenant keeps its limit", |seen| begin_at_once(seen, &["a1", "a2", "a3", "a4"], 2)),
    ("a queue keeps its limit", |seen| begin_at_once(seen, &["a", "b", "c", "d", "e"], 2)),
    ("a queue keeps its limit", |seen| seen.most_permits += 1),
    ("no ticket or slot leaks", |seen| seen.leaked_tickets = 1),
    ("no ticket or slot leaks", |seen| seen.attempts[0].ended = None),
];

#[test]
fn the_checker_finds_each_broken_promise() {
    assert_eq!(correct().check(), Ok(()));
    for (promise, change) in CASES {
        let mut observed = correct();
        change(&mut observed);
        assert!(observed.check().is_err_and(|broken| broken.starts_with(promise)), "{promise}");
    }
}
