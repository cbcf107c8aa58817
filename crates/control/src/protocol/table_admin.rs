//! Commands that drop a table, change its replication factor, or repair a claimed key.

use serde::{Deserialize, Serialize};

use super::growing::growing;
use super::table::TableKey;

/// Changes a table that the node has open.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct AlterTable {
    /// The table's name.
    pub name: String,
    /// The change.
    pub change: TableChange,
}

/// A change of a table. Each may be retried, but a repeated drop also deletes a recreated table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum TableChange {
    /// Delete the table on all members.
    Drop,
    /// Create a dropped table again, empty.
    Recreate,
    /// Take the next step towards a replication factor. Repeat it until the answer [is done](TableAltered::is_done).
    Replicas {
        /// The replication factor.
        replicas: u8,
    },
    /// Set a claimed key without holding its lock.
    Repair {
        /// The key.
        key: TableKey,
        /// In JSON, or else a string. `None` removes the value.
        value: Option<String>,
    },
}

/// The answer to [`AlterTable`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct TableAltered {
    /// After a drop: the members that have not acknowledged it.
    pub unreached: Vec<String>,
    /// The replication factor that is in effect.
    pub replicas: u64,
    /// How many replicas of partitions have yet to sync under that factor.
    pub unsynced: u64,
    /// Whether the requested factor is in effect, and all replicas have synced.
    pub is_done: bool,
    /// After a repair: the lowest token that can claim the key.
    pub token: u64,
}

growing!(AlterTable, TableAltered);

impl AlterTable {
    /// Changes the table with this name.
    #[must_use]
    pub fn new(name: &str, change: TableChange) -> Self {
        Self { name: name.to_owned(), change }
    }
}
