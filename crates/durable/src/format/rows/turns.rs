//! The rows of states, receipts and tombstones.
//!
//! | key | value |
//! |---|---|
//! | `I` key, idempotency key | an expiring [`Receipt`], which its [`Origin`] and its [`CallTypes`] may follow |
//! | `R` slot of a caller | an expiring [`Receipt`] |
//! | `S` key | the expiring [`Tagged`](genserver::Tagged) state of a server |
//! | `Z` hash of a key, scope | an expiring number, which a deleted key has left. From version 6 on |

use std::time::Duration;

use bytes::Bytes;
use genserver::signature::Signature;
use keyed::Key;
use serde::{Deserialize, Deserializer, Serialize};
use shards::{KeyHash, encode};

use super::{Expiring, Write, expiry};
use crate::error::Error;
use crate::format::rows::{Row, of_key};
use crate::schedule;

/// The proof that a call has taken effect.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Receipt {
    /// The call's number in its slot, or the hash of the message that an idempotency key belongs to.
    pub(crate) call: u64,
    pub(crate) reply: Result<Bytes, Error>,
}

/// A [`Receipt`] with what follows it in its row.
#[derive(Debug, Deserialize)]
pub(crate) struct StoredReceipt {
    pub(crate) receipt: Receipt,
    #[serde(deserialize_with = "trailer")]
    pub(crate) origin: Option<Origin>,
    #[serde(deserialize_with = "trailer")]
    pub(crate) types: Option<CallTypes>,
}

fn trailer<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
    Ok(T::deserialize(deserializer).ok())
}

/// What a build with other types needs to repeat a call under its idempotency key.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct CallTypes {
    pub(crate) arguments: Arguments,
    /// The signature of the reply, or of each reply of a transaction.
    pub(crate) replies: Vec<Signature>,
}

/// Hashes of the messages of a call or a transaction.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Arguments {
    pub(crate) signatures: u64,
    /// By their field names. `None` if a message is large.
    pub(crate) values: Option<u64>,
}

/// Which call has left a receipt, in a kind whose idempotency keys end with their key. A backup omits it.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Origin {
    /// It is stored only before [`CallTypes`].
    Unknown,
    Slot(SlotCall),
    /// The call has deleted the key. Its receipt stays, or a repetition would delete the next life.
    Deletion,
}

/// One call of one caller, with all its retries.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct SlotCall {
    pub(crate) slot: (u64, u64),
    pub(crate) number: u64,
}

pub(crate) fn state(key: &str) -> Bytes {
    [Row::State.prefix(), key.as_bytes()].concat().into()
}

/// The key of an `S` row.
pub(crate) fn parse_state(row: &[u8]) -> Option<Key> {
    str::from_utf8(row.strip_prefix(Row::State.prefix())?).ok()?.parse().ok()
}

/// When the state of a kind with `delete_after` expires.
#[derive(Clone, Copy)]
pub(crate) struct Lifetime {
    /// The shard time until which the key counts as used. Its row has it.
    pub(crate) used_until_ms: u64,
    /// How long the key stays after that.
    idle_ms: u64,
}

impl Lifetime {
    /// The key counts as used for an eighth of its life ahead, so that most reads write nothing.
    pub(crate) fn starting_at(now_ms: u64, idle: Duration) -> Self {
        let idle_ms = schedule::milliseconds(idle);
        Self { used_until_ms: now_ms.saturating_add(idle_ms / 8), idle_ms }
    }

    /// Keeps the time that the row has, unless that has passed.
    pub(crate) fn continued(stored_ms: Option<u64>, now_ms: u64, idle: Duration) -> Self {
        let renewed = Self::starting_at(now_ms, idle);
        stored_ms
            .filter(|stored_ms| *stored_ms >= now_ms)
            .map_or(renewed, |used_until_ms| Self { used_until_ms, ..renewed })
    }
}

/// Adds the writes that store a state in its row, and returns the row's value. `stored_ms` is the time in the row that it replaces.
pub(crate) fn write_state<T: Serialize>(
    writes: &mut Vec<Write>,
    (row, state): (Bytes, T),
    lifetime: Option<Lifetime>,
    stored_ms: Option<u64>,
) -> Expiring<T> {
    // A row is indexed once, and not each time that it is renewed.
    if let (Some(Lifetime { used_until_ms, idle_ms }), None) = (lifetime, stored_ms) {
        writes.push((expiry(used_until_ms.saturating_add(idle_ms), &row), Some(Bytes::new())));
    }
    let value = Expiring { expires_ms: lifetime.map(|lifetime| lifetime.used_until_ms), value: state };
    writes.push((row, Some(encode(&value))));
    value
}

pub(crate) fn slot_receipt(slot: (u64, u64)) -> Bytes {
    [Row::SlotReceipt.prefix(), &slot.0.to_be_bytes(), &slot.1.to_be_bytes()].concat().into()
}

pub(crate) fn named_receipt(key: &Key, name: &str) -> Bytes {
    of_key(Row::NamedReceipt, key, &[name.as_bytes()])
}

pub(crate) fn tombstone(KeyHash(hash): KeyHash, scope: u64) -> Bytes {
    [Row::Tombstone.prefix(), &hash.to_be_bytes(), &scope.to_be_bytes()].concat().into()
}

/// The hash and the scope of a `Z` row.
pub(crate) fn parse_tombstone(row: &[u8]) -> Option<(KeyHash, u64)> {
    let (hash, scope) = row.strip_prefix(Row::Tombstone.prefix())?.split_first_chunk()?;
    Some((KeyHash(u64::from_be_bytes(*hash)), u64::from_be_bytes(scope.try_into().ok()?)))
}

/// The row with the meaning of a receipt's JSON message. It has the form of another receipt, so every release backs it up and
/// expires it.
pub(crate) fn meaning(named_receipt: &[u8]) -> Bytes {
    [named_receipt, MEANING].concat().into()
}

pub(crate) fn is_meaning(row: &[u8]) -> bool {
    row.ends_with(MEANING)
}

const MEANING: &[u8] = b"\0json";

/// Under which number `wire.lock` keeps the shape of these.
const FORMAT: u32 = 2;
const _: () = assert!(FORMAT == shards::rows::FORMAT);
