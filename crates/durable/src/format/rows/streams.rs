//! The rows of a shard's part of each stream.
//!
//! | key | value |
//! |---|---|
//! | `U` stream | its [`Head`], with the positions of its consumers |
//! | `V` stream, `/`, number | a [`StoredEvent`] event |

use std::collections::BTreeMap;
use std::sync::LazyLock;

use bytes::Bytes;
use keyed::Key;
use serde::{Deserialize, Serialize};
use shards::encode;

use crate::catalog::{ConsumerInfo, StreamInfo};
use crate::format::rows::changes::{StoredChange, StoredFeed};
use crate::format::rows::{Row, Write};

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Head {
    /// The oldest event that is kept.
    pub(crate) first: Place,
    pub(crate) end: Place,
    pub(crate) consumers: BTreeMap<String, Consumer>,
    /// If it is a feed of changes. It follows the head in its row.
    #[serde(skip)]
    pub(crate) feed: Option<StoredFeed>,
}

/// The number of an event, and the bytes of all before it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Place {
    pub(crate) number: u64,
    pub(crate) offset: u64,
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Consumer {
    /// It lies before the head's `first` if events were dropped since.
    pub(crate) next: Place,
    /// The dropped events before `next`.
    pub(crate) missed: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct StoredEvent {
    pub(crate) key: Key,
    /// With `key`, the event's id. A restore keeps it, which it could not do with the event's place.
    pub(crate) serial: u64,
    /// In CBOR.
    pub(crate) value: Bytes,
    /// The consumers that had it before the store was restored.
    pub(crate) consumed_by: Vec<String>,
    /// The offset of the next event.
    pub(crate) end_offset: u64,
}

impl Head {
    /// Reverses [`write`](Self::write).
    pub(crate) fn read(value: &[u8]) -> Option<Self> {
        let (head, trailer): (Self, _) = postcard::take_from_bytes(value).ok()?;
        if trailer.is_empty() {
            return Some(head);
        }
        let (mut feed, deferred): (StoredFeed, _) = postcard::take_from_bytes(trailer).ok()?;
        if !deferred.is_empty() {
            let fingerprint;
            (feed.deferred, fingerprint) = postcard::take_from_bytes(deferred).ok()?;
            feed.fingerprint = postcard::from_bytes(fingerprint).unwrap_or_default();
        }
        Some(Self { feed: Some(feed), ..head })
    }

    /// That of any other stream is off.
    pub(crate) fn feed(&self) -> &StoredFeed {
        static OFF: LazyLock<StoredFeed> = LazyLock::new(StoredFeed::default);
        self.feed.as_ref().unwrap_or_else(|| &OFF)
    }

    pub(crate) fn feed_mut(&mut self) -> &mut StoredFeed {
        self.feed.get_or_insert_default()
    }

    /// `None` unless it is a feed that is on.
    pub(crate) fn epoch(&self) -> Option<u64> {
        self.feed.as_ref()?.epoch
    }

    /// Whether a consumer has events to handle, or a scan.
    pub(crate) fn has_work(&self, consumer: &str) -> bool {
        self.consumers.get(consumer).is_some_and(|consumer| consumer.next < self.end)
            || self.feed().scans.get(consumer).is_some_and(|scan| scan.stage.has_work())
    }

    /// Whether the consumer of a feed has missed changes, and has yet to learn it.
    pub(crate) fn has_gap(&self, consumer: &str) -> bool {
        self.consumers.get(consumer).is_some_and(|consumer| consumer.next < self.first)
            || self.feed().scans.get(consumer).is_some_and(|scan| scan.has_gap)
    }

    /// Lets the consumer of a feed go on after its gap. A scan must follow.
    pub(crate) fn close_gap(&mut self, name: &str) {
        // At the oldest change of a full feed, it would miss the next one.
        if let Some(consumer) = self.consumers.get_mut(name).filter(|consumer| consumer.next < self.first) {
            consumer.missed =
                consumer.missed.saturating_add(self.end.number.saturating_sub(consumer.next.number));
            consumer.next = self.end;
        }
        if let Some(scan) = self.feed_mut().scans.get_mut(name) {
            scan.has_gap = false;
        }
    }

    /// Gives a change the next version, and returns its row.
    pub(crate) fn append_change(&mut self, stream: &str, key: &Key, change: &StoredChange) -> Write {
        let feed = self.feed_mut();
        feed.version = feed.version.saturating_add(1);
        let event = change.event(key, feed.version);
        self.append(stream, event)
    }

    /// Returns the event's row.
    pub(crate) fn append(&mut self, stream: &str, mut stored: StoredEvent) -> Write {
        let Place { number, offset } = self.end;
        stored.end_offset =
            offset.saturating_add((EVENT_BYTES + stored.key.as_str().len() + stored.value.len()) as u64);
        self.end = Place { number: number.saturating_add(1), offset: stored.end_offset };
        (event(stream, number), Some(encode(&stored)))
    }

    pub(crate) fn write(&self, stream: &str) -> Write {
        let value = match &self.feed {
            Some(feed) => encode(&(self, feed, &feed.deferred, feed.fingerprint)),
            None => encode(self),
        };
        ([Row::StreamHead.prefix(), stream.as_bytes()].concat().into(), Some(value))
    }

    /// The oldest event that a consumer still needs.
    pub(crate) fn needed(&self) -> Place {
        self.consumers.values().map(|consumer| consumer.next.max(self.first)).min().unwrap_or(self.end)
    }

    pub(crate) fn bytes_from(&self, place: Place) -> u64 {
        self.end.offset.saturating_sub(place.offset)
    }

    pub(crate) fn events_from(&self, place: Place) -> u64 {
        self.end.number.saturating_sub(place.number)
    }

    pub(crate) fn info(&self, name: &str) -> StreamInfo {
        let consumer = |(name, consumer): (&String, &Consumer)| ConsumerInfo {
            name: name.clone(),
            lag: self.events_from(consumer.next.max(self.first)),
            lag_bytes: self.bytes_from(consumer.next.max(self.first)),
            missed: consumer.missed.saturating_add(self.first.number.saturating_sub(consumer.next.number)),
        };
        let (name, consumers) = (name.to_owned(), self.consumers.iter().map(consumer).collect());
        StreamInfo {
            name,
            events: self.events_from(self.first),
            bytes: self.bytes_from(self.first),
            consumers,
        }
    }
}

pub(crate) fn parse_head(row: &[u8]) -> Option<&str> {
    str::from_utf8(row.strip_prefix(Row::StreamHead.prefix())?).ok()
}

pub(crate) fn event(stream: &str, number: u64) -> Bytes {
    [Row::Event.prefix(), stream.as_bytes(), b"/", &number.to_be_bytes()].concat().into()
}

/// The stream and the number of a `V` row.
pub(crate) fn parse_event(row: &[u8]) -> Option<(&str, u64)> {
    let (stream, number) = row.strip_prefix(Row::Event.prefix())?.split_last_chunk()?;
    Some((str::from_utf8(stream.strip_suffix(b"/")?).ok()?, u64::from_be_bytes(*number)))
}

/// What an event takes besides its key and value.
const EVENT_BYTES: usize = 32;

/// Under which number `wire.lock` keeps the shape of these.
#[expect(dead_code, reason = "read by `cargo xtask wire` from the sources")]
const FORMAT: u32 = 1;
