//! The encoding of a replica in memory, on disk and in messages: the records of its keys, and its head.

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use vclock::Dot;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::placement::Holding;
use super::siblings::{Clock, CopyId, Order, Seen, Sibling, Siblings, Value};
use crate::key::Key;

/// The values and context of one key, without the context that the replica's clock implies. Empty for a missing key.
///
/// The [signatures](super::signed) of its values follow, if any has one. Cloning costs one reference count.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Record(Bytes);

/// The encoding of a value.
#[derive(Serialize, Deserialize)]
struct Written<'a> {
    dot: Dot<CopyId>,
    expires_ms: u64,
    order: Option<Order>,
    #[serde(borrow, serialize_with = "at_once")]
    bytes: &'a [u8],
}

/// serde would write a slice byte by byte. The encoding is the same.
fn at_once<S: serde::Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

impl Record {
    /// Encodes the siblings, without the context that `clock` implies.
    pub(super) fn new(siblings: &Siblings, clock: &Clock) -> Self {
        let beyond = siblings.beyond(clock);
        if siblings.is_bare() && beyond.is_empty() {
            return Self::default();
        }
        let written = siblings.values.iter().map(|Sibling { dot, value }| {
            let Value { bytes, expires_ms, order, .. } = value;
            Written { dot: *dot, expires_ms: *expires_ms, order: *order, bytes }
        });
        let parts = (beyond, siblings.fence, written.collect::<Vec<_>>());
        let mut bytes = postcard::to_vec(&parts).expect("plain data can be written");
        let signatures = siblings.values.iter().map(|sibling| &sibling.value.signature);
        if signatures.clone().any(|signature| !signature.is_empty()) {
            bytes = postcard::serialize_with_flavor(&Vec::from_iter(signatures), bytes)
                .expect("plain data can be written");
        }
        // A copy of the exact size, because the record stays in memory.
        Self(Bytes::copy_from_slice(&bytes))
    }

    /// Decodes a record that was encoded with the same clock, or an earlier one.
    ///
    /// # Errors
    ///
    /// If the record is malformed.
    pub(super) fn siblings(&self, clock: &Clock) -> Result<Siblings, BadRecord> {
        let mut context = clock.clone();
        if self.is_empty() {
            return Ok(Siblings { context, ..Siblings::default() });
        }
        let parts = postcard::take_from_bytes::<(Clock, u64, Vec<Written<'_>>)>(&self.0);
        let ((beyond, fence, written), rest) = parts.map_err(|_| BadRecord)?;
        let signatures: Vec<&[u8]> =
            if rest.is_empty() { Vec::new() } else { postcard::from_bytes(rest).map_err(|_| BadRecord)? };
        context.merge(&beyond);
        let mut values: Vec<Sibling> = Vec::with_capacity(written.len());
        for Written { dot, expires_ms, order, bytes } in written {
            if values.last().is_some_and(|last| last.dot >= dot) {
                return Err(BadRecord);
            }
            context.witness(dot);
            let signature = self.0.slice_ref(signatures.get(values.len()).copied().unwrap_or_default());
            let value = Value { bytes: self.0.slice_ref(bytes), signature, expires_ms, order };
            values.push(Sibling { dot, value });
        }
        Ok(Siblings { context, fence, values })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Its size in bytes.
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Its stored form.
    pub(super) fn into_bytes(self) -> Bytes {
        self.0
    }

    pub(super) fn from_bytes(bytes: Bytes) -> Self {
        Self(bytes)
    }

    /// Detects a record that the disk has damaged.
    pub(super) fn checksum(&self, key: &Key) -> u64 {
        if self.is_empty() { 0 } else { xxh3_64_with_seed(&self.0, xxh3_64(key.as_bytes())) }
    }
}

/// A peer has sent a malformed record, or a disk has damaged one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("a malformed record")]
pub(super) struct BadRecord;

/// A replica's metadata, which is stored in the same batch as its records.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Head {
    /// The id in the events that it writes.
    pub(super) id: CopyId,
    /// It answers no reads before it has synced with the other replicas.
    pub(super) is_behind: bool,
    /// Every event that it has merged, also those whose values have been removed since.
    pub(super) seen: Seen,
    /// The checksums of all records, combined by exclusive or.
    pub(super) sum: u64,
    /// The replicas that may have events of this replica which are not stored here.
    pub(super) holding: Holding,
}

impl Head {
    /// The format, the head, and a checksum of both.
    pub(super) fn to_bytes(&self) -> Bytes {
        let parts = (self.id, self.is_behind, Dots(self.seen.clone()), self.sum, self.holding);
        let written = postcard::to_vec(&parts).expect("plain data can be written");
        let mut bytes = BytesMut::with_capacity(1 + written.len() + size_of::<u64>());
        bytes.put_u8(FORMAT);
        bytes.put_slice(&written);
        bytes.put_u64_le(xxh3_64(&bytes));
        bytes.freeze()
    }

    /// # Errors
    ///
    /// If it is damaged, or a later release wrote it. Every format ends with its checksum.
    pub(super) fn from_bytes(bytes: &[u8]) -> Result<Self, BadHead> {
        let (content, sum) = bytes.split_last_chunk().ok_or(BadHead::Damaged)?;
        if xxh3_64(content) != u64::from_le_bytes(*sum) {
            return Err(BadHead::Damaged);
        }
        match content.split_first() {
            Some((&FORMAT, parts)) => {
                let parts = postcard::from_bytes::<(CopyId, bool, Dots, u64, Holding)>(parts);
                let (id, is_behind, Dots(seen), sum, holding) = parts.map_err(|_| BadHead::Damaged)?;
                Ok(Self { id, is_behind, seen, sum, holding })
            }
            Some((&format, _)) => Err(BadHead::Later { format }),
            None => Err(BadHead::Damaged),
        }
    }
}

/// Why a head cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BadHead {
    Damaged,
    Later { format: u8 },
}

/// A compact encoding of events: one or two bytes each if replicas write in turn.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Bytes", into = "Bytes")]
pub struct Dots(pub(super) Seen);

impl From<Dots> for Bytes {
    fn from(Dots(seen): Dots) -> Self {
        seen.to_bytes().into()
    }
}

impl TryFrom<Bytes> for Dots {
    type Error = vclock::DecodeError;

    fn try_from(bytes: Bytes) -> Result<Self, Self::Error> {
        Seen::from_bytes(&bytes).map(Self)
    }
}

/// Written first in each head. The records belong to the same format.
pub(super) const FORMAT: u8 = 1;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_has_the_bytes_of_earlier_releases_before_its_signatures() {
        let record = |signature: &'static str| {
            let mut siblings = Siblings::default();
            let value = Value { bytes: "v".into(), signature: signature.into(), ..Value::default() };
            siblings.insert(Dot::new(CopyId(1), 1).unwrap(), value);
            Record::new(&siblings, &Clock::new()).into_bytes()
        };
        assert!(record("").ends_with(b"\x01v"));
        assert_eq!(record("s"), [&record("")[..], b"\x01\x01s"].concat());
    }
}
