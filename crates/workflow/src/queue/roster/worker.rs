//! What a queue's leader knows about one worker.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::TICK;
use crate::format::deaths::{Machine, machine_name};
use crate::format::fleet::{Needs, WorkerRef};
use crate::format::journal::milliseconds;
use crate::format::task::{Heartbeat, WorkerPhase};
use crate::queue::WorkerSummary;

#[derive(Default)]
pub(super) struct Worker {
    /// `None` until it has reached this leader.
    pub(super) last_heartbeat: Option<Heartbeat>,
    pub(super) silent_ticks: u32,
    pub(super) tickets: BTreeMap<u64, Needs>,
    /// It has these too, although the queue has taken them away. Each takes a slot.
    pub(super) unleased: BTreeSet<u64>,
    /// Since its last heartbeat. The next may be on its way, and still list them.
    pub(super) released: BTreeSet<u64>,
    /// The number of its last grant, so that idle workers take turns.
    pub(super) last_grant: u64,
    pub(super) is_excluded: bool,
    pub(super) health: Health,
}

/// The outcomes of a worker's attempts.
#[derive(Default)]
pub(super) struct Health {
    succeeded: u64,
    failed: u64,
    failed_in_a_row: u64,
    /// How many tasks that it had failed were completed by others since its last success.
    succeeded_elsewhere: u64,
}

impl Health {
    pub(super) fn add_success(&mut self) {
        *self = Self { succeeded: self.succeeded + 1, failed: self.failed, ..Self::default() };
    }

    pub(super) fn add_failure(&mut self) {
        self.failed += 1;
        self.failed_in_a_row += 1;
    }

    pub(super) fn add_success_of_another(&mut self) {
        self.succeeded_elsewhere = self.failed_in_a_row.min(self.succeeded_elsewhere + 1);
    }

    pub(super) fn keeps_failing(&self) -> bool {
        self.failed_in_a_row >= SUSPECT_AFTER
    }

    pub(super) fn is_suspect(&self) -> bool {
        self.succeeded_elsewhere >= SUSPECT_AFTER
    }
}

impl Worker {
    pub(super) fn name(&self) -> Option<&str> {
        Some(&self.last_heartbeat.as_ref()?.name)
    }

    /// Its own name, and that of its machine.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.name().into_iter().flat_map(|name| [name, machine_name(name)])
    }

    pub(super) fn reference(&self) -> Option<WorkerRef> {
        self.last_heartbeat.as_ref().map(|heartbeat| WorkerRef::new(heartbeat.worker, &heartbeat.name))
    }

    pub(super) fn is_on_any(&self, machines: &[Machine]) -> bool {
        machines.iter().any(|machine| self.name().map(Machine::of_worker) == Some(*machine))
    }

    pub(super) fn used_slots(&self) -> usize {
        self.tickets.len() + self.unleased.len()
    }

    pub(super) fn is_gone(&self) -> bool {
        self.is_lost_after(None)
    }

    pub(super) fn lost_tickets(&self) -> impl Iterator<Item = u64> {
        self.tickets
            .iter()
            .filter(|(_, needs)| self.is_lost_after(needs.lost_after))
            .map(|(ticket, _)| *ticket)
    }

    fn is_lost_after(&self, silence: Option<Duration>) -> bool {
        let least = match &self.last_heartbeat {
            Some(heartbeat) if heartbeat.load.phase == WorkerPhase::Stopped => return true,
            Some(_) => LOST_AFTER_MIN,
            None => FIRST_HEARTBEAT_WITHIN,
        };
        TICK * self.silent_ticks > silence.unwrap_or(LOST_AFTER).max(least)
    }

    pub(super) fn takes_tasks(&self) -> bool {
        !self.is_excluded
            && !self.is_gone()
            && self
                .last_heartbeat
                .as_ref()
                .is_some_and(|heartbeat| heartbeat.load.phase == WorkerPhase::Working)
    }

    /// Whether a task may count on it, now or when a slot is free.
    pub(super) fn is_available(&self) -> bool {
        self.takes_tasks()
            && self.silent_ticks <= HEARTBEAT_WITHIN
            && self
                .last_heartbeat
                .as_ref()
                .is_some_and(|heartbeat| heartbeat.load.overdue < heartbeat.load.slots)
    }

    /// `has_probation`: the kind has a worker that is no suspect.
    pub(super) fn has_free_slot(&self, has_probation: bool) -> bool {
        let is_throttled = has_probation && self.health.is_suspect() && !self.tickets.is_empty();
        self.is_available()
            && !is_throttled
            && self
                .last_heartbeat
                .as_ref()
                .is_some_and(|heartbeat| self.used_slots() < heartbeat.load.slots as usize)
    }

    pub(super) fn summary(&self, has_probation: bool) -> Option<WorkerSummary> {
        let Heartbeat { name, load, .. } = self.last_heartbeat.as_ref().filter(|_| !self.is_gone())?;
        Some(WorkerSummary {
            name: name.clone(),
            slots: load.slots,
            running: self.used_slots() as u64,
            overdue: load.overdue,
            is_draining: load.phase == WorkerPhase::Draining,
            silent_ms: milliseconds(TICK * self.silent_ticks),
            succeeded: self.health.succeeded,
            failed: self.health.failed,
            is_on_probation: has_probation && self.health.is_suspect(),
            is_excluded: self.is_excluded,
        })
    }
}

/// In ticks. After that it has missed a heartbeat, and further tasks would only wait for its loss.
pub(super) const HEARTBEAT_WITHIN: u32 = 3;
const LOST_AFTER: Duration = Duration::from_secs(10);
/// One heartbeat may time out.
const LOST_AFTER_MIN: Duration = Duration::from_secs(5);
/// After an outage a worker must first connect again, and find the leader.
const FIRST_HEARTBEAT_WITHIN: Duration = Duration::from_secs(30);
/// In tasks. Fewer may be bad luck.
const SUSPECT_AFTER: u64 = 3;
