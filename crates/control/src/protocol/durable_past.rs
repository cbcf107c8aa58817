//! Commands that read or switch the durable store's archive.

use serde::{Deserialize, Serialize};

use super::durable::CollectionInfo;
use super::growing::growing;

/// Reads a key as it was at a time.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ReadPastKey {
    /// The kind.
    pub kind: String,
    /// The key.
    pub key: String,
    /// In milliseconds since 1970.
    pub time_ms: u64,
}

/// A key as it was.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct PastKeyInfo {
    /// The point, in milliseconds since 1970.
    pub time_ms: u64,
    /// The type of the state, as `tag@version`; `None` if no state was stored.
    pub state_type: Option<String>,
    /// The state in JSON; `None` if there was none, or if the node cannot write it.
    pub state: Option<String>,
    /// The maps and logs in its state.
    pub collections: Vec<CollectionInfo>,
    /// Their first rows: the field, and the key and the value in JSON.
    pub rows: Vec<(String, String, String)>,
}

/// Gives keys the states that they had at a time, if those differ.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct PutBackKeys {
    /// The kind.
    pub kind: String,
    /// The keys, unless there is a prefix.
    pub keys: Vec<String>,
    /// Chooses all keys that began with this.
    pub prefix: Option<String>,
    /// In milliseconds since 1970.
    pub time_ms: u64,
    /// If false, they are only compared.
    pub changes: bool,
}

/// What differs, or what was put back.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct KeysPutBack {
    /// The point, in milliseconds since 1970.
    pub time_ms: u64,
    /// The keys that differ.
    pub changed: u64,
    /// The keys that are as they were.
    pub unchanged: u64,
    /// The named keys that had no state then. They are left alone.
    pub absent: Vec<String>,
    /// The first differences of the first keys.
    pub differences: Vec<DifferenceInfo>,
    /// Whether there are more.
    pub has_more: bool,
}

/// One value that has changed since.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct DifferenceInfo {
    /// Its key.
    pub key: String,
    /// Where it is in the state. Empty for the whole state.
    pub path: String,
    /// In JSON; `None` if nothing is stored there.
    pub now: Option<String>,
    /// Likewise.
    pub then: Option<String>,
}

/// Ends the read-only state of a restored store.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct MakeWritable {}

/// Makes the archive in the node's settings that of the store. If the node has none, the store no longer expects one.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct SwitchArchive {}

/// The reply to [`SwitchArchive`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct ArchiveSwitched {
    /// Where the node has the archive, if it has one.
    pub location: Option<String>,
}

growing!(SwitchArchive, ArchiveSwitched);
growing!(ReadPastKey, PastKeyInfo, PutBackKeys, KeysPutBack, DifferenceInfo, MakeWritable);
