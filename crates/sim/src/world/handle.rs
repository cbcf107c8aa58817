//! The [`World`]: what a test observes and claims. Its faults are in `faults`, and its members in `membership`.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError};
use std::thread;
use std::time::Duration;

use super::run::IDLE_TURN_MS;
use super::state::{State, TEST};
use super::timeline::Kind;
use super::{Error, capture, ms};
use crate::Random;

/// The machines, network and clock of one run. Clones refer to the same world, and programs may use them too.
///
/// A method that takes the name of a machine panics if there is none, which fails the run.
#[derive(Clone)]
pub struct World(Arc<Mutex<State>>);

impl World {
    /// The world in which the caller runs, or `None` outside a simulation.
    #[must_use]
    pub fn current() -> Option<Self> {
        capture::current()
    }

    /// The seed of this run.
    #[must_use]
    pub fn seed(&self) -> u64 {
        self.state().seed
    }

    /// The simulated time since the run began.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        Duration::from_millis(self.state().now_ms)
    }

    /// Whether the world has [settled](Self::settle), and no fault has happened since.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.state().settled.is_some()
    }

    /// Lets simulated time pass.
    pub async fn run_for(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }

    /// A new generator that follows the seed. Each machine has its own sequence of generators.
    #[must_use]
    pub fn random(&self) -> Random {
        let mut state = self.state();
        match state.live_process() {
            Some(process) => state.machines[process.machine].random.fork(),
            None => Random::new(0),
        }
    }

    /// Adds a line to the timeline, in the caller's lane.
    pub fn note(&self, text: impl fmt::Display) {
        let text = text.to_string();
        let mut state = self.state();
        if let Some(process) = state.live_process() {
            state.record(process.machine, Kind::Note, text);
        }
    }

    /// Fails the run if `holds` is false. Unlike a panic, it does not unwind the caller.
    pub fn always(&self, holds: bool, claim: &str) {
        let mut state = self.state();
        if let Some(process) = state.live_process().filter(|_| !holds) {
            state.fail(process.machine, claim, "this claim does not hold".to_owned());
        }
    }

    /// Fails the simulation if `holds` is false at every call, in all seeds. It proves that a test reaches a rare case.
    pub fn sometimes(&self, holds: bool, claim: &str) {
        let mut state = self.state();
        if state.live_process().is_some() {
            *state.summary.claims.entry(claim.to_owned()).or_default() += u64::from(holds);
        }
    }

    pub(super) fn new(state: State) -> Self {
        Self(Arc::new(Mutex::new(state)))
    }

    /// It never returns to an abandoned thread, which could otherwise fill the memory with records.
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        loop {
            let state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            if state.abandoned.is_none_or(|abandoned| abandoned != thread::current().id()) {
                return state;
            }
            drop(state);
            thread::park();
        }
    }

    pub(super) fn try_state(&self) -> Option<MutexGuard<'_, State>> {
        match self.0.try_lock() {
            Ok(state) => Some(state),
            Err(TryLockError::Poisoned(poisoned)) => Some(poisoned.into_inner()),
            Err(TryLockError::WouldBlock) => None,
        }
    }

    /// Fails the run, and returns the same as an error for the test.
    pub(super) fn fail(&self, obstacle: Obstacle, rule: &str) -> Error {
        let mut state = self.state();
        let error = format!("{rule}: {}: {}", state.machines[obstacle.machine].name, obstacle.message);
        state.fail(obstacle.machine, rule, obstacle.message);
        error.into()
    }

    /// Polls until `probe` finds no obstacle. Returns the last one if the time is up before.
    pub(super) async fn until(
        &self,
        within: Duration,
        mut probe: impl FnMut() -> Result<(), Obstacle>,
    ) -> Result<(), Obstacle> {
        let deadline_ms = self.state().now_ms.saturating_add(ms(within));
        loop {
            let result = probe();
            if result.is_ok() || self.state().now_ms >= deadline_ms {
                return result;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Why the world cannot go on yet.
pub(super) struct Obstacle {
    pub(super) machine: usize,
    pub(super) message: String,
}

impl Obstacle {
    pub(super) fn of_test(message: impl Into<String>) -> Self {
        Self { machine: TEST, message: message.into() }
    }
}

impl fmt::Debug for World {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("World").finish_non_exhaustive()
    }
}

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(IDLE_TURN_MS);
