//! The rows of a collection that its turn has yet to commit.

use std::collections::BTreeMap;
use std::ops::Deref;

use bytes::Bytes;

use crate::budget;

/// By ordered key. `None` deletes a stored row. They count towards the running turn's [`budget`].
#[derive(Default)]
pub(super) struct Pending {
    rows: BTreeMap<Bytes, Option<Bytes>>,
    bytes: usize,
}

impl Pending {
    pub(super) fn insert(&mut self, key: Bytes, value: Option<Bytes>) {
        if budget::is_exceeded() {
            return self.remove(&key);
        }
        let (key_bytes, bytes) = (key.len(), content_bytes((&key, &value)));
        if let Some(old) = self.rows.insert(key, value) {
            self.free(budget::cost(key_bytes + old.map_or(0, |old| old.len())));
        }
        self.bytes += budget::spend(bytes);
    }

    pub(super) fn remove(&mut self, key: &Bytes) {
        if let Some(value) = self.rows.remove(key) {
            self.free(budget::cost(content_bytes((key, &value))));
        }
    }

    pub(super) fn remove_before(&mut self, key: &Bytes) {
        let kept = self.rows.split_off(key);
        let removed = std::mem::replace(&mut self.rows, kept);
        self.free(removed.iter().map(content_bytes).map(budget::cost).sum());
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    fn free(&mut self, bytes: usize) {
        self.bytes -= bytes;
        budget::free(bytes);
    }
}

impl Deref for Pending {
    type Target = BTreeMap<Bytes, Option<Bytes>>;

    fn deref(&self) -> &Self::Target {
        &self.rows
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        budget::free(self.bytes);
    }
}

fn content_bytes((key, value): (&Bytes, &Option<Bytes>)) -> usize {
    key.len() + value.as_ref().map_or(0, Bytes::len)
}
