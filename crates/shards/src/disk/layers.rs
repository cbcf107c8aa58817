//! Reading rows through layers of changes that lie over a table on disk.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use serde::de::DeserializeOwned;
use sorted::{Access, Error, Order, Stack};

use super::cache::{Prefetch, Segments, Source};
use super::health::{Broken, Health};
use super::reads::{self, Extent};
use crate::format::rows::{BATCH_BYTES_MAX, Page, Span, Write};
use crate::sync::assert_unlocked;

/// Changes by row. `None` hides the row in the layers below.
pub(crate) type Layer = BTreeMap<Bytes, Option<Bytes>>;

/// Whether a row is shown.
pub(crate) type Filter = Arc<dyn Fn(&[u8]) -> bool + Send + Sync>;

/// The rows of one replica on the disk, at one checkpoint.
pub(crate) type Table = Arc<Stack>;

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
    /// Copies of rows of that table.
    pub(super) cache: Arc<Mutex<Segments>>,
    pub(crate) health: Health,
}

impl View {
    pub(super) fn new(table: Table, health: Health) -> Self {
        Self { fresh: Layer::new(), frozen: Arc::default(), table, cache: Arc::default(), health }
    }

    pub(crate) fn get(&self, row: &[u8]) -> Result<Option<Bytes>, Broken> {
        self.look_up([], Bytes::copy_from_slice(row)).finish()
    }

    /// A snapshot of one span under several layers. The first is on top.
    pub(crate) fn part<'a>(&'a self, tops: impl IntoIterator<Item = &'a Layer>, span: &Span) -> Self {
        let mut part = Self::new(Arc::clone(&self.table), self.health.clone());
        for layer in tops.into_iter().chain([&self.fresh, &self.frozen]) {
            for (row, value) in layer.range(span.from.clone()..).take_while(|(row, _)| **row < span.until) {
                part.fresh.entry(row.clone()).or_insert_with(|| value.clone());
            }
        }
        part
    }

    /// Begins to read a row under several layers. The first is on top.
    pub(crate) fn look_up<'a>(&self, tops: impl IntoIterator<Item = &'a Layer>, row: Bytes) -> Lookup {
        let value = tops.into_iter().find_map(|top| top.get(&row)).cloned().or_else(|| self.in_memory(&row));
        let place = value.map_or_else(|| Place::Disk(Box::new(Source::of(self)), row), Place::Memory);
        Lookup { place, beside: Vec::new(), health: self.health.clone() }
    }

    /// Brings these rows into the cache. No worker of the runtime waits for the disk.
    pub(crate) fn prefetch(&self, mut rows: Vec<Bytes>) -> impl Future<Output = Result<(), Broken>> + use<> {
        let source = Source::of(self);
        rows.retain(|row| self.in_memory(row).is_none() && !source.is_cached(row));
        let health = self.health.clone();
        async move {
            if rows.is_empty() {
                return Ok(());
            }
            let mut prefetch = Prefetch::new(rows);
            reads::read(&health, Extent::Rows, move |access| prefetch.resume(&source, access)).await
        }
    }

    fn in_memory(&self, row: &[u8]) -> Option<Option<Bytes>> {
        self.fresh.get(row).or_else(|| self.frozen.get(row)).cloned()
    }

    /// The first rows of `from..until` under `top`: at most `limit`, and about a batch's limit in bytes.
    pub(crate) fn scan(&self, top: &Layer, from: &[u8], until: &[u8], limit: usize) -> Result<Page, Broken> {
        let span = Span::new(Bytes::copy_from_slice(from), Bytes::copy_from_slice(until));
        self.begin([top], span, limit).finish()
    }

    /// Reads the part of a page that is in memory, under several layers. The first is on top.
    pub(crate) fn begin<'a>(
        &'a self,
        tops: impl IntoIterator<Item = &'a Layer>,
        span: Span,
        limit: usize,
    ) -> Reading {
        let mut merge = Merge::new(span, limit);
        tops.into_iter().chain([&self.fresh, &self.frozen]).for_each(|layer| merge.underlay(layer));
        Reading { merge, table: Arc::clone(&self.table), health: self.health.clone(), filter: None }
    }
}

/// One row as it was at one moment. It may have yet to be read from the disk.
#[must_use = "the row is not read yet"]
pub struct Lookup {
    place: Place,
    beside: Vec<Bytes>,
    health: Health,
}

enum Place {
    Memory(Option<Bytes>),
    Disk(Box<Source>, Bytes),
}

