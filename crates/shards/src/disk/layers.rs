//! Reading rows through layers of changes that lie over a table on disk.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use redb::{ReadOnlyTable, ReadableTable};

use super::health::{Broken, Health};
use crate::format::rows::{self, BATCH_BYTES_MAX, Page};

/// Changes by row. `None` hides the row in the layers below.
pub(crate) type Layer = BTreeMap<Bytes, Option<Bytes>>;

/// The rows of one replica in one read transaction.
pub(crate) type Table = Arc<ReadOnlyTable<&'static [u8], &'static [u8]>>;

/// The rows of a shard at one position of its log. A clone is a snapshot.
///
/// A read may wait for the disk. Callers on the runtime's workers read one row or one page at a time.
#[derive(Clone)]
pub(crate) struct View {
    /// Applied since the last checkpoint began.
    pub(super) fresh: Layer,
    /// What the running checkpoint writes.
    pub(super) frozen: Arc<Layer>,
    pub(super) table: Table,
    pub(crate) health: Health,
}

impl View {
    pub(super) fn new(table: Table, health: Health) -> Self {
        Self { fresh: Layer::new(), frozen: Arc::default(), table, health }
    }

    pub(crate) fn get(&self, row: &[u8]) -> Result<Option<Bytes>, Broken> {
        if let Some(value) = self.fresh.get(row).or_else(|| self.frozen.get(row)) {
            return Ok(value.clone());
        }
        let value = self.table.get(row).map_err(|error| self.unreadable(&error))?;
        Ok(value.map(|value| Bytes::copy_from_slice(value.value())))
    }

    /// The first rows of `from..until` under `top`: at most `limit`, and about a batch's limit in bytes.
    pub(crate) fn scan(&self, top: &Layer, from: &[u8], until: &[u8], limit: usize) -> Result<Page, Broken> {
        self.scan_under([top], from, until, limit)
    }

    /// Like [`scan`](Self::scan), under several layers. The last is on top.
    pub(crate) fn scan_under<'a>(
        &'a self,
        tops: impl IntoIterator<Item = &'a Layer>,
        from: &[u8],
        until: &[u8],
        limit: usize,
    ) -> Result<Page, Broken> {
        if from >= until {
            return Ok(Page::default());
        }
        let mut merge = Merge::new(until, limit);
        for row in self.table.range(from..until).map_err(|error| self.unreadable(&error))? {
            let (key, value) = row.map_err(|error| self.unreadable(&error))?;
            if !merge.add(Bytes::copy_from_slice(key.value()), Some(Bytes::copy_from_slice(value.value()))) {
                break;
            }
        }
        for layer in [&self.frozen, &self.fresh].into_iter().chain(tops) {
            merge.cover(layer, from);
        }
        Ok(merge.finish())
    }

    fn unreadable(&self, error: &redb::StorageError) -> Broken {
        self.health.fail(format_args!("cannot read state.redb: {error}"))
    }
}

/// Merges layers from the bottom up. Each is read up to the limit, and the page ends where the first of them was cut off.
struct Merge {
    rows: Layer,
    until: Bytes,
    is_cut: bool,
    limit: usize,
    /// The rows and bytes taken from the current layer.
    taken: (usize, usize),
}

impl Merge {
    fn new(until: &[u8], limit: usize) -> Self {
        let until = Bytes::copy_from_slice(until);
        Self { rows: Layer::new(), until, is_cut: false, limit: limit.max(1), taken: (0, 0) }
    }

    /// Returns whether the layer may give another row.
    fn add(&mut self, key: Bytes, value: Option<Bytes>) -> bool {
        if self.taken.0 >= self.limit || self.taken.1 >= BATCH_BYTES_MAX {
            (self.until, self.is_cut) = (key, true);
            return false;
        }
        self.taken = (self.taken.0 + 1, self.taken.1 + key.len() + value.as_ref().map_or(0, Bytes::len));
        self.rows.insert(key, value);
        true
    }

    fn cover(&mut self, layer: &Layer, from: &[u8]) {
        self.taken = (0, 0);
        let until = self.until.clone();
        for (key, value) in layer.range::<[u8], _>((Bound::Included(from), Bound::Excluded(&until[..]))) {
            // A row is a slice of its entry. A reader that keeps it would keep the whole entry in memory.
            if !self.add(Bytes::copy_from_slice(key), value.as_deref().map(Bytes::copy_from_slice)) {
                break;
            }
        }
    }

    fn finish(self) -> Page {
        let Self { rows, until, is_cut, limit, .. } = self;
        let (mut page, mut bytes) = (Page::default(), 0);
        for (key, value) in rows.into_iter().take_while(|(key, _)| *key < until) {
            let Some(value) = value else { continue };
            if let Some((last, _)) =
                page.rows.last().filter(|_| page.rows.len() >= limit || bytes >= BATCH_BYTES_MAX)
            {
                page.next = Some(rows::after(last));
                return page;
            }
            bytes += key.len() + value.len();
            page.rows.push((key, value));
        }
        page.next = is_cut.then_some(until);
        page
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn pages_add_up_to_the_merged_layers(
            layers in prop::collection::vec(prop::collection::btree_map(0..24_u8, any::<Option<u8>>(), 0..20), 1..5),
            limit in 1..6_usize,
        ) {
            let byte = |byte: u8| Bytes::from(vec![byte]);
            let layers: Vec<Layer> = layers
                .into_iter()
                .map(|layer| layer.into_iter().map(|(key, value)| (byte(key), value.map(byte))).collect())
                .collect();
            let merged: Layer = layers.iter().flatten().map(|(key, value)| (key.clone(), value.clone())).collect();
            let wanted = merged.range(byte(2)..byte(20)).filter_map(|(key, value)| Some((key.clone(), value.clone()?)));
            let (mut found, mut next) = (Vec::new(), Some(byte(2)));
            while let Some(from) = next {
                let mut merge = Merge::new(&[20], limit);
                layers.iter().for_each(|layer| merge.cover(layer, &from));
                let page = merge.finish();
                prop_assert!(page.rows.len() <= limit && page.next.as_ref().is_none_or(|next| *next > from));
                found.extend(page.rows);
                next = page.next;
            }
            prop_assert_eq!(found, wanted.collect::<Vec<_>>());
        }
    }
}
