//! The rows of a shard. A shard is one ordered map of bytes, and an entry of its log is a list of [`Write`]s.
//!
//! The shard owns these rows. The application owns all others, whose keys begin with another letter.
//!
//! | key | value |
//! |---|---|
//! | `A` | never stored: its deletion marks an audit |
//! | `A`, number | never stored: its deletion pins the rows |
//! | `C` | [`Counters`] |
//! | `Y` | nothing: the shard has been fully replicated once |
//! | `Y`, `archive` | which archive is the store's |
//! | `Y`, `born` | the store and generation in which a split has made it |
//! | `Y`, `factor` | the replication factor, if an operator has set one |
//! | `Y`, `grows` | nothing: the shard splits by itself |
//! | `Y`, `leaders` | how many leaders have uploaded to an archive |
//! | `Y`, `leaders`, number | the random token of each of them |
//! | `Y`, `read-only` | nothing: the store was restored for reading only |
//! | `Y`, `split` | its depth and the stage of its split, if it has had one or was made by one |
//! | `Y`, `stamp` | the stamp of its last entry, if the store has had an archive |
//! | `Y`, `uploaded` | how far its log is archived |
//! | `Y`, `version` | the version of the store that all replicas are committed to, unless it is 1 |

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Sets a row, or deletes it.
pub type Write = (Bytes, Option<Bytes>);

/// Rows in the order of their keys, or in reverse.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// Keys and values.
    pub rows: Vec<(Bytes, Bytes)>,
    /// Where to continue: the new `from`, or in reverse the new `until`. A page may be empty and still have a successor.
    pub next: Option<Bytes>,
}

/// The rows of `from..until`, and the order in which to read them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// The lowest key.
    pub from: Bytes,
    /// The lowest key above the span.
    pub until: Bytes,
    /// Whether the highest key comes first.
    pub is_reverse: bool,
}

impl Span {
    /// The rows of `from..until`, lowest first.
    #[must_use]
    pub fn new(from: Bytes, until: Bytes) -> Self {
        Self { from, until, is_reverse: false }
    }

    /// Whether no key lies in it.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.from >= self.until
    }

    /// Leaves only the keys that are also in `from..until`.
    pub fn narrow(&mut self, from: Bytes, until: Bytes) {
        (self.from, self.until) = (from.max(self.from.clone()), until.min(self.until.clone()));
    }

    /// Leaves what follows a page of it with this [`next`](Page::next).
    pub fn advance(&mut self, next: Option<Bytes>) {
        match next {
            Some(next) if self.is_reverse => self.until = next,
            Some(next) => self.from = next,
            None => self.from = self.until.clone(),
        }
    }

    /// The [`next`](Page::next) of a page that ends with `row`.
    #[must_use]
    pub fn after(&self, row: &Bytes) -> Bytes {
        if self.is_reverse { row.clone() } else { after(row) }
    }

    /// Ends the span just before `row`.
    pub fn stop_before(&mut self, row: &[u8]) {
        match self.is_reverse {
            true => self.from = after(row),
            false => self.until = Bytes::copy_from_slice(row),
        }
    }

    /// The [`next`](Page::next) of a page that covers all of this span, where more follows.
    #[must_use]
    pub fn end(&self) -> Bytes {
        if self.is_reverse { self.from.clone() } else { self.until.clone() }
    }

    /// Items that ascend by key, in the order of this span.
    pub fn ordered<I: DoubleEndedIterator>(&self, mut items: I) -> impl Iterator<Item = I::Item> + use<I> {
        let is_reverse = self.is_reverse;
        std::iter::from_fn(move || if is_reverse { items.next_back() } else { items.next() })
    }
}

/// What every entry of a shard's log updates.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Counters {
    /// *Shard time*: the sum of the monotonic time for which leaders have served. It can only be slow, so nothing expires early.
    pub time_ms: u64,
    /// Above all numbers that the [`Gate`](crate::Gate) has given out.
    pub next_number: u64,
    /// The application's keys. It keeps this total, and the status shows it.
    pub keys: u64,
    /// What the application has yet to send to other shards. It keeps this total too.
    pub outbox_bytes: u64,
}

/// The key of the [`Counters`].
pub const COUNTERS: Bytes = Bytes::from_static(b"C");
pub(crate) const REPLICATED: Bytes = Bytes::from_static(b"Y");
/// The entry at which replicas hash their rows. It deletes the row `A`, which never exists.
pub(crate) const AUDIT_MARKER: Bytes = Bytes::from_static(b"\x01\x01A\x00");
pub(crate) const PIN: &[u8] = b"A";
pub(crate) const ARCHIVE: Bytes = Bytes::from_static(b"Yarchive");
pub(crate) const UPLOADED: Bytes = Bytes::from_static(b"Yuploaded");
pub(crate) const LEADERS: Bytes = Bytes::from_static(b"Yleaders");
pub(crate) const BORN: Bytes = Bytes::from_static(b"Yborn");
/// The key of the replication factor, which [`replication_factor`] reads.
pub const FACTOR: Bytes = Bytes::from_static(b"Yfactor");
pub(crate) const READ_ONLY: Bytes = Bytes::from_static(b"Yread-only");
pub(crate) const STAMP: Bytes = Bytes::from_static(b"Ystamp");
/// Above every row.
pub(crate) const END: Bytes = Bytes::from_static(&[u8::MAX]);
/// Empty while the shard splits by itself, and [`STOPPED`] after that was turned off.
pub(crate) const GROWS: Bytes = Bytes::from_static(b"Ygrows");
pub(crate) const STOPPED: Bytes = Bytes::from_static(&[0]);
pub(crate) const SHAPE: Bytes = Bytes::from_static(b"Ysplit");
/// The key of the version of the store, a `u32`.
pub const VERSION: Bytes = Bytes::from_static(b"Yversion");

/// The replication factor in the row [`FACTOR`]. `None` if that is malformed.
#[must_use]
pub fn replication_factor(value: &[u8]) -> Option<u8> {
    postcard::from_bytes::<super::Factor>(value).ok().map(|factor| factor.copies)
}

/// The lowest key above `row`.
#[must_use]
pub fn after(row: &[u8]) -> Bytes {
    [row, &[0]].concat().into()
}

/// The lowest key above all keys that begin with `prefix`.
///
/// # Panics
///
/// If the prefix does not begin with a letter, as every row does.
#[must_use]
pub fn end_of(prefix: &[u8]) -> Bytes {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX).expect("every row begins with a letter");
    [&prefix[..last], &[prefix[last] + 1]].concat().into()
}

pub(crate) fn leader(number: u64) -> Bytes {
    [&LEADERS[..], &number.to_be_bytes()].concat().into()
}

/// The bytes of all keys and values.
#[must_use]
pub fn size(writes: &[Write]) -> usize {
    writes.iter().map(|(key, value)| key.len() + value.as_ref().map_or(0, Bytes::len)).sum()
}

/// The most that writes which commit together should take. A page holds as much beyond its last row.
pub const BATCH_BYTES_MAX: usize = 1 << 20;

/// The shape of these rows, and of those of the application.
pub const FORMAT: u32 = 2;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_prefix_carries_over_its_last_bytes() {
        assert_eq!(end_of(b"O\x01\xff"), &b"O\x02"[..]);
    }
}