impl Lookup {
    /// If the row is on the disk, these are [prefetched](crate::Gate::prefetch) with it.
    pub fn prefetching(self, rows: Vec<Bytes>) -> Self {
        Self { beside: rows, ..self }
    }

    /// For a row that an earlier reading of `files` has found with this value. It needs no disk unless a checkpoint or merge has followed.
    pub fn found_in(self, files: &Files, value: Bytes) -> Self {
        match &self.place {
            Place::Disk(source, _) if Arc::ptr_eq(&source.table, &files.0) => {
                Self { place: Place::Memory(Some(value)), ..self }
            }
            _ => self,
        }
    }

    /// Reads the row's value. No worker of the runtime waits for the disk.
    ///
    /// # Errors
    ///
    /// The node's files have failed.
    pub async fn get<T: DeserializeOwned>(self) -> Result<Option<T>, Broken> {
        let health = self.health.clone();
        self.bytes().await?.map(|value| health.decode(&value)).transpose()
    }

    /// Like [`get`](Self::get), for the encoded value. That may keep a whole entry of the log in memory, so copy it to keep it.
    ///
    /// # Errors
    ///
    /// The node's files have failed.
    pub async fn bytes(self) -> Result<Option<Bytes>, Broken> {
        match self.place {
            Place::Memory(value) => Ok(value),
            Place::Disk(source, row) => {
                let mut beside = (!self.beside.is_empty()).then(|| Prefetch::new(self.beside));
                reads::read(&self.health, Extent::Rows, move |access| {
                    if let Some(beside) = &mut beside {
                        beside.resume(&source, access)?;
                    }
                    source.table.get_with(&row, access)
                })
                .await
            }
        }
    }

    /// Reads the encoded values of the first rows in one step, until they have `bytes_max`. No worker of the runtime waits for the disk.
    ///
    /// # Errors
    ///
    /// The node's files have failed.
    pub async fn all(lookups: Vec<Self>, bytes_max: usize) -> Result<Vec<Option<Bytes>>, Broken> {
        let on_disk = lookups.iter().find(|lookup| matches!(lookup.place, Place::Disk(..)));
        let health = on_disk.map(|lookup| lookup.health.clone());
        let (mut values, mut bytes) = (Vec::with_capacity(lookups.len()), 0);
        let mut resume = move |access: Access<'_>| {
            while let Some(lookup) = lookups.get(values.len()).filter(|_| bytes < bytes_max) {
                let value = lookup.place.read(access)?;
                bytes += value.as_ref().map_or(0, Bytes::len);
                values.push(value);
            }
            Ok(std::mem::take(&mut values))
        };
        match health {
            Some(health) => reads::read(&health, Extent::Short, resume).await,
            None => Ok(resume(Access::Blocking).expect("rows in memory need no file")),
        }
    }

    /// Reads the encoded value on this thread.
    pub(crate) fn finish(self) -> Result<Option<Bytes>, Broken> {
        assert_unlocked();
        self.place.read(Access::Blocking).map_err(|error| self.health.fail_rows(&error))
    }
}

impl Place {
    fn read(&self, access: Access<'_>) -> Result<Option<Bytes>, Error> {
        match self {
            Self::Memory(value) => Ok(value.clone()),
            Self::Disk(source, row) => source.table.get_with(row, access),
        }
    }
}

impl fmt::Debug for Lookup {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Lookup").finish_non_exhaustive()
    }
}

/// A page of rows as they were at one moment. What is not in memory has yet to be read from the disk.
#[must_use = "the page is not read yet"]
pub struct Reading {
    merge: Merge,
    table: Table,
    health: Health,
    filter: Option<Filter>,
}

/// The files of a replica at one moment. While they stay the same, each change of a row is in memory.
pub struct Files(Table);

impl fmt::Debug for Files {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Files").finish_non_exhaustive()
    }
}

impl Reading {
    /// The files that it reads.
    #[must_use]
    pub fn files(&self) -> Files {
        Files(Arc::clone(&self.table))
    }

    pub(crate) fn filtered(self, filter: Option<&Filter>) -> Self {
        Self { filter: filter.cloned(), ..self }
    }

    /// Also reads the rows that a split has given away, and that the shard has not deleted yet.
    pub fn with_foreign_rows(self) -> Self {
        self.filtered(None)
    }

