//! The workers of one kind of tasks, and which of them gets a ticket. Only the queue's leader knows them, so that a heartbeat costs no write.
//!
//! It counts ticks, and reads no clock. A leader that was suspended has not heard the heartbeats either.

mod worker;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use netkernel::{NodeId, host};

use self::worker::{HEARTBEAT_WITHIN, Worker};
use super::TaskSummary;
use crate::format::error::Error;
use crate::format::failure::shortened;
use crate::format::fleet::{Evidence, Needs, WorkerRef};
use crate::format::task::{Heartbeat, SLOTS_MAX, WORKER_NAME_BYTES_MAX};

#[derive(Default)]
pub(super) struct Roster {
    workers: BTreeMap<u64, Worker>,
    /// The worker of each ticket that is held. A restored lease is its own worker until a heartbeat lists it.
    holders: BTreeMap<u64, u64>,
    recalled: BTreeSet<u64>,
    /// Their workers have just gone, but their tasks wait longer than that.
    silent: Vec<u64>,
    excluded: BTreeSet<String>,
    grants: u64,
    ticks: u32,
}

/// How a worker's tickets differ from the queue's.
#[derive(Debug, PartialEq)]
pub(super) struct Differences {
    pub(super) unlisted: Vec<u64>,
    /// They are recalled, no longer its own, or better off with another worker.
    pub(super) doubted: Vec<u64>,
}

/// A worker that could take a certain ticket.
struct Candidate<'a> {
    id: u64,
    worker: &'a Worker,
    has_failed_it: bool,
    has_died_of_it: bool,
    /// The task has no further attempt, and this worker keeps failing. No retry could show whose fault that is.
    endangers_it: bool,
}

impl Roster {
    pub(super) fn heartbeat(&mut self, mut heartbeat: Heartbeat) -> Result<Differences, Error> {
        let id = heartbeat.worker;
        if self.workers.len() >= WORKERS_MAX && !self.workers.contains_key(&id) {
            return Err(Error::invalid(format_args!("the task has {WORKERS_MAX} workers already")));
        }
        let listed = BTreeSet::from_iter(std::mem::take(&mut heartbeat.load.tickets));
        heartbeat.name = shortened(&heartbeat.name, WORKER_NAME_BYTES_MAX);
        heartbeat.load.slots = heartbeat.load.slots.min(SLOTS_MAX);
        for &ticket in &listed {
            self.adopt_restored(id, ticket);
        }
        let movable = heartbeat.load.awaiting_trial.filter(|ticket| self.has_better_worker(id, *ticket));
        let worker = self.workers.entry(id).or_default();
        worker.last_heartbeat = Some(heartbeat);
        worker.silent_ticks = 0;
        let is_excluded = worker.names().any(|name| self.excluded.contains(name));
        worker.is_excluded = is_excluded;
        let released = std::mem::take(&mut worker.released);
        let unleased = listed.difference(&released).filter(|ticket| !worker.tickets.contains_key(ticket));
        worker.unleased = unleased.copied().take(SLOTS_MAX as usize).collect();
        let is_doubted = |ticket: &u64| {
            self.recalled.contains(ticket) || !worker.tickets.contains_key(ticket) || movable == Some(*ticket)
        };
        Ok(Differences {
            unlisted: worker.tickets.keys().copied().filter(|ticket| !listed.contains(ticket)).collect(),
            doubted: listed.into_iter().filter(is_doubted).collect(),
        })
    }

    fn adopt_restored(&mut self, worker: u64, ticket: u64) {
        if self.holders.get(&ticket) == Some(&ticket)
            && let Some(needs) =
                self.workers.get_mut(&ticket).and_then(|unknown| unknown.tickets.remove(&ticket))
        {
            self.hold(worker, ticket, needs);
        }
    }

    pub(super) fn has_free_slot(&self) -> bool {
        let has_probation = self.has_probation();
        self.workers.values().any(|worker| worker.has_free_slot(has_probation))
    }

    /// If all workers are suspects, the fault is elsewhere.
    fn has_probation(&self) -> bool {
        self.workers.values().any(|worker| worker.is_available() && !worker.health.is_suspect())
    }

    /// The worker that would get a ticket now: one that is not doubtful for this task, and then the one with the fewest tickets.
    pub(super) fn choose(&self, needs: &Needs) -> Option<u64> {
        let has_probation = self.has_probation();
        let best = self
            .candidates(needs)
            .into_iter()
            .filter(|one| one.worker.has_free_slot(has_probation))
            .min_by_key(|one| (one.is_doubtful(), one.worker.used_slots(), one.worker.last_grant))?;
        // A new leader has yet to hear from the other workers.
        let is_risky = (best.has_failed_it || best.has_died_of_it)
            && (needs.is_decisive || needs.attempts_left == Some(1));
        (!is_risky || self.ticks >= HEARTBEAT_WITHIN).then_some(best.id)
    }

