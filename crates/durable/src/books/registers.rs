//! The recent changes of registers, for watchers. A leader keeps them from its first watcher on.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use netkernel::host;

use crate::format::registers::KIND_PREFIX;
use crate::format::rows::{Row, Write};
use crate::format::wire::{Changes, Cursor, TURN_BYTES_MAX};

/// The committed changes of registers since the first watcher, up to a limit.
pub(crate) struct Feed {
    /// Random, so that a cursor of another leader shows as a gap.
    id: u64,
    /// The number of the first of `changes`.
    first: u64,
    changes: VecDeque<Write>,
    bytes: usize,
    /// Each waiting watcher holds a clone.
    watchers: Arc<()>,
}

impl Feed {
    pub(crate) fn new() -> Self {
        Self { id: host::random(), first: 0, changes: VecDeque::new(), bytes: 0, watchers: Arc::default() }
    }

    /// Adds a committed change. Changes come in the order of their turns.
    pub(crate) fn record(&mut self, change: &Write) {
        self.bytes += weight(change);
        self.changes.push_back(change.clone());
        while self.bytes > FEED_BYTES_MAX
            && let Some(oldest) = self.changes.pop_front()
        {
            (self.bytes, self.first) = (self.bytes - weight(&oldest), self.first + 1);
        }
    }

    pub(crate) fn since(&self, prefix: &[u8], cursor: Option<Cursor>) -> Changes {
        let end = Cursor { feed: self.id, next: self.first + self.changes.len() as u64 };
        let is_known =
            |cursor: &Cursor| cursor.feed == self.id && (self.first..=end.next).contains(&cursor.next);
        let Some(mut cursor) = cursor.filter(is_known) else {
            return Changes { cursor: end, has_gap: true, rows: Vec::new() };
        };
        let (mut found, mut bytes) = (Vec::new(), 0);
        for change in self.changes.range(usize::try_from(cursor.next - self.first).unwrap_or(0)..) {
            cursor.next += 1;
            if change.0.starts_with(prefix) {
                bytes += weight(change);
                found.push(change.clone());
            }
            if bytes >= TURN_BYTES_MAX {
                break;
            }
        }
        Changes { cursor, has_gap: false, rows: found }
    }

    /// A waiting watcher holds this, so its count is their number.
    pub(crate) fn watcher(&self) -> Arc<()> {
        Arc::clone(&self.watchers)
    }
}

/// Whether a write changes a register.
pub(crate) fn is_watchable(row: &Bytes) -> bool {
    row.strip_prefix(Row::State.prefix()).is_some_and(|key| key.starts_with(KIND_PREFIX.as_bytes()))
}

fn weight((row, value): &Write) -> usize {
    CHANGE_BYTES + row.len() + value.as_ref().map_or(0, Bytes::len)
}

const FEED_BYTES_MAX: usize = 4 << 20;
/// What a change takes besides its key and value.
const CHANGE_BYTES: usize = 128;
