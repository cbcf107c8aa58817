//! The workers of one kind of tasks. Only the queue's leader knows them, so that a heartbeat costs no write.
//!
//! It counts ticks, and reads no clock. A leader that was suspended has not heard the polls either.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use netkernel::NodeId;
use serde::{Deserialize, Serialize};

use crate::format::error::Error;
use crate::format::failure::shortened;
use crate::format::task::{Poll, SLOTS_MAX, WORKER_NAME_BYTES_MAX, WorkerPhase};

/// The workers and the backlog of a kind of tasks. A new leader knows all workers after a few seconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct TaskSummary {
    /// How many workers there are, also draining ones.
    pub worker_count: u64,
    /// How many tasks they can run at once, without the draining ones.
    pub slots: u64,
    /// How many attempts have ignored a timeout or a cancellation for a minute. Each keeps its slot and holds up its run.
    pub overdue: u64,
    /// For how many milliseconds the oldest waiting attempt has waited.
    pub oldest_ms: Option<u64>,
    /// For at least this many milliseconds no worker has offered to take a task. `None` while one does.
    pub unserved_ms: Option<u64>,
    /// Up to 100 of the workers: those with overdue attempts, and then by name.
    pub workers: Vec<WorkerSummary>,
}

/// One worker of a kind of tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct WorkerSummary {
    /// It need not be unique.
    pub name: String,
    /// How many tasks it can run at once.
    pub slots: u32,
    /// How many it has.
    pub running: u64,
    /// As in [`TaskSummary`].
    pub overdue: u32,
    /// Whether it takes no further tasks.
    pub is_draining: bool,
    /// About how many milliseconds ago it last polled.
    pub silent_ms: u64,
}

#[derive(Default)]
pub(super) struct Roster {
    workers: BTreeMap<u64, Worker>,
    /// The worker of each ticket that is held.
    holders: BTreeMap<u64, u64>,
    recalled: BTreeSet<u64>,
    grants: u64,
}

#[derive(Default)]
struct Worker {
    /// `None` until it has reached this leader.
    last_poll: Option<Poll>,
    silent_ticks: u32,
    tickets: BTreeSet<u64>,
    /// The number of its last grant, so that idle workers take turns.
    last_grant: u64,
}

/// How a worker's tickets differ from the queue's.
#[derive(Debug, PartialEq)]
pub(super) struct Differences {
    pub(super) unlisted: Vec<u64>,
    /// They are recalled, no longer its own, or better off with another worker.
    pub(super) doubted: Vec<u64>,
}

impl Roster {
    pub(super) fn poll(&mut self, mut poll: Poll) -> Result<Differences, Error> {
        if self.workers.len() >= WORKERS_MAX && !self.workers.contains_key(&poll.worker) {
            return Err(Error::invalid(format_args!("the task has {WORKERS_MAX} workers already")));
        }
        let listed = BTreeSet::from_iter(std::mem::take(&mut poll.load.tickets));
        poll.name = shortened(&poll.name, WORKER_NAME_BYTES_MAX);
        poll.load.slots = poll.load.slots.min(SLOTS_MAX);
        let held = self.workers.get(&poll.worker).map_or(0, |worker| worker.tickets.len());
        let movable = poll.load.awaiting_trial.filter(|_| self.has_less_busy_worker(held));
        let worker = self.workers.entry(poll.worker).or_default();
        worker.last_poll = Some(poll);
        worker.silent_ticks = 0;
        let is_doubted = |ticket: &u64| {
            self.recalled.contains(ticket) || !worker.tickets.contains(ticket) || movable == Some(*ticket)
        };
        Ok(Differences {
            unlisted: worker.tickets.difference(&listed).copied().collect(),
            doubted: listed.into_iter().filter(is_doubted).collect(),
        })
    }

    pub(super) fn has_free_slot(&self) -> bool {
        self.workers.values().any(Worker::has_free_slot)
    }

    /// Whether a ticket would go to another worker if one with this many returned it. Each such move evens the load, so none repeats.
    fn has_less_busy_worker(&self, tickets: usize) -> bool {
        self.workers.values().any(|worker| worker.has_free_slot() && worker.tickets.len() + 1 < tickets)
    }

    /// Gives a ticket to the worker that has the fewest.
    pub(super) fn assign(&mut self, ticket: u64) -> u64 {
        let free = self.workers.iter_mut().filter(|(_, worker)| worker.has_free_slot());
        let (&id, worker) = free
            .min_by_key(|(_, worker)| (worker.tickets.len(), worker.last_grant))
            .expect("the caller has found a free slot");
        self.grants += 1;
        worker.last_grant = self.grants;
        self.hold(id, ticket);
        id
    }

