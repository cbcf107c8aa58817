//! The rows of durable servers. Only a leader knows what they mean, so a follower needs neither the user's code nor these modules.
//!
//! The first letter of a row's key says which [`Row`] it is. The module of its owner has the details:
//!
//! | letters | owner |
//! |---|---|
//! | `A`, `C`, `Y` | the [shard itself](shards::rows) |
//! | `I`, `R`, `S`, `Z` | `turns`: states, receipts and tombstones |
//! | `D`, `F`, `M`, `N`, `T`, `W` | `reminders`: reminders and inboxes, with their indexes |
//! | `H`, `O` | `messages`: messages between shards |
//! | `G`, `K` | `collections`: elements, and garbage |
//! | `B`, `E`, `J` | `indexes` |
//! | `U`, `V` | `streams` |
//! | `L` | `changes`: what a turn has left for the background |
//! | `P`, `Q` | `transactions`: prepared turns and decisions |
//! | `s` | `schemas`: the types that the store has accepted |
//! | `t` | `terms`: the leaders that have answered a reader |
//! | `X` shard time, key of a row | this module: the index of [`Expiring`] rows, without values |
//!
//! Numbers in keys are big-endian. A key that is followed by other fields has a two-byte length prefix.

pub(crate) mod changes;
pub(crate) mod collections;
pub(crate) mod indexes;
pub(crate) mod messages;
pub(crate) mod reminders;
pub(crate) mod schemas;
pub(crate) mod streams;
pub(crate) mod terms;
pub(crate) mod transactions;
pub(crate) mod turns;

use bytes::Bytes;
use keyed::Key;
use serde::{Deserialize, Serialize};
pub(crate) use shards::rows::{Page, Write, after, end_of};
use shards::{Broken, Gate, Release};

/// Declares the enum with its list, so that the list cannot lack a variant.
macro_rules! rows {
    ($($name:ident = $letter:literal,)*) => {
        /// The kinds of rows. Splits, backups and reads of the past match it without a wildcard, so each must handle a new kind.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[repr(u8)]
        pub(crate) enum Row {
            $($name = $letter,)*
        }

        impl Row {
            pub(crate) const ALL: &[Self] = &[$(Self::$name,)*];

            /// The kind of the row with this key. `None` for a row of the shard itself.
            pub(crate) fn of(row: &[u8]) -> Option<Self> {
                match row.first()? {
                    $($letter => Some(Self::$name),)*
                    _ => None,
                }
            }

            /// The letter with which the keys of these rows begin.
            pub(crate) const fn prefix(self) -> &'static [u8] {
                match self {
                    $(Self::$name => &[$letter],)*
                }
            }
        }
    };
}

rows! {
    Index = b'B',
    Due = b'D',
    IndexEntry = b'E',
    Failing = b'F',
    Garbage = b'G',
    Received = b'H',
    NamedReceipt = b'I',
    EntriesOfKey = b'J',
    Element = b'K',
    Backfill = b'L',
    Item = b'M',
    LatestSet = b'N',
    Outgoing = b'O',
    Prepared = b'P',
    Decision = b'Q',
    SlotReceipt = b'R',
    State = b'S',
    Fallback = b'T',
    StreamHead = b'U',
    Event = b'V',
    Mark = b'W',
    Expiry = b'X',
    Tombstone = b'Z',
    Schema = b's',
    Term = b't',
}

/// A value that is deleted at a shard time; a state, its kind's `delete_after` later. Any such row can also be read as an `Expiring<()>`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Expiring<T> {
    pub(crate) expires_ms: Option<u64>,
    pub(crate) value: T,
}

pub(crate) fn expiry(expires_ms: u64, row: &[u8]) -> Bytes {
    index(Row::Expiry, expires_ms, row)
}

/// A row of an index by time.
pub(crate) fn index(kind: Row, time_ms: u64, row: &[u8]) -> Bytes {
    [kind.prefix(), &time_ms.to_be_bytes(), row].concat().into()
}

/// The time of a row of an [`index`], and the row that it points to.
pub(crate) fn parse_index(row: &Bytes) -> Option<(u64, Bytes)> {
    let (time, rest) = row.get(1..)?.split_first_chunk()?;
    Some((u64::from_be_bytes(*time), row.slice_ref(rest)))
}

/// A row that belongs to a key.
pub(crate) fn of_key(kind: Row, key: &Key, rest: &[&[u8]]) -> Bytes {
    let key = key.as_str().as_bytes();
    let length = u16::try_from(key.len()).expect("a key has at most 320 bytes");
    let start = [kind.prefix(), &length.to_be_bytes(), key];
    let mut row = Vec::with_capacity(start.iter().chain(rest).map(|part| part.len()).sum());
    for part in start.iter().chain(rest) {
        row.extend_from_slice(part);
    }
    row.into()
}

/// The key of a row from [`of_key`], and what follows it.
pub(crate) fn parse_keyed(row: &[u8]) -> Option<(Key, &[u8])> {
    let (length, rest) = row.get(1..)?.split_first_chunk()?;
    let (key, rest) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
    Some((str::from_utf8(key).ok()?.parse().ok()?, rest))
}

/// All rows that begin with a prefix. There must be few.
pub(crate) fn all<R: Release>(gate: &Gate<R>, prefix: &[u8]) -> Result<Vec<(Bytes, Bytes)>, Broken> {
    let (mut rows, mut next) = (Vec::new(), Some(Bytes::copy_from_slice(prefix)));
    while let Some(from) = next {
        let page = gate.scan(&from, &end_of(prefix), 256)?;
        rows.extend(page.rows);
        next = page.next;
    }
    Ok(rows)
}

/// A page of rows that all begin with `prefix`, with the rest of their keys.
pub(crate) fn without_prefix(Page { rows, next }: Page, prefix: &[u8]) -> Page {
    let rest = |row: Bytes| row.slice(prefix.len()..);
    Page { rows: rows.into_iter().map(|(row, value)| (rest(row), value)).collect(), next: next.map(rest) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::rows::messages::{outbox, parse_numbered, received};
    use crate::format::rows::reminders::{due, message, parse_scheduled, reminder, scheduled};
    use crate::format::rows::turns::{named_receipt, parse_state, state};

    #[test]
    fn rows_have_these_keys() {
        let key = Key::new("a", "b").unwrap();
        assert_eq!(state(key.as_str()), &b"Sa/b"[..]);
        assert_eq!(reminder(&key, "x"), &b"M\0\x03a/b\0x"[..]);
        assert_eq!(message(&key, 2), &b"M\0\x03a/b\x01\0\0\0\0\0\0\0\x02"[..]);
        assert_eq!(named_receipt(&key, "i"), &b"I\0\x03a/bi"[..]);
        assert_eq!(due(258, b"M"), &b"D\0\0\0\0\0\0\x01\x02M"[..]);
        assert_eq!(outbox(1, 2), &b"O\0\x01\0\0\0\0\0\0\0\x02"[..]);
    }

    #[test]
    fn no_kind_of_row_has_a_letter_of_the_shard() {
        assert_eq!([b"A", b"C", b"Y"].map(|row| Row::of(row)), [None; 3]);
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
