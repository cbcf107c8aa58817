//! The writes that wait for the journal's next flush.

use std::time::Duration;

use consensus::{Flushed, LogWrite};
use tokio::time::Instant;

use super::Change;
use crate::disk::log::size;

#[derive(Default)]
pub(super) struct Queue {
    changes: Vec<Change>,
    waiting: Vec<Flushed>,
    queued: Load,
    /// What the running flush has taken.
    flushing: Load,
    /// No task flushes any more, so nobody may wait for it.
    is_abandoned: bool,
}

#[derive(Default)]
struct Load {
    bytes: usize,
    /// When somebody began to wait for it.
    since: Option<Instant>,
}

/// The writes that are not on disk yet.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Backlog {
    /// The size of their entries.
    pub(crate) bytes: usize,
    /// For how long a replica has waited for the oldest.
    pub(crate) waited: Duration,
}

impl Queue {
    pub(super) fn push(&mut self, change: Change, flushed: Option<Flushed>) {
        if let (_, Some(LogWrite::Append(entries))) = &change {
            self.queued.bytes += entries.iter().map(size).sum::<usize>();
        }
        self.changes.push(change);
        if let Some(flushed) = flushed.filter(|_| !self.is_abandoned) {
            self.queued.since.get_or_insert_with(Instant::now);
            self.waiting.push(flushed);
        }
    }

    /// Begins a flush.
    pub(super) fn take(&mut self) -> (Vec<Change>, Vec<Flushed>) {
        self.flushing = std::mem::take(&mut self.queued);
        (std::mem::take(&mut self.changes), std::mem::take(&mut self.waiting))
    }

    pub(super) fn flushed(&mut self) {
        self.flushing = Load::default();
    }

    pub(super) fn abandon(&mut self) {
        self.is_abandoned = true;
        self.waiting.clear();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    pub(super) fn is_awaited(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) fn backlog(&self) -> Backlog {
        let since = self.flushing.since.or(self.queued.since);
        let waited = since.map_or(Duration::ZERO, |since| since.elapsed());
        Backlog { bytes: self.flushing.bytes + self.queued.bytes, waited }
    }
}
