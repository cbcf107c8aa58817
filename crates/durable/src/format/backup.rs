//! The file of a backup.
//!
//! A backup is [`MAGIC`], a format number in four bytes, and frames. A frame is its length in four bytes, a list of [`Record`]s in
//! postcard, and the BLAKE3 hash of all bytes of the backup so far. The last record is `End`. Numbers are little-endian.
//! The replication factor follows the records of the first frame, except in backups from before 0.1.4.
//!
//! Records name keys and no shards, so a backup restores into any number of shards.

use bytes::Bytes;
use genserver::Tagged;
use keyed::Key;
use serde::{Deserialize, Serialize};

use super::rows::reminders::Scheduled;
use super::rows::streams::StoredEvent;
use super::rows::turns::{CallTypes, Receipt};
use super::schema::Accepted;

pub(crate) const MAGIC: &[u8] = b"clusterluck durable backup\n";

/// The oldest format, which release 0.1.2 wrote. `wire.lock` keeps the records under this number.
pub(crate) const FORMAT: u32 = 1;

/// A backup's format is the version of its store. Format 2 adds values with field names, and the records after `End`. Formats 3 and 4
/// have runs of workflows that the release before would misread, and format 4 has signatures. Format 5 adds feeds, and format 6 tombstones and schemas.
/// Format 6 has runs that release 0.1.6 would misread.
pub(crate) const NEWEST_FORMAT: u32 = shards::STORE_VERSION;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Record {
    /// `life_ms` is how long it had left before its `delete_after` would begin to count.
    State {
        key: Key,
        life_ms: Option<u64>,
        state: Tagged,
    },
    Reminder {
        key: Key,
        name: String,
        reminder: Scheduled,
    },
    /// The messages of a key are in their order.
    Message {
        key: Key,
        message: Scheduled,
    },
    IdempotencyKey {
        key: Key,
        name: String,
        life_ms: u64,
        receipt: Receipt,
    },
    /// `next_number` is above the versions of all registers.
    End {
        next_number: u64,
    },
    /// `suffix` is what follows the key in the row.
    Element {
        key: Key,
        suffix: Bytes,
        value: Bytes,
    },
    /// Elements that were waiting to be deleted, by their suffixes. Releases before 0.2.0 have written it.
    Garbage {
        key: Key,
        from: Bytes,
        until: Bytes,
    },
    /// It precedes all events.
    Stream {
        name: String,
        consumers: Vec<String>,
    },
    /// The events of a key are in their order.
    Event {
        stream: String,
        event: StoredEvent,
    },
    /// An `IdempotencyKey` with the types of its call.
    SignedIdempotencyKey {
        key: Key,
        name: String,
        life_ms: u64,
        receipt: Receipt,
        types: CallTypes,
    },
    /// The stream of this name is a feed of changes, of which one shard has reached this version.
    Feed {
        name: String,
        version: u64,
    },
    /// What a deleted key has left under its hash. Without `life_ms` it never expires.
    Tombstone {
        hash: u64,
        scope: u64,
        life_ms: Option<u64>,
        number: u64,
    },
    /// What one shard has accepted under a name.
    Schema {
        name: String,
        accepted: Accepted,
    },
}

/// The contents of a backup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Contents {
    /// Keys of servers and registers.
    pub keys: u64,
    /// Reminders.
    pub reminders: u64,
    /// Messages that were sent and have not had their turn.
    pub messages: u64,
    /// Entries of maps and logs.
    pub rows: u64,
    /// Events of streams.
    pub events: u64,
    /// The replication factor of its store. `None` if release 0.1.3 or an earlier one has written it.
    pub copies: Option<u8>,
}

impl Contents {
    pub(crate) fn count(&mut self, record: &Record) {
        match record {
            Record::State { .. } => self.keys += 1,
            Record::Reminder { .. } => self.reminders += 1,
            Record::Message { .. } => self.messages += 1,
            Record::Element { .. } => self.rows += 1,
            Record::Event { .. } => self.events += 1,
            Record::IdempotencyKey { .. }
            | Record::SignedIdempotencyKey { .. }
            | Record::End { .. }
            | Record::Garbage { .. }
            | Record::Stream { .. }
            | Record::Tombstone { .. }
            | Record::Schema { .. }
            | Record::Feed { .. } => {}
        }
    }
}
