//! Paging through a collection or an index from outside.

use std::fmt;
use std::marker::PhantomData;
use std::ops::RangeBounds;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use shards::rows::Span;
use values::keys::{KeyModel, KeyType};
use values::stored;

use super::row_reader::RowReader;
use crate::client::Client;
use crate::error::Error;
use crate::format::cursor;
use crate::format::encoding::ranges::Selection;
use crate::format::encoding::{self, ordered};
use crate::format::sort_key::{ElementText, HasOrder, Ordered, SortKey};
use crate::format::wire::Table;

/// The rows of a [collection](crate::Durable::rows) or an [index](crate::Durable::index), in ascending order.
///
/// Keys sort as those of a [`Map`](crate::Map) do. `O` keeps a query of [`AsStored`](crate::AsStored) keys from being read without
/// [`in_stored_order`](Self::in_stored_order).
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
pub struct Query<K, V, O = Ordered> {
    reader: RowReader,
    rows: PhantomData<fn() -> (K, V)>,
    order: PhantomData<fn() -> O>,
}

/// The first elements of the keys of an index.
#[derive(Debug)]
pub struct ParsedPrefix(pub(crate) Span);

impl ParsedPrefix {
    /// `None` unless a `K` can begin with these elements.
    pub fn of<K: SortKey>(texts: &[impl ElementText]) -> Option<Self> {
        let mut bytes = Vec::new();
        for (position, text) in texts.iter().enumerate() {
            bytes.extend(K::parse_element(position, text)?);
        }
        Some(Self(ordered::with_elements(&bytes)))
    }

    /// Whether a key begins with it.
    pub fn matches(&self, key: &impl SortKey) -> bool {
        ordered::encode(key).is_ok_and(|key| self.0.from <= key && key < self.0.until)
    }
}

impl<K: DeserializeOwned, V: DeserializeOwned, O> Query<K, V, O> {
    pub(crate) fn new(client: Arc<Client>, table: Result<Table, Error>) -> Self {
        let reader = RowReader::new(client, table, KeyModel::of::<K>(), KeyType::reading::<K>());
        Self { reader, rows: PhantomData, order: PhantomData }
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

    pub(crate) fn within_prefix(self, prefix: Span) -> Self {
        self.within(Ok(prefix), |selection| &mut selection.prefixes)
    }

    /// Reads in descending order.
    pub fn rev(mut self) -> Self {
        self.reader.selection.is_reverse = !self.reader.selection.is_reverse;
        self.restart()
    }

    /// Compares keys and bounds as they are stored: a `Decimal` as text, and a variant by its name.
    ///
    /// A query of [`AsStored`](crate::AsStored) keys needs it.
    pub fn in_stored_order(mut self) -> Query<K, V> {
        self.reader.selection = self.reader.selection.in_stored_order();
        Query { reader: self.reader, rows: PhantomData, order: PhantomData }.restart()
    }

    /// Begins after the row of a [`cursor`](Self::cursor). That of another collection, index or store fails as [`Error::Invalid`].
    pub fn after(mut self, cursor: &str) -> Self {
        (self.reader.start, self.reader.last) = (Some(cursor.to_owned()), None);
        self.restart()
    }

    /// How long to retry each page. Default 5 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.reader.timeout = Some(timeout);
        self
    }

    /// An opaque text for [`after`](Self::after), which is safe in a URL. `None` before the first row.
    #[must_use]
    pub fn cursor(&self) -> Option<String> {
        Some(cursor::write(
            self.reader.last.as_ref()?,
            &(self.reader.store?.store().id, self.reader.table.as_ref().ok()?),
        ))
    }

    /// The next row, or `None` at the end. It is cancel safe.
    ///
    /// # Errors
    ///
    /// After [`Error::Unavailable`] and [`Error::IndexIncomplete`] the next call continues at the same place, and after
    /// [`Error::UnreadableState`] at the next row. [`Error::Invalid`] for a malformed key, field, bound or cursor.
    pub async fn next(&mut self) -> Result<Option<(K, V)>, Error>
    where
        O: HasOrder,
    {
        self.reader.read(1, PAGE_ROWS).await?;
        let Some((key, value)) = self.reader.taken.front() else { return Ok(None) };
        let row = self.decode(key, value);
        self.reader.pass(1);
        Ok(Some(row?))
    }

    /// The next rows. They are fewer than `limit` only at the end. It is cancel safe.
    ///
    /// # Errors
    ///
    /// As for [`next`](Self::next), but no row is skipped.
    pub async fn take(&mut self, limit: usize) -> Result<Vec<(K, V)>, Error>
    where
        O: HasOrder,
    {
        self.reader.read(limit, limit).await?;
        let mut rows = Vec::with_capacity(limit.min(self.reader.taken.len()));
        for (key, value) in self.reader.taken.iter().take(limit) {
            rows.push(self.decode(key, value)?);
        }
        self.reader.pass(rows.len());
        Ok(rows)
    }

    /// A query of all rows of the same table.
    pub(super) fn whole(&self) -> Self {
        let mut whole = Self::new(Arc::clone(&self.reader.client), self.reader.table.clone());
        whole.reader.timeout = self.reader.timeout;
        whole
    }

    /// A copy of a query that has not been read, with its direction and its cursor.
    pub(super) fn unread_copy(&self) -> Self {
        let mut copy = self.whole();
        copy.reader.selection = self.reader.selection.clone();
        copy.reader.start.clone_from(&self.reader.start);
        copy
    }

    fn within(mut self, span: Result<Span, String>, list: fn(&mut Selection) -> &mut Vec<Span>) -> Self {
        match span {
            Ok(span) => list(&mut self.reader.selection).push(span),
            Err(reason) => self.reader.table = Err(Error::invalid(reason)),
        }
        self.restart()
    }

    pub(crate) fn with_exact_keys(mut self) -> Self
    where
        K: Serialize,
    {
        self.reader.key_type = KeyType::exactly::<K>();
        self
    }

    fn restart(mut self) -> Self {
        self.reader.store = None;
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
        self.reader.client.system.scope(decode).map_err(|_: String| encoding::unreadable::<(K, V)>())
    }
}

impl<K, V, O> fmt::Debug for Query<K, V, O> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Query").field("table", &self.reader.table).finish_non_exhaustive()
    }
}

const PAGE_ROWS: usize = 256;
