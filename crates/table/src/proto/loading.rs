//! Loads a node's replicas from its disk when it starts.

use std::collections::BTreeMap;

use bytes::Bytes;
use thiserror::Error;

use super::container::Container;
use super::record::{BadHead, Head, Record};
use super::rules::Rules;
use crate::key::{Key, PARTITIONS};

/// The entries of a store, as they are read.
#[derive(Debug, Default)]
pub struct Stored(BTreeMap<u16, Entries>);

#[derive(Debug, Default)]
struct Entries {
    head: Bytes,
    records: BTreeMap<Key, Record>,
    is_damaged: bool,
}

impl Stored {
    /// Adds an entry. They may come in any order.
    pub fn add(&mut self, partition: u16, key: &[u8], value: &[u8]) {
        let entries = self.0.entry(partition).or_default();
        let value = Bytes::copy_from_slice(value);
        if key.is_empty() {
            entries.head = value;
        } else if let Ok(key) = Key::try_from(key) {
            entries.records.insert(key, Record::from_bytes(value));
        } else {
            entries.is_damaged = true;
        }
    }

    /// The replicas, and the partitions whose replicas are damaged.
    pub(super) fn finish(self, rules: Rules) -> Result<(BTreeMap<u16, Container>, Vec<u16>), LoadError> {
        let (mut containers, mut damaged) = (BTreeMap::new(), Vec::new());
        for (partition, Entries { head, records, is_damaged }) in self.0 {
            let container = match Head::from_bytes(&head) {
                Ok(head) if !is_damaged && partition < PARTITIONS => {
                    Container::load(head, records, rules).ok()
                }
                Ok(_) | Err(BadHead::Damaged) => None,
                Err(BadHead::Later { format }) => return Err(LoadError::LaterFormat { format }),
            };
            match container {
                Some(container) => drop(containers.insert(partition, container)),
                None => damaged.push(partition),
            }
        }
        Ok((containers, damaged))
    }
}

/// Why a table cannot be used. Its stored data is unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum LoadError {
    /// A later release has written to it.
    #[error("the table has format {format}, this release reads format {}", super::record::FORMAT)]
    LaterFormat {
        /// The format that was found.
        format: u8,
    },
}
