//! Reminders and stored messages: why their turns fail, and which may have ended a process.

use std::collections::BTreeMap;

use bytes::Bytes;
use keyed::Key;
use shards::{Gate, Leadership, Unread};

use super::{Cached, Release};
use crate::error::Error;
use crate::format::rows::reminders::{Process, Scheduled, Trouble, failing, message};

/// A reminder or message, and its place.
#[derive(Clone)]
pub(crate) struct Item {
    pub(crate) key: Key,
    pub(crate) row: Bytes,
    /// `None` for a message in the inbox.
    pub(crate) name: Option<String>,
    pub(crate) scheduled: Scheduled,
}

/// Why the turn of an item has not committed.
pub(crate) enum Failure {
    Turn(Error),
    /// It sends to the first of these keys, whose inbox is full. That key waits for the others.
    FullInbox(Vec<Key>),
    /// It has ended this many processes while it was watched.
    Crashes(u32),
}

impl Failure {
    /// What a caller learns of it.
    pub(crate) fn error(&self) -> Error {
        match self {
            Self::Turn(error) => error.clone(),
            Self::FullInbox(_) => Error::Overloaded,
            Self::Crashes(crashes) => Error::rolled_back(format_args!(
                "the process ended during this turn {} times in a row, so it is held back",
                crashes.saturating_add(1)
            )),
        }
    }
}

/// What the index says of the item in `row`.
pub(crate) fn trouble(term: &Leadership, cached: &Cached<'_>, row: &[u8]) -> Result<Trouble, Unread> {
    let value = cached.bytes(&failing(row))?.filter(|value| !value.is_empty());
    Ok(value.map(|value| term.health.decode(&value)).transpose()?.unwrap_or_default())
}

/// The moment at which a leader began.
pub(crate) struct Takeover {
    time_ms: u64,
    /// Above the numbers of the messages that it has found.
    number: u64,
}

impl Takeover {
    pub(crate) fn now(term: &Leadership, gate: &Gate<Release>) -> Self {
        Self { time_ms: term.clock.now().latest_ms, number: gate.next_number() }
    }

    /// Whether an earlier leader has stored the message in this row of a key's inbox.
    pub(crate) fn has_found(&self, key: &Key, row: &Bytes) -> bool {
        *row < message(key, self.number)
    }

    /// Whether an earlier leader may have begun the item's turn. A failure may have moved its due time since.
    pub(crate) fn suspects(&self, item: &Item) -> bool {
        match item.scheduled.due_ms {
            _ if item.scheduled.failures > 0 => true,
            0 if item.name.is_none() => self.has_found(&item.key, &item.row),
            due_ms => due_ms <= self.time_ms,
        }
    }
}

/// This leader's marks by their row, each with the processes that had ended before.
pub(crate) type Marks = BTreeMap<Bytes, Vec<Process>>;
