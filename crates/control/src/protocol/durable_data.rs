//! Commands that read the data of the durable store: its kinds, keys, collections, indexes and streams.
//!
//! Any member answers them, without the types of the stored values. Keys of rows and values are JSON text, which keeps the digits of
//! large integers. An unknown kind, field, index, stream or consumer is [`Invalid`](crate::Failure::Invalid), and the error names those
//! that exist.

use serde::{Deserialize, Serialize};

use super::growing::growing;

/// Lists the kinds and the streams of the whole store.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ReadCatalog {}

/// The kinds and the streams of the durable store, by name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct StoreCatalog {
    /// The kinds, without registers.
    pub kinds: Vec<DurableKindInfo>,
    /// The streams.
    pub streams: Vec<StreamInfo>,
}

/// A kind of durable servers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct DurableKindInfo {
    /// Its name.
    pub name: String,
    /// Whether a shard's leader runs it.
    pub is_spawned: bool,
    /// Whether it has stored keys.
    pub has_keys: bool,
    /// Its indexes.
    pub indexes: Vec<IndexInfo>,
}

/// An index of a kind.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct IndexInfo {
    /// Its name.
    pub name: String,
    /// False while it is being built, and answers no queries.
    pub is_complete: bool,
}

/// A stream of events, summed over all shards.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct StreamInfo {
    /// Its name.
    pub name: String,
    /// Its stored events.
    pub events: u64,
    /// Their size.
    pub bytes: u64,
    /// Its consumers.
    pub consumers: Vec<ConsumerInfo>,
}

/// A consumer of a stream.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct ConsumerInfo {
    /// Its name.
    pub name: String,
    /// The stored events that it has not acknowledged.
    pub lag: u64,
    /// Their size.
    pub lag_bytes: u64,
    /// The events that were dropped before it had them.
    pub missed: u64,
}

/// Lists a page of a kind's stored keys, in order.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ListDurableKeys {
    /// The kind.
    pub kind: String,
    /// Only keys that begin with this.
    pub prefix: String,
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// The most keys. The node keeps it between 1 and [`PAGE_ITEMS_MAX`].
    pub limit: u32,
}

/// A page of keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct KeyPage {
    /// The keys.
    pub keys: Vec<String>,
    /// The cursor for the next page; `None` at the end.
    pub next: Option<String>,
}

/// Reads a page of a `Map` or a `Log`. The keys of a log's rows are their numbers.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ReadRows {
    /// The kind.
    pub kind: String,
    /// The key. It must have a stored state.
    pub key: String,
    /// The collection's path in the state, such as `carts.open`.
    pub field: String,
    /// The rows to read.
    pub selection: Selection,
}

/// Reads a page of an index. Each row has an indexed value in JSON, and the plain name of a durable key.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct QueryIndex {
    /// The kind.
    pub kind: String,
    /// The index.
    pub index: String,
    /// The rows to read.
    pub selection: Selection,
}

/// A page of rows, selected by their keys. Keys are JSON text.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Selection {
    /// Only this key, and the tuples that begin with it. An array gives the first elements of a tuple.
    pub prefix: Option<String>,
    /// The lowest key, inclusive.
    pub from: Option<String>,
    /// The highest key, inclusive.
    pub to: Option<String>,
    /// Whether the highest key comes first.
    pub is_reversed: bool,
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// The most rows. The node keeps it between 1 and [`PAGE_ITEMS_MAX`], and ends a page of large rows early.
    pub limit: u32,
}

/// A page of rows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct RowPage {
    /// Of a collection: each key and its value, both as JSON text. Of an index: each value as JSON text, and its key's plain name.
    pub rows: Vec<(String, String)>,
    /// The cursor for the next page; `None` at the end.
    pub next: Option<String>,
}

/// Waits for the next entries of a `Log`, also if its key has no state yet.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct FollowLog {
    /// The kind.
    pub kind: String,
    /// The key.
    pub key: String,
    /// The log's path in the state.
    pub field: String,
    /// The number of the first entry.
    pub from: u64,
    /// The `cursor` of the previous page. It overrides `from`.
    pub after: Option<String>,
    /// How long to wait for the first entry, at most a minute.
    pub wait_ms: u64,
}

/// The next entries of a log. There are none if the wait has ended first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct LogPage {
    /// The number of each entry, and its value as JSON text.
    pub entries: Vec<(u64, String)>,
    /// Whether a gap follows these entries: others were dropped, or the log was replaced.
    pub has_gap: bool,
    /// The number of the next entry.
    pub next: u64,
    /// The `after` of the next poll.
    pub cursor: Option<String>,
}

/// Reads a page of a stream's events. No consumer's position changes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ReadStream {
    /// The stream.
    pub stream: String,
    /// The `cursor` of the previous page. `None` begins at the oldest stored events.
    pub after: Option<String>,
    /// The most events. The node keeps it between 1 and [`PAGE_ITEMS_MAX`], and ends a page of large events early.
    pub limit: u32,
    /// How long to wait for the first event, at most a minute.
    pub wait_ms: u64,
}

/// A page of events. Those of one key are in order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct EventPage {
    /// The events.
    pub events: Vec<EventInfo>,
    /// Whether events after the previous cursor were dropped before they were read.
    pub has_gap: bool,
    /// The cursor after these events. At the end, it leads to those that are emitted later.
    pub cursor: Option<String>,
    /// Whether more events are stored.
    pub has_more: bool,
}

/// An event of a stream.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct EventInfo {
    /// Its unique id.
    pub id: String,
    /// The key that emitted it, as `kind/name`.
    pub key: String,
    /// Its value as JSON text.
    pub value: String,
}

/// Deletes the position of a stream's consumer, so that no events are kept for it.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct RemoveConsumer {
    /// The stream.
    pub stream: String,
    /// The consumer.
    pub consumer: String,
}

/// Lets a consumer go on without one event. The answer is false unless that was its next one.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct SkipEvent {
    /// The stream.
    pub stream: String,
    /// The consumer.
    pub consumer: String,
    /// The event's id.
    pub event: String,
}

/// Has the consumer of a feed of changes get all keys again. The answer comes when that scan has begun.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct RescanFeed {
    /// The feed's stream.
    pub feed: String,
    /// The consumer.
    pub consumer: String,
}

/// Deletes keys with all their data. The answer is how many of them had a state. After a failure it is safe to repeat.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct DeleteKeys {
    /// The kind. Without keys, it is only checked.
    pub kind: String,
    /// The keys.
    pub keys: Vec<String>,
}

/// Deletes the keys with a prefix until none is left. The answer is how many. It has no pages, so delete most with [`DeleteKeys`] first.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct DeletePrefix {
    /// The kind.
    pub kind: String,
    /// It must not be empty.
    pub prefix: String,
}

/// The most keys, rows or events in one page.
pub const PAGE_ITEMS_MAX: u32 = 10_000;

growing!(ReadCatalog, StoreCatalog, DurableKindInfo, IndexInfo, StreamInfo, ConsumerInfo);
growing!(ListDurableKeys, KeyPage, ReadRows, QueryIndex, Selection, RowPage);
growing!(FollowLog, LogPage, ReadStream, EventPage, EventInfo, RemoveConsumer, RescanFeed, SkipEvent);
growing!(DeleteKeys, DeletePrefix);
