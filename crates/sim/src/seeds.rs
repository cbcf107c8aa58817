//! Runs a range of seeds on all cores.

use std::any::Any;
use std::ffi::OsStr;
use std::num::NonZeroUsize;
use std::ops::{AddAssign, Range};
use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::{env, fmt, thread};

use netcore::input::variable;

/// A range of seeds, and how to run them.
///
/// The result does not depend on the number of threads or on their timing.
#[derive(Debug, Clone)]
#[must_use = "no seed runs until `run` or `check` is called"]
pub struct Seeds {
    range: Range<u64>,
    threads: NonZeroUsize,
    keeps_going: bool,
}

/// The results of [`Seeds::run`], in the order of their seeds.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Runs<T> {
    /// The results of the seeds that passed.
    pub passed: Vec<T>,
    /// The seeds that failed: at most one, unless [`Seeds::keep_going`] was set.
    pub failed: Vec<Failure>,
}

/// A seed whose run returned an error or panicked.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Failure {
    /// The seed that reproduces the failure.
    pub seed: u64,
    /// The error, or the message of the panic.
    pub message: String,
}

impl Seeds {
    /// The environment variable that makes [`check`](Self::check) run a single seed.
    pub const REPLAY: &str = "CLUSTERLUCK_SEED";

    /// Runs these seeds with one thread per core, and stops at the first failure.
    pub fn new(range: Range<u64>) -> Self {
        let threads = thread::available_parallelism().unwrap_or(NonZeroUsize::MIN);
        Self { range, threads, keeps_going: false }
    }

    /// Sets the number of threads.
    pub fn threads(self, threads: NonZeroUsize) -> Self {
        Self { threads, ..self }
    }

    /// Runs every seed, even after a failure.
    pub fn keep_going(self) -> Self {
        Self { keeps_going: true, ..self }
    }

    /// Calls `run` once for each seed. A panic counts as a failure of its seed.
    pub fn run<T: Send, E: fmt::Display>(self, run: impl Fn(u64) -> Result<T, E> + Sync) -> Runs<T> {
        // Seeds are handed out in order, and a started run always ends. So every seed below a failing one has a result.
        let (queue, is_stopped) = (Mutex::new(self.range.clone()), AtomicBool::new(false));
        let next = || match is_stopped.load(Ordering::Relaxed) {
            true => None,
            false => queue.lock().unwrap_or_else(PoisonError::into_inner).next(),
        };
        let work = || {
            let mut results = Vec::new();
            while let Some(seed) = next() {
                let result = run_one(seed, &run);
                is_stopped.fetch_or(result.is_err() && !self.keeps_going, Ordering::Relaxed);
                results.push((seed, result));
            }
            results
        };
        let mut results: Vec<_> = thread::scope(|scope| {
            let workers: Vec<_> = (0..self.threads.get()).map(|_| scope.spawn(work)).collect();
            workers.into_iter().flat_map(|worker| worker.join().expect("panics are caught")).collect()
        });
        results.sort_unstable_by_key(|(seed, _)| *seed);

        let mut runs = Runs { passed: Vec::new(), failed: Vec::new() };
        for (seed, result) in results {
            match result {
                Ok(passed) => runs.passed.push(passed),
                Err(message) => runs.failed.push(Failure { seed, message }),
            }
            if !self.keeps_going && !runs.failed.is_empty() {
                break;
            }
        }
        runs
    }

    /// [`run`](Self::run) for a test: every seed must pass. If [`REPLAY`](Self::REPLAY) is set, only that seed runs.
    ///
    /// # Panics
    ///
    /// If a seed fails, with the command that replays it. Also if the variable is not a number.
    #[track_caller]
    pub fn check<T: Send, E: fmt::Display>(self, run: impl Fn(u64) -> Result<T, E> + Sync) -> Runs<T> {
        let runs = self.or_replay().run(run);
        if let Some(failure) = runs.failed.first() {
            panic!("{failure}\nreplay with: {}", Self::replay_command(failure.seed));
        }
        runs
    }

    /// The seed that [`REPLAY`](Self::REPLAY) names, or else these seeds.
    #[track_caller]
    pub(crate) fn or_replay(self) -> Self {
        self.replaying(&env::var_os(Self::REPLAY).unwrap_or_default())
    }

    /// Whether [`REPLAY`](Self::REPLAY) is set. An empty variable is not.
    #[cfg(feature = "world")]
    pub(crate) fn is_replay() -> bool {
        env::var_os(Self::REPLAY).is_some_and(|raw| variable::value(Self::REPLAY, &raw) != Ok(None))
    }

