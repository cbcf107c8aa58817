//! What the story has observed, and what is promised about that. It trusts nothing that a queue reports.

use std::ops::Range;
use std::time::Duration;

use clusterluck::sim::SECOND;
use clusterluck::workflow::Progress;
use serde::{Deserialize, Serialize};

use crate::workers::check::{require, standing_values};

#[derive(Debug, Default)]
pub struct Observed {
    pub jobs: Vec<Job>,
    pub processes: Vec<Process>,
    /// In the order in which they began.
    pub attempts: Vec<Attempt>,
    pub undos: Vec<Undo>,
    /// When the silent processes were cut off.
    pub silences: Vec<Range<Duration>>,
    /// A tenant may hold a ticket without an attempt, because a worker was lost with it. The shares of tenants are then not checked.
    pub has_hidden_tickets: bool,
}

/// One run.
#[derive(Debug, Default)]
pub struct Job {
    pub order: Order,
    pub started: Duration,
    pub is_cancelled: bool,
    pub end: End,
    /// A value is the index of its attempt, and its number within that.
    pub progress: Vec<Progress<(usize, u32)>>,
}

/// A task, with the limits that the program chooses for it.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Order {
    pub job: usize,
    pub tenant: u8,
    pub priority: i32,
    pub duration: Duration,
    /// How many values of progress it emits.
    pub values: u32,
    pub needs_new_build: bool,
    /// It ends any process that runs it.
    pub is_deadly: bool,
    /// Otherwise its undo action is a step.
    pub has_undo_task: bool,
    /// `None` is unlimited, here and for `hold_after`.
    pub attempts: Option<u32>,
    pub hold_after: Option<u32>,
    pub lost_after: Option<Duration>,
    pub abandon_after: Option<Duration>,
    pub is_at_most_once: bool,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub enum End {
    #[default]
    Open,
    /// With the index of the attempt whose result counts.
    Completed(usize),
    Failed(String),
    Cancelled,
    HeldBack,
}

#[derive(Debug, Clone, Copy)]
pub struct Process {
    pub slots: usize,
    pub is_silent: bool,
}

/// One execution of the code of a task.
#[derive(Debug, Clone, Copy)]
pub struct Attempt {
    pub job: usize,
    pub is_undo: bool,
    pub process: usize,
    pub began: Duration,
    pub ended: Option<Duration>,
}

#[derive(Debug, Clone, Copy)]
pub struct Undo {
    pub job: usize,
    /// `None` for a step.
    pub process: Option<usize>,
    pub began: Duration,
}

type Verdict = Result<(), &'static str>;

impl Observed {
    /// The error begins with the promise that is broken.
    pub fn check(&self) -> Result<(), String> {
        let explain = |promise, job: usize, time: Duration| {
            let attempts = Vec::from_iter(self.attempts_of(job));
            format!(
                "{promise}: at {time:?}, {:?} {attempts:?}, with the silences {:?}",
                self.jobs[job], self.silences
            )
        };
        for (index, attempt) in self.attempts.iter().enumerate() {
            self.check_beginning(index).map_err(|promise| explain(promise, attempt.job, attempt.began))?;
        }
        for undo in &self.undos {
            self.check_undo(undo).map_err(|promise| explain(promise, undo.job, undo.began))?;
        }
        for job in &self.jobs {
            self.check_end(job).map_err(|promise| explain(promise, job.order.job, job.started))?;
        }
        Ok(())
    }

    fn check_beginning(&self, index: usize) -> Verdict {
        let attempt = &self.attempts[index];
        let running = self.attempts[..index].iter().filter(|other| other.runs_at(attempt.began));
        let beside = Vec::from_iter(running.filter(|other| other.process == attempt.process));
        let is_twin = |other: &&Attempt| (other.job, other.is_undo) == (attempt.job, attempt.is_undo);
        require(!beside.iter().any(is_twin), "no process has two attempts of a task")?;
        require(
            beside.len() < self.processes[attempt.process].slots,
            "no process has more attempts than slots",
        )?;
        let is_fair = self.has_hidden_tickets || !self.jobs.iter().any(|job| self.passes_over(attempt, job));
        require(is_fair, "a tenant that waits and holds nothing gets the next slot")
    }