    /// Reads the page. No worker of the runtime waits for the disk.
    ///
    /// # Errors
    ///
    /// The node's files have failed.
    pub async fn page(self) -> Result<Page, Broken> {
        self.dense_page(usize::MAX).await
    }

    /// Like [`page`](Self::page), for a span in which only `keys` rows can exist. It needs no disk if all are in memory.
    ///
    /// # Errors
    ///
    /// The node's files have failed.
    pub async fn dense_page(mut self, keys: usize) -> Result<Page, Broken> {
        if self.merge.rows.len() >= keys || self.merge.span.is_empty() {
            return Ok(self.merge.finish_with(self.filter.as_ref()));
        }
        let Self { mut merge, table, health, filter } = self;
        let extent = Extent::of_page(merge.limit.min(keys));
        reads::read(&health, extent, move |access| merge.finish_over(&table, filter.as_ref(), access)).await
    }

    /// Reads the pages of the first readings in one step, until they have `limit` rows or a batch's bytes. An empty page counts as a row.
    ///
    /// It takes what it needs of `readings` before it returns.
    ///
    /// # Errors
    ///
    /// The node's files have failed.
    pub fn pages(
        readings: &mut dyn Iterator<Item = Self>,
        limit: usize,
    ) -> impl Future<Output = Result<Vec<Page>, Broken>> + use<> {
        let (mut taken, mut in_memory) = (Vec::new(), Budget::new(limit));
        for reading in readings {
            let rows = reading.merge.rows.iter();
            in_memory.spend(rows.map(|(row, value)| row.len() + value.as_ref().map_or(0, Bytes::len)));
            taken.push(reading);
            if in_memory.is_spent() {
                break;
            }
        }
        async move {
            let Some(health) = taken.first().map(|first| first.health.clone()) else { return Ok(Vec::new()) };
            let (mut pages, mut budget) = (Vec::new(), Budget::new(limit));
            reads::read(&health, Extent::of_page(limit), move |access| {
                for Self { merge, table, filter, .. } in taken.iter_mut().skip(pages.len()) {
                    let page = merge.finish_over(table, filter.as_ref(), access)?;
                    budget.spend(page.rows.iter().map(|(row, value)| row.len() + value.len()));
                    pages.push(page);
                    if budget.is_spent() {
                        break;
                    }
                }
                Ok(std::mem::take(&mut pages))
            })
            .await
        }
    }

    /// Reads the page on this thread.
    pub(crate) fn finish(self) -> Result<Page, Broken> {
        assert_unlocked();
        let Self { mut merge, table, health, filter } = self;
        merge.finish_over(&table, filter.as_ref(), Access::Blocking).map_err(|error| health.fail_rows(&error))
    }
}

impl fmt::Debug for Reading {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Reading").finish_non_exhaustive()
    }
}

/// What is left of one step's rows and bytes.
struct Budget {
    rows: usize,
    bytes: usize,
}

impl Budget {
    fn new(rows: usize) -> Self {
        Self { rows, bytes: BATCH_BYTES_MAX }
    }

    /// Takes the sizes of a page's rows.
    fn spend(&mut self, sizes: impl ExactSizeIterator<Item = usize>) {
        self.rows = self.rows.saturating_sub(sizes.len().max(1));
        self.bytes = self.bytes.saturating_sub(sizes.sum());
    }

    fn is_spent(&self) -> bool {
        self.rows == 0 || self.bytes == 0
    }
}

/// Merges layers from the top down. Each is read up to the limit, and the page ends where the first of them was cut off.
pub(super) struct Merge {
    rows: Layer,
    span: Span,
    is_cut: bool,
    limit: usize,
    /// The rows and bytes taken from the current layer.
    taken: (usize, usize),
}

impl Merge {
    pub(super) fn new(span: Span, limit: usize) -> Self {
        Self { rows: Layer::new(), span, is_cut: false, limit: limit.max(1), taken: (0, 0) }
    }

    /// Returns what to read of the layer.
    pub(super) fn begin_layer(&mut self) -> Span {
        self.taken = (0, 0);
        self.span.clone()
    }

    /// Whether the layer may give another row. If not, the page ends before `key`.
    pub(super) fn admits(&mut self, key: &[u8]) -> bool {
        let is_full = self.taken.0 >= self.limit || self.taken.1 >= BATCH_BYTES_MAX;
        if is_full {
            self.span.stop_before(key);
            self.is_cut = true;
        }
        !is_full
    }

