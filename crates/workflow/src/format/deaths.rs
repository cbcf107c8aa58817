//! Finds the step or task that ends its process, by an abort or a lack of memory.
//!
//! Every attempt in that process dies with it, so a count alone would blame all of them. After a death an operation is a *suspect*, and its
//! attempts are *trials*. After two, they take turns in their process. It is held back if the process dies during a trial that runs alone.
//!
//! That death is waived if several nodes have died at once, or if a step has only ever died on one of several nodes. A task needs no such
//! rule, because its queue gives that trial to another machine.
//!
//! New attempts still begin beside that trial. If one of them is held back later, it explains the death, and the first hold is lifted.

use std::collections::VecDeque;
use std::time::Duration;

use genserver::System;
use netkernel::host;
use serde::{Deserialize, Serialize};

use crate::format::fleet::remember;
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
    /// Where they have died, with the latest last.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    machines: Vec<Machine>,
    /// The nodes that were running when its trial alone began.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    witnesses: Vec<Process>,
    #[serde(skip_serializing_if = "is_default")]
    waived: u32,
    /// Its latest loss was an attempt that did not stop.
    #[serde(skip_serializing_if = "is_default")]
    has_hung: bool,
}

/// The end of the process of an attempt.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Death {
    pub(crate) process: Process,
    /// `None` where the store cannot keep it.
    pub(crate) machine: Option<Machine>,
    pub(crate) hold_after: HoldAfter,
    /// There is evidence that the operation has not caused it.
    pub(crate) has_other_cause: bool,
}

/// How many lost attempts hold an operation back. It is at least 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HoldAfter(pub(crate) u32);

/// The hash of a node's id, or of the [machine of a worker](machine_name).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Machine(u32);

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
    /// As if the default limit applied.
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

impl Default for HoldAfter {
    fn default() -> Self {
        Self(ALONE_AFTER + 1)
    }
}

impl Machine {
    pub(crate) fn named(name: &str) -> Self {
        Self(xxhash_rust::xxh3::xxh3_64(name.as_bytes()) as u32)
    }

    pub(crate) fn of_worker(worker: &str) -> Self {
        Self::named(machine_name(worker))
    }
}

