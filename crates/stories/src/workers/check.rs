//! What the story has observed, and what is promised about that. Times are those of the world.

use std::collections::BTreeMap;
use std::time::Duration;

use clusterluck::workflow::{Progress, Status};

use crate::holds::DEATHS;

#[derive(Debug, Default)]
pub struct Observed {
    pub jobs: BTreeMap<String, Job>,
    /// In the order in which they began.
    pub attempts: Vec<Attempt>,
    /// For each process of a worker: its start, and its probes that the queue has answered.
    pub contacts: Vec<Vec<Contact>>,
    /// The most permits that the queue has shown as granted. A worker that comes back with an attempt gets no grant.
    pub most_permits: u64,
    /// The tickets that were held or waiting after all runs had ended.
    pub leaked_tickets: u64,
}

/// One run.
#[derive(Debug, Default)]
pub struct Job {
    /// The ends that its input and the operator's commands explain.
    pub allowed: Vec<Option<Status>>,
    /// `None` if it is not stored.
    pub end: Option<Status>,
    pub may_be_resumed: bool,
    /// Its lost attempts, each time that it was found held back.
    pub holds: Vec<u32>,
    /// Its output: for each operation, the index of the attempt that has produced the result.
    pub results: BTreeMap<String, usize>,
    /// For each operation: its failures, its lost attempts, and the attempt that has ended it.
    pub accounted_attempts: BTreeMap<String, u32>,
    /// A value is the index of its attempt, and its number within that.
    pub progress: Vec<Progress<(usize, u32)>>,
}

/// One execution of the code of a task or blocking step.
#[derive(Debug, Clone)]
pub struct Attempt {
    pub run: String,
    pub operation: String,
    pub idempotency_key: String,
    /// `None` for a blocking step.
    pub process: Option<usize>,
    pub began: Duration,
    pub ended: Option<Duration>,
    /// If it has succeeded, how many values it had emitted.
    pub success: Option<u32>,
}

#[derive(Debug, Clone, Copy)]
pub struct Contact {
    pub sent: Duration,
    pub answered: Duration,
}

type Verdict = Result<(), &'static str>;

impl Observed {
    /// The error begins with the promise that is broken.
    pub fn check(&self) -> Result<(), String> {
        for (index, attempt) in self.attempts.iter().enumerate() {
            let running =
                Vec::from_iter(self.attempts[..index].iter().filter(|other| other.outlasts(attempt.began)));
            self.check_beginning(attempt, &running)
                .map_err(|promise| format!("{promise}: {attempt:?} begins beside {running:?}"))?;
        }
        for (key, job) in &self.jobs {
            let attempts = Vec::from_iter(self.attempts.iter().filter(|attempt| attempt.run == *key));
            self.check_job(key, job, &attempts)
                .map_err(|promise| format!("{promise}: {key} {job:?} {attempts:?}"))?;
        }
        require(self.most_permits <= PERMITS.into(), "a queue keeps its limit")?;
        Ok(require(self.is_idle(), "no ticket or slot leaks")?)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.leaked_tickets == 0 && self.attempts.iter().all(|attempt| attempt.ended.is_some())
    }

    fn check_beginning(&self, attempt: &Attempt, running: &[&Attempt]) -> Verdict {
        let beside = running.iter().filter(|other| other.process == attempt.process);
        require(attempt.process.is_none() || beside.count() < SLOTS as usize, "a worker keeps to its slots")?;
        if !self.is_connected(attempt, attempt.began) {
            return Ok(());
        }
        let counted = Vec::from_iter(running.iter().filter(|other| self.is_connected(other, attempt.began)));
        if counted.iter().any(|other| other.run == attempt.run) {
            return Err(if attempt.operation == DISCARD {
                OVERTAKEN
            } else {
                "attempts overlap only if a worker is lost"
            });
        }
        require(counted.len() < PERMITS as usize, "a queue keeps its limit")?;
        let of_tenant = counted.iter().filter(|other| tenant(&other.run) == tenant(&attempt.run));
        require(of_tenant.count() < PER_TENANT as usize, "a tenant keeps its limit")
    }

