//! The encoded rows of a [`Query`](super::query::Query), from the merged pages of one shard or of all.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use netkernel::BoxFuture;
use shards::rows::{Page, Span};
use shards::{KeyHash, Route, ShardMap};
use values::keys::{self, KeyModel, KeyType};

use super::merge::Merge;
use crate::client::Client;
use crate::error::Error;
use crate::format::cursor;
use crate::format::encoding::ranges::{Scan, Selection, Step};
use crate::format::wire::{Operation, Table};

pub(super) struct RowReader {
    pub(super) client: Arc<Client>,
    pub(super) table: Result<Table, Error>,
    pub(super) model: KeyModel,
    pub(super) selection: Selection,
    /// The cursor to begin at, until the store is known.
    pub(super) start: Option<String>,
    /// The last row that was returned.
    pub(super) last: Option<Bytes>,
    pub(super) timeout: Option<Duration>,
    /// The store that `shards` belongs to. After a restore the query continues in the new one.
    pub(super) store: Option<ShardMap>,
    scan: Option<Box<Scan>>,
    shards: Merge,
    /// The rows that `shards` has yet to give.
    merging: Option<Span>,
    /// Rows that a failed or cancelled `take` has read. The next call returns them.
    pub(super) taken: VecDeque<(Bytes, Bytes)>,
    pub(super) key_type: KeyType,
}

impl RowReader {
    pub(super) fn new(
        client: Arc<Client>,
        table: Result<Table, Error>,
        model: KeyModel,
        key_type: KeyType,
    ) -> Self {
        Self {
            client,
            table,
            model,
            selection: Selection::default(),
            start: None,
            last: None,
            timeout: None,
            store: None,
            scan: None,
            shards: Merge::default(),
            merging: None,
            taken: VecDeque::new(),
            key_type,
        }
    }

    /// Forgets the first rows of `taken`, which the caller has got.
    pub(super) fn pass(&mut self, rows: usize) {
        self.last = self.taken.drain(..rows).next_back().map(|(key, _)| key).or(self.last.take());
    }

