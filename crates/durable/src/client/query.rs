//! Paging through a collection or an index from outside, by merging the pages of one shard or of all.

use std::collections::VecDeque;
use std::fmt;
use std::marker::PhantomData;
use std::ops::RangeBounds;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use shards::rows::{Page, Span};
use shards::{KeyHash, ShardMap};
use values::keys::{self, KeyModel, KeyTraits, KeyType, Order};
use values::stored;

use super::merge::Merge;
use crate::client::Client;
use crate::error::Error;
use crate::format::cursor;
use crate::format::encoding::ranges::{Scan, Selection, Step};
use crate::format::encoding::{self, ordered};
use crate::format::wire::{Operation, Table};

/// The rows of a [collection](crate::Durable::rows) or an [index](crate::Durable::index), in ascending order.
///
/// Keys sort as those of a [`Map`](crate::Map) do. If that needs too many rows in memory, the query fails as [`Error::Invalid`].
///
/// Rows are read in pages. Each page has every turn that was acknowledged before it was read, but the pages are not one snapshot.
///
/// ```
/// // One page for a browser, and the cursor of the next.
/// async fn page(
///     mut orders: durable::Query<u64, String>,
///     cursor: Option<&str>,
/// ) -> Result<(Vec<(u64, String)>, Option<String>), durable::Error> {
///     orders = orders.rev(); // the newest first
///     if let Some(cursor) = cursor {
///         orders = orders.after(cursor);
///     }
///     Ok((orders.take(20).await?, orders.cursor()))
/// }
/// ```
#[must_use = "nothing is read until `next` or `take` is awaited"]
pub struct Query<K, V> {
    client: Arc<Client>,
    table: Result<Table, Error>,
    model: KeyModel,
    selection: Selection,
    /// The cursor to begin at, until the store is known.
    start: Option<String>,
    /// The last row that was returned.
    last: Option<Bytes>,
    timeout: Option<Duration>,
    /// The store that `shards` belongs to. After a restore the query continues in the new one.
    store: Option<ShardMap>,
    scan: Option<Box<Scan>>,
    shards: Merge,
    /// The rows that `shards` has yet to give.
    merging: Option<Span>,
    /// Rows that a failed or cancelled `take` has read. The next call returns them.
    taken: VecDeque<(Bytes, Bytes)>,
    key_type: KeyType,
    rows: PhantomData<fn() -> (K, V)>,
}

impl<K: DeserializeOwned, V: DeserializeOwned> Query<K, V> {
    pub(crate) fn new(client: Arc<Client>, table: Result<Table, Error>) -> Self {
        Self {
            client,
            table,
            model: KeyModel::of::<K>(Order::Unknown),
            selection: Selection::default(),
            start: None,
            last: None,
            timeout: None,
            store: None,
            scan: None,
            shards: Merge::default(),
            merging: None,
            taken: VecDeque::new(),
            key_type: KeyType::reading::<K>(),
            rows: PhantomData,
        }
    }

    /// Leaves the rows with keys in this range.
    pub fn range(self, keys: impl RangeBounds<K>) -> Self
    where
        K: Serialize,
    {
        self.with_exact_keys().within(ordered::range(&keys), |selection| &mut selection.ranges)
    }

    /// Leaves the rows whose key is this value, or is a tuple that begins with this value or with the elements of this tuple.
    pub fn prefix<P: Serialize + ?Sized>(self, first: &P) -> Self {
        self.within(ordered::prefix(first), |selection| &mut selection.prefixes)
    }

    /// Reads in descending order.
    pub fn rev(mut self) -> Self {
        self.selection.is_reverse = !self.selection.is_reverse;
        self.restart()
    }

    /// Compares keys and bounds as they are stored: a `Decimal` as text, and a variant by its name.
    ///
    /// Nothing is sorted in memory, so it reads any number of rows with any type of key.
    pub fn in_stored_order(mut self) -> Self {
        self.selection.is_as_stored = true;
        self.restart()
    }

    /// Compares keys and bounds by their `PartialOrd`. Use it for keys that have their own order, such as versions.
    ///
    /// The rows of a [`Field`](crate::names::Field) do so anyway if `#[derive(Wire)]` sees its map.
    pub fn by_partial_ord(self) -> Self
    where
        K: PartialOrd,
    {
        self.in_order(Order::of::<K>()).restart()
    }

    /// Begins after the row of a [`cursor`](Self::cursor). That of another collection, index or store fails as [`Error::Invalid`].
    pub fn after(mut self, cursor: &str) -> Self {
        (self.start, self.last) = (Some(cursor.to_owned()), None);
        self.restart()
    }

    /// How long to retry each page. Default 5 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// An opaque text for [`after`](Self::after), which is safe in a URL. `None` before the first row.
    #[must_use]
    pub fn cursor(&self) -> Option<String> {
        Some(cursor::write(self.last.as_ref()?, &(self.store?.store().id, self.table.as_ref().ok()?)))
    }

    /// The next row, or `None` at the end. It is cancel safe.
    ///
    /// # Errors
    ///
    /// After [`Error::Unavailable`] and [`Error::IndexIncomplete`] the next call continues at the same place, and after
    /// [`Error::UnreadableState`] at the next row. [`Error::Invalid`] for a malformed key, field, bound or cursor.
    pub async fn next(&mut self) -> Result<Option<(K, V)>, Error> {
        self.read(1, PAGE_ROWS).await?;
        let Some((key, value)) = self.taken.pop_front() else { return Ok(None) };
        let row = self.decode(&key, &value);
        self.last = Some(key);
        row.map(Some)
    }

