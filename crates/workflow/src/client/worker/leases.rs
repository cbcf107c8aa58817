//! The tickets of one worker: which of them may begin, and what its heartbeat says.
//!
//! A worker in Rust or Python keeps this state in memory. For one over HTTP, a node builds it from the tokens of each heartbeat.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use crate::format::task::{Load, Offer, WorkerPhase};

/// The tickets that a worker has of one kind of tasks, from their offers until their runs have acknowledged the outcomes.
///
/// `T` is what the owner keeps for each.
#[derive(Debug)]
pub struct Leases<T> {
    slots: u32,
    held: BTreeMap<u64, Held<T>>,
}

#[derive(Debug)]
struct Held<T> {
    offer: Offer,
    stage: Stage,
    /// How many heartbeats have succeeded during this stage.
    heartbeats: u32,
    data: T,
}

/// Where a ticket stands on its worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// For a slot or a trial. Another worker may take it instead.
    Waiting,
    /// For the permission to begin, or for the input.
    Asking,
    /// Its code runs, whether or not its run still waits for that.
    Running,
    /// Likewise, although it had to stop a while ago.
    Overdue,
    /// Its code has ended.
    Reporting,
}

impl<T> Leases<T> {
    /// Those of a worker that has none yet.
    #[must_use]
    pub fn new(slots: u32) -> Self {
        Self { slots, held: BTreeMap::new() }
    }

    /// Returns false if it has this ticket already. The queue repeats its offers.
    pub fn add(&mut self, offer: Offer, stage: Stage, data: T) -> bool {
        let Entry::Vacant(vacant) = self.held.entry(offer.ticket()) else { return false };
        vacant.insert(Held { offer, stage, heartbeats: 0, data });
        true
    }

    /// Moves a ticket to another stage.
    pub fn enter(&mut self, ticket: u64, stage: Stage) {
        if let Some(held) = self.held.get_mut(&ticket).filter(|held| held.stage != stage) {
            held.stage = stage;
            held.heartbeats = 0;
        }
    }

    /// Its run has acknowledged the outcome.
    pub fn remove(&mut self, ticket: u64) {
        self.held.remove(&ticket);
    }

    /// Whether a slot is free, and no other attempt of that task runs here. The queue may not know of such an attempt.
    #[must_use]
    pub fn has_room_for(&self, offer: &Offer) -> bool {
        let mut running =
            self.held.values().filter(|held| matches!(held.stage, Stage::Running | Stage::Overdue));
        running.clone().count() < self.slots as usize && !running.any(|held| held.offer.has_task_of(offer))
    }

    /// What the owner keeps for a ticket.
    #[must_use]
    pub fn get(&self, ticket: u64) -> Option<&T> {
        Some(&self.held.get(&ticket)?.data)
    }

    /// What the owner keeps for each.
    pub fn all(&self) -> impl Iterator<Item = &T> {
        self.held.values().map(|held| &held.data)
    }

    /// The queue has answered a heartbeat.
    pub fn count_heartbeat(&mut self) {
        for held in self.held.values_mut() {
            held.heartbeats = held.heartbeats.saturating_add(1);
        }
    }

    /// Whether the run of a ticket does not answer, although the queue does.
    #[must_use]
    pub fn is_stalled(&self, ticket: u64) -> bool {
        self.held.get(&ticket).is_some_and(Held::is_stalled)
    }

    /// For the next heartbeat. A stalled ticket needs no slot, or one shard without a quorum would fill all workers.
    #[must_use]
    pub fn load(&self, is_draining: bool) -> Load {
        let count =
            |holds: fn(&Held<T>) -> bool| self.held.values().map(|held| u32::from(holds(held))).sum::<u32>();
        let waiting = self
            .held
            .values()
            .find(|held| held.stage == Stage::Waiting && held.heartbeats >= TRIAL_BEGINS_WITHIN);
        Load {
            tickets: self.held.keys().copied().collect(),
            slots: self.slots + count(Held::is_stalled),
            overdue: count(|held| held.stage == Stage::Overdue),
            awaiting_trial: waiting.map(|held| held.offer.ticket()),
            phase: match (is_draining, self.held.is_empty()) {
                (false, _) => WorkerPhase::Working,
                (true, false) => WorkerPhase::Draining,
                (true, true) => WorkerPhase::Stopped,
            },
        }
    }
}

impl<T> Held<T> {
    fn is_stalled(&self) -> bool {
        matches!(self.stage, Stage::Asking | Stage::Reporting) && self.heartbeats >= STALLED_AFTER
    }
}

/// In heartbeats. An election is over long before.
const STALLED_AFTER: u32 = 5;
/// In heartbeats. The first in the line has begun by then.
const TRIAL_BEGINS_WITHIN: u32 = 2;