    /// The workers for which a ticket waits, even if others are free.
    fn candidates(&self, needs: &Needs) -> Vec<Candidate<'_>> {
        let failed_on = self.resolve(&needs.failed_on);
        let still_runs_it = |worker: &Worker| {
            needs
                .lost_tickets
                .iter()
                .any(|lost| worker.unleased.contains(lost) || worker.tickets.contains_key(lost))
        };
        let available =
            self.workers.iter().filter(|(_, worker)| worker.is_available() && !still_runs_it(worker));
        let mut candidates = Vec::from_iter(available.map(|(&id, worker)| Candidate {
            id,
            worker,
            has_failed_it: failed_on.contains(&id),
            has_died_of_it: worker.is_on_any(&needs.died_on),
            endangers_it: needs.attempts_left == Some(1) && worker.health.keeps_failing(),
        }));
        if needs.is_decisive {
            let latest = &needs.died_on[needs.died_on.len().saturating_sub(1)..];
            prefer(&mut candidates, |one| !one.has_died_of_it);
            prefer(&mut candidates, |one| !one.worker.is_on_any(latest));
        }
        if let Some(attempts_left) = needs.attempts_left {
            // It keeps an attempt for each worker that it has not tried.
            let untried = candidates.iter().filter(|one| !one.has_failed_it).count();
            prefer(&mut candidates, |one| !one.has_failed_it || attempts_left as usize > untried);
            prefer(&mut candidates, |one| !one.worker.health.is_suspect() || attempts_left > 1);
        }
        candidates
    }

    /// The ids of these workers, by their processes or else by their names.
    fn resolve(&self, references: &[WorkerRef]) -> Vec<u64> {
        let mut ids = Vec::new();
        for &WorkerRef(process, name) in references {
            let known = self.workers.iter().filter_map(|(id, worker)| Some((*id, worker.reference()?)));
            let mut namesakes = Vec::from_iter(known.filter(|(_, WorkerRef(_, other))| *other == name));
            prefer(&mut namesakes, |(_, WorkerRef(other, _))| *other == process);
            ids.extend(namesakes.into_iter().map(|(id, _)| id));
        }
        ids
    }

    /// Whether a ticket would go to another worker if this one returned it. Each such move evens the load, so none repeats.
    fn has_better_worker(&self, holder: u64, ticket: u64) -> bool {
        let Some(needs) = self.workers.get(&holder).and_then(|worker| worker.tickets.get(&ticket)) else {
            return false;
        };
        let candidates = self.candidates(needs);
        let is_doubtful = candidates.iter().all(|one| one.id != holder || one.is_doubtful());
        let present = (is_doubtful, self.workers[&holder].used_slots() - 1);
        let has_probation = self.has_probation();
        candidates.iter().any(|one| {
            one.worker.has_free_slot(has_probation) && (one.is_doubtful(), one.worker.used_slots()) < present
        })
    }

    /// Gives a ticket to the [chosen](Self::choose) worker.
    pub(super) fn assign(&mut self, ticket: u64, needs: Needs) -> u64 {
        let id = self.choose(&needs).expect("the caller has found a worker");
        self.grants += 1;
        self.workers.entry(id).or_default().last_grant = self.grants;
        self.hold(id, ticket, needs);
        id
    }

    /// Gives a ticket back to the worker that lists it, and returns the id of that.
    pub(super) fn restore_lease(&mut self, ticket: u64, needs: Needs) -> u64 {
        let lists_it =
            |worker: &Worker| worker.silent_ticks <= HEARTBEAT_WITHIN && worker.unleased.contains(&ticket);
        let id = self.workers.iter().find(|(_, worker)| lists_it(worker)).map_or(ticket, |(id, _)| *id);
        self.hold(id, ticket, needs);
        id
    }

    /// Also for a ticket that an earlier leader has assigned.
    pub(super) fn hold(&mut self, id: u64, ticket: u64, needs: Needs) {
        let worker = self.workers.entry(id).or_default();
        worker.unleased.remove(&ticket);
        worker.tickets.insert(ticket, needs);
        self.holders.insert(ticket, id);
    }

    pub(super) fn recall(&mut self, ticket: u64) {
        self.recalled.insert(ticket);
    }

    /// No code runs under this ticket any more.
    pub(super) fn release(&mut self, ticket: u64) {
        if let Some(worker) = self.take(ticket) {
            worker.released.insert(ticket);
        }
    }

    /// The queue no longer counts this ticket, but its code may still run.
    pub(super) fn disown(&mut self, ticket: u64) {
        if let Some(worker) = self.take(ticket) {
            worker.unleased.insert(ticket);
        }
    }

    fn take(&mut self, ticket: u64) -> Option<&mut Worker> {
        self.recalled.remove(&ticket);
        let worker = self.workers.get_mut(&self.holders.remove(&ticket)?)?;
        worker.tickets.remove(&ticket);
        Some(worker)
    }

    /// The attempt of a ticket that is held has ended.
    pub(super) fn weigh(&mut self, ticket: u64, evidence: &Evidence) {
        let Some(holder) = self.holders.get(&ticket).and_then(|id| self.workers.get_mut(id)) else { return };
        match evidence {
            Evidence::Failed => holder.health.add_failure(),
            Evidence::Abandoned => {
                holder.health.add_failure();
                self.disown(ticket);
            }
            Evidence::Succeeded(failed_on) => {
                holder.health.add_success();
                for id in self.resolve(failed_on) {
                    self.note_success_elsewhere(id);
                }
            }
        }
    }

    fn note_success_elsewhere(&mut self, id: u64) {
        let worker = self.workers.entry(id).or_default();
        let was_suspect = worker.health.is_suspect();
        worker.health.add_success_of_another();
        if worker.health.is_suspect() && !was_suspect {
            host::reached("a worker is put on probation");
            tracing::warn!(
                worker = worker.name(),
                "a worker keeps failing tasks that others complete, and gets one at a time"
            );
        }
    }

    pub(super) fn has_worker_named(&self, name: &str) -> bool {
        self.workers.values().flat_map(Worker::names).any(|known| known == name)
    }

    pub(super) fn set_excluded(&mut self, names: &BTreeSet<String>) {
        self.excluded.clone_from(names);
        for worker in self.workers.values_mut() {
            let is_excluded = worker.names().any(|name| names.contains(name));
            worker.is_excluded = is_excluded;
        }
    }

    pub(super) fn node_of(&self, worker: u64) -> Option<&NodeId> {
        Some(&self.workers.get(&worker)?.last_heartbeat.as_ref()?.node)
    }

    /// A [`TICK`] has passed.
    pub(super) fn tick(&mut self) {
        self.ticks = self.ticks.saturating_add(1);
        self.workers.retain(|_, worker| {
            let lost_before = worker.lost_tickets().count();
            let was_gone = worker.is_gone();
            worker.silent_ticks = worker.silent_ticks.saturating_add(1);
            if worker.is_gone() && !was_gone {
                let lost = BTreeSet::from_iter(worker.lost_tickets());
                self.silent.extend(worker.tickets.keys().filter(|ticket| !lost.contains(ticket)));
            }
            let tasks = worker.lost_tickets().count() - lost_before;
            if tasks > 0 {
                tracing::info!(
                    worker = worker.name(),
                    tasks,
                    "a worker is lost, and its tasks begin elsewhere"
                );
            }
            !(worker.is_gone() && worker.tickets.is_empty())
        });
    }

    pub(super) fn lost_tickets(&self) -> impl Iterator<Item = u64> {
        self.workers.values().flat_map(Worker::lost_tickets)
    }

    pub(super) fn take_silent_tickets(&mut self, count: usize) -> Vec<u64> {
        self.silent.split_off(self.silent.len().saturating_sub(count))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.workers.is_empty()
    }

    /// Whether a worker takes tasks as soon as it has a free slot.
    pub(super) fn is_served(&self) -> bool {
        self.workers.values().any(Worker::takes_tasks)
    }

    /// Without its times.
    pub(super) fn summary(&self, shown_max: usize) -> TaskSummary {
        let has_probation = self.has_probation();
        let mut workers =
            Vec::from_iter(self.workers.values().filter_map(|worker| worker.summary(has_probation)));
        workers.sort_by_cached_key(|worker| {
            (Reverse((worker.overdue, worker.is_on_probation)), worker.name.clone())
        });
        TaskSummary {
            worker_count: workers.len() as u64,
            slots: workers
                .iter()
                .filter(|worker| !worker.is_draining && !worker.is_excluded)
                .map(|worker| u64::from(worker.slots))
                .sum(),
            overdue: workers.iter().map(|worker| u64::from(worker.overdue)).sum(),
            workers: workers.into_iter().take(shown_max).collect(),
            excluded: self.excluded.iter().cloned().collect(),
            ..TaskSummary::default()
        }
    }
}

impl Candidate<'_> {
    fn is_doubtful(&self) -> bool {
        self.has_failed_it || self.has_died_of_it || self.endangers_it
    }
}

/// Keeps only the preferred items, if there are any. So no preference leaves a task without a worker.
fn prefer<T>(items: &mut Vec<T>, is_preferred: impl Fn(&T) -> bool) {
    if items.iter().any(&is_preferred) {
        items.retain(is_preferred);
    }
}

pub(super) const TICK: Duration = Duration::from_secs(1);
const WORKERS_MAX: usize = 10_000;