    /// The next rows. They are fewer than `limit` only at the end. It is cancel safe.
    ///
    /// # Errors
    ///
    /// As for [`next`](Self::next), but no row is skipped.
    pub async fn take(&mut self, limit: usize) -> Result<Vec<(K, V)>, Error> {
        self.read(limit, limit).await?;
        let rows = self.taken.iter().take(limit).map(|(key, value)| self.decode(key, value));
        let rows = rows.collect::<Result<Vec<_>, _>>()?;
        self.last = self.taken.drain(..rows.len()).next_back().map(|(key, _)| key).or(self.last.take());
        Ok(rows)
    }

    /// A query of all rows of the same table.
    pub(super) fn whole(&self) -> Self {
        Self { timeout: self.timeout, ..Self::new(Arc::clone(&self.client), self.table.clone()) }
    }

    /// A copy of a query that has not been read, with its direction and its cursor.
    pub(super) fn unread_copy(&self) -> Self {
        Self { selection: self.selection.clone(), start: self.start.clone(), ..self.whole() }
    }

    pub(crate) fn in_order(self, order: Order) -> Self {
        Self { model: KeyModel::of::<K>(order), ..self }
    }

    pub(crate) fn with_traits(self, traits: &KeyTraits) -> Self {
        Self { key_type: traits.key_type, ..self.in_order(traits.order) }
    }

    fn within(mut self, span: Result<Span, String>, list: fn(&mut Selection) -> &mut Vec<Span>) -> Self {
        match span {
            Ok(span) => list(&mut self.selection).push(span),
            Err(reason) => self.table = Err(Error::invalid(reason)),
        }
        self.restart()
    }

    pub(crate) fn with_exact_keys(mut self) -> Self
    where
        K: Serialize,
    {
        self.key_type = KeyType::exactly::<K>();
        self
    }

    fn restart(mut self) -> Self {
        self.store = None;
        self
    }

    /// An index has the key's name after the indexed value.
    fn decode(&self, key: &[u8], value: &[u8]) -> Result<(K, V), Error> {
        let decode = || {
            let (key, name) = ordered::decode(key)?;
            let name = stored::Tree::Text(String::from_utf8_lossy(name).into_owned());
            Ok((
                key,
                if value.is_empty() { stored::decode(&name.encode()) } else { stored::decode_exact(value) }?,
            ))
        };
        self.client.system.scope(decode).map_err(|_: String| encoding::unreadable::<(K, V)>())
    }

    /// Has `needed` rows in `taken`, unless there are fewer. The caller will probably want `expected`.
    async fn read(&mut self, needed: usize, expected: usize) -> Result<(), Error> {
        let table = self.table.clone()?;
        loop {
            let store = self.client.shards(self.client.deadline(self.timeout)).await?;
            if let Some(start) = &self.start {
                (self.last, self.start) = (Some(cursor::parse(start, &(store.store().id, &table))?), None);
            }
            if self.store != Some(store) {
                (self.store, self.scan, self.merging) = (Some(store), None, None);
            }
            let Some((span, least)) = self.take_ready(needed)? else { return Ok(()) };
            let wanted = expected.saturating_sub(self.taken.len()).max(least);
            match self.page(store, &table, span, wanted).await {
                Ok(page) => self.add(page)?,
                Err(_) if self.client.is_outdated(&store) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Moves rows to `taken`. If they are too few, it returns the span to read next and the least size of its page.
    fn take_ready(&mut self, needed: usize) -> Result<Option<(Span, usize)>, Error> {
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
                Step::Read(span, least) => return Ok(Some((span, least))),
                Step::End => break,
            }
        }
        Ok(None)
    }

    fn add(&mut self, page: Page) -> Result<(), Error> {
        let mut scan = self.scan.take().expect("it has asked for the page");
        self.client.system.scope(|| scan.add(page)).map_err(Error::invalid)?;
        if let Some(wrapper) = scan.missing_wrapper.take() {
            self.client.report_unsorted(self.model.name, wrapper);
        }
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
            let routes = match table {
                Table::Collection { key, .. } => vec![store.owner(KeyHash::of(key.as_str()))],
                Table::Index { .. } => store.routes().collect(),
            };
            self.shards = Merge::new(routes, &span);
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
        // Twice its share, so that one page of each shard is usually enough.
        let share = wanted.min((wanted.saturating_mul(2) / self.shards.shards()).saturating_add(4));
        let page = |rest: &Span, pages: u32| {
            let limit = u32::try_from(share.saturating_mul(1 << pages.min(8))).unwrap_or(u32::MAX);
            Operation::Page { table: table.clone(), span: rest.clone(), limit }
        };
        let range = &self.selection.as_stored();
        let Self { client, key_type, last, .. } = self;
        let check = |example: &[u8]| match table {
            Table::Index { kind, name } => client.system.scope(|| {
                if !key_type.bounds_fit([&range.from, &range.until], example) {
                    return Err(Error::IndexIncomplete { kind: kind.clone(), index: name.clone() });
                }
                if last.as_ref().is_some_and(|last| !key_type.cursor_fits(last, example)) {
                    return Err(Error::invalid(format_args!(
                        "the cursor is from a time when the keys of the index `{name}` had another type"
                    )));
                }
                Ok(())
            }),
            Table::Collection { .. }
                if client.system.scope(|| key_type.bounds_fit([&range.from, &range.until], example)) =>
            {
                Ok(())
            }
            Table::Collection { .. } => Err(Error::invalid(keys::misfit::<K>())),
        };
        self.shards.fetch_checked(client, page, client.deadline(self.timeout), check).await
    }
}

impl<K, V> fmt::Debug for Query<K, V> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Query").field("table", &self.table).finish_non_exhaustive()
    }
}

const PAGE_ROWS: usize = 256;
