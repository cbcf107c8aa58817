//! Commands on a whole table: the pages of a backup or an export, the batches of a restore or an import, and clearing.

use serde::{Deserialize, Serialize};

use super::growing::growing;
use super::table::TableKey;

/// Reads the next page of a table at a quorum. The node keeps no state between pages.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct DumpTable {
    /// The table's name.
    pub name: String,
    /// Whether values are JSON texts. Otherwise they are in their stored encoding.
    pub as_json: bool,
    /// [`TablePage::next`] of the page before.
    pub after: Option<TableKey>,
}

/// The answer to [`DumpTable`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct TablePage {
    /// The tag of the values' type.
    pub tag: String,
    /// The keys of this page.
    pub records: Vec<TableRecord>,
    /// Where the next page begins. `None` after the last.
    pub next: Option<TableKey>,
    /// How much of the table has been read with this page.
    pub percent: u8,
}

/// A key with its concurrent values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct TableRecord {
    /// The key.
    pub key: TableKey,
    /// At least one.
    pub values: Vec<TableValue>,
}

/// A value and its TTL.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct TableValue {
    /// A JSON text, or the stored encoding.
    pub bytes: Vec<u8>,
    /// The remaining TTL in milliseconds.
    pub expires_ms: Option<u64>,
    /// The id of the [`UploadValue`] that has brought the bytes instead.
    pub upload: Option<u64>,
    /// The signature of a stored encoding. Empty if it has none.
    pub signature: Vec<u8>,
}

/// Sets a batch of distinct keys at a quorum. Nothing is written unless all records are valid.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct LoadTable {
    /// The table's name.
    pub name: String,
    /// Whether values are JSON texts. Otherwise they are in their stored encoding.
    pub as_json: bool,
    /// Whether to validate the records without writing them.
    pub is_dry_run: bool,
    /// The keys and their values.
    pub records: Vec<TableRecord>,
}

/// The answer to [`LoadTable`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct TableLoaded {
    /// The index of the first invalid record, and the reason. Nothing was written then.
    pub invalid: Option<(u64, String)>,
    /// How many keys were left unchanged because they are claimed.
    pub claimed: u64,
}

/// Sends a part of a value that does not fit into a [`LoadTable`]. The node keeps it for a minute.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct UploadValue {
    /// Chosen at random for each value.
    pub id: u64,
    /// How many bytes the earlier parts had.
    pub offset: u64,
    /// The part.
    pub bytes: Vec<u8>,
}

/// Removes all keys that are not claimed. The answer is `false` if the node has paused after 20 s: repeat the command.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct ClearTable {
    /// The table's name.
    pub name: String,
}

growing!(DumpTable, TablePage, TableRecord, TableValue, LoadTable, TableLoaded, UploadValue, ClearTable);

impl DumpTable {
    /// Asks for the first page.
    #[must_use]
    pub fn new(name: &str, as_json: bool) -> Self {
        Self { name: name.to_owned(), as_json, after: None }
    }
}

impl TableRecord {
    /// A key with its values.
    #[must_use]
    pub fn new(key: TableKey, values: Vec<TableValue>) -> Self {
        Self { key, values }
    }
}

impl TableValue {
    /// A value with its remaining TTL in milliseconds.
    #[must_use]
    pub fn new(bytes: Vec<u8>, expires_ms: Option<u64>) -> Self {
        Self { bytes, expires_ms, upload: None, signature: Vec::new() }
    }
}

impl LoadTable {
    /// A batch of records.
    #[must_use]
    pub fn new(name: &str, as_json: bool, is_dry_run: bool, records: Vec<TableRecord>) -> Self {
        Self { name: name.to_owned(), as_json, is_dry_run, records }
    }
}

impl UploadValue {
    /// One part of a value.
    #[must_use]
    pub fn new(id: u64, offset: u64, bytes: Vec<u8>) -> Self {
        Self { id, offset, bytes }
    }
}

impl ClearTable {
    /// Clears the table with this name.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self { name: name.to_owned() }
    }
}
