//! What the consumers and readers of a feed get.

use genserver::System;
use serde::de::DeserializeOwned;
use values::body::in_body;
use values::stored::{self, Value};

use crate::format::encoding::{self, ordered};
use crate::format::rows::changes::StoredChange;
use crate::format::rows::streams::StoredEvent;

/// Some changes of a feed, all of one shard.
///
/// A mirror needs two rules, and may then get any batch twice or out of order:
///
/// 1. For each key it keeps the change with the highest version, also if that is a deletion.
/// 2. Whatever has a version below the highest [`complete`](Self::complete) does not exist.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChangeBatch<T> {
    /// A key may have several.
    pub changes: Vec<Changed<T>>,
    /// A scan of all shards has ended. Each existing key and row has been delivered with at least this version.
    ///
    /// It comes after the first scan, and again after each later one. A consumer gets it on any one node.
    pub complete: Option<u64>,
    /// Changes before these are lost, and a scan makes up for them. The reader has fallen behind, a build without the feed has run, or
    /// the store has gone back to an earlier state. Only [mirrors](crate::Feed::mirror) and outside readers get such a batch.
    pub has_gap: bool,
}

/// One change of a key, or the key as a scan has found it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Changed<T> {
    /// The key, without its kind.
    pub key: String,
    /// Above that of the key's earlier changes, also through a deletion, a split and a restore. It is below 2^53.
    pub version: u64,
    /// The new state, or what has happened to a row. `None` if the key is deleted, or if its collection has lost all its rows.
    pub value: Option<T>,
}

/// What has happened in a [`Map`](crate::Map) or a [`Log`](crate::Log). The keys of a log are the numbers of its entries.
///
/// A mirror keeps the highest version of each row. `DroppedBefore`, and a change without a value, remove the rows with lower versions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RowChange<K, V> {
    /// A row has this value.
    Set(K, V),
    /// A row of a map is removed.
    Removed(K),
    /// A log has dropped its entries with lower numbers.
    DroppedBefore(u64),
}

/// Decodes any change but a deletion.
pub(crate) type Decode<T> = fn(&System, StoredChange) -> Result<T, String>;

impl<T> ChangeBatch<T> {
    /// A batch without a gap, for the test of a consumer.
    #[must_use]
    pub fn new(changes: Vec<Changed<T>>, complete: Option<u64>) -> Self {
        Self { changes, complete, has_gap: false }
    }
}

impl<T> Changed<T> {
    /// A change, for the test of a consumer.
    #[must_use]
    pub fn new(key: impl Into<String>, version: u64, value: Option<T>) -> Self {
        Self { key: key.into(), version, value }
    }

    pub(crate) fn decode(system: &System, event: &StoredEvent, decode: Decode<T>) -> Result<Self, String> {
        let value = match postcard::from_bytes(&event.value) {
            Ok(StoredChange::Deleted) => Ok(None),
            Ok(StoredChange::Unreadable(reason)) => Err(reason),
            Ok(change) => system.scope(|| decode(system, change)).map(Some),
            Err(_) => Err("it is malformed".to_owned()),
        };
        let value =
            value.map_err(|reason| format!("a change of `{}` cannot be read: {reason}", event.key))?;
        Ok(Self { key: event.key.name().to_owned(), version: event.serial, value })
    }
}

pub(crate) fn decode_row<K: DeserializeOwned, V: DeserializeOwned>(
    _: &System,
    change: StoredChange,
) -> Result<RowChange<K, V>, String> {
    match change {
        StoredChange::Set { row, value } => {
            Ok(RowChange::Set(ordered::decode(&row)?.0, stored::decode_exact(&value)?))
        }
        StoredChange::Removed { row } => Ok(RowChange::Removed(ordered::decode(&row)?.0)),
        StoredChange::DroppedBefore(number) => Ok(RowChange::DroppedBefore(number)),
        StoredChange::State(_) | StoredChange::Deleted | StoredChange::Unreadable(_) => {
            Err("it is no row".to_owned())
        }
    }
}

pub(crate) fn decode_untyped(_: &System, change: StoredChange) -> Result<Value, String> {
    let state = change.into_state()?;
    let body = if encoding::is_named(&state) { Some(&state.body[..]) } else { in_body(&state.body) };
    stored::decode_exact(body.ok_or("it is stored without field names, so only its type can read it")?)
}
