//! The rows of collections, and their headers in a state.
//!
//! | key | value |
//! |---|---|
//! | `G` first key of a range to delete | the end of that range |
//! | `K` key, id of the collection, [ordered](crate::format::encoding::ordered) key or number | an element, in CBOR |
//! | `K` key, a number that is no collection's id | nothing: the collections with the next ids are being put back |
//! | such a marker, `0xFF`, `lease` | the expiring id that follows theirs. They become garbage when it expires |

use bytes::Bytes;
use genserver::Tagged;
use keyed::Key;
use serde::{Deserialize, Serialize};
use shards::rows::Span;
use values::stored::{self, Tree};

use super::Expiring;
use crate::format::encoding::{self, ordered};
use crate::format::rows::{Row, Write, of_key, parse_keyed};
use crate::status::Collection;

/// What a state holds of a collection. The id is 0 until it has a row, and is never used again for its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Header {
    /// Its entries have the numbers `first..next`.
    #[serde(rename = "$log")]
    Log { id: u64, first: u64, next: u64 },
    #[serde(rename = "$map")]
    Map { id: u64, len: u64 },
}

impl Header {
    pub(crate) fn id(self) -> u64 {
        let (Self::Log { id, .. } | Self::Map { id, .. }) = self;
        id
    }

    /// The number of its rows.
    pub(crate) fn len(self) -> u64 {
        match self {
            Self::Log { first, next, .. } => next.saturating_sub(first),
            Self::Map { len, .. } => len,
        }
    }

    /// Leaves the keys that it can have. The rows of a log's dropped entries may still be there.
    pub(crate) fn clamp(self, span: &mut Span) {
        if let Self::Log { first, next, .. } = self {
            span.narrow(ordered::number(first), ordered::number(next));
        }
    }

    /// Whether [`clamp`](Self::clamp) would leave this key.
    pub(crate) fn may_have(self, key: &Bytes) -> bool {
        match self {
            Self::Log { first, next, .. } => (ordered::number(first)..ordered::number(next)).contains(key),
            Self::Map { .. } => true,
        }
    }

    /// Gives the collections of a stored state other ids.
    pub(crate) fn renumber(state: &mut Tree, new_id: &impl Fn(u64) -> u64) {
        match (Self::of(state), state) {
            (Some(mut header), state) => {
                let (Self::Log { id, .. } | Self::Map { id, .. }) = &mut header;
                *id = new_id(*id);
                let tree = stored::encode(&header).and_then(|header| stored::decode(&header));
                *state = tree.expect("a header has only numbers");
            }
            (None, Tree::List(items)) => items.iter_mut().for_each(|item| Self::renumber(item, new_id)),
            (None, Tree::Map(entries)) => {
                entries.iter_mut().for_each(|(_, value)| Self::renumber(value, new_id));
            }
            (None, _) => {}
        }
    }

    pub(crate) fn of(tree: &Tree) -> Option<Self> {
        let Tree::Map(entries) = tree else { return None };
        let [(Tree::Text(name), _)] = &entries[..] else { return None };
        name.starts_with('$').then(|| stored::decode(&tree.encode()).ok())?
    }

    /// A quick test that is true of every state with a collection.
    pub(crate) fn may_be_in(state: &[u8]) -> bool {
        state.windows(4).any(|name| name == b"$log" || name == b"$map")
    }

    /// Like [`all_in`](Self::all_in), from its bytes.
    pub(crate) fn all_of(state: &Tagged) -> Vec<(String, Self)> {
        let tree = Self::may_be_in(&state.body).then(|| encoding::tree_of(state)).flatten();
        tree.map_or_default(|tree| Self::all_in(&tree))
    }

    /// The collections of a stored state, each with the dotted path of its field.
    pub(crate) fn all_in(state: &Tree) -> Vec<(String, Self)> {
        if let Some(header) = Self::of(state) {
            return vec![(String::new(), header)];
        }
        let within = |(step, child): (String, &Tree)| {
            let path =
                move |rest: String| if rest.is_empty() { step.clone() } else { format!("{step}.{rest}") };
            Self::all_in(child).into_iter().map(move |(rest, header)| (path(rest), header))
        };
        state.children().into_iter().flat_map(within).collect()
    }
}

/// The prefix of a collection's rows. Those of a key ascend by their ids.
pub(crate) fn elements(key: &Key, id: u64) -> Bytes {
    of_key(Row::Element, key, &[&id.to_be_bytes()])
}

/// The row of a collection with this ordered key or number.
pub(crate) fn element(key: &Key, id: u64, suffix: &[u8]) -> Bytes {
    of_key(Row::Element, key, &[&id.to_be_bytes(), suffix])
}

/// The row that limits how long the rows after a marker stay staged.
pub(crate) fn lease(key: &Key, staging: u64) -> Bytes {
    ordered::joined(&elements(key, staging), LEASE)
}

pub(crate) fn parse_lease(row: &[u8]) -> Option<(Key, u64)> {
    let marker = row.strip_suffix(LEASE).filter(|_| Row::of(row) == Some(Row::Element))?;
    let (key, staging) = parse_keyed(marker)?;
    Some((key, u64::from_be_bytes(staging.try_into().ok()?)))
}

/// No key of an element begins with its first byte.
const LEASE: &[u8] = b"\xFFlease";

/// The write that has `from..until` deleted. No row may be written there again.
pub(crate) fn garbage(from: &[u8], until: Bytes) -> Write {
    (ordered::joined(GARBAGE, from), Some(until))
}

/// The collection in a field, of the state in this value of an `S` row.
pub(crate) fn header_in(row: &[u8], field: &str) -> Option<Header> {
    let state = postcard::from_bytes::<Expiring<Tagged>>(row).ok()?.value;
    Header::all_of(&state).into_iter().find(|(path, _)| path == field).map(|(_, header)| header)
}

impl Collection {
    pub(crate) fn of(field: String, header: Header) -> Self {
        match header {
            Header::Log { first, next, .. } => {
                Self { field, is_log: true, len: next.saturating_sub(first), first }
            }
            Header::Map { len, .. } => Self { field, is_log: false, len, first: 0 },
        }
    }
}

pub(crate) const GARBAGE: &[u8] = Row::Garbage.prefix();

/// Under which number `wire.lock` keeps the shape of these.
#[expect(dead_code, reason = "read by `cargo xtask wire` from the sources")]
const FORMAT: u32 = 1;
