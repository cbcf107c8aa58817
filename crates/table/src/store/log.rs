//! The write-ahead log: batches are appended in order, until a checkpoint moves their entries into the tree.
//!
//! The entries of a batch are scattered over the table. Writing a page for each takes far longer than writing the batch
//! sequentially.

use std::collections::{BTreeMap, BTreeSet};

use redb::{ReadableTable, Table};

use crate::proto::Batch;

/// The net effect of some batches.
#[derive(Default)]
pub(super) struct Logged {
    /// Partitions whose entries were removed, except for the entries below.
    pub(super) dropped: BTreeSet<[u8; 2]>,
    /// By the key of the store. Without a value the entry was removed.
    pub(super) entries: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
}

/// A batch as it is encoded in the log.
type Written<'a> = (Vec<u16>, Vec<(u16, &'a [u8], Option<&'a [u8]>)>);

impl Logged {
    /// Reads a log. Its batches are in the order of their numbers.
    pub(super) fn read(log: &impl ReadableTable<u64, &'static [u8]>) -> Result<Self, redb::Error> {
        let mut logged = Self::default();
        for batch in log.iter()? {
            let (number, batch) = batch?;
            let batch = postcard::from_bytes::<Written<'_>>(batch.value())
                .map_err(|_| redb::Error::Corrupted(format!("batch {} cannot be read", number.value())))?;
            logged.add(batch);
        }
        Ok(logged)
    }

    fn add(&mut self, (dropped, entries): Written<'_>) {
        for partition in dropped.into_iter().map(u16::to_be_bytes) {
            self.entries.retain(|key, _| !key.starts_with(&partition));
            self.dropped.insert(partition);
        }
        for (partition, name, value) in entries {
            let key = [&partition.to_be_bytes()[..], name].concat();
            self.entries.insert(key, value.map(<[u8]>::to_vec));
        }
    }

    /// Whether these batches leave an entry of the table unchanged.
    pub(super) fn leaves(&self, key: &[u8]) -> bool {
        let is_dropped = key.first_chunk().is_some_and(|partition| self.dropped.contains(partition));
        !is_dropped && !self.entries.contains_key(key)
    }

    /// Splits it into steps of at most `entries_max` entries. Removals come first, because they free the space that the others
    /// need.
    pub(super) fn into_steps(self, entries_max: usize) -> Vec<Self> {
        let dropped =
            self.dropped.into_iter().map(|partition| Self { dropped: [partition].into(), ..Self::default() });
        let (mut steps, mut entries): (Vec<_>, Vec<_>) =
            (dropped.collect(), self.entries.into_iter().collect());
        entries.sort_by_key(|(_, value)| value.is_some());
        let mut entries = entries.into_iter().peekable();
        while entries.peek().is_some() {
            steps.push(Self { entries: entries.by_ref().take(entries_max).collect(), ..Self::default() });
        }
        steps
    }

    /// Applies the entries to the tree.
    pub(super) fn apply(self, entries: &mut Table<'_, &[u8], &[u8]>) -> Result<(), redb::Error> {
        for partition in self.dropped {
            match u16::from_be_bytes(partition).checked_add(1).map(u16::to_be_bytes) {
                Some(next) => entries.retain_in(&partition[..]..&next[..], |_, _| false)?,
                None => entries.retain_in(&partition[..].., |_, _| false)?,
            }
        }
        for (key, value) in self.entries {
            match value {
                Some(value) => drop(entries.insert(&key[..], &value[..])?),
                None => drop(entries.remove(&key[..])?),
            }
        }
        Ok(())
    }
}

/// Encodes a batch for the log.
pub(super) fn written(batch: &Batch) -> Vec<u8> {
    postcard::to_vec(&(&batch.dropped, &batch.entries)).expect("plain data, and a growing buffer")
}
