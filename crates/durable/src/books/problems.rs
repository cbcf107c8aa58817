//! Samples of what is wrong on a shard, for its status. Each has a limit, and none decides anything.

use std::collections::BTreeMap;

use bytes::Bytes;
use keyed::Key;
use tokio::time::Instant;

use crate::format::rows::Write;
use crate::format::rows::reminders::{NEVER_MS, SET_ASIDE, Scheduled, parse_scheduled};
use crate::status::{DueItem, Failing, Problem, REPORTED_MAX};

/// Some of the failing items of one shard, by row.
#[derive(Default)]
pub(crate) struct Failures {
    known: BTreeMap<Bytes, Failing>,
    /// Where the next reading of the index begins.
    pub(crate) next: Option<Bytes>,
}

impl Failures {
    pub(crate) fn record(&mut self, row: &Bytes, item: &Scheduled) {
        let Some((key, name)) = parse_scheduled(row) else { return };
        // Many failures of one kind must not hide those of another.
        let of_kind =
            self.known.values().filter(|known| known.key.split('/').next() == Some(key.kind())).count();
        if (of_kind < REPORTED_MAX && self.known.len() < 8 * REPORTED_MAX) || self.known.contains_key(row) {
            let failing = Failing {
                key: key.to_string(),
                reminder: name.filter(|name| !name.starts_with(SET_ASIDE)).map(str::to_owned),
                failures: item.failures,
                error: item.last_error.clone().unwrap_or_default(),
                is_set_aside: item.due_ms == NEVER_MS,
            };
            self.known.insert(row.clone(), failing);
        }
    }

    /// Forgets the items that these writes replace or delete.
    pub(crate) fn forget(&mut self, writes: &[Write]) {
        self.known.retain(|row, _| writes.iter().all(|(written, _)| written != row));
    }

    pub(crate) fn list(&self) -> impl Iterator<Item = Failing> {
        self.known.values().cloned()
    }
}

/// Some of the overdue items of one shard, each with the moment at which it was first seen due.
#[derive(Default)]
pub(crate) struct Overdue(pub(crate) Vec<(DueItem, Instant)>);

impl Overdue {
    pub(crate) fn problems(&self) -> impl Iterator<Item = Problem> {
        self.0.iter().map(|(item, since)| Problem::Overdue {
            key: item.key.clone(),
            reminder: item.reminder.clone(),
            waiting: since.elapsed(),
        })
    }
}

/// Some of the keys that this leader has found to have a state or row that it cannot read.
#[derive(Default)]
pub(crate) struct Unreadable(BTreeMap<Key, String>);

impl Unreadable {
    pub(crate) fn record(&mut self, key: &Key, reason: String) {
        if self.0.len() < REPORTED_MAX {
            self.0.insert(key.clone(), reason);
        }
    }

    /// The key or some of its rows were deleted.
    pub(crate) fn forget(&mut self, key: &Key) {
        self.0.remove(key);
    }

    pub(crate) fn problems(&self) -> impl Iterator<Item = Problem> {
        self.0
            .iter()
            .map(|(key, reason)| Problem::Unreadable { key: key.to_string(), reason: reason.clone() })
    }
}