    /// Whether the attempt takes a further slot for its tenant, while this job of a tenant without one waits.
    fn passes_over(&self, attempt: &Attempt, job: &Job) -> bool {
        let order = &self.jobs[attempt.job].order;
        let around = attempt.began.saturating_sub(DELIVERY)..attempt.began + DELIVERY;
        let of_tenant =
            |tenant| self.attempts.iter().filter(move |other| self.jobs[other.job].order.tenant == tenant);
        // Only then is the order of the beginnings that of the grants.
        let is_alone = self.attempts.iter().filter(|other| around.contains(&other.began)).count() == 1;
        // The only attempt of a task also waits for a worker that is not on probation.
        let waits = !job.is_cancelled
            && !job.order.is_at_most_once
            && job.started < around.start
            && self.attempts_of(job.order.job).all(|own| own.began > attempt.began);
        is_alone
            && waits
            && job.order.priority >= order.priority
            && of_tenant(order.tenant)
                .any(|other| other.began < attempt.began && other.runs_at(attempt.began))
            && !of_tenant(job.order.tenant).any(|other| other.runs_at(attempt.began))
    }

    fn check_undo(&self, undo: &Undo) -> Verdict {
        let order = &self.jobs[undo.job].order;
        let is_overtaken = |attempt: &Attempt| {
            let abandoned_at = order.abandon_after.map(|grace| attempt.began + order.timeout() + grace);
            let is_in_contact =
                undo.process == Some(attempt.process) || self.is_in_contact(attempt.process, undo.began);
            attempt.runs_at(undo.began) && is_in_contact && abandoned_at.is_none_or(|time| undo.began < time)
        };
        require(
            !self.attempts_of(undo.job).any(is_overtaken),
            "no undo begins while a worker in contact runs the task",
        )
    }

    fn check_end(&self, Job { order, is_cancelled, end, progress, .. }: &Job) -> Verdict {
        let begun = self.attempts_of(order.job).count();
        require(!order.is_at_most_once || begun <= 1, "a task of at most once begins at most once")?;
        match end {
            _ if order.is_deadly => {
                require(*end == End::HeldBack, "a task that kills its process is held back")
            }
            End::Completed(attempt) => {
                let values = standing_values(progress)?.remove(TASK).unwrap_or_default();
                let is_own = self.attempts.get(*attempt).is_some_and(|attempt| attempt.job == order.job);
                let is_exact = is_own && values == vec![*attempt; order.values as usize];
                require(is_exact, "the progress is that of the attempt whose result counts")
            }
            End::Cancelled if *is_cancelled => Ok(()),
            End::Failed(failure) if order.is_at_most_once && (self.has_hidden_tickets || failure == SICK) => {
                Ok(())
            }
            End::HeldBack => Err("no good task is held back"),
            _ => Err("each good task completes within its attempts"),
        }
    }

    /// Without those of its undo action.
    fn attempts_of(&self, job: usize) -> impl Iterator<Item = &Attempt> {
        self.attempts.iter().filter(move |attempt| attempt.job == job && !attempt.is_undo)
    }

    fn is_in_contact(&self, process: usize, time: Duration) -> bool {
        let covers = |silence: &Range<Duration>| {
            (silence.start..silence.end.saturating_add(RECONNECTS_WITHIN)).contains(&time)
        };
        !self.processes[process].is_silent || !self.silences.iter().any(covers)
    }
}

impl Order {
    pub fn timeout(&self) -> Duration {
        self.duration + SECOND
    }
}

impl Attempt {
    fn runs_at(&self, time: Duration) -> bool {
        self.began <= time && self.ended.is_none_or(|ended| ended > time)
    }
}

/// The name of the operation.
pub const TASK: &str = "work";
/// The failure of a sick or outdated worker.
pub const SICK: &str = "this worker cannot run it";
/// A poll times out after 3 s, and the next follows within 2 s.
pub const RECONNECTS_WITHIN: Duration = Duration::from_secs(6);
/// From a request or a release to the attempt that it causes.
const DELIVERY: Duration = Duration::from_secs(1);
