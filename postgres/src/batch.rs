//! The rows and deletions of one batch of changes, without their Rust types.

use std::collections::BTreeMap;

use crate::source::{hash, log_entry_id};

/// It has the latest change of each row, because one statement cannot update a row twice.
pub(crate) struct Batch {
    /// In the order of the primary key.
    pub(crate) rows: BTreeMap<RowId, Row>,
    /// With their versions.
    pub(crate) deletions: BTreeMap<Deletion, i64>,
    pub(crate) complete: Option<i64>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RowId {
    pub(crate) key: [u8; 32],
    pub(crate) entry: Vec<u8>,
}

pub(crate) struct Row {
    pub(crate) version: i64,
    /// The text of each declared column.
    pub(crate) cells: Vec<Option<String>>,
}

/// The entries of a key from `first` to `last`, inclusive. It is one entry, or it begins with the empty id.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Deletion {
    pub(crate) key: [u8; 32],
    pub(crate) first: Vec<u8>,
    pub(crate) last: Vec<u8>,
}

impl Batch {
    pub(crate) fn new(complete: Option<u64>) -> Self {
        Self { rows: BTreeMap::new(), deletions: BTreeMap::new(), complete: complete.map(bigint) }
    }

    pub(crate) fn set(&mut self, key: &str, entry: Vec<u8>, version: u64, cells: Vec<Option<String>>) {
        let id = RowId { key: hash(key.as_bytes()), entry };
        let version = bigint(version);
        if self.rows.get(&id).is_none_or(|known| known.version < version) {
            self.rows.insert(id, Row { version, cells });
        }
    }

    /// Removes a row of a map.
    pub(crate) fn remove(&mut self, key: &str, entry: Vec<u8>, version: u64) {
        self.delete(key, entry.clone(), entry, version);
    }

    /// Removes the entries of a log with lower numbers.
    pub(crate) fn drop_before(&mut self, key: &str, number: u64, version: u64) {
        if let Some(last) = number.checked_sub(1) {
            self.delete(key, Vec::new(), log_entry_id(last), version);
        }
    }

    /// Removes a key's state, or all rows of its collection.
    pub(crate) fn clear(&mut self, key: &str, version: u64) {
        self.delete(key, Vec::new(), ENTRY_ID_MAX.to_vec(), version);
    }

    fn delete(&mut self, key: &str, first: Vec<u8>, last: Vec<u8>, version: u64) {
        let known = self.deletions.entry(Deletion { key: hash(key.as_bytes()), first, last }).or_default();
        *known = bigint(version).max(*known);
    }
}

fn bigint(version: u64) -> i64 {
    version.try_into().expect("the versions of a feed are below 2^63")
}

const ENTRY_ID_MAX: [u8; 32] = [0xFF; 32];
