//! Finds the step or task that ends its process, by an abort or a lack of memory.
//!
//! Every attempt in that process dies with it, so a count alone would blame all of them. After a death an operation is a *suspect*, and its
//! attempts are *trials*. After two, they take turns in their process. It is held back if the process dies during a trial that runs alone.
//!
//! New attempts still begin beside that trial. If one of them is held back later, it explains the death, and the first hold is lifted.

use std::collections::VecDeque;
use std::time::Duration;

use genserver::System;
use netkernel::host;
use serde::{Deserialize, Serialize};

use crate::format::mark::is_default;

/// The processes that have died during the attempts of one operation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Deaths {
    count: u32,
    /// When its latest trial began.
    since_ms: u64,
    /// The last attempt that died has run for at most this long.
    lifetime_ms: u64,
    #[serde(skip_serializing_if = "is_default")]
    attempt: Exposure,
    /// The builds in which it is held back. With only one, a canary and its predecessor would release it in turn.
    #[serde(skip_serializing_if = "VecDeque::is_empty")]
    held_in: VecDeque<String>,
    /// The process whose death has held it back.
    #[serde(skip_serializing_if = "Option::is_none")]
    blamed_for: Option<Process>,
    /// The first few others. Another operation may be held back for each.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unexplained: Vec<Process>,
}

/// One start of a node or worker. It is the upper half of the random ids of its kinds and claims, which runs store anyway.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Process(u32);

/// What a death would prove about the present attempt.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Exposure {
    /// It runs beside any others. A suspect has not begun.
    #[default]
    Ordinary,
    Trial(Trial),
    /// Nothing: its process is stopping, or it has outlasted its trial.
    Excused,
}

/// An attempt of a suspect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Trial {
    pub(crate) process: u64,
    /// No other trial runs in that process.
    pub(crate) is_alone: bool,
}

/// Why an attempt must wait for a trial.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspicion {
    pub(crate) deaths: u32,
    /// If it is the cause, it has ended its process by then.
    pub(crate) window: Duration,
}

impl Process {
    pub(crate) fn of(id: u64) -> Self {
        Self((id >> 32) as u32)
    }

    /// A random id that belongs to the process of this system.
    pub(crate) fn new_id(system: &System) -> u64 {
        let random = host::random();
        let _may_exist = system.set_host(Self::of(random));
        let Self(process) = system.host().expect("it was set above");
        (u64::from(process) << 32) | (random & u64::from(u32::MAX))
    }
}

impl Suspicion {
    /// For how long no other such trial may begin in its process, unless this is its first.
    #[must_use]
    pub fn time_alone(self) -> Option<Duration> {
        (self.deaths >= ALONE_AFTER).then_some(self.window)
    }
}

impl Deaths {
    pub(crate) fn suspicion(&self) -> Option<Suspicion> {
        let window = Duration::from_millis(self.lifetime_ms.saturating_mul(3) / 2).max(WINDOW_MIN);
        (self.count > 0).then_some(Suspicion { deaths: self.count, window })
    }

    /// It must be committed before a trial begins.
    pub(crate) fn begin_attempt(&mut self, trial: Option<Trial>, now_ms: u64) {
        self.attempt = trial.map_or(Exposure::Ordinary, Exposure::Trial);
        if self.count > 0 {
            self.since_ms = now_ms;
        }
    }

    pub(crate) fn excuse_attempt(&mut self) {
        self.attempt = Exposure::Excused;
    }

    pub(crate) fn end_attempt(&mut self) {
        self.attempt = Exposure::Ordinary;
    }

    /// Whether the present attempt may have run in this process.
    pub(crate) fn may_concern(&self, process: u64) -> bool {
        !matches!(self.attempt, Exposure::Trial(trial) if trial.process != process)
    }

    /// The process of the present attempt is gone.
    pub(crate) fn add(&mut self, process: Process, build: &str, now_ms: u64) {
        let attempt = std::mem::take(&mut self.attempt);
        if attempt == Exposure::Ordinary && self.suspicion().is_some() {
            return;
        }
        if self.count > 0 {
            self.lifetime_ms = now_ms.saturating_sub(self.since_ms);
        }
        if attempt != Exposure::Excused {
            self.count = self.count.saturating_add(1);
        }
        if matches!(attempt, Exposure::Trial(trial) if trial.is_alone) {
            self.held_in.push_front(build.to_owned());
            self.held_in.truncate(BUILDS_MAX);
            self.blamed_for = Some(process);

            // A process that was only cut off counts again. It must not lift this hold.
            self.unexplained.retain(|earlier| *earlier != process);
        } else if self.unexplained.len() < UNEXPLAINED_MAX {
            self.unexplained.push(process);
        }
    }

