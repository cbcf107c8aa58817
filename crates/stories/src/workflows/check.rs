//! What workflows promise, as a check of one run's history.
//!
//! An *execution* is one pass of the function from its top. A leader that is deposed may have permitted an attempt already, and
//! nothing can keep that from beginning late. So "no recorded step runs again" means: the attempt whose result is recorded is the
//! last of its execution, no later execution makes one, and each earlier execution begins at most one after it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clusterluck::sim::history::{Operation, Promise, Violation};
use clusterluck::workflow::{Progress, Status};
use serde::{Deserialize, Serialize};

pub enum Runs {}

#[derive(Debug, Clone)]
pub enum Ask {
    Start,
    Signal(u64),
    /// A signal from the turn of an account.
    Relay(u64),
    Cancel,
    /// The last signal. The run cannot end without it.
    Close,
    Attempt(Attempt),
    Result,
    Follow,
    /// After the run's end. A slow caller may still follow it.
    Audit,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Seen {
    Accepted,
    NotFound,
    Ended,
    Result(Report),
    /// With the reason.
    NoResult(String),
    Progress(Vec<Piece>),
    /// What the accounts list for the run, and what its own logs have.
    Stored {
        calls: Vec<String>,
        relayed: Vec<u64>,
        progress: Vec<Piece>,
        /// If the wait for a child has failed: the name of the child's first step, and the status of that failure.
        failed_child: Option<(String, Status)>,
    },
}

/// The beginning of a step's own code. Executions and tokens are numbered in the order in which they began.
#[derive(Debug, Clone)]
pub struct Attempt {
    pub name: String,
    /// The key of the run, or of its child.
    pub run: String,
    pub execution: u64,
    /// Its result, if it succeeds.
    pub token: u64,
    pub idempotency_key: String,
    /// The results that the function had seen before the step.
    pub known: BTreeMap<String, Fact>,
}

/// What a function has seen.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub facts: BTreeMap<String, Fact>,
    pub signals: Vec<u64>,
    /// How long each was to last, and has lasted in true time.
    pub sleeps: Vec<(Duration, Duration)>,
    pub is_cancelled: bool,
    pub is_strict: bool,
}

/// The result of one operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fact {
    Value(u64),
    /// Also a refusal.
    Failed,
    Cancelled,
    /// It has lost a `select!`, and may have taken effect if it is a step.
    Dropped,
}

/// With the token of an attempt, and the number of the piece.
pub type Piece = Progress<(u64, u64)>;
pub type Op = Operation<Ask, Seen>;

/// The history of a run that has ended.
struct Run<'a> {
    operations: &'a [Op],
    attempts: Vec<(usize, &'a Attempt)>,
    report: &'a Report,
    /// The index of the operation that has the report.
    result: usize,
}

impl Promise for Runs {
    type Input = Ask;
    type Output = Seen;

    fn check(operations: &[Op]) -> Result<(), Violation> {
        let audit = operations.iter().rfind(|op| matches!(op.input, Ask::Audit));
        let Some(Seen::Stored { calls, relayed, progress, failed_child }) = audit.and_then(Op::output) else {
            return Err(Violation::new("run not audited", 0, "nothing has read what the run has stored"));
        };
        let Some((result, report)) = result(operations)? else { return Ok(()) };
        let attempts = operations.iter().enumerate().filter_map(|(index, op)| match &op.input {
            Ask::Attempt(attempt) => Some((index, attempt)),
            _ => None,
        });
        let run = Run { operations, attempts: attempts.collect(), report, result };
        run.check_identities()?;
        let facts = run.facts()?;
        run.check_steps(&facts)?;
        run.check_calls(calls, &facts)?;
        run.check_children(failed_child.as_ref())?;
        run.check_signals(relayed)?;
        run.check_cancellation()?;
        run.check_progress(progress)?;
        let short = report.sleeps.iter().find(|(asked, lasted)| lasted < asked);
        require(short.is_none(), "short sleep", result, || format!("asked for, and lasted: {short:?}"))
    }
}

/// The one result of the run. `None` if no start has taken effect.
fn result(operations: &[Op]) -> Result<Option<(usize, &Report)>, Violation> {
    let (mut first, mut is_closed) = (None, false);
    let began = operations.iter().position(|op| matches!(op.input, Ask::Attempt(_)) || is_accepted(op));
    for (index, op) in operations.iter().enumerate() {
        match op.output() {
            Some(Seen::NoResult(reason)) => return Err(Violation::new("run does not end", index, reason)),
            Some(Seen::NotFound) => require(began.is_none(), "run lost", index, || "it had begun".into())?,
            Some(Seen::Result(report)) => {
                let (_, other) = *first.get_or_insert((index, report));
                require(other == report, "two results", index, || format!("another caller got {other:?}"))?;
            }
            Some(Seen::Ended) => {
                require(is_closed, "run ends early", index, || "nobody had closed it".into())?;
            }
            _ => {}
        }
        is_closed |= matches!(op.input, Ask::Close) && !op.is_refused();
    }
    Ok(first)
}

