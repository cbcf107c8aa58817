//! The names and contents of an archive's objects.
//!
//! ```text
//! store-1-ID-SHARDS-COPIES                              the format, and the store as it was founded
//! leaders/ID-SHARD-GENERATION-NUMBER                    the random token of a leader of that group
//! ID-SHARD-GENERATION/                                  one Raft group
//!     data-BASE-IMAGE-NUMBER                            some rows of an image
//!     image-BASE-IMAGE-LAST-PARTS-STAMP-AHEAD-DEPTH-BYTES   the first row of each part. It is uploaded last
//!     log-LAST-FIRST-STAMP-AHEAD-DEPTH-BYTES            a segment: the committed entries FIRST to LAST
//!     log-LAST-FIRST-STAMP-AHEAD-DEPTH-BYTES-LABELS     one that was merged while stamps were ahead. Its labels follow its entries
//! ```
//!
//! Numbers are hexadecimal. A listing alone tells which points can be restored. The content is postcard, followed by an XXH3 hash
//! of that and of the name.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

use crate::format::{DEPTH_MAX, SHARDS_MAX, ShardId, StoreInfo, encode};

/// The object that says whose archive it is.
pub(super) enum Identity {
    Store(StoreInfo),
    Newer,
}

/// A Raft group. A forced recovery, and each attempt of a split, makes another generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GroupId {
    pub(crate) store: u64,
    pub(crate) shard: ShardId,
    pub(crate) generation: u64,
}

/// A shard after one entry of its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Mark {
    pub(crate) index: u64,
    /// The last stamp up to that entry.
    pub(crate) stamp: u64,
    /// How far that stamp was ahead of the time of day, after a clock had been wrong.
    pub(crate) ahead_ms: u64,
    /// `None` for a child that is not open.
    pub(crate) depth: Option<u8>,
}

/// The time of day at a stamp that was ahead of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Label {
    pub(crate) stamp: u64,
    pub(crate) time_ms: u64,
}

/// Consecutive entries. One that decides a split is the last of its segment, so that the name has the moment of the split.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Segment {
    pub(crate) first: u64,
    pub(crate) last: Mark,
    pub(crate) bytes: u64,
    /// The hash of the labels of its parts, or 0 if it has none. Two nodes may merge different parts, and one name has one content.
    pub(crate) labels: u64,
}

/// The rows of a shard, each as it was at some entry from `base` to `last`. Replaying the entries after `base` makes them exact.
///
/// So no snapshot has to be kept while a slow archive takes its parts, which would make the files grow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Image {
    pub(crate) base: u64,
    /// Random, because two leaders may begin at one entry.
    pub(crate) id: u64,
    pub(crate) last: Mark,
    pub(crate) parts: u64,
    pub(crate) bytes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Part {
    pub(crate) base: u64,
    pub(crate) image: u64,
    pub(crate) number: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Object {
    Segment(Segment),
    Image(Image),
    Part(Part),
}

/// An entry in a segment. Those without writes are left out.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Logged {
    pub(crate) index: u64,
    /// Its own, or else that of the entry before.
    pub(crate) stamp: u64,
    pub(crate) writes: Bytes,
}

impl Identity {
    pub(super) const CONTENT: &[u8] =
        b"The archive of a Clusterluck store. `clusterluck durable archive` reads it.\n";

    pub(super) fn name(StoreInfo { id, shards, copies }: StoreInfo) -> String {
        format!("store-{FORMAT:x}-{id:016x}-{shards:x}-{copies:x}")
    }

    pub(super) fn parse(name: &str) -> Option<Self> {
        match numbers(name.strip_prefix("store-")?)?[..] {
            [format, id, shards, copies] if format == u64::from(FORMAT) => {
                let store =
                    StoreInfo { id, shards: shards.try_into().ok()?, copies: copies.try_into().ok()? };
                store.is_valid().then_some(Self::Store(store))
            }
            [format, _, ..] if format > u64::from(FORMAT) => Some(Self::Newer),
            _ => None,
        }
    }
}

impl GroupId {
    pub(crate) fn folder(self) -> String {
        format!("{:016x}-{:02x}-{:x}", self.store, self.shard, self.generation)
    }

    pub(super) fn parse(folder: &str) -> Option<Self> {
        let [store, shard, generation] = numbers(folder)?[..] else { return None };
        let shard = shard.try_into().ok().filter(|shard| *shard < SHARDS_MAX)?;
        Some(Self { store, shard, generation }).filter(|group| group.folder() == folder)
    }

    pub(crate) fn name(self, object: Object) -> String {
        format!("{}/{}", self.folder(), object.file())
    }

    pub(super) fn name_of_leader(self, number: u64) -> String {
        format!("{LEADERS}/{}-{number:x}", self.folder())
    }

    /// For a message about a segment of which only the first entry is known.
    pub(super) fn pattern_of_segment(self, first: u64) -> String {
        format!("{}/log-*-{first:x}-*", self.folder())
    }
}

impl Mark {
    /// The time of day at its stamp.
    pub(crate) fn time_ms(self) -> u64 {
        (self.stamp / 1_000).saturating_sub(self.ahead_ms)
    }

    pub(super) fn label(self) -> Option<Label> {
        (self.ahead_ms > 0).then(|| Label { stamp: self.stamp, time_ms: self.time_ms() })
    }
}

