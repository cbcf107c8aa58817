//! What a store contains: its kinds, indexes and streams.

use serde::{Deserialize, Serialize};

/// The kinds and streams of a store, each sorted by name. From [`Caller::catalog`](crate::Caller::catalog).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Catalog {
    /// The kinds that a leader runs, or that have keys. Registers are not among them.
    pub kinds: Vec<KindInfo>,
    /// The streams that a leader has declared, or that have events.
    pub streams: Vec<StreamInfo>,
}

/// A kind of durable servers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KindInfo {
    /// Its name.
    pub name: String,
    /// Whether a leader runs it.
    pub is_spawned: bool,
    /// Whether it has a stored key.
    pub has_keys: bool,
    /// Its indexes.
    pub indexes: Vec<IndexInfo>,
}

/// An index of a kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct IndexInfo {
    /// Its name.
    pub name: String,
    /// Whether every shard has built it, so that it can be queried.
    pub is_complete: bool,
}

/// A stream of events.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StreamInfo {
    /// Its name.
    pub name: String,
    /// The events that are kept.
    pub events: u64,
    /// Their size.
    pub bytes: u64,
    /// Its consumers.
    pub consumers: Vec<ConsumerInfo>,
}

/// A consumer of a stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ConsumerInfo {
    /// Its name.
    pub name: String,
    /// The events that it has yet to handle.
    pub lag: u64,
    /// Their size.
    pub lag_bytes: u64,
    /// The events that were dropped before it got them.
    pub missed: u64,
}

impl Catalog {
    /// Adds up the catalogs of all shards.
    pub(crate) fn of_shards(shards: &[Self]) -> Self {
        let mut all = Self::default();
        for shard in shards {
            add_kinds(&mut all.kinds, shard.kinds.clone());
            add_streams(&mut all.streams, shard.streams.clone());
        }
        for kind in &mut all.kinds {
            for index in &mut kind.indexes {
                let same = |shard: &Self| {
                    shard.kinds.iter().any(|own| own.name == kind.name && own.indexes.contains(index))
                };
                index.is_complete &= shards.iter().all(same);
            }
        }
        all
    }
}

pub(crate) fn add_kinds(all: &mut Vec<KindInfo>, more: Vec<KindInfo>) {
    merge(
        all,
        more,
        |kind| &kind.name,
        |kind, more| {
            (kind.is_spawned, kind.has_keys) =
                (kind.is_spawned || more.is_spawned, kind.has_keys || more.has_keys);
            merge(&mut kind.indexes, more.indexes, |index| &index.name, |_, _| ());
        },
    );
}

pub(crate) fn add_streams(all: &mut Vec<StreamInfo>, more: Vec<StreamInfo>) {
    let add = |sum: &mut u64, more: u64| *sum = sum.saturating_add(more);
    merge(
        all,
        more,
        |stream| &stream.name,
        |stream, more| {
            add(&mut stream.events, more.events);
            add(&mut stream.bytes, more.bytes);
            merge(
                &mut stream.consumers,
                more.consumers,
                |consumer| &consumer.name,
                |consumer, more| {
                    add(&mut consumer.lag, more.lag);
                    add(&mut consumer.lag_bytes, more.lag_bytes);
                    add(&mut consumer.missed, more.missed);
                },
            );
        },
    );
}

/// Keeps `all` sorted by name.
fn merge<T>(all: &mut Vec<T>, more: Vec<T>, name: fn(&T) -> &String, combine: impl Fn(&mut T, T)) {
    for item in more {
        match all.binary_search_by(|known| name(known).cmp(name(&item))) {
            Ok(at) => combine(&mut all[at], item),
            Err(at) => all.insert(at, item),
        }
    }
}
