//! What the story has observed, and what is promised about that.

use std::collections::{BTreeMap, BTreeSet};

use clusterluck::workflow::Status;

#[derive(Debug, Default)]
pub struct Observed {
    pub jobs: BTreeMap<String, Job>,
    /// The accounts of the ledger that were debited twice, or credited without a debit.
    pub overdrawn: BTreeSet<String>,
    /// The most permits that the queue of steps has shown as held.
    pub most_permits: u64,
    /// The permits of all queues that were held or awaited after all runs had ended.
    pub leaked_permits: u64,
    /// Why a run has refused a resume that needed no decision of the operator.
    pub refusals: Vec<String>,
}

/// One run, and its effects. Those outside the store are identified by their idempotency keys.
#[derive(Debug, Default)]
pub struct Job {
    pub charges: BTreeSet<String>,
    /// The charges that were refunded.
    pub refunds: BTreeSet<String>,
    /// The most charges that have stood at once.
    pub most_charges: usize,
    /// The charge that each invoice is for.
    pub invoices: BTreeMap<String, String>,
    pub mails: BTreeSet<String>,
    pub shipments: BTreeSet<String>,
    /// How many rewinds were sent.
    pub rewinds: usize,
    pub is_deleted: bool,
    /// When the faults were over, and it had ended.
    pub settled: Option<Standing>,
    /// After it was resumed until it had completed.
    pub last: Option<Standing>,
    /// How many of its children are stored at the end.
    pub children: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Standing {
    pub status: Status,
    pub charges: usize,
    pub debits: i32,
}

impl Observed {
    /// The error begins with the promise that is broken.
    pub fn check(&self) -> Result<(), String> {
        let Self { jobs, overdrawn, most_permits, leaked_permits, refusals } = self;
        for (key, job) in jobs {
            job.check().map_err(|promise| format!("{promise}: {key} {job:?}"))?;
        }
        let all = || {
            require(!overdrawn.contains(TICKS), "the runs of a schedule do not overlap")?;
            require(overdrawn.is_empty(), "a call takes effect once, and is undone once")?;
            require(*most_permits <= PERMITS_MAX.into(), "a queue keeps its limit")?;
            require(*leaked_permits == 0, "no permit leaks")?;
            require(refusals.is_empty(), "a run whose saga names its undo actions can be resumed")
        };
        all().map_err(|promise| {
            format!("{promise}: {overdrawn:?} {most_permits} {leaked_permits} {refusals:?}")
        })
    }
}

impl Job {
    pub fn standing_charges(&self) -> usize {
        self.charges.difference(&self.refunds).count()
    }

    fn check(&self) -> Result<(), &'static str> {
        let repetitions = self.mails.len().max(self.shipments.len()).saturating_sub(1);
        require(
            self.most_charges <= 1 && repetitions <= self.rewinds,
            "a resumed run repeats no effect that still stands",
        )?;
        if self.is_deleted {
            return require(
                self.last.is_none() && self.children == 0,
                "a deleted run is gone, with its children",
            );
        }
        let is_undone = |Standing { status, charges, debits }| {
            !matches!(status, Status::Failed | Status::Cancelled) || (charges, debits) == (0, 0)
        };
        require(self.settled.is_none_or(is_undone), "a saga that has failed has undone its work")?;
        let last =
            self.last.filter(|last| last.status == Status::Completed).ok_or("a resumed run completes")?;
        let is_whole =
            (last.charges, last.debits) == (1, 1) && !self.mails.is_empty() && !self.shipments.is_empty();
        let is_invoiced = self.invoices.values().any(|charge| !self.refunds.contains(charge));
        require(is_whole && is_invoiced, "a resumed run trusts no effect that was undone")
    }
}

fn require(holds: bool, promise: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(promise) }
}

/// The account of the schedule's runs.
pub const TICKS: &str = "ticks";
/// The highest limit that the operator gives the queue of steps.
pub const PERMITS_MAX: u32 = 4;
