//! The JSON output of `table`.

use clusterluck::control::TableCopy;
use serde_json::value::RawValue;

use crate::render::json::document;

document! {
    struct Entry {
        row: String,
        /// null for the row itself.
        field: Option<String>,
        /// As the table's type is written in JSON, with all digits: several if writers did not see each other, none if the key was
        /// removed.
        #[cfg_attr(test, schemars(with = "Vec<serde_json::Value>"))]
        values: Vec<Box<RawValue>>,
    }

    /// A line of watch: some changes were missed.
    struct Missed { missed: bool as [true] }

    struct Comparison {
        /// Whether all replicas have answered and are equal.
        equal: bool,
        /// Partitions whose replicas are not equal.
        #[cfg_attr(test, schemars(range(max = 1_024)))]
        differing: u64,
        copies: Vec<Replica>,
    }

    struct Replica(copy: &TableCopy) {
        node: String,
        /// Parts of the table that it has.
        partitions: u64,
        /// Of all its keys and values, so equal only among nodes with the same partitions; null if it did not answer.
        fingerprint: Option<String>,
        /// Its partitions that differ at another replica; null if unknown.
        differing: Option<u64>,
        failure: Option<String>,
    }

    /// After backup and export: the keys that were written.
    struct Saved { keys: u64 }

    /// After restore and import.
    #[derive(Default)]
    struct Loaded {
        /// Keys that were written.
        keys: u64,
        /// Keys that were skipped because they have expired.
        expired: u64,
        /// Keys that were skipped because they are claimed.
        claimed: u64,
        /// Keys of which not all concurrent values were written. Absent if there are none.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        incomplete: Vec<Incomplete>,
    }

    struct Incomplete { line: u64, row: String, field: Option<String>, reason: String }

    /// After drop: the members that delete their data when they reconnect.
    struct Dropped { unreached: Vec<String> }

    /// After replicas: the replication factor.
    struct Replicated {
        #[cfg_attr(test, schemars(range(min = 1)))]
        replicas: u8,
    }

    /// After repair: the lowest token that can claim the key.
    struct Repaired {
        #[cfg_attr(test, schemars(range(min = 1)))]
        token: u64,
    }
}