    /// Returns whether the row was admitted.
    pub(super) fn add(&mut self, key: &[u8], value: Option<&[u8]>) -> bool {
        if !self.admits(key) {
            return false;
        }
        self.taken = (self.taken.0 + 1, self.taken.1 + key.len() + value.map_or(0, <[u8]>::len));
        // A row is a slice of its entry. A reader that keeps it would keep the whole entry in memory.
        self.rows.entry(Bytes::copy_from_slice(key)).or_insert_with(|| value.map(Bytes::copy_from_slice));
        true
    }

    pub(super) fn underlay(&mut self, layer: &Layer) {
        if layer.is_empty() || self.span.is_empty() {
            return;
        }
        let span = self.begin_layer();
        for (key, value) in span.ordered(layer.range::<Bytes, _>(&span.from..&span.until)) {
            if !self.add(key, value.as_deref()) {
                break;
            }
        }
    }

    /// Takes the page, with a table as its last layer. It can be repeated after an error: it has only added rows that it adds again.
    fn finish_over(
        &mut self,
        table: &Stack,
        filter: Option<&Filter>,
        access: Access<'_>,
    ) -> Result<Page, Error> {
        if self.span.until.strip_suffix(&[0]) == Some(&self.span.from[..]) {
            // Only one row can exist. A lookup asks the filters, while a scan would read a block of every file.
            let value = match self.rows.remove(&self.span.from) {
                Some(value) => value,
                None => table.get_with(&self.span.from, access)?,
            };
            let shown = value.filter(|_| filter.is_none_or(|is_shown| is_shown(&self.span.from)));
            let rows = Vec::from_iter(shown.map(|value| (self.span.from.clone(), value)));
            return Ok(Page { rows, next: self.is_cut.then(|| self.span.end()) });
        }
        self.underlay_table(table, access)?;
        Ok(self.finish_with(filter))
    }

    fn underlay_table(&mut self, table: &Stack, access: Access<'_>) -> Result<(), Error> {
        let span = self.begin_layer();
        if span.is_empty() {
            return Ok(());
        }
        let order = if span.is_reverse { Order::Descending } else { Order::Ascending };
        for row in table.scan_with(&span.from, &span.until, order, access)? {
            let row = row?;
            // A large value is read only if the page takes it.
            if !(self.admits(row.key()) && self.add(row.key(), Some(&row.value()?))) {
                break;
            }
        }
        Ok(())
    }

    pub(super) fn finish_with(&mut self, filter: Option<&Filter>) -> Page {
        let mut page = self.finish();
        page.rows.retain(|(row, _)| filter.is_none_or(|is_shown| is_shown(row)));
        page
    }

    fn finish(&mut self) -> Page {
        let rows = std::mem::take(&mut self.rows);
        let Self { ref span, is_cut, limit, .. } = *self;
        let (mut page, mut bytes) = (Page::default(), 0);
        let is_covered = |(key, _): &Write| (&span.from..&span.until).contains(&key);
        for (key, value) in span.ordered(rows.into_iter()).take_while(is_covered) {
            let Some(value) = value else { continue };
            if let Some((last, _)) =
                page.rows.last().filter(|_| page.rows.len() >= limit || bytes >= BATCH_BYTES_MAX)
            {
                page.next = Some(span.after(last));
                return page;
            }
            bytes += key.len() + value.len();
            page.rows.push((key, value));
        }
        page.next = is_cut.then(|| span.end());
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
            is_reverse: bool,
        ) {
            let byte = |byte: u8| Bytes::from(vec![byte]);
            let layers: Vec<Layer> = layers
                .into_iter()
                .map(|layer| layer.into_iter().map(|(key, value)| (byte(key), value.map(byte))).collect())
                .collect();
            let merged: Layer = layers.iter().flatten().map(|(key, value)| (key.clone(), value.clone())).collect();
            let wanted = merged.range(byte(2)..byte(20)).filter_map(|(key, value)| Some((key.clone(), value.clone()?)));
            let (mut found, mut span) = (Vec::new(), Span { from: byte(2), until: byte(20), is_reverse });
            while !span.is_empty() {
                let (mut merge, before) = (Merge::new(span.clone(), limit), span.clone());
                layers.iter().rev().for_each(|layer| merge.underlay(layer));
                let page = merge.finish();
                span.advance(page.next);
                prop_assert!(page.rows.len() <= limit && span != before);
                found.extend(page.rows);
            }
            prop_assert_eq!(found, span.ordered(wanted).collect::<Vec<_>>());
        }
    }
}