    /// Also for a ticket that an earlier leader has assigned.
    pub(super) fn hold(&mut self, worker: u64, ticket: u64) {
        self.workers.entry(worker).or_default().tickets.insert(ticket);
        self.holders.insert(ticket, worker);
    }

    pub(super) fn recall(&mut self, ticket: u64) {
        self.recalled.insert(ticket);
    }

    pub(super) fn release(&mut self, ticket: u64) {
        self.recalled.remove(&ticket);
        if let Some(worker) = self.holders.remove(&ticket).and_then(|id| self.workers.get_mut(&id)) {
            worker.tickets.remove(&ticket);
        }
    }

    pub(super) fn node_of(&self, worker: u64) -> Option<&NodeId> {
        Some(&self.workers.get(&worker)?.last_poll.as_ref()?.node)
    }

    /// A [`TICK`] has passed.
    pub(super) fn tick(&mut self) {
        self.workers.retain(|_, worker| {
            let was_gone = worker.is_gone();
            worker.silent_ticks = worker.silent_ticks.saturating_add(1);
            if worker.is_gone() && !was_gone && !worker.tickets.is_empty() {
                let name = worker.last_poll.as_ref().map(|poll| poll.name.as_str());
                tracing::info!(
                    worker = name,
                    tasks = worker.tickets.len(),
                    "a worker is lost, and its tasks begin elsewhere"
                );
            }
            !(worker.is_gone() && worker.tickets.is_empty())
        });
    }

    pub(super) fn lost_tickets(&self) -> impl Iterator<Item = u64> {
        self.workers.values().filter(|worker| worker.is_gone()).flat_map(|worker| &worker.tickets).copied()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.workers.is_empty()
    }

    /// Whether a worker takes tasks as soon as it has a free slot.
    pub(super) fn is_served(&self) -> bool {
        self.workers.values().filter_map(Worker::present).any(|poll| poll.load.phase == WorkerPhase::Working)
    }

    /// Without its times.
    pub(super) fn summary(&self, shown_max: usize) -> TaskSummary {
        let mut workers = Vec::from_iter(self.workers.values().filter_map(Worker::summary));
        workers.sort_by_cached_key(|worker| (Reverse(worker.overdue), worker.name.clone()));
        TaskSummary {
            worker_count: workers.len() as u64,
            slots: workers
                .iter()
                .filter(|worker| !worker.is_draining)
                .map(|worker| u64::from(worker.slots))
                .sum(),
            overdue: workers.iter().map(|worker| u64::from(worker.overdue)).sum(),
            workers: workers.into_iter().take(shown_max).collect(),
            ..TaskSummary::default()
        }
    }
}

impl Worker {
    fn is_gone(&self) -> bool {
        match &self.last_poll {
            Some(poll) => poll.load.phase == WorkerPhase::Stopped || self.silent_ticks > LOST_AFTER,
            None => self.silent_ticks > FIRST_POLL_WITHIN,
        }
    }

    fn present(&self) -> Option<&Poll> {
        self.last_poll.as_ref().filter(|_| !self.is_gone())
    }

    fn has_free_slot(&self) -> bool {
        let Some(Poll { load, .. }) = &self.last_poll else { return false };
        load.phase == WorkerPhase::Working
            && self.silent_ticks <= PASSED_OVER_AFTER
            && self.tickets.len() < load.slots as usize
    }

    fn summary(&self) -> Option<WorkerSummary> {
        let Poll { name, load, .. } = self.present()?;
        Some(WorkerSummary {
            name: name.clone(),
            slots: load.slots,
            running: self.tickets.len() as u64,
            overdue: load.overdue,
            is_draining: load.phase == WorkerPhase::Draining,
            silent_ms: crate::format::journal::milliseconds(TICK * self.silent_ticks),
        })
    }
}

pub(super) const TICK: Duration = Duration::from_secs(1);
/// In ticks. It has missed a poll, and further tasks would only wait for its loss.
const PASSED_OVER_AFTER: u32 = 3;
const LOST_AFTER: u32 = 10;
/// After an outage a worker must first connect again, and find the leader.
const FIRST_POLL_WITHIN: u32 = 30;
const WORKERS_MAX: usize = 10_000;
