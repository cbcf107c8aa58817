//! Commands that export and import the durable store's data.
//!
//! Their values are in the formats of the store, which this crate passes on unread.

use serde::{Deserialize, Serialize};

use super::growing::growing;

/// Reads the next part of a backup that has only the states and rows of some kinds.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ExportKinds {
    /// The kinds whose states it has.
    pub kinds: Vec<String>,
    /// Those among them whose collections it has too.
    pub with_rows: Vec<String>,
    /// Only the keys that begin with this.
    pub prefix: String,
    /// That of the last part. `None` begins the backup.
    pub cursor: Option<u64>,
}

/// Asks for the type of a kind's states, or of a method's arguments. The answer is JSON.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct DescribeImport {
    /// The kind.
    pub kind: String,
    /// Any valid key of it.
    pub key: String,
    /// `None` asks for the states.
    pub method: Option<String>,
}

/// Checks or stores a batch of rows. The answer has the outcome of each.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ImportRows {
    /// The encoded batch.
    pub batch: Vec<u8>,
    /// How long the node retries.
    pub wait_ms: u64,
}

growing!(ExportKinds, DescribeImport, ImportRows);