    /// Has `needed` rows in `taken`, unless there are fewer. The caller will probably want `expected`.
    ///
    /// The box keeps its code out of the crate that awaits it.
    pub(super) fn read(&mut self, needed: usize, expected: usize) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.read_pages(needed, expected))
    }

    async fn read_pages(&mut self, needed: usize, expected: usize) -> Result<(), Error> {
        let table = self.table.clone()?;
        loop {
            let store = self.client.shards(self.client.deadline(self.timeout)).await?;
            if let Some(start) = &self.start {
                (self.last, self.start) =
                    (Some(cursor::parse(start, &(store.store().id, table.without_states()))?), None);
            }
            if self.store != Some(store) {
                (self.store, self.scan, self.merging) = (Some(store), None, None);
            }
            let Some(span) = self.take_ready(needed)? else { return Ok(()) };
            let wanted = expected.saturating_sub(self.taken.len());
            match self.page(store, &table, span, wanted).await {
                Ok(page) => self.add(page)?,
                Err(_) if self.client.is_outdated(&store) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Moves rows to `taken`. If they are too few, it returns the span to read next.
    fn take_ready(&mut self, needed: usize) -> Result<Option<Span>, Error> {
        let scan = match &mut self.scan {
            Some(scan) => scan,
            None => {
                let mut rest = self.selection.clone();
                if let Some(last) = &self.last {
                    rest.pass(last.clone());
                }
                self.taken.clear();
                let scan = self.client.system.scope(|| Scan::new(self.model, rest));
                self.scan.insert(Box::new(scan.map_err(Error::invalid)?))
            }
        };
        while self.taken.len() < needed {
            match scan.step() {
                Step::Row(row) => self.taken.push_back(row),
                Step::Read(span) => return Ok(Some(span)),
                Step::End => break,
            }
        }
        Ok(None)
    }

    fn add(&mut self, page: Page) -> Result<(), Error> {
        let mut scan = self.scan.take().expect("it has asked for the page");
        self.client.system.scope(|| scan.add(page)).map_err(Error::invalid)?;
        self.scan = Some(scan);
        Ok(())
    }

    /// The first rows of a span, from all shards.
    async fn page(
        &mut self,
        store: ShardMap,
        table: &Table,
        mut span: Span,
        wanted: usize,
    ) -> Result<Page, Error> {
        if self.merging.as_ref() != Some(&span) {
            self.shards = Merge::new(routes(store, table), &span);
            self.merging = Some(span.clone());
        }
        while self.shards.must_fetch() {
            self.fetch(table, wanted).await?;
        }
        let mut rows = Vec::new();
        while rows.len() < wanted && !self.shards.must_fetch() {
            let Some(row) = self.shards.pop() else {
                self.merging = None;
                return Ok(Page { rows, next: None });
            };
            rows.push(row);
        }
        let next = rows.last().map(|(key, _)| span.after(key));
        span.advance(next.clone());
        self.merging = Some(span);
        Ok(Page { rows, next })
    }

    /// Reads a page of each shard that has none, from all at once.
    async fn fetch(&mut self, table: &Table, wanted: usize) -> Result<(), Error> {
        // More than its share, so that one page of each shard is usually enough.
        let share = match table {
            // Each state is a lookup, so it adds only two standard deviations.
            Table::IndexWithStates { .. } => {
                let mean = wanted.div_ceil(self.shards.shards());
                mean.saturating_add(2 * mean.isqrt())
            }
            _ => (wanted.saturating_mul(2) / self.shards.shards()).saturating_add(4),
        };
        let share = share.min(wanted);
        let page = |rest: &Span, pages: u32| {
            let limit = u32::try_from(share.saturating_mul(1 << pages.min(8))).unwrap_or(u32::MAX);
            Operation::Page { table: table.clone(), span: rest.clone(), limit }
        };
        let Self { client, selection, key_type, last, model, .. } = self;
        let bounds = Bounds { table, selection, key_type: *key_type, model: *model, last: last.as_deref() };
        let check = |example: &[u8]| client.system.scope(|| bounds.check(example));
        self.shards.fetch_checked(client, page, client.deadline(self.timeout), check).await
    }

    /// A reader of the same rows that has neither a cursor nor read anything.
    pub(super) fn rewound(&self) -> Self {
        let new = Self::new(self.client.for_handle(), self.table.clone(), self.model, self.key_type);
        Self { selection: self.selection.clone(), timeout: self.timeout, ..new }
    }
}

/// The shards that may have rows of a table.
pub(super) fn routes(store: ShardMap, table: &Table) -> Vec<Route> {
    match table.owner() {
        Some(key) => vec![store.owner(KeyHash::of(key.as_str()))],
        None => store.routes().collect(),
    }
}

/// What a query compares the stored keys with.
pub(super) struct Bounds<'a> {
    pub(super) table: &'a Table,
    pub(super) selection: &'a Selection,
    pub(super) key_type: KeyType,
    pub(super) model: KeyModel,
    pub(super) last: Option<&'a [u8]>,
}

impl Bounds<'_> {
    /// Fails if they have another type than this key of the table, because they would select all rows or none.
    pub(super) fn check(&self, example: &[u8]) -> Result<(), Error> {
        if !self.selection.text_fits(example) {
            return Err(Error::invalid(
                "`starts_with` needs a text as the first element of the keys, or after their prefix",
            ));
        }
        let range = self.selection.as_stored();
        let fits = self.key_type.bounds_fit([&range.from, &range.until], example);
        match self.table.index() {
            None if !fits => Err(Error::invalid(keys::misfit(self.model.name))),
            Some(name) if !fits => {
                Err(Error::IndexIncomplete { kind: self.table.kind().to_owned(), index: name.to_owned() })
            }
            Some(name) if self.last.is_some_and(|last| !self.key_type.cursor_fits(last, example)) => {
                Err(Error::invalid(format_args!(
                    "the cursor is from a time when the keys of the index `{name}` had another type"
                )))
            }
            None | Some(_) => Ok(()),
        }
    }
}
