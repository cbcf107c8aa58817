//! The rows of *items*: a key's reminders, and the messages in its inbox.
//!
//! | key | value |
//! |---|---|
//! | `M` key, 0, name | a [`Scheduled`] reminder |
//! | `M` key, 1, number | a [`Scheduled`] message |
//! | `D` due time, key of an `M` row | the time from which a delay was counted, or nothing: the index by due time |
//! | `F` key of an `M` row | a [`Trouble`], or nothing: the index of items that have failed |
//! | `N` | about the latest time from which a delay was counted |
//! | `T` shard time, key of an `M` row | a [`Fallback`]: the index of items that a wrong clock has scheduled |
//! | `W` key | a [`Mark`]: a leader is running items that an earlier leader may have begun |
//!
//! A backup omits `N`, `T`, `W` and the values of both indexes. Losing them loses no item.

use bytes::Bytes;
use genserver::Tagged;
use genserver::signature::Signature;
use keyed::Key;
use netkernel::NodeId;
use serde::{Deserialize, Serialize};
use shards::encode;

use crate::format::rows::{Row, Write, index, of_key, parse_keyed};
use crate::schedule::Schedule;

/// A reminder, or a message that waits for its turn.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Scheduled {
    /// Milliseconds since 1970; 0 for a message that has not failed.
    pub(crate) due_ms: u64,
    pub(crate) message: Tagged,
    pub(crate) repeat: Option<Schedule>,
    pub(crate) failures: u32,
    pub(crate) last_error: Option<String>,
    /// The time from which `due_ms` was counted, if it was. Only the index stores it.
    #[serde(skip)]
    pub(crate) set_ms: Option<u64>,
    /// The message of a new reminder, as release 0.1.2 would have stored it.
    #[serde(skip)]
    pub(crate) compact: Option<Tagged>,
    /// Of the message of a new reminder.
    #[serde(skip)]
    pub(crate) signature: Signature,
}

impl Scheduled {
    pub(crate) fn once(due_ms: u64, message: Tagged) -> Self {
        Self {
            due_ms,
            message,
            repeat: None,
            failures: 0,
            last_error: None,
            set_ms: None,
            compact: None,
            signature: Signature::default(),
        }
    }

    /// Whether this new reminder has the schedule and the message of a stored one.
    pub(crate) fn repeats_as(&self, old: &Self) -> bool {
        self.repeat == old.repeat
            && (self.message == old.message || self.compact.as_ref() == Some(&old.message))
    }
}

/// What has gone wrong with an item, besides its failures.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Trouble {
    /// How many processes in a row it has ended while its key was marked. 0 unless it is held back.
    pub(crate) crashes: u32,
    /// The key whose full inbox has failed its turn, followed by those that this key waits for.
    pub(crate) waits_for: Vec<Key>,
}

/// Shows the next leader that a process has ended while a key ran its items.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Mark {
    pub(crate) running_on: Option<Process>,
    /// The row of the item that runs alone.
    pub(crate) item: Option<Bytes>,
    /// The last processes that had marked the key, and seem to have ended.
    pub(crate) ended: Vec<Process>,
}

/// A node, and its incarnation.
pub(crate) type Process = (NodeId, u64);

/// Makes an item due by shard time.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Fallback {
    /// The due time to replace.
    pub(crate) due_ms: u64,
    /// For a cron schedule: the time from which the wrong clock counted, and the run that the corrected clock gives.
    pub(crate) cron: Option<(u64, u64)>,
}

pub(crate) const LATEST_SET: Bytes = Bytes::from_static(Row::LatestSet.prefix());
/// The due time of an item that is set aside: the last second of the year 9999.
pub(crate) const NEVER_MS: u64 = 253_402_300_799_000;
/// The due time of a reminder that waits for the loss of its server.
pub(crate) const STANDBY_MS: u64 = NEVER_MS - 1_000;

/// A message that is set aside becomes a reminder whose name begins with this. Every release can keep, back up and discard that.
pub(crate) const SET_ASIDE: &str = "\0set aside ";

/// The prefix of a key's reminders and messages.
pub(crate) fn scheduled(key: &Key) -> Bytes {
    of_key(Row::Item, key, &[])
}

/// With an empty name, the prefix of a key's reminders.
pub(crate) fn reminder(key: &Key, name: &str) -> Bytes {
    of_key(Row::Item, key, &[&[0], name.as_bytes()])
}

pub(crate) fn message(key: &Key, number: u64) -> Bytes {
    of_key(Row::Item, key, &[&[1], &number.to_be_bytes()])
}

/// The key of an `M` row, and the name if it is a reminder.
pub(crate) fn parse_scheduled(row: &[u8]) -> Option<(Key, Option<&str>)> {
    match parse_keyed(row)? {
        (key, [0, name @ ..]) => Some((key, Some(str::from_utf8(name).ok()?))),
        (key, _) => Some((key, None)),
    }
}

pub(crate) fn due(due_ms: u64, row: &[u8]) -> Bytes {
    index(Row::Due, due_ms, row)
}

pub(crate) fn mark(key: &Key) -> Bytes {
    of_key(Row::Mark, key, &[])
}

pub(crate) fn fallback(time_ms: u64, row: &[u8]) -> Bytes {
    index(Row::Fallback, time_ms, row)
}

pub(crate) fn failing(row: &[u8]) -> Bytes {
    [Row::Failing.prefix(), row].concat().into()
}

/// The row that an `F` row points to.
pub(crate) fn parse_failing(row: &Bytes) -> Option<Bytes> {
    Some(row.slice_ref(row.strip_prefix(Row::Failing.prefix())?))
}

/// Adds the writes that create, replace or delete an item, and its place in the index.
pub(crate) fn reschedule(writes: &mut Vec<Write>, row: Bytes, old_ms: Option<u64>, new: Option<&Scheduled>) {
    writes.extend(old_ms.map(|old_ms| (due(old_ms, &row), None)));
    writes.extend(new.map(|new| (due(new.due_ms, &row), Some(new.set_ms.as_ref().map_or_default(encode)))));
    if old_ms.is_some() || new.is_some() {
        writes.push((row, new.map(encode)));
    }
}

/// Under which number `wire.lock` keeps the shape of these.
const FORMAT: u32 = 2;
const _: () = assert!(FORMAT == shards::rows::FORMAT);