    fn check_job(&self, key: &str, job: &Job, attempts: &[&Attempt]) -> Verdict {
        require(job.allowed.contains(&job.end), "a run ends as its input and its operator decide")?;
        require(job.holds.iter().all(|lost| *lost >= DEATHS), "only three lost attempts hold a run back")?;
        // A resume begins the counts again, and a terminated attempt has no entry.
        for (operation, accounted) in job.accounted_attempts.iter().filter(|_| !job.may_be_resumed) {
            let begun = attempts
                .iter()
                .filter(|attempt| attempt.operation == *operation && attempt.process.is_some());
            require(begun.count() <= *accounted as usize, "each attempt is accounted for")?;
        }
        if matches!(job.end, Some(Status::Failed | Status::Cancelled)) {
            let undo = attempts
                .iter()
                .rposition(|attempt| attempt.operation == DISCARD && attempt.success.is_some());
            let mut standing =
                attempts[undo.unwrap_or(0)..].iter().filter(|attempt| attempt.operation == RENDER);
            match undo {
                Some(_) => require(standing.all(|late| !self.is_connected(late, late.began)), OVERTAKEN)?,
                None => require(standing.next().is_none(), "a saga that has failed has undone its task")?,
            }
        }
        let progress = standing_values(&job.progress)?;
        for (operation, &index) in &job.results {
            let values = progress.get(operation.as_str()).map_or(&[][..], Vec::as_slice);
            self.check_result(key, operation, index, values)?;
        }
        Ok(())
    }

    fn check_result(&self, run: &str, operation: &str, index: usize, values: &[usize]) -> Verdict {
        let source =
            self.attempts.get(index).filter(|source| source.run == run && source.operation == operation);
        let Some(source @ &Attempt { success: Some(emitted), .. }) = source else {
            return Err("a result comes from a successful attempt of its operation");
        };
        let voids_it = |later: &Attempt| {
            let has_new_key = later.operation == operation && later.idempotency_key != source.idempotency_key;
            let undoes_it = later.operation == DISCARD && operation == RENDER;
            later.run == run && (has_new_key || undoes_it) && self.is_connected(later, later.began)
        };
        require(!self.attempts[index..].iter().any(voids_it), "a result has the present idempotency key")?;
        require(values == vec![index; emitted as usize], EXACT)
    }

    /// Whether it is on a worker that the queue has had no reason to count as lost by then.
    fn is_connected(&self, attempt: &Attempt, time: Duration) -> bool {
        attempt.process.is_some_and(|process| time < self.first_outage(process))
    }

    /// The earliest time at which a worker could be lost.
    fn first_outage(&self, process: usize) -> Duration {
        let mut heard = self.contacts[process][0].sent;
        for contact in &self.contacts[process] {
            if contact.answered < heard + OUTAGE {
                heard = contact.sent;
            }
        }
        heard + OUTAGE
    }
}

impl Attempt {
    fn outlasts(&self, time: Duration) -> bool {
        self.ended.is_none_or(|ended| ended > time)
    }
}

/// For each operation, the attempt of each value that is not discarded. No value may be missing, repeated or among those of another attempt.
pub(crate) fn standing_values(
    progress: &[Progress<(usize, u32)>],
) -> Result<BTreeMap<&str, Vec<usize>>, &'static str> {
    let mut standing = BTreeMap::<_, Vec<_>>::new();
    for update in progress {
        if let Progress::Value(operation, (attempt, number)) = update {
            let values = standing.entry(operation.as_str()).or_default();
            require(*values == vec![*attempt; *number as usize], EXACT)?;
            values.push(*attempt);
        } else if let Progress::Restarted(operation) = update {
            standing.remove(operation.as_str());
        }
    }
    Ok(standing)
}

pub(super) fn tenant(run: &str) -> &str {
    &run[..1]
}

pub(crate) fn require(holds: bool, promise: &'static str) -> Verdict {
    if holds { Ok(()) } else { Err(promise) }
}

/// A task, and its undo action.
pub const RENDER: &str = "render";
pub const DISCARD: &str = "discard";
/// Two workers have more slots than the queue has permits, and one has fewer. So each of these limits is reached.
pub const SLOTS: u32 = 3;
pub const PERMITS: u32 = 4;
pub const PER_TENANT: u32 = 3;
/// A worker is lost after 10 s without a poll. Its last poll may be 2 s older than its last probe.
const OUTAGE: Duration = Duration::from_secs(8);
const OVERTAKEN: &str = "an undo overtakes its task only if a worker is lost";
const EXACT: &str = "progress is exact";
