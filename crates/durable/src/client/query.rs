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
use shards::rows::Span;
use shards::{KeyHash, ShardMap};

use super::merge::Merge;
use crate::client::Client;
use crate::error::Error;
use crate::format::cursor;
use crate::format::encoding::unsorted::{NumberRange, Scanned};
use crate::format::encoding::{self, ordered};
use crate::format::wire::{Operation, Table};

/// The rows of a [collection](crate::Durable::rows) or an [index](crate::Durable::index), in ascending order.
///
/// They are read in pages. Each page has every turn that was acknowledged before it was read, but the pages are not one snapshot.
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
    range: Span,
    /// A further range, which the stored order cannot select.
    numbers: Option<NumberRange>,
    is_order_checked: bool,
    /// The cursor to begin at, until the store is known.
    start: Option<String>,
    /// The last row that was returned.
    last: Option<Bytes>,
    timeout: Option<Duration>,
    /// The store that `shards` belongs to. After a restore the query continues in the new one.
    store: Option<ShardMap>,
    shards: Merge,
    /// Rows that a failed or cancelled `take` has read. The next call returns them.
    taken: VecDeque<(Bytes, Bytes)>,
    rows: PhantomData<fn() -> (K, V)>,
}

impl<K: DeserializeOwned, V: DeserializeOwned> Query<K, V> {
    pub(crate) fn new(client: Arc<Client>, table: Result<Table, Error>) -> Self {
        let (range, shards, taken) = (ordered::all(), Merge::default(), VecDeque::new());
        Self {
            client,
            table,
            range,
            numbers: None,
            is_order_checked: false,
            start: None,
            last: None,
            timeout: None,
            store: None,
            shards,
            taken,
            rows: PhantomData,
        }
    }

    /// Leaves the rows with keys in this range.
    ///
    /// A `Decimal` that is not wrapped in [`ByNumber`](crate::ByNumber) is stored as text. Up to 10,000 such keys are sorted in memory.
    /// With more, the query fails as [`Error::Invalid`] if their order is seen to be wrong.
    pub fn range(mut self, keys: impl RangeBounds<K>) -> Self
    where
        K: Serialize,
    {
        if let Some(bound) = ordered::any_bound(&keys) {
            self.check_order(&bound);
        }
        match self.client.system.scope(|| NumberRange::of(&keys)) {
            Some(range) => {
                self.numbers = Some(match self.numbers.take() {
                    Some(earlier) => earlier.and(range),
                    None => range,
                });
                self.restart()
            }
            None => self.within(ordered::range(&keys)),
        }
    }

    /// Leaves the rows whose key is this value, or is a tuple that begins with this value or with the elements of this tuple.
    pub fn prefix<P: Serialize + ?Sized>(self, first: &P) -> Self {
        self.within(ordered::prefix(first))
    }

    /// Reads in descending order.
    pub fn rev(mut self) -> Self {
        self.range.is_reverse = !self.range.is_reverse;
        self.restart()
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

    fn within(mut self, span: Result<Span, String>) -> Self {
        match span {
            Ok(span) => self.range.narrow(span.from, span.until),
            Err(reason) => self.table = Err(Error::invalid(reason)),
        }
        self.restart()
    }

    fn restart(mut self) -> Self {
        self.store = None;
        self
    }

    /// An index has the key's name after the indexed value.
    fn decode(&self, key: &[u8], value: &[u8]) -> Result<(K, V), Error> {
        let decode = || {
            let (key, name) = ordered::decode(key)?;
            let name = encoding::Tree::Text(String::from_utf8_lossy(name).into_owned());
            Ok((
                key,
                if value.is_empty() { encoding::decode(&name.encode()) } else { encoding::decode(value) }?,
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
                match self.begin(store, &table).await {
                    Err(_) if self.client.is_outdated(&store) => continue,
                    begun => begun?,
                }
            }
            while self.taken.len() < needed && !self.shards.must_fetch() {
                let Some(row) = self.shards.pop() else { return Ok(()) };
                self.check_order(&row.0);
                self.taken.push_back(row);
            }
            if self.taken.len() >= needed {
                return Ok(());
            }
            match self.fetch(&table, expected.saturating_sub(self.taken.len())).await {
                Err(error) if !self.client.is_outdated(&store) => return Err(error),
                _ => {}
            }
        }
    }

    fn check_order(&mut self, key: &[u8]) {
        if !std::mem::replace(&mut self.is_order_checked, true) {
            self.client.check_order::<K>(key);
        }
    }

    async fn begin(&mut self, store: ShardMap, table: &Table) -> Result<(), Error> {
        let mut range = self.range.clone();
        if let Some(numbers) = self.numbers.clone() {
            let scanned = Box::pin(self.scan(&numbers)).await?;
            if let Some(rows) =
                numbers.select(scanned, self.last.as_ref(), range.is_reverse).map_err(Error::invalid)?
            {
                (self.store, self.shards, self.taken) = (Some(store), Merge::default(), rows);
                return Ok(());
            }
            range.narrow(numbers.by_text.from, numbers.by_text.until);
        }
        self.begin_in(store, table, &range);
        Ok(())
    }

    /// The first rows in which a range of numbers may lie.
    async fn scan(&self, numbers: &NumberRange) -> Result<Scanned, Error> {
        let (store, table) =
            (self.client.shards(self.client.deadline(self.timeout)).await?, self.table.clone()?);
        let mut range = numbers.scan.clone();
        range.narrow(self.range.from.clone(), self.range.until.clone());
        let mut all =
            Self { timeout: self.timeout, ..Self::new(Arc::clone(&self.client), Ok(table.clone())) };
        all.begin_in(store, &table, &range);
        let mut scanned = Scanned::default();
        while !scanned.is_full() {
            if all.shards.must_fetch() {
                all.fetch(&table, PAGE_ROWS).await?;
                continue;
            }
            let Some(row) = all.shards.pop() else { break };
            scanned.add([row]);
        }
        Ok(scanned)
    }

    fn begin_in(&mut self, store: ShardMap, table: &Table, range: &Span) {
        let mut rest = range.clone();
        if let Some(last) = &self.last {
            rest.advance(Some(rest.after(last)));
            rest.narrow(range.from.clone(), range.until.clone());
        }
        let routes = match table {
            Table::Collection { key, .. } => vec![store.owner(KeyHash::of(key.as_str()))],
            Table::Index { .. } => store.routes().collect(),
        };
        self.store = Some(store);
        self.shards = Merge::new(routes, &rest);
        self.taken.clear();
    }

    /// Reads a page of each shard that has none, from all at once.
    async fn fetch(&mut self, table: &Table, wanted: usize) -> Result<(), Error> {
        // Twice its share, so that one page of each shard is usually enough.
        let share = wanted.min((wanted.saturating_mul(2) / self.shards.shards()).saturating_add(4));
        let page = |rest: &Span, pages: u32| {
            let limit = u32::try_from(share.saturating_mul(1 << pages.min(8))).unwrap_or(u32::MAX);
            Operation::Page { table: table.clone(), span: rest.clone(), limit }
        };
        self.shards.fetch(&self.client, page, self.client.deadline(self.timeout)).await
    }
}

impl<K, V> fmt::Debug for Query<K, V> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Query").field("table", &self.table).finish_non_exhaustive()
    }
}

const PAGE_ROWS: usize = 256;