/// The name of a worker without the `:pid` at its end.
pub(crate) fn machine_name(worker: &str) -> &str {
    match worker.rsplit_once(':') {
        Some((machine, pid)) if pid.parse::<u32>().is_ok() => machine,
        _ => worker,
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
    pub(crate) fn suspicion(&self, hold_after: HoldAfter) -> Option<Suspicion> {
        let window = Duration::from_millis(self.lifetime_ms.saturating_mul(3) / 2).max(WINDOW_MIN);
        let deaths = if self.is_next_decisive(hold_after) { self.count.max(ALONE_AFTER) } else { 1 };
        (self.count > 0).then_some(Suspicion { deaths, window })
    }

    /// Whether it is a suspect, and one more death would hold it back.
    pub(crate) fn is_next_decisive(&self, HoldAfter(limit): HoldAfter) -> bool {
        self.count > 0 && self.count.saturating_add(1) >= limit
    }

    pub(crate) fn machines(&self) -> &[Machine] {
        &self.machines
    }

    /// It must be committed before a trial begins.
    pub(crate) fn begin_attempt(&mut self, trial: Option<Trial>, witnesses: Vec<Process>, now_ms: u64) {
        self.attempt = trial.map_or(Exposure::Ordinary, Exposure::Trial);
        self.witnesses = witnesses;
        if self.count > 0 {
            self.since_ms = now_ms;
        }
    }

    /// Whether the present attempt is a trial that began while several nodes were running.
    pub(crate) fn has_witnesses(&self) -> bool {
        matches!(self.attempt, Exposure::Trial(_)) && self.witnesses.len() > 1
    }

    /// Whether several of those nodes have died since. An operation ends only one.
    pub(crate) fn has_met_outage(&self, running: &[Process]) -> bool {
        self.witnesses.iter().filter(|witness| !running.contains(witness)).count() > 1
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
    pub(crate) fn add(&mut self, death: Death, build: &str, now_ms: u64) {
        let Death { process, machine, hold_after: HoldAfter(limit), has_other_cause } = death;
        let attempt = std::mem::take(&mut self.attempt);
        if attempt == Exposure::Ordinary && self.count > 0 {
            return;
        }
        if has_other_cause && self.waived < WAIVED_MAX {
            self.waived += 1;
            return;
        }
        if self.count > 0 {
            self.lifetime_ms = now_ms.saturating_sub(self.since_ms);
        }
        if attempt != Exposure::Excused {
            self.count_loss(machine, false);
        }
        // With a limit of 1 there is no trial.
        let is_conclusive =
            matches!(attempt, Exposure::Ordinary | Exposure::Trial(Trial { is_alone: true, .. }));
        if is_conclusive && self.count >= limit {
            self.hold_in(build);
            self.blamed_for = Some(process);

            // A process that was only cut off counts again. It must not lift this hold.
            self.unexplained.retain(|earlier| *earlier != process);
        } else if self.unexplained.len() < UNEXPLAINED_MAX {
            self.unexplained.push(process);
        }
    }

    /// The present attempt does not stop, and is abandoned. That needs no trial, because no other operation is a suspect.
    pub(crate) fn add_hang(&mut self, machine: Machine, HoldAfter(limit): HoldAfter, build: &str) {
        self.count_loss(Some(machine), true);
        if self.count >= limit {
            self.hold_in(build);
            self.blamed_for = None;
        }
    }

    fn count_loss(&mut self, machine: Option<Machine>, has_hung: bool) {
        self.count = self.count.saturating_add(1);
        self.has_hung = has_hung;
        if let Some(machine) = machine {
            remember(&mut self.machines, machine);
        }
    }

    fn hold_in(&mut self, build: &str) {
        self.held_in.push_front(build.to_owned());
        self.held_in.truncate(BUILDS_MAX);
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
    pub(crate) fn notice(&self, hold_after: HoldAfter) -> Option<String> {
        self.is_next_decisive(hold_after)
            .then(|| format!("{}, so it takes turns with the others that ran there", self.toll()))
    }

    /// Why this build must not begin the operation.
    pub(crate) fn hold(&self, name: &str, build: &str) -> Option<String> {
        self.held_in.iter().any(|held| held == build).then(|| {
            let cause = match self.has_hung {
                true => format!(
                    "it has lost {} of its attempts, and the last did not stop after its timeout",
                    self.count
                ),
                false => format!("{}: it may abort, or run out of memory", self.toll()),
            };
            format!("`{name}` is held back, because {cause}; fix that, and then deploy the nodes or `retry`")
        })
    }

    fn toll(&self) -> String {
        match self.count {
            1 => "a process has died while it ran".to_owned(),
            count => format!("{count} processes have died while it ran"),
        }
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
/// Two bad inputs on two nodes look like an outage, and must not end those nodes for ever.
const WAIVED_MAX: u32 = 6;

#[cfg(test)]
mod tests {
    use super::*;

    const DEATH: Death =
        Death { process: Process(0), machine: None, hold_after: HoldAfter(3), has_other_cause: false };

    /// How many deaths it takes, if each attempt is the trial that its suspicion asks for.
    fn deaths_until_hold(mut deaths: Deaths, death: Death) -> Option<u32> {
        (1..100).find(|_| {
            let suspicion = deaths.suspicion(death.hold_after);
            let trial =
                suspicion.map(|suspicion| Trial { process: 7, is_alone: suspicion.time_alone().is_some() });
            deaths.begin_attempt(trial, Vec::new(), 0);
            deaths.add(death, "a", 0);
            deaths.hold("encode", "a").is_some()
        })
    }

    #[test]
    fn the_chosen_number_of_deaths_holds_it_back() {
        let deaths = [1, 2, 3, 10, u32::MAX].map(|limit| {
            deaths_until_hold(Deaths::default(), Death { hold_after: HoldAfter(limit), ..DEATH })
        });
        assert_eq!(deaths, [Some(1), Some(2), Some(3), Some(10), None]);
    }

    #[test]
    fn another_cause_waives_only_six_deaths() {
        assert_eq!(deaths_until_hold(suspect(), Death { has_other_cause: true, ..DEATH }), Some(7));
    }

    fn suspect() -> Deaths {
        let mut deaths = Deaths::default();
        deaths.add(DEATH, "a", 100_000);
        deaths.begin_attempt(Some(Trial { process: 7, is_alone: false }), Vec::new(), 100_000);
        deaths.add(DEATH, "a", 120_000);
        assert_eq!(
            deaths.suspicion(DEATH.hold_after),
            Some(Suspicion { deaths: 2, window: Duration::from_secs(30) })
        );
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
            deaths.begin_attempt(
                is_alone.map(|is_alone| Trial { process: 7, is_alone }),
                Vec::new(),
                130_000,
            );
            if is_excused {
                deaths.excuse_attempt();
            }
            deaths.add(DEATH, "a", 140_000);
            assert_eq!((deaths.count, deaths.hold("encode", "a").is_some()), (count, is_held));
        }
    }

    #[test]
    fn only_another_operation_lifts_a_hold_and_only_three_times() {
        let mut deaths = suspect();
        for is_held in [false, false, false, true] {
            deaths.begin_attempt(Some(Trial { process: 7, is_alone: true }), Vec::new(), 130_000);
            deaths.add(DEATH, "a", 140_000);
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
            deaths.begin_attempt(Some(Trial { process: 7, is_alone: true }), Vec::new(), 130_000);
            deaths.add(DEATH, build, 140_000);
        }
        assert!(["a", "b"].iter().all(|build| deaths.hold("encode", build).is_some()));
    }
}