    /// Once it is held back, the earlier deaths that it has probably caused too.
    pub(crate) fn take_explained(&mut self) -> Vec<Process> {
        if self.blamed_for.is_some() { std::mem::take(&mut self.unexplained) } else { Vec::new() }
    }

    /// Lifts its latest hold if another operation explains that death. In a stream of bad inputs one always does, so that has a limit.
    pub(crate) fn lift_hold_for(&mut self, explained: &[Process]) {
        if self.count < FINAL_AFTER
            && self.blamed_for.take_if(|process| explained.contains(process)).is_some()
        {
            self.held_in.pop_front();
        }
    }

    /// Why its next attempt may have to wait.
    pub(crate) fn notice(&self) -> Option<String> {
        (self.count >= ALONE_AFTER).then(|| {
            format!(
                "{} processes have died while it ran, so it takes turns with the others that ran there",
                self.count
            )
        })
    }

    /// Why this build must not begin the operation.
    pub(crate) fn hold(&self, name: &str, build: &str) -> Option<String> {
        self.held_in.iter().any(|held| held == build).then(|| {
            format!(
                "`{name}` is held back, because {} processes have died while it ran: it may abort, or run out of memory; fix that, and then deploy the nodes or `retry`",
                self.count
            )
        })
    }

    /// It stays a suspect, so one more death holds it back again.
    pub(crate) fn lift_hold(&mut self) {
        self.held_in.clear();
        self.blamed_for = None;
    }
}

const WINDOW_MIN: Duration = Duration::from_secs(5);
const BUILDS_MAX: usize = 4;
const UNEXPLAINED_MAX: usize = 4;
/// In deaths.
pub(crate) const ALONE_AFTER: u32 = 2;
const FINAL_AFTER: u32 = 6;

#[cfg(test)]
mod tests {
    use super::*;

    fn suspect() -> Deaths {
        let mut deaths = Deaths::default();
        deaths.add(Process(0), "a", 100_000);
        deaths.begin_attempt(Some(Trial { process: 7, is_alone: false }), 100_000);
        deaths.add(Process(0), "a", 120_000);
        assert_eq!(deaths.suspicion(), Some(Suspicion { deaths: 2, window: Duration::from_secs(30) }));
        deaths
    }

    #[test]
    fn only_a_death_during_a_trial_alone_holds_it_back() {
        for (is_alone, is_excused, count, is_held) in [
            (None, false, 2, false),
            (Some(true), true, 2, false),
            (Some(false), false, 3, false),
            (Some(true), false, 3, true),
        ] {
            let mut deaths = suspect();
            deaths.begin_attempt(is_alone.map(|is_alone| Trial { process: 7, is_alone }), 130_000);
            if is_excused {
                deaths.excuse_attempt();
            }
            deaths.add(Process(0), "a", 140_000);
            assert_eq!((deaths.count, deaths.hold("encode", "a").is_some()), (count, is_held));
        }
    }

    #[test]
    fn only_another_operation_lifts_a_hold_and_only_three_times() {
        let mut deaths = suspect();
        for is_held in [false, false, false, true] {
            deaths.begin_attempt(Some(Trial { process: 7, is_alone: true }), 130_000);
            deaths.add(Process(0), "a", 140_000);
            let own = deaths.take_explained();
            deaths.lift_hold_for(&own);
            assert!(deaths.hold("encode", "a").is_some());
            deaths.lift_hold_for(&[Process(0)]);
            assert_eq!(deaths.hold("encode", "a").is_some(), is_held);
        }
    }

    #[test]
    fn each_build_gets_one_further_trial() {
        let mut deaths = suspect();
        for build in ["a", "b"] {
            assert_eq!(deaths.hold("encode", build), None);
            deaths.begin_attempt(Some(Trial { process: 7, is_alone: true }), 130_000);
            deaths.add(Process(0), build, 140_000);
        }
        assert!(["a", "b"].iter().all(|build| deaths.hold("encode", build).is_some()));
    }
}
