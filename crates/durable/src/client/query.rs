//! Paging through a collection, an index or a kind from outside.

use std::fmt;
use std::marker::PhantomData;
use std::ops::RangeBounds;
use std::sync::Arc;
use std::time::Duration;

use genserver::System;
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
use crate::sync::locked;

/// The rows of a [collection](crate::Durable::rows), an [index](crate::Durable::index) or a [scan](crate::Durable::scan), in ascending order.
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
    decode: DecodeRow<K, V>,
    order: PhantomData<fn() -> O>,
}

/// Takes the key and the value of a row. Call it in the scope of the system.
pub(crate) type DecodeRow<K, V> = fn(&System, &[u8], &[u8]) -> Result<(K, V), Error>;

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

    /// The keys from those that begin with `from`, and below those that begin with `to`.
    pub(crate) fn range(from: Option<&Self>, to: Option<&Self>) -> Span {
        let below = |prefix: &Self| ordered::joined(&prefix.0.from, &[ordered::END]);
        Span::new(from.map_or(ordered::all().from, below), to.map_or(ordered::all().until, below))
    }

    /// Whether a key begins with it.
    pub fn matches(&self, key: &impl SortKey) -> bool {
        ordered::encode(key).is_ok_and(|key| self.0.from <= key && key < self.0.until)
    }
}

impl<K: DeserializeOwned, V: DeserializeOwned, O> Query<K, V, O> {
    pub(crate) fn new(client: Arc<Client>, table: Result<Table, Error>) -> Self {
        Self::decoded_by(client, table, decode_plain)
    }
}

impl<K: DeserializeOwned, V, O> Query<K, V, O> {
    pub(crate) fn decoded_by(
        client: Arc<Client>,
        table: Result<Table, Error>,
        decode: DecodeRow<K, V>,
    ) -> Self {
        let reader = RowReader::new(client, table, KeyModel::of::<K>(), KeyType::reading::<K>());
        Self { reader, decode, order: PhantomData }
    }

    /// The same entries of an index, each with the state of its key. It fails unless the index is one of `kind`.
    pub(crate) fn joined<T>(mut self, kind: Option<&str>, decode: DecodeRow<K, T>) -> Query<K, T, O> {
        self.reader.table = self.reader.table.and_then(|table| match table {
            Table::Index { kind: own, name } if kind.is_none_or(|kind| kind == own) => {
                Ok(Table::IndexWithStates { kind: own, name })
            }
            _ => Err(Error::invalid("`with_states` needs an index, and the kind that it belongs to")),
        });
        Query { reader: self.reader, decode, order: PhantomData }.restart()
    }

    /// Leaves the rows with keys in this range.
    pub fn range(self, keys: impl RangeBounds<K>) -> Self
    where
        K: Serialize,
    {
        self.with_exact_keys().within(ordered::range(&keys), |selection| &mut selection.ranges)
    }

    /// Leaves the rows whose key is this value, or is a tuple that begins with this value or with the elements of this tuple.
    ///
    /// The keys of a scan have no elements, so it fails as [`Error::Invalid`] there.
    pub fn prefix<P: Serialize + ?Sized>(self, first: &P) -> Self {
        let span = match self.reader.table {
            Ok(Table::States { .. } | Table::Rows { .. }) => {
                Err("a scan has no `prefix`: write `starts_with` for the beginning of its keys".to_owned())
            }
            _ => ordered::prefix(first),
        };
        self.within(span, |selection| &mut selection.prefixes)
    }

    /// Leaves the rows whose key begins with this text. In a tuple it applies to the element after the [`prefix`](Self::prefix), or to the first.
    ///
    /// Case matters. It fails as [`Error::Invalid`] if that element is not stored as a text. A later call replaces the text.
    pub fn starts_with(mut self, text: &str) -> Self {
        self.reader.selection.text = Some(ordered::text_start(text.as_bytes()));
        self.restart()
    }

    pub(crate) fn within_prefix(self, prefix: Span) -> Self {
        self.within(Ok(prefix), |selection| &mut selection.prefixes)
    }

    pub(crate) fn within_range(self, range: Span) -> Self {
        self.within(Ok(range), |selection| &mut selection.ranges)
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
        Query { reader: self.reader, decode: self.decode, order: PhantomData }.restart()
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
            &(self.reader.store?.store().id, self.reader.table.as_ref().ok()?.without_states()),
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
        let has_states = matches!(self.reader.table, Ok(Table::IndexWithStates { .. }));
        self.reader.read(1, if has_states { PAGE_STATES } else { PAGE_ROWS }).await?;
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

    /// The number of all its rows, whatever its cursor and whichever it has returned. The shards count them, and send no row.
    ///
    /// Like pages, a count is not one snapshot. The future borrows nothing, so it can run beside [`take`](Self::take).
    ///
    /// # Errors
    ///
    /// As for [`next`](Self::next).
    pub fn count(&self) -> impl Future<Output = Result<u64, Error>> + Send + use<K, V, O>
    where
        O: HasOrder,
    {
        self.count_up_to(u64::MAX)
    }

    /// Like [`count`](Self::count), and it stops at `limit`.
    ///
    /// # Errors
    ///
    /// As for [`next`](Self::next).
    pub fn count_up_to(&self, limit: u64) -> impl Future<Output = Result<u64, Error>> + Send + use<K, V, O>
    where
        O: HasOrder,
    {
        self.reader.count(limit)
    }

    /// The type that this node's program declares for the keys, if it changes their order.
    pub(super) fn declared_model(&self) -> Option<KeyModel> {
        let table = self.reader.table.as_ref().ok()?;
        locked(&self.reader.client.key_models).get(table.kind())?(table)
    }

    /// Reads the keys in the order of that type.
    pub(super) fn ordered_by(mut self, model: KeyModel) -> Self {
        self.reader.model = model;
        self.restart()
    }

    /// A query of all rows of the same table.
    pub(super) fn whole(&self) -> Self {
        let mut whole = self.rewound();
        whole.reader.selection = Selection::default();
        whole
    }

    /// A query of the same rows that has neither a cursor nor read anything.
    pub(super) fn rewound(&self) -> Self {
        Self { reader: self.reader.rewound(), decode: self.decode, order: PhantomData }
    }

    /// A copy of a query that has not been read, with its direction and its cursor.
    pub(super) fn unread_copy(&self) -> Self {
        let mut copy = self.rewound();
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

    fn decode(&self, key: &[u8], value: &[u8]) -> Result<(K, V), Error> {
        let system = &self.reader.client.system;
        system.scope(|| (self.decode)(system, key, value))
    }
}

/// An index has the key's name after the indexed value.
fn decode_plain<K: DeserializeOwned, V: DeserializeOwned>(
    _: &System,
    key: &[u8],
    value: &[u8],
) -> Result<(K, V), Error> {
    let decode = || {
        let (key, name) = ordered::decode(key)?;
        let name = stored::Tree::Text(String::from_utf8_lossy(name).into_owned());
        Ok((
            key,
            if value.is_empty() { stored::decode(&name.encode()) } else { stored::decode_exact(value) }?,
        ))
    };
    decode().map_err(|_: String| encoding::unreadable::<(K, V)>())
}

impl<K, V, O> fmt::Debug for Query<K, V, O> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Query").field("table", &self.reader.table).finish_non_exhaustive()
    }
}

const PAGE_ROWS: usize = 256;
/// Each is a lookup of its own, and most readers want one page of a list.
const PAGE_STATES: usize = 64;
