//! The rows of indexes. A backup omits them, and the restored store builds them again.
//!
//! | key | value |
//! |---|---|
//! | `B` kind, `/`, name | a [`Registered`] index |
//! | `E` id of the index, [ordered](crate::format::encoding::ordered) value, name of the key | nothing |
//! | `J` key | the ids and values of its `E` rows, so that any build can delete them |

use bytes::Bytes;
use keyed::Key;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Registered {
    /// An index that is built again gets a new one.
    pub(crate) id: u64,
    /// Of the state's type. Another version may have another function.
    pub(crate) version: u16,
    /// The first state that may not be indexed yet. `None` if the index is complete.
    pub(crate) next: Option<Bytes>,
}

pub(crate) fn registration(kind: &str, name: &str) -> Bytes {
    format!("B{kind}/{name}").into()
}

pub(crate) fn parse_registration(row: &[u8]) -> Option<(&str, &str)> {
    str::from_utf8(row.strip_prefix(b"B")?).ok()?.split_once('/')
}

/// The prefix of an index's entries.
pub(crate) fn entries(id: u64) -> Bytes {
    [&b"E"[..], &id.to_be_bytes()].concat().into()
}

pub(crate) fn entry(id: u64, value: &[u8], key: &Key) -> Bytes {
    [b"E", &id.to_be_bytes()[..], value, key.name().as_bytes()].concat().into()
}

pub(crate) fn of_key(key: &Key) -> Bytes {
    [b"J", key.as_str().as_bytes()].concat().into()
}

/// Under which number `wire.lock` keeps the shape of these.
#[expect(dead_code, reason = "read by `cargo xtask wire` from the sources")]
const FORMAT: u32 = 1;
