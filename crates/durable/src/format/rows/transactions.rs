//! The rows of transactions. A backup waits until no key is prepared, and so needs neither.
//!
//! | key | value |
//! |---|---|
//! | `P` key | its [`Prepared`] turn |
//! | `Q` id of an attempt | the decision to commit: the prepared keys of other shards |

use std::collections::BTreeSet;

use bytes::Bytes;
use keyed::Key;
use serde::{Deserialize, Serialize};

use super::reminders::STANDBY_MS;
use crate::format::rows::{Row, Write};
use crate::format::wire::{Attempt, Message};

#[derive(Serialize, Deserialize)]
pub(crate) struct Prepared {
    pub(crate) attempt: Attempt,
    /// Of this shard. After a forced recovery the row may be one that was finished.
    pub(crate) generation: u64,
    pub(crate) record: TurnRecord,
}

/// It stays valid while its key takes no other turn. What depends on other keys is worked out only when it is applied.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct TurnRecord {
    /// The rows of the state and its collections.
    pub(crate) writes: Vec<Write>,
    pub(crate) fate: StateFate,
    pub(crate) items: Plan,
    pub(crate) messages: Vec<Message>,
    pub(crate) events: Vec<Emitted>,
    /// The places of the messages that no limit rejects. The limits of a stored record have been checked.
    #[serde(skip)]
    pub(crate) unlimited: BTreeSet<usize>,
    /// The places of the messages that may skip the outbox.
    #[serde(skip)]
    pub(crate) direct: BTreeSet<usize>,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) enum StateFate {
    /// Its row may still be renewed.
    #[default]
    Unchanged,
    /// `version` is that of the state's type.
    Written {
        is_new: bool,
        version: u16,
        indexed: Values,
    },
    Deleted,
}

/// Changes to the items of a key. `Items::apply` must follow when they are submitted.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Plan {
    pub(crate) writes: Vec<Write>,
    /// By name, the new due time of each reminder. `None` if it is deleted.
    pub(crate) due_times: Vec<(String, Option<u64>)>,
    pub(crate) earliest_ms: Option<u64>,
    pub(crate) latest_set_ms: Option<u64>,
    /// The size of the message that leaves the inbox.
    pub(crate) dequeued: Option<usize>,
    /// The sizes of further messages that have shared its turn. No prepared turn has any.
    #[serde(skip)]
    pub(crate) shared: Vec<usize>,
}

/// An event of a running turn.
#[derive(Serialize, Deserialize)]
pub(crate) struct Emitted {
    pub(crate) stream: String,
    pub(crate) value: Bytes,
}

/// The ordered values that one state has in each index of its kind, by the index's name.
pub(crate) type Values = Vec<(String, BTreeSet<Bytes>)>;

pub(crate) fn prepared(key: &Key) -> Bytes {
    [Row::Prepared.prefix(), key.as_str().as_bytes()].concat().into()
}

pub(crate) fn parse_prepared(row: &[u8]) -> Option<Key> {
    str::from_utf8(row.strip_prefix(Row::Prepared.prefix())?).ok()?.parse().ok()
}

pub(crate) fn decision(attempt: u64) -> Bytes {
    [Row::Decision.prefix(), &attempt.to_be_bytes()].concat().into()
}

pub(crate) fn parse_decision(row: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(row.strip_prefix(Row::Decision.prefix())?.try_into().ok()?))
}

impl TurnRecord {
    /// Whether it writes the state, a collection or an index. Reminders, messages and events do not count.
    pub(crate) fn changes_rows(&self) -> bool {
        !self.writes.is_empty() || !matches!(self.fate, StateFate::Unchanged)
    }
}

impl Plan {
    /// The standby reminders that it sets.
    pub(crate) fn standby_names(&self) -> impl Iterator<Item = &String> {
        self.due_times.iter().filter(|(_, due_ms)| *due_ms == Some(STANDBY_MS)).map(|(name, _)| name)
    }
}

/// Under which number `wire.lock` keeps the shape of these.
#[expect(dead_code, reason = "read by `cargo xtask wire` from the sources")]
const FORMAT: u32 = 1;
