//! Many seeds of one test: the self-check, and the shrinking of a failure.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::nemesis::FaultId;
use super::report::{Report, headline};
use super::run::{self, Run, Settings, Test};
use super::{Result, Seam, Summary, World};
use crate::{Failure, Seeds};

/// Runs `test` once for each seed, on all cores. Short for [`Simulation::new`] and [`Simulation::run`].
///
/// # Panics
///
/// If a seed fails, with its [`Report`].
#[track_caller]
pub fn run<F>(seeds: Range<u64>, test: impl Fn(World) -> F + Send + Sync + 'static) -> Summary
where
    F: Future<Output = Result> + 'static,
{
    Simulation::new(test).run(seeds)
}

/// A test, and the limits of its runs.
///
/// | variable | effect |
/// |---|---|
/// | `CLUSTERLUCK_SEED` | runs only this seed |
/// | `CLUSTERLUCK_HTML` | writes the timeline of a failure to this file, as one page |
#[derive(Clone)]
#[must_use = "no seed runs until `run`, `try_run` or `survey` is called"]
pub struct Simulation {
    test: Test,
    settings: Settings,
    repeated_seeds: u64,
    shrinking_runs: usize,
}

impl Simulation {
    /// A simulation of `test`. The test is called for each run, so it must keep no state between calls.
    pub fn new<F>(test: impl Fn(World) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result> + 'static,
    {
        let settings = Settings { time_limit: TIME_LIMIT, watchdog: WATCHDOG, open_seam: None };
        let test: Test = Arc::new(move |world| Box::pin(test(world)));
        Self { test, settings, repeated_seeds: 1, shrinking_runs: SHRINKING_RUNS }
    }

    /// Runs the first `seeds` seeds twice, and fails if the two runs differ. Default 1. A failing seed is always repeated.
    pub fn self_check(self, seeds: u64) -> Self {
        Self { repeated_seeds: seeds, ..self }
    }

    /// How many runs may be spent on finding the faults that matter to a failure. Default 100.
    pub fn shrinking_runs(self, runs: usize) -> Self {
        Self { shrinking_runs: runs, ..self }
    }

    /// Fails a run that takes more simulated time. Default 10 minutes.
    pub fn time_limit(mut self, limit: Duration) -> Self {
        self.settings.time_limit = limit;
        self
    }

    /// Fails a run in which simulated time stands still for this much real time. Default 30 s. Raise it in a debugger.
    pub fn watchdog(mut self, limit: Duration) -> Self {
        self.settings.watchdog = limit;
        self
    }

    /// Leaves one source of nondeterminism in place, to show that the self-check finds it.
    #[doc(hidden)]
    pub fn open_seam(mut self, seam: Seam) -> Self {
        self.settings.open_seam = Some(seam);
        self
    }

    /// Runs the seeds on all cores, until one fails.
    ///
    /// # Panics
    ///
    /// If a seed fails, with its [`Report`].
    #[track_caller]
    pub fn run(&self, seeds: Range<u64>) -> Summary {
        match self.try_run(seeds) {
            Ok(summary) => summary,
            Err(report) => panic!("{}", report.publish()),
        }
    }

    /// Like [`run`](Self::run), for a test that expects a failure.
    ///
    /// # Errors
    ///
    /// The report on the lowest seed that fails, or on a claim of [`World::sometimes`] that held in no seed.
    ///
    /// # Panics
    ///
    /// If the range is empty.
    #[track_caller]
    pub fn try_run(&self, seeds: Range<u64>) -> std::result::Result<Summary, Box<Report>> {
        assert!(!seeds.is_empty(), "the range {seeds:?} has no seed, so nothing would be tested");
        let (first, failed) = (seeds.start, Mutex::new(Vec::new()));
        let is_replay = Seeds::is_replay();
        let runs = Seeds::new(seeds).or_replay().run(|seed| {
            self.attempt(seed, if is_replay { 0 } else { seed - first }).map_err(|attempt| {
                failed.lock().unwrap_or_else(PoisonError::into_inner).push(attempt);
                "it is reported below"
            })
        });
        let failed = failed.into_inner().unwrap_or_else(PoisonError::into_inner);
        if let Some(attempt) = failed.into_iter().min_by_key(|attempt| attempt.run.seed) {
            return Err(Box::new(self.diagnose(*attempt)));
        }
        assert!(runs.failed.is_empty(), "the simulation itself has failed: {}", runs.failed[0]);
        let summary = runs.total();
        match summary.unreached().first().filter(|_| !is_replay) {
            Some(claim) => Err(Box::new(Report::of_unreached(claim, summary.seeds))),
            None => Ok(summary),
        }
    }

    /// Runs all seeds, even after a failure, and shrinks nothing. Returns the counts of all, and one line for each failure.
    ///
    /// A claim that never held is no failure of a seed, so check [`Summary::unreached`] too.
    #[must_use]
    pub fn survey(&self, seeds: Range<u64>) -> (Summary, Vec<Failure>) {
        let first = seeds.start;
        let runs = Seeds::new(seeds).keep_going().run(|seed| {
            Ok::<_, String>(match self.attempt(seed, seed - first) {
                Ok(summary) => (summary, None),
                Err(attempt) => {
                    let message = headline(&attempt.run, attempt.again.as_ref());
                    (attempt.run.summary, Some(Failure { seed, message }))
                }
            })
        });
        let (mut total, mut failures) = (Summary::default(), runs.failed);
        for (summary, failure) in runs.passed {
            total += summary;
            failures.extend(failure);
        }
        (total, failures)
    }

    fn attempt(&self, seed: u64, position: u64) -> std::result::Result<Summary, Box<Attempt>> {
        let run = self.once(seed, &BTreeSet::new());
        let again =
            (position < self.repeated_seeds && !run.is_hung).then(|| self.once(seed, &BTreeSet::new()));
        if run.failure.is_none() && again.as_ref().is_none_or(|again| run.is_repeated_by(again)) {
            return Ok(run.summary);
        }
        Err(Box::new(Attempt { run, again }))
    }

    fn diagnose(&self, Attempt { run, again }: Attempt) -> Report {
        let planned = run.faults.len();
        if run.is_hung {
            return Report::of_failure(run, planned);
        }
        let again = again.unwrap_or_else(|| self.once(run.seed, &BTreeSet::new()));
        match run.is_repeated_by(&again) {
            true => Report::of_failure(self.shrink(run), planned),
            false => Report::of_difference(run, &again),
        }
    }

    /// Leaves out all faults, then halves of them, and so on down to single ones, while the same rule is broken.
    fn shrink(&self, mut smallest: Run) -> Run {
        let symptom = smallest.symptom();
        let (mut skipped, mut runs) = (BTreeSet::new(), 0);
        let mut size = smallest.faults.len();
        while size > 0 {
            let ids: Vec<FaultId> = smallest.faults.iter().map(|(id, _)| *id).collect();
            // From the end, because faults after the failure cannot matter.
            for chunk in ids.rchunks(size).take(self.shrinking_runs - runs) {
                let fewer = skipped.iter().chain(chunk).copied().collect();
                let run = self.once(smallest.seed, &fewer);
                runs += 1;
                if run.symptom() == symptom {
                    (smallest, skipped) = (run, fewer);
                }
            }
            // Without one fault, another may have become unnecessary.
            let has_shrunk = smallest.faults.len() < ids.len();
            size = if size == 1 { usize::from(has_shrunk) } else { size.div_ceil(2) };
        }
        smallest
    }

    fn once(&self, seed: u64, skipped: &BTreeSet<FaultId>) -> Run {
        run::run(&self.test, self.settings, seed, skipped)
    }
}

/// A seed that failed, or whose two runs differ.
struct Attempt {
    run: Run,
    again: Option<Run>,
}

impl fmt::Debug for Simulation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Simulation").field("settings", &self.settings).finish_non_exhaustive()
    }
}

const TIME_LIMIT: Duration = Duration::from_secs(600);
/// A turn takes microseconds. This leaves room for a loaded machine, and for the check of a long history.
const WATCHDOG: Duration = Duration::from_secs(30);
const SHRINKING_RUNS: usize = 100;
