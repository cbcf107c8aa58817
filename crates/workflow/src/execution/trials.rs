//! The line in which [suspects](crate::format::deaths) wait for their trials. A node or worker has one for all its kinds.
//!
//! One crash is ordinary, so after one death a trial begins at once. The others let it go first, because it may be the cause of their last death.
//!
//! Two power failures make a suspect of every running step. So once the line is slow, each round takes twice as many. A death then
//! holds none of them back, and they go first in the next process.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use genserver::System;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::execution::polling::locked;
use crate::format::deaths::{ALONE_AFTER, Suspicion, Trial};

/// An attempt's place in a round of trials. Drop it when the attempt's outcome is committed.
#[derive(Debug)]
pub struct TrialSlot {
    is_alone: bool,
    round: oneshot::Receiver<()>,
}

#[derive(Default)]
struct Line {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// By their deaths, and then by their arrival.
    waiting: BTreeMap<(Reverse<u32>, u64), Suspect>,
    arrivals: u64,
    /// The trials that have begun at once, with their times.
    unordered: Vec<(Instant, oneshot::Sender<()>)>,
    /// A task runs the rounds.
    is_served: bool,
}

struct Suspect {
    window: Duration,
    since: Instant,
    trial_slot: oneshot::Sender<TrialSlot>,
}

impl TrialSlot {
    /// Waits for a trial. It is cancel safe.
    pub async fn take(system: &System, Suspicion { deaths, window }: Suspicion) -> Self {
        let _may_exist = system.set_host(Arc::<Line>::default());
        let line: Arc<Line> = system.host().expect("it was set above");
        if deaths < ALONE_AFTER {
            return line.admit_at_once();
        }
        let (trial_slot, admitted) = oneshot::channel();
        if line.join(deaths, Suspect { window, since: Instant::now(), trial_slot }) {
            system.tasks("the workflow layer").spawn(async move { line.serve().await });
        }
        match admitted.await {
            Ok(trial_slot) => trial_slot,
            // The runtime is ending.
            Err(_) => std::future::pending().await,
        }
    }

    /// Waits until the attempt has outlasted its trial. Its run must learn that at once, because the next one is about to begin.
    pub async fn passed(&mut self) {
        if !self.round.is_terminated() {
            let _closed = (&mut self.round).await;
        }
    }

    pub(crate) fn trial(&self, process: u64) -> Trial {
        Trial { process, is_alone: self.is_alone }
    }
}

impl Line {
    fn admit_at_once(&self) -> TrialSlot {
        let unordered = &mut locked(&self.state).unordered;
        if unordered.len().is_power_of_two() {
            unordered.retain(|(_, trial_slot)| !trial_slot.is_closed());
        }
        let (trial_slot, round) = oneshot::channel();
        unordered.push((Instant::now(), trial_slot));
        TrialSlot { is_alone: false, round }
    }

    /// Waits until those that were admitted at once have ended, or have run for this long.
    async fn outwait_unordered(&self, time: Duration) {
        let began = Instant::now();
        let is_young = |(since, trial_slot): &(Instant, oneshot::Sender<()>)| {
            since.elapsed() < time && !trial_slot.is_closed()
        };
        while began.elapsed() < time && locked(&self.state).unordered.iter().any(is_young) {
            tokio::time::sleep(RECESS).await;
        }
    }

    /// Returns whether the caller must start the rounds.
    fn join(&self, deaths: u32, suspect: Suspect) -> bool {
        let state = &mut *locked(&self.state);
        state.arrivals += 1;
        state.waiting.insert((Reverse(deaths), state.arrivals), suspect);
        !std::mem::replace(&mut state.is_served, true)
    }

    async fn serve(&self) {
        // The others that have died with the first one are on their way.
        tokio::time::sleep(RECESS).await;
        let mut size = 1;
        while let Some(round) = self.next_round(size) {
            size = round.len();
            self.run(round).await;
        }
    }

    fn next_round(&self, last_size: usize) -> Option<Vec<Suspect>> {
        let State { waiting, is_served, .. } = &mut *locked(&self.state);
        waiting.retain(|_, suspect| !suspect.trial_slot.is_closed());
        *is_served = !waiting.is_empty();
        let (most, _) = *waiting.keys().next()?;
        let is_slow = waiting.values().any(|suspect| suspect.since.elapsed() >= PATIENCE);
        // With more than half of them, a death would not narrow the search.
        let half = waiting.range(..=(most, u64::MAX)).count().div_ceil(2);
        let size = if is_slow { half.min(2 * last_size) } else { 1 };
        Some(std::iter::from_fn(|| waiting.pop_first()).take(size).map(|(_, suspect)| suspect).collect())
    }

    async fn run(&self, round: Vec<Suspect>) {
        let is_alone = round.len() == 1;
        let window = round.iter().map(|suspect| suspect.window).max().unwrap_or_default();
        self.outwait_unordered(window.min(PATIENCE)).await;
        let mut trial_slots = Vec::new();
        for suspect in round {
            let (trial_slot, round) = oneshot::channel();
            let _may_have_left = suspect.trial_slot.send(TrialSlot { is_alone, round });
            trial_slots.push(trial_slot);
        }
        let ended = async {
            for trial_slot in &mut trial_slots {
                trial_slot.closed().await;
            }
        };
        if tokio::time::timeout(window, ended).await.is_ok() {
            return;
        }
        drop(trial_slots);
        tokio::time::sleep(RECESS).await;
    }
}

/// Until a suspect has waited this long, each runs alone.
const PATIENCE: Duration = Duration::from_secs(300);
/// Time for the runs to record that their trials have passed, also through a hand-over.
const RECESS: Duration = Duration::from_secs(2);
