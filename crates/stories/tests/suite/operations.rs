//! The checker of queues, resumes and deletions.

use clusterluck::workflow::Status;
use stories::operations::check::{Job, Observed, PERMITS_MAX, Standing, TICKS};

const WHOLE: Standing = Standing { status: Status::Completed, charges: 1, debits: 1 };
const UNDONE: Standing = Standing { status: Status::Failed, charges: 0, debits: 0 };

/// One run has failed, and was resumed and rewound. Another was deleted.
fn correct() -> Observed {
    let keys = |keys: &[&str]| keys.iter().map(ToString::to_string).collect();
    let resumed = Job {
        charges: keys(&["1", "2"]),
        refunds: keys(&["1"]),
        most_charges: 1,
        invoices: [("6".into(), "1".into()), ("7".into(), "2".into())].into(),
        mails: keys(&["3", "4"]),
        shipments: keys(&["5"]),
        rewinds: 1,
        settled: Some(UNDONE),
        last: Some(WHOLE),
        children: 2,
        ..Job::default()
    };
    let jobs = [("resumed".into(), resumed), ("deleted".into(), Job { is_deleted: true, ..Job::default() })];
    Observed { jobs: jobs.into(), most_permits: PERMITS_MAX.into(), ..Observed::default() }
}

fn job<'a>(observed: &'a mut Observed, key: &str) -> &'a mut Job {
    observed.jobs.get_mut(key).unwrap()
}

/// A promise, and a change that breaks it.
type Case = (&'static str, fn(&mut Observed));

const CASES: &[Case] = &[
    ("a resumed run repeats no effect that still stands", |seen| job(seen, "resumed").most_charges = 2),
    ("a resumed run repeats no effect that still stands", |seen| job(seen, "resumed").rewinds = 0),
    ("a deleted run is gone", |seen| job(seen, "deleted").children = 1),
    ("a deleted run is gone", |seen| job(seen, "deleted").last = Some(WHOLE)),
    ("a saga that has failed has undone", |seen| {
        job(seen, "resumed").settled = Some(Standing { debits: 1, ..UNDONE });
    }),
    ("a resumed run completes", |seen| job(seen, "resumed").last = Some(UNDONE)),
    ("a resumed run completes", |seen| job(seen, "resumed").last = None),
    ("a resumed run trusts no effect", |seen| {
        job(seen, "resumed").last = Some(Standing { charges: 0, ..WHOLE });
    }),
    ("a resumed run trusts no effect", |seen| job(seen, "resumed").shipments.clear()),
    ("a resumed run trusts no effect", |seen| drop(job(seen, "resumed").invoices.remove("7"))),
    ("the runs of a schedule do not overlap", |seen| seen.overdrawn.extend([TICKS.into()])),
    ("a call takes effect once", |seen| seen.overdrawn.extend(["resumed".into()])),
    ("a queue keeps its limit", |seen| seen.most_permits += 1),
    ("no permit leaks", |seen| seen.leaked_permits = 1),
    ("a run whose saga names", |seen| seen.refusals.push("`refund` ran after the failure".into())),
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
