//! The checker of workflows.

use clusterluck::sim::SECOND;
use clusterluck::sim::history::{Operation, Outcome, Promise};
use clusterluck::workflow::{Progress, Status};
use stories::workflows::check::{Ask, Attempt, Fact, Op, Piece, Report, Runs, Seen};

/// The parts of a correct history of one run.
struct History {
    /// Signal 3 has an unknown outcome, and signal 4 is refused.
    requests: Vec<(Ask, Outcome<Seen>)>,
    /// Attempt 12 is recorded. Attempt 13 is that of a deposed leader.
    attempts: Vec<Attempt>,
    /// After the result.
    late_attempt: Option<Attempt>,
    report: Report,
    followed: Vec<Piece>,
    /// What a second caller gets, unless that is the report.
    second: Option<Seen>,
    calls: Vec<&'static str>,
    relayed: Vec<u64>,
    progress: Vec<Piece>,
    failed_child: Option<(String, Status)>,
    is_audited: bool,
}

impl History {
    fn new() -> Self {
        let accepted = [Ask::Start, Ask::Signal(1), Ask::Signal(2), Ask::Relay(5)];
        let mut requests = Vec::from(accepted.map(|ask| (ask, Outcome::Done(Seen::Accepted))));
        requests.extend([(Ask::Signal(3), Outcome::Unknown), (Ask::Signal(4), Outcome::Refused)]);
        let facts = [
            ("0/pay", Fact::Value(0)),
            ("0/debit", Fact::Failed),
            ("0/credit", Fact::Cancelled),
            ("0/bid", Fact::Dropped),
            ("0/first", Fact::Failed),
            ("0/stream", Fact::Value(12)),
        ];
        let facts = facts.map(|(name, fact)| (name.to_owned(), fact)).into();
        let mut stream = attempt("0/stream", 2, 12);
        stream.known.insert("0/first".to_owned(), Fact::Failed);
        let [restarted, ended] = [Progress::Restarted, Progress::Ended].map(|mark| mark("stream".to_owned()));
        Self {
            requests,
            attempts: vec![
                attempt("0/first", 1, 10),
                attempt("0/stream", 1, 11),
                stream,
                attempt("0/stream", 1, 13),
            ],
            report: Report {
                facts,
                signals: vec![1, 5, 2],
                sleeps: vec![(SECOND, SECOND)],
                is_cancelled: false,
                is_strict: true,
            },
            late_attempt: None,
            followed: vec![piece(11, 0)],
            second: None,
            calls: vec!["0/pay"],
            relayed: vec![5],
            failed_child: None,
            is_audited: true,
            progress: vec![piece(11, 0), restarted, piece(12, 0), piece(12, 1), ended],
        }
    }

    fn broken_rule(self) -> Option<&'static str> {
        let calls = self.calls.into_iter().map(str::to_owned).collect();
        let attempts = self.attempts.into_iter().map(|attempt| (Ask::Attempt(attempt), Seen::Accepted));
        let end = [
            (Ask::Close, Seen::Accepted),
            (Ask::Result, Seen::Result(self.report.clone())),
            (Ask::Result, self.second.unwrap_or(Seen::Result(self.report))),
            (
                Ask::Audit,
                Seen::Stored {
                    calls,
                    relayed: self.relayed,
                    progress: self.progress,
                    failed_child: self.failed_child,
                },
            ),
            // A slow caller ends after the audit.
            (Ask::Follow, Seen::Progress(self.followed)),
        ];
        let end = end.into_iter().filter(|(ask, _)| self.is_audited || !matches!(ask, Ask::Audit));
        let late = self.late_attempt.map(|attempt| (Ask::Attempt(attempt), Seen::Accepted));
        let rest = attempts.chain(end).chain(late).map(|(ask, seen)| (ask, Outcome::Done(seen)));
        let operation = |(position, (ask, outcome)): (u64, _)| {
            let mut operation = Operation::begun(ask, 2 * position);
            if outcome != Outcome::Unknown {
                (operation.outcome, operation.ended) = (outcome, 2 * position + 1);
            }
            operation
        };
        let operations: Vec<Op> = (0..).zip(self.requests.into_iter().chain(rest)).map(operation).collect();
        Runs::check(&operations).err().map(|violation| violation.rule)
    }
}

fn attempt(name: &str, execution: u64, token: u64) -> Attempt {
    let (name, run) = (name.to_owned(), "order".to_owned());
    Attempt { idempotency_key: name.clone(), name, run, execution, token, known: [].into() }
}

fn piece(token: u64, number: u64) -> Piece {
    Progress::Value("stream".to_owned(), (token, number))
}

