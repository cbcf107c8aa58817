//! Commands about the types of the durable store's values: refused changes, migrations and patches.

use serde::{Deserialize, Serialize};

use super::growing::growing;

/// Lets the nodes run a change of types that they have refused.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct AcceptChange {
    /// As the refusal names it.
    pub kind: String,
    /// From the refusal.
    pub id: String,
}

/// Begins or continues to store a kind in its current type, and answers after a moment. That pauses when these commands end.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct MigrateKind {
    /// The kind.
    pub kind: String,
    /// It only counts the keys by version.
    pub only_counts: bool,
    /// That of the last answer. `None` begins.
    pub run: Option<u64>,
}

/// How far a migration has come. A shard counts anew under a new leader.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct MigrationInfo {
    /// For the next command.
    pub run: u64,
    /// Whether it has read all keys.
    pub is_done: bool,
    /// Whether the store has only the current type.
    pub is_current: bool,
    /// The keys that it has read.
    pub keys: u64,
    /// Those keys by the version in which it has found them, in ascending order.
    pub versions: Vec<(u32, u64)>,
    /// The states that it has rewritten.
    pub converted: u64,
    /// The rows that it has rewritten.
    pub rows: u64,
    /// The keys that do not fit the current type.
    pub failed: u64,
    /// A few of them, each with the reason.
    pub failures: Vec<(String, String)>,
}

/// Changes one stored state, between two turns.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct PatchKey {
    /// The kind.
    pub kind: String,
    /// The key.
    pub key: String,
    /// A JSON merge patch (RFC 7386).
    pub patch: String,
}

growing!(AcceptChange, MigrateKind, MigrationInfo, PatchKey);