impl Segment {
    /// It sorts just before the files of the segments that end with this entry.
    pub(super) fn prefix(last: u64) -> String {
        format!("log-{last:016x}")
    }

    /// Whether it has all entries of another, and more.
    pub(super) fn exceeds(self, other: Self) -> bool {
        let has_all = self.first <= other.first && other.last.index <= self.last.index;
        has_all && (self.first, self.last.index) != (other.first, other.last.index)
    }

    /// The segment with these labels, and its content. Without any it is what a leader would have uploaded.
    pub(super) fn sealed(
        self,
        group: GroupId,
        entries: &[Logged],
        labels: &BTreeSet<Label>,
    ) -> (Self, Bytes) {
        let hash = if labels.is_empty() { 0 } else { xxh3_64(&encode(labels)).max(1) };
        let segment = Self { labels: hash, ..self };
        let name = group.name(Object::Segment(segment));
        (segment, if labels.is_empty() { seal(&name, &entries) } else { seal(&name, &(entries, labels)) })
    }
}

impl Part {
    /// It sorts just before the files of the images that begin at this entry.
    pub(super) fn prefix(base: u64) -> String {
        format!("data-{base:016x}")
    }
}

impl Image {
    pub(crate) fn part(self, number: u64) -> Part {
        Part { base: self.base, image: self.id, number }
    }

    /// Whether a merged log of this age and size needs a new image. A daily one is worth its space only if it saves a restore as
    /// much. A weekly one limits the objects of a restore, and the points that one damaged object can take away.
    pub(crate) fn is_outdated(self, days: u64, log_bytes: u64) -> bool {
        days >= 7 || (days >= 1 && log_bytes >= self.bytes)
    }
}

impl Object {
    pub(super) fn file(self) -> String {
        let rest = |Mark { stamp, ahead_ms, depth, .. }, bytes: u64| {
            format!("{stamp:x}-{ahead_ms:x}-{:x}-{bytes:x}", depth.unwrap_or(CLOSED))
        };
        match self {
            Self::Part(Part { base, image, number }) => format!("data-{base:016x}-{image:x}-{number:x}"),
            Self::Image(Image { base, id, last, parts, bytes }) => {
                format!("image-{base:016x}-{id:x}-{:x}-{parts:x}-{}", last.index, rest(last, bytes))
            }
            Self::Segment(Segment { first, last, bytes, labels }) => {
                let labels = if labels == 0 { String::new() } else { format!("-{labels:x}") };
                format!("log-{:016x}-{first:x}-{}{labels}", last.index, rest(last, bytes))
            }
        }
    }

    /// `None` for any file that this module has not named.
    pub(crate) fn parse(file: &str) -> Option<Self> {
        let (kind, rest) = file.split_once('-')?;
        let mark = |index, stamp, ahead_ms, depth| {
            let depth = u8::try_from(depth).ok().filter(|depth| *depth <= DEPTH_MAX);
            (index < NUMBER_MAX && stamp < NUMBER_MAX).then_some(Mark { index, stamp, ahead_ms, depth })
        };
        let object = match (kind, &numbers(rest)?[..]) {
            ("data", &[base, image, number]) => Self::Part(Part { base, image, number }),
            ("image", &[base, id, last, parts, stamp, ahead_ms, depth, bytes]) if base <= last => {
                Self::Image(Image { base, id, last: mark(last, stamp, ahead_ms, depth)?, parts, bytes })
            }
            ("log", &[last, first, stamp, ahead_ms, depth, bytes, ref rest @ ..]) if first <= last => {
                let labels = rest.first().copied().unwrap_or(0);
                Self::Segment(Segment { first, last: mark(last, stamp, ahead_ms, depth)?, bytes, labels })
            }
            _ => return None,
        };
        (object.file() == file).then_some(object)
    }
}

/// The content of the object with this name.
pub(crate) fn seal(name: &str, value: &impl Serialize) -> Bytes {
    let mut bytes = Vec::from(encode(value));
    bytes.extend(checksum(name, &bytes));
    bytes.into()
}

/// `None` if the content is damaged, or is that of another object.
pub(super) fn unseal<T: DeserializeOwned>(name: &str, bytes: &[u8]) -> Option<T> {
    let (value, stored) = bytes.split_last_chunk()?;
    (checksum(name, value) == *stored).then(|| postcard::from_bytes(value).ok())?
}

pub(super) fn is_sound(name: &str, bytes: &[u8]) -> bool {
    unseal::<()>(name, bytes).is_some()
}

fn checksum(name: &str, value: &[u8]) -> [u8; 16] {
    xxh3_128_with_seed(value, xxh3_64(name.as_bytes())).to_le_bytes()
}

fn numbers(text: &str) -> Option<Vec<u64>> {
    text.split('-').map(|number| u64::from_str_radix(number, 16).ok()).collect()
}

pub(super) const LEADERS: &str = "leaders";
/// What an entry takes in memory besides its writes. The size in the name of a segment includes it.
pub(crate) const ENTRY_BYTES: usize = 48;
/// Under which number `wire.lock` keeps the shape of these.
const FORMAT: u32 = 1;
const CLOSED: u8 = 0xff;
/// No index or stamp gets near it, and adding to it cannot overflow.
const NUMBER_MAX: u64 = 1 << 58;