/// A rule, a fault that breaks it, and how that changes the history.
type Case = (&'static str, &'static str, fn(&mut History));

const AGAIN: &str = "recorded step runs again";
const CASES: &[Case] = &[
    ("run does not end", "it is stuck", |run| run.second = Some(Seen::NoResult("paused".into()))),
    ("run lost", "a started run is unknown", |run| run.second = Some(Seen::NotFound)),
    ("two results", "callers disagree", |run| run.second = Some(Seen::Result(Report::default()))),
    ("run ends early", "it rejects a signal", |run| run.requests[5].1 = Outcome::Done(Seen::Ended)),
    ("started twice", "an idempotency key changes", |run| run.attempts[3].idempotency_key.push('2')),
    ("started twice", "a second child runs", |run| run.attempts[3].run.push('2')),
    ("shared idempotency key", "two steps have one", |run| {
        run.attempts[0].idempotency_key = "0/stream".into();
    }),
    ("result changed", "a step acts on a result that is then lost", |run| {
        run.attempts[1].known.insert("0/pay".into(), Fact::Failed);
    }),
    ("stray result", "no attempt has returned it", |run| run.attempts[2].token = 14),
    (AGAIN, "in the execution that has recorded it", |run| run.attempts[3].execution = 2),
    (AGAIN, "in a later execution", |run| run.attempts[3].execution = 3),
    (AGAIN, "twice on a deposed leader", |run| run.attempts.push(attempt("0/stream", 1, 14))),
    (AGAIN, "after its failure was recorded", |run| run.attempts.push(attempt("0/first", 3, 14))),
    ("call doubled", "it was recorded", |run| run.calls.push("0/pay")),
    ("call without its result", "it has lost a select", |run| run.calls.push("0/bid")),
    ("call lost", "it was recorded", |run| run.calls.clear()),
    ("call without its result", "it has failed", |run| run.calls.push("0/debit")),
    ("call without its result", "it was cancelled", |run| run.calls.push("0/credit")),
    ("call without its result", "the function has never seen it", |run| run.calls.push("1/pay")),
    ("call without its result", "a child has never seen it", |run| run.calls.push("0/postage")),
    ("child abandoned", "its parent has ended", |run| run.attempts.push(attempt("0/pack", 3, 14))),
    ("child abandoned", "another child was cancelled", |run| {
        run.attempts.push(attempt("0/pack", 3, 14));
        run.failed_child = Some(("1/pack".into(), Status::Cancelled));
        run.report.is_cancelled = true;
    }),
    ("child outlives its parent", "that is strict", |run| {
        run.late_attempt = Some(attempt("0/receipt", 3, 14));
    }),
    ("child fails", "of its own accord", |run| run.failed_child = Some(("0/pack".into(), Status::Failed))),
    ("run not audited", "the audit has missed it", |run| run.is_audited = false),
    ("signal doubled", "it is read twice", |run| run.report.signals.push(1)),
    ("signal lost", "it is from a caller", |run| run.report.signals = vec![5, 2]),
    ("signal lost", "it is from a turn", |run| run.report.signals = vec![1, 2]),
    ("stray signal", "it was refused", |run| run.report.signals.push(4)),
    ("stray signal", "its turn has not committed", |run| run.relayed.clear()),
    ("signals out of order", "two are swapped", |run| run.report.signals.reverse()),
    ("stray cancellation", "nobody has asked", |run| run.report.is_cancelled = true),
    ("cancellation lost", "it was accepted", |run| run.requests[0].0 = Ask::Cancel),
    ("attempt not marked", "the mark is missing", |run| drop(run.progress.remove(1))),
    ("attempt not marked", "a piece is missing", |run| drop(run.progress.remove(2))),
    ("attempt not marked", "a piece follows the end", |run| run.progress.swap(3, 4)),
    ("progress lost", "the end is missing", |run| run.progress.truncate(4)),
    ("progress lost", "the recorded attempt is missing", |run| drop(run.progress.drain(1..4))),
    ("follower misled", "it has seen a piece that is lost", |run| run.followed.push(piece(11, 1))),
    ("short sleep", "by a millisecond", |run| run.report.sleeps[0].1 -= SECOND / 1_000),
];

#[test]
fn the_checker_of_workflows_finds_each_broken_promise() {
    assert_eq!(History::new().broken_rule(), None);
    for (rule, fault, change) in CASES {
        let mut history = History::new();
        change(&mut history);
        assert_eq!(history.broken_rule(), Some(*rule), "{fault}");
    }
}
