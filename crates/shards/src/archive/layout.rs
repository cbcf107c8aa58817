//! The names and contents of an archive's objects.
//!
//! ```text
//! store-1-ID-SHARDS-COPIES                              the format, and the store as it was founded
//! ID-SHARD-GENERATION/                                  one Raft group
//!     data-BASE-IMAGE-NUMBER                            some rows of an image
//!     image-BASE-IMAGE-LAST-PARTS-STAMP-AHEAD-DEPTH-BYTES   the first row of each part. It is uploaded last
//!     log-LAST-FIRST-STAMP-AHEAD-DEPTH-BYTES            a segment: the committed entries FIRST to LAST
//! ```
//!
//! Numbers are hexadecimal. A listing alone tells which points can be restored. The content is postcard, followed by an XXH3 hash
//! of that and of the name.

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
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Mark {
    pub(crate) index: u64,
    /// The last stamp up to that entry.
    pub(crate) stamp: u64,
    /// How far that stamp was ahead of the time of day, after a clock had been wrong.
    pub(crate) ahead_ms: u64,
    /// `None` for a child that is not open.
    pub(crate) depth: Option<u8>,
}

/// Consecutive entries. One that decides a split is the last of its segment, so that the name has the moment of the split.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Segment {
    pub(crate) first: u64,
    pub(crate) last: Mark,
    pub(crate) bytes: u64,
}

/// The rows of a shard, each as it was at some entry from `base` to `last`. Replaying the entries after `base` makes them exact.
///
/// So no snapshot has to be kept while a slow archive takes its parts, which would make the files grow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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
}

impl Mark {
    /// The time of day at its stamp.
    pub(crate) fn time_ms(self) -> u64 {
        (self.stamp / 1_000).saturating_sub(self.ahead_ms)
    }
}

impl Image {
    pub(crate) fn part(self, number: u64) -> Part {
        Part { base: self.base, image: self.id, number }
    }
}

impl Object {
    fn file(self) -> String {
        let rest = |Mark { stamp, ahead_ms, depth, .. }, bytes: u64| {
            format!("{stamp:x}-{ahead_ms:x}-{:x}-{bytes:x}", depth.unwrap_or(CLOSED))
        };
        match self {
            Self::Part(Part { base, image, number }) => format!("data-{base:016x}-{image:x}-{number:x}"),
            Self::Image(Image { base, id, last, parts, bytes }) => {
                format!("image-{base:016x}-{id:x}-{:x}-{parts:x}-{}", last.index, rest(last, bytes))
            }
            Self::Segment(Segment { first, last, bytes }) => {
                format!("log-{:016x}-{first:x}-{}", last.index, rest(last, bytes))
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
            ("log", &[last, first, stamp, ahead_ms, depth, bytes]) if first <= last => {
                Self::Segment(Segment { first, last: mark(last, stamp, ahead_ms, depth)?, bytes })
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

fn checksum(name: &str, value: &[u8]) -> [u8; 16] {
    xxh3_128_with_seed(value, xxh3_64(name.as_bytes())).to_le_bytes()
}

fn numbers(text: &str) -> Option<Vec<u64>> {
    text.split('-').map(|number| u64::from_str_radix(number, 16).ok()).collect()
}

/// Under which number `wire.lock` keeps the shape of these.
const FORMAT: u32 = 1;
const CLOSED: u8 = 0xff;
/// No index or stamp gets near it, and adding to it cannot overflow.
const NUMBER_MAX: u64 = 1 << 58;
