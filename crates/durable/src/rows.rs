//! The rows of durable servers. Only a leader knows what they mean, so a follower needs neither the user's code nor this module.
//!
//! | key | value |
//! |---|---|
//! | `C`, `Y` | those of the [shard itself](shards::rows) |
//! | `D` due time, key of an `M` row | nothing: the index of reminders and messages by due time |
//! | `F` key of an `M` row | nothing: the index of reminders and messages that have failed |
//! | `H` source shard, generation | the highest number of a message that was received from there |
//! | `I` key, idempotency key | an expiring [`Receipt`] |
//! | `M` key, 0, name | a [`Scheduled`] reminder |
//! | `M` key, 1, number | a [`Scheduled`] message |
//! | `O` target shard, number | a [`Message`](crate::wire::Message) that the target has not acknowledged |
//! | `R` slot of a caller | an expiring [`Receipt`] |
//! | `S` key | the expiring [`Tagged`] state of a server |
//! | `X` shard time, key of a row | nothing: the index of expiring rows |
//!
//! Numbers in keys are big-endian. A key that is followed by other fields has a two-byte length prefix.

use bytes::Bytes;
use genserver::Tagged;
use keyed::Key;
use serde::{Deserialize, Serialize};
use shards::ShardId;
pub(crate) use shards::rows::{COUNTERS, Counters, Page, Write, after, end_of, size};

use crate::error::Error;
use crate::schedule::Schedule;
use crate::wire::Identity;

/// A value that is deleted at a shard time; a state, its kind's `delete_after` later. Any such row can also be read as an `Expiring<()>`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Expiring<T> {
    pub(crate) expires_ms: Option<u64>,
    pub(crate) value: T,
}

/// The proof that a call has taken effect.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Receipt {
    /// The call's number in its slot, or the hash of the message that an idempotency key belongs to.
    pub(crate) call: u64,
    pub(crate) reply: Result<Bytes, Error>,
}

/// A reminder, or a message that waits for its turn.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Scheduled {
    /// Milliseconds since 1970; 0 for a message that has not failed.
    pub(crate) due_ms: u64,
    pub(crate) message: Tagged,
    pub(crate) repeat: Option<Schedule>,
    pub(crate) failures: u32,
    pub(crate) last_error: Option<String>,
}

impl Scheduled {
    pub(crate) fn once(due_ms: u64, message: Tagged) -> Self {
        Self { due_ms, message, repeat: None, failures: 0, last_error: None }
    }
}

/// The format of the files. It covers these rows.
const FORMAT: u32 = 2;
const _: () = assert!(FORMAT == shards::rows::FORMAT);

pub(crate) fn state(key: &str) -> Bytes {
    [b"S", key.as_bytes()].concat().into()
}

pub(crate) fn receipt(key: &Key, identity: &Identity) -> Bytes {
    match identity {
        Identity::Slot { slot, .. } => {
            [&b"R"[..], &slot.0.to_be_bytes(), &slot.1.to_be_bytes()].concat().into()
        }
        Identity::Named(name) => of_key(b'I', key, &[name.as_bytes()]),
    }
}

/// The prefix of a key's reminders and messages.
pub(crate) fn scheduled(key: &Key) -> Bytes {
    of_key(b'M', key, &[])
}

/// With an empty name, the prefix of a key's reminders.
pub(crate) fn reminder(key: &Key, name: &str) -> Bytes {
    of_key(b'M', key, &[&[0], name.as_bytes()])
}

pub(crate) fn message(key: &Key, number: u64) -> Bytes {
    of_key(b'M', key, &[&[1], &number.to_be_bytes()])
}

pub(crate) fn due(due_ms: u64, row: &[u8]) -> Bytes {
    [&b"D"[..], &due_ms.to_be_bytes(), row].concat().into()
}

pub(crate) fn expiry(expires_ms: u64, row: &[u8]) -> Bytes {
    [&b"X"[..], &expires_ms.to_be_bytes(), row].concat().into()
}

pub(crate) fn failing(row: &[u8]) -> Bytes {
    [b"F", row].concat().into()
}