impl<'a> Run<'a> {
    /// A second start of a run or child would change its idempotency keys.
    fn check_identities(&self) -> Result<(), Violation> {
        let (mut by_name, mut by_key) = (BTreeMap::new(), BTreeMap::new());
        for (index, Attempt { name, run, idempotency_key: key, .. }) in &self.attempts {
            let first = *by_name.entry(name).or_insert((run, key));
            require(first == (run, key), "started twice", *index, || format!("it was {first:?} before"))?;
            let other = *by_key.entry(key).or_insert(name);
            require(other == name, "shared idempotency key", *index, || format!("`{other}` has it too"))?;
        }
        Ok(())
    }

    /// The results on which any step or caller has acted. They must agree, or one of them was not committed.
    fn facts(&self) -> Result<BTreeMap<&'a str, Fact>, Violation> {
        let mut facts = BTreeMap::new();
        let known = self.attempts.iter().map(|(index, attempt)| (*index, &attempt.known));
        for (index, known) in known.chain([(self.result, &self.report.facts)]) {
            for (name, fact) in known {
                let first = *facts.entry(name.as_str()).or_insert(*fact);
                require(first == *fact, "result changed", index, || format!("`{name}` was {first:?}"))?;
            }
        }
        Ok(facts)
    }

    fn check_steps(&self, facts: &BTreeMap<&str, Fact>) -> Result<(), Violation> {
        const RULE: &str = "recorded step runs again";
        let order = |attempt: &Attempt| (attempt.execution, attempt.token);
        let all = || self.attempts.iter().map(|(_, attempt)| *attempt);
        let mut late = BTreeSet::new();
        for &(index, attempt) in &self.attempts {
            // This also covers a step that has failed, was cancelled or was dropped.
            let witness = all().find(|other| {
                other.run == attempt.run
                    && other.known.contains_key(&attempt.name)
                    && order(other) < order(attempt)
            });
            require(witness.is_none(), RULE, index, || format!("it had ended for {witness:?}"))?;
            let Some(Fact::Value(token)) = facts.get(attempt.name.as_str()) else { continue };
            let recorded = all().find(|other| other.name == attempt.name && other.token == *token);
            let recorded = recorded.ok_or_else(|| {
                Violation::new("stray result", index, format!("no attempt returned {token}"))
            })?;
            let is_allowed = order(attempt) <= order(recorded)
                && (attempt.token <= recorded.token || late.insert((&attempt.name, attempt.execution)));
            require(is_allowed, RULE, index, || format!("the journal has {recorded:?}"))?;
        }
        Ok(())
    }

    /// The run's own calls must be known to its last execution, or that could not compensate for them.
    fn check_calls(&self, calls: &[String], facts: &BTreeMap<&str, Fact>) -> Result<(), Violation> {
        let known = facts.keys().copied().filter(|name| CALLS.iter().any(|call| name.ends_with(call)));
        for name in calls.iter().map(String::as_str).chain(known) {
            let count = calls.iter().filter(|call| *call == name).count();
            let fact = if name.ends_with("postage") { facts.get(name) } else { self.report.facts.get(name) };
            let rule = match (count, fact) {
                (2.., _) => "call doubled",
                (0, Some(Fact::Value(_))) => "call lost",
                (1, None | Some(Fact::Failed | Fact::Cancelled | Fact::Dropped)) => "call without its result",
                _ => continue,
            };
            let message = format!("`{name}` took effect {count} times, and the function got {fact:?}");
            return Err(Violation::new(rule, self.result, message));
        }
        Ok(())
    }

    fn check_children(&self, failed: Option<&(String, Status)>) -> Result<(), Violation> {
        let is_cancelled =
            |(_, status): &(_, Status)| *status == Status::Cancelled && self.report.is_cancelled;
        require(failed.is_none_or(is_cancelled), "child fails", self.result, || {
            format!("it was not cancelled: {failed:?}")
        })?;
        // A child cannot end before the first attempt of its last step.
        let mut receipts = BTreeSet::new();
        for (index, Attempt { name, .. }) in
            self.attempts.iter().filter(|(_, attempt)| attempt.name.ends_with("receipt"))
        {
            let is_late = self.report.is_strict && receipts.insert(name) && *index > self.result;
            require(!is_late, "child outlives its parent", *index, || {
                "a caller had the parent's result before".into()
            })?;
        }
        let mut packs = self.attempts.iter().filter(|(_, attempt)| attempt.name.ends_with("pack"));
        packs.try_for_each(|(index, Attempt { name, .. })| {
            let holds = failed.is_some_and(|(pack, _)| pack == name) || self.report.facts.contains_key(name);
            require(holds, "child abandoned", *index, || {
                "its parent has neither awaited nor cancelled it".into()
            })
        })
    }

    /// The function itself waits for the signals of its children, and for the relayed ones that `Close` names.
    fn check_signals(&self, relayed: &[u64]) -> Result<(), Violation> {
        let read = &self.report.signals;
        let is_unique = BTreeSet::from_iter(read).len() == read.len();
        require(is_unique, "signal doubled", self.result, || format!("it has read {read:?}"))?;
        let mut latest = None;
        for (index, op) in self.operations.iter().enumerate() {
            let (id, may_be_sent) = match op.input {
                Ask::Signal(id) => (id, may_be_accepted(op)),
                Ask::Relay(id) => (id, may_be_accepted(op) && relayed.contains(&id)),
                _ => continue,
            };
            let (place, message) =
                (read.iter().position(|other| *other == id), || format!("it has read {read:?}"));
            require(place.is_none() || may_be_sent, "stray signal", index, message)?;
            require(place.is_some() || !self.is_in_time(op), "signal lost", index, message)?;
            if place.is_some() && matches!(op.input, Ask::Signal(_)) {
                require(latest < place, "signals out of order", index, message)?;
                latest = if is_accepted(op) { place } else { latest };
            }
        }
        Ok(())
    }

    fn check_cancellation(&self) -> Result<(), Violation> {
        let cancels = || self.operations.iter().filter(|op| matches!(op.input, Ask::Cancel));
        let (holds, rule) = match self.report.is_cancelled {
            true => (cancels().any(may_be_accepted), "stray cancellation"),
            false => (!cancels().any(|op| self.is_in_time(op)), "cancellation lost"),
        };
        require(holds, rule, self.result, || "the function and its callers disagree".into())
    }

    /// Each attempt has its pieces in order and after a mark, and the last attempt is the recorded one.
    fn check_progress(&self, stored: &[Piece]) -> Result<(), Violation> {
        let (audit, message) = (self.operations.len() - 1, || format!("the log has {stored:?}"));
        let (mut latest, mut has_ended) = (None, false);
        for piece in stored {
            let follows = match *piece {
                Progress::Value(_, (token, number)) => {
                    latest.replace((token, number)) == number.checked_sub(1).map(|before| (token, before))
                }
                Progress::Restarted(_) => {
                    latest = None;
                    true
                }
                Progress::Ended(_) => true,
            };
            require(follows && !has_ended, "attempt not marked", audit, message)?;
            has_ended = matches!(piece, Progress::Ended(_));
        }
        let is_whole = match self.report.facts.get(&format!("0/{STREAM}")) {
            Some(Fact::Value(token)) => has_ended && latest == Some((*token, PIECES - 1)),
            _ => has_ended || stored.is_empty(),
        };
        require(is_whole, "progress lost", audit, message)?;
        self.operations.iter().enumerate().try_for_each(|(index, op)| match op.output() {
            Some(Seen::Progress(seen)) => {
                require(stored.starts_with(seen), "follower misled", index, message)
            }
            _ => Ok(()),
        })
    }

    /// Whether it was acknowledged before anybody began to close the run.
    fn is_in_time(&self, op: &Op) -> bool {
        let mut closes = self.operations.iter().filter(|close| matches!(close.input, Ask::Close));
        is_accepted(op) && closes.all(|close| op.precedes(close))
    }
}

fn is_accepted(op: &Op) -> bool {
    op.output() == Some(&Seen::Accepted)
}

fn may_be_accepted(op: &Op) -> bool {
    is_accepted(op) || (op.output().is_none() && !op.is_refused())
}

fn require(
    holds: bool,
    rule: &'static str,
    operation: usize,
    message: impl FnOnce() -> String,
) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation::new(rule, operation, message())) }
}

/// The step that emits progress, before any restart.
pub const STREAM: &str = "stream";
pub const PIECES: u64 = 2;
/// The operations that post to an account.
const CALLS: [&str; 6] = ["pay", "refund", "debit", "credit", "bid", "postage"];