    /// The command that runs one seed of the calling test.
    pub(crate) fn replay_command(seed: u64) -> String {
        // The test harness names each thread after its test.
        let test = thread::current().name().filter(|name| *name != "main").unwrap_or_default().to_owned();
        format!("{}={seed} cargo test {test}", Self::REPLAY)
    }

    #[track_caller]
    fn replaying(self, raw: &OsStr) -> Self {
        let text = match variable::value(Self::REPLAY, raw) {
            Ok(Some(text)) => text,
            Ok(None) => return self,
            Err(mistake) => panic!("{}: {mistake}", Self::REPLAY),
        };
        match text.parse::<u64>() {
            Ok(seed) if seed < u64::MAX => Self { range: seed..seed + 1, ..self },
            _ => panic!("{} must be a seed, not `{text}`", Self::REPLAY),
        }
    }
}

impl<T: Default + AddAssign> Runs<T> {
    /// The sum of the results of the seeds that passed.
    #[must_use]
    pub fn total(self) -> T {
        let mut total = T::default();
        self.passed.into_iter().for_each(|passed| total += passed);
        total
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        // An error may name its seed itself.
        let prefix = format!("seed {}: ", self.seed);
        write!(formatter, "{prefix}{}", self.message.strip_prefix(&prefix).unwrap_or(&self.message))
    }
}

impl std::error::Error for Failure {}

fn run_one<T, E: fmt::Display>(seed: u64, run: impl Fn(u64) -> Result<T, E>) -> Result<T, String> {
    panic::catch_unwind(AssertUnwindSafe(|| run(seed).map_err(|error| error.to_string())))
        .unwrap_or_else(|payload| Err(format!("panicked: {}", panic_message(&*payload))))
}

fn panic_message(payload: &(dyn Any + Send)) -> &str {
    let owned = payload.downcast_ref::<String>().map(String::as_str);
    owned.or_else(|| payload.downcast_ref::<&str>().copied()).unwrap_or("no message")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fails_at_multiples_of_seven(seed: u64) -> Result<u64, &'static str> {
        if seed.is_multiple_of(7) { Err("a multiple of seven") } else { Ok(seed) }
    }

    fn failed_seeds<T>(runs: &Runs<T>) -> Vec<u64> {
        runs.failed.iter().map(|failure| failure.seed).collect()
    }

    #[test]
    fn the_lowest_failing_seed_is_reported_with_any_number_of_threads() {
        for threads in (1..=8).filter_map(NonZeroUsize::new) {
            let runs = Seeds::new(1..1_000).threads(threads).run(fails_at_multiples_of_seven);
            assert_eq!((failed_seeds(&runs), runs.passed), (vec![7], vec![1, 2, 3, 4, 5, 6]));
        }
    }

    #[test]
    fn keep_going_reports_every_failure() {
        let runs = Seeds::new(1..16).keep_going().run(fails_at_multiples_of_seven);
        assert_eq!((failed_seeds(&runs), runs.total()), (vec![7, 14], 99));
    }

    #[test]
    fn a_panic_is_a_failure_of_its_seed() {
        let runs = Seeds::new(0..9).run(|seed| -> Result<(), String> {
            assert!(seed != 3, "broken at {seed}");
            Ok(())
        });
        assert_eq!(runs.failed[0].to_string(), "seed 3: panicked: broken at 3");
    }

    #[test]
    fn a_failure_names_its_seed_once() {
        let runs = Seeds::new(5..6).run(|seed| Err::<(), _>(format!("seed {seed}: lost")));
        assert_eq!(runs.failed[0].to_string(), "seed 5: lost");
    }

    #[test]
    #[should_panic = "CLUSTERLUCK_SEED=7 cargo test seeds::tests::check_prints_the_replay_command"]
    fn check_prints_the_replay_command() {
        Seeds::new(1..100).check(fails_at_multiples_of_seven);
    }

    #[test]
    fn a_replay_runs_only_its_seed() {
        assert_eq!(Seeds::new(0..9).replaying("40".as_ref()).run(fails_at_multiples_of_seven).passed, [40]);
    }

    #[test]
    fn an_empty_variable_replays_nothing() {
        for raw in ["", " ", "\"\""] {
            assert_eq!(
                Seeds::new(1..3).replaying(raw.as_ref()).run(fails_at_multiples_of_seven).passed,
                [1, 2]
            );
        }
    }

    #[test]
    #[should_panic = "CLUSTERLUCK_SEED must be a seed, not `many`"]
    fn a_replay_of_no_number_is_rejected() {
        drop(Seeds::new(0..9).replaying("many".as_ref()));
    }
}