pub(crate) fn outbox(target: ShardId, number: u64) -> Bytes {
    [&b"O"[..], &target.to_be_bytes(), &number.to_be_bytes()].concat().into()
}

pub(crate) fn received(source: ShardId, generation: u64) -> Bytes {
    [&b"H"[..], &source.to_be_bytes(), &generation.to_be_bytes()].concat().into()
}

fn of_key(table: u8, key: &Key, rest: &[&[u8]]) -> Bytes {
    let key = key.as_str().as_bytes();
    let length = u16::try_from(key.len()).expect("a key has at most 320 bytes");
    [&[&[table][..], &length.to_be_bytes(), key], rest].concat().concat().into()
}

/// The key of an `S` row.
pub(crate) fn parse_state(row: &[u8]) -> Option<Key> {
    str::from_utf8(row.strip_prefix(b"S")?).ok()?.parse().ok()
}

/// The key of an `I` or `M` row, and what follows it.
pub(crate) fn parse_keyed(row: &[u8]) -> Option<(Key, &[u8])> {
    let (length, rest) = row.get(1..)?.split_first_chunk()?;
    let (key, rest) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
    Some((str::from_utf8(key).ok()?.parse().ok()?, rest))
}

/// The key of an `M` row, and the name if it is a reminder.
pub(crate) fn parse_scheduled(row: &[u8]) -> Option<(Key, Option<&str>)> {
    match parse_keyed(row)? {
        (key, [0, name @ ..]) => Some((key, Some(str::from_utf8(name).ok()?))),
        (key, _) => Some((key, None)),
    }
}

/// The time of a `D` or `X` row, and the row that it points to.
pub(crate) fn parse_index(row: &Bytes) -> Option<(u64, Bytes)> {
    let (time, rest) = row.get(1..)?.split_first_chunk()?;
    Some((u64::from_be_bytes(*time), row.slice_ref(rest)))
}

/// The row that an `F` row points to.
pub(crate) fn parse_failing(row: &Bytes) -> Option<Bytes> {
    Some(row.slice_ref(row.strip_prefix(b"F")?))
}

/// The shard and the number of an `H` or `O` row.
pub(crate) fn parse_numbered(row: &[u8]) -> Option<(ShardId, u64)> {
    let (shard, number) = row.get(1..)?.split_first_chunk()?;
    Some((ShardId::from_be_bytes(*shard), u64::from_be_bytes(number.try_into().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_have_these_keys() {
        let key = Key::new("a", "b").unwrap();
        assert_eq!(state(key.as_str()), &b"Sa/b"[..]);
        assert_eq!(reminder(&key, "x"), &b"M\0\x03a/b\0x"[..]);
        assert_eq!(message(&key, 2), &b"M\0\x03a/b\x01\0\0\0\0\0\0\0\x02"[..]);
        assert_eq!(receipt(&key, &Identity::Named("i".into())), &b"I\0\x03a/bi"[..]);
        assert_eq!(due(258, b"M"), &b"D\0\0\0\0\0\0\x01\x02M"[..]);
        assert_eq!(outbox(1, 2), &b"O\0\x01\0\0\0\0\0\0\0\x02"[..]);
    }

    #[test]
    fn keys_are_parsed_back() {
        let key = Key::new("carts", "é/\0").unwrap();
        assert_eq!(parse_state(&state(key.as_str())), Some(key.clone()));
        assert_eq!(parse_scheduled(&reminder(&key, "x")), Some((key.clone(), Some("x"))));
        assert_eq!(parse_scheduled(&message(&key, 7)), Some((key, None)));
        assert_eq!(parse_index(&expiry(9, b"R1")), Some((9, Bytes::from_static(b"R1"))));
        assert_eq!(parse_numbered(&received(3, 4)), Some((3, 4)));
        assert_eq!(parse_scheduled(b"M\xff\xff"), None);
    }

    #[test]
    fn the_rows_of_a_key_do_not_mix_with_those_of_a_longer_key() {
        let (short, long) = (Key::new("a", "b").unwrap(), Key::new("a", "b\0").unwrap());
        assert!(!reminder(&long, "x").starts_with(&scheduled(&short)));
    }
}
