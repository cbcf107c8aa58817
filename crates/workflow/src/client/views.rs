//! Reading and listing the views of runs.

use std::fmt;
use std::marker::PhantomData;
use std::ops::RangeBounds;

use durable::names::SortKey;
use durable::seams::absence::AbsenceDurable;
use durable::seams::promises::declared_index;
use durable::seams::tools::{ParsedPrefix, ToolsQuery};
use durable::{Caller, Query};
use futures_util::{StreamExt, stream};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::client::Workflows;
use crate::client::request::START_TAGS;
use crate::format::error::Error;
use crate::format::summary::{Status, Summary};
use crate::server::views::{INDEX_PREFIX, UNINDEXED_PREFIX};

/// Reads the [views](crate::Workflow::set_view) of one kind. No function runs for that.
pub struct Views<V> {
    runs: Workflows<(), ()>,
    value: PhantomData<fn() -> V>,
}

/// A run with its view. All fields are from one moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Viewed<V> {
    /// The run's key.
    pub key: String,
    /// Its status.
    pub status: Status,
    /// When it was started, in milliseconds since 1970.
    pub started_ms: u64,
    /// The latest view that its function has set.
    pub view: V,
}

/// The runs in the order of an [index](crate::names::View::index), in pages.
///
/// It is not one snapshot. Each run is read after the index, so it may have changed in between.
#[must_use = "nothing is read until `take` is awaited"]
pub struct Listing<V, K> {
    views: Views<V>,
    index: &'static str,
    query: Query<K, String>,
    /// The keys that a `take` has found, if it has then failed or was cancelled.
    unread: Vec<String>,
    /// The place before those.
    cursor: Option<String>,
}

impl<V> Views<V> {
    pub(crate) fn new(store: &Caller, flow: &str) -> Self {
        Self { runs: Workflows::new(store, flow), value: PhantomData }
    }
}

impl<V: DeserializeOwned> Views<V> {
    /// `None` if there is no such run, or if it has set no view yet.
    ///
    /// # Errors
    ///
    /// [`Error::Store`], or [`Error::Unreadable`] if the view is no `V`.
    pub async fn get(&self, key: impl Into<String>) -> Result<Option<Viewed<V>>, Error> {
        let key = key.into();
        let summary = self.runs.key(&key).describe().await;
        self.viewed(key, summary)
    }

    async fn get_listed(&self, key: String) -> Result<Option<Viewed<V>>, Error> {
        let summary = self.runs.key(&key).describe_listed().await;
        self.viewed(key, summary)
    }

    fn viewed(&self, key: String, summary: Result<Summary, Error>) -> Result<Option<Viewed<V>>, Error> {
        let summary = match summary {
            Err(Error::NotFound) => return Ok(None),
            summary => summary?,
        };
        let Some(view) = summary.view else { return Ok(None) };
        let view = view.decode_in(self.runs.store.system())?;
        Ok(Some(Viewed { key, status: summary.status, started_ms: summary.started_ms, view }))
    }
}

impl<V: DeserializeOwned, K: SortKey> Listing<V, K> {
    pub(crate) fn new(views: Views<V>, index: &'static str) -> Self {
        let query = declared_index(&views.runs.runs, &[INDEX_PREFIX, index].concat());
        Self { views, index, query, unread: Vec::new(), cursor: None }
    }

    /// As [`Query::range`].
    pub fn range(self, values: impl RangeBounds<K>) -> Self {
        Self { query: self.query.range(values), ..self }
    }

    /// As [`Query::prefix`].
    pub fn prefix<P: Serialize + ?Sized>(self, first: &P) -> Self {
        Self { query: self.query.prefix(first), ..self }
    }

    /// As [`Query::parsed_prefix`].
    #[doc(hidden)]
    pub fn parsed_prefix(self, prefix: &ParsedPrefix) -> Self {
        Self { query: self.query.parsed_prefix(prefix), ..self }
    }

    /// Reads in descending order.
    pub fn rev(self) -> Self {
        Self { query: self.query.rev(), ..self }
    }

    /// Begins after a [`cursor`](Self::cursor).
    pub fn after(self, cursor: &str) -> Self {
        Self { query: self.query.after(cursor), cursor: Some(cursor.to_owned()), ..self }
    }

    /// The place after the last page, as an opaque text that is safe in a URL.
    #[must_use]
    pub fn cursor(&self) -> Option<String> {
        self.cursor.clone()
    }

    /// The next runs. There are fewer than `limit` only at the end. After an error, the next call reads the same page again.
    ///
    /// # Errors
    ///
    /// Those of [`Query::take`]. [`Error::Unreadable`] names a run that the index lacks, because its function has failed for that view.
    pub async fn take(&mut self, limit: usize) -> Result<Vec<Viewed<V>>, Error> {
        if self.cursor.is_none() {
            Box::pin(self.views.runs.runs.flush_messages(START_TAGS)).await?;
        }
        let mut page = self.views.get_all(self.unread.clone()).await?;
        while page.len() < limit {
            let rows = self.query.take(limit - page.len()).await?;
            let keys = Vec::from_iter(rows.into_iter().map(|(_, key)| key));
            if keys.is_empty() {
                break;
            }
            self.unread.extend(keys.clone());
            page.extend(self.views.get_all(keys).await?);
        }
        self.views.check_index(self.index).await?;
        self.unread.clear();
        self.cursor = self.query.cursor();
        Ok(page)
    }
}

impl<V: DeserializeOwned> Views<V> {
    /// Without the runs that were deleted meanwhile.
    async fn get_all(&self, keys: Vec<String>) -> Result<Vec<Viewed<V>>, Error> {
        let mut reads = stream::iter(keys).map(|key| self.get_listed(key)).buffered(RUNS_AT_ONCE);
        let mut runs = Vec::new();
        while let Some(run) = reads.next().await {
            runs.extend(run?);
        }
        Ok(runs)
    }

    async fn check_index(&self, index: &str) -> Result<(), Error> {
        let mut unindexed = self.runs.runs.index::<u64>(&[UNINDEXED_PREFIX, index].concat());
        let Some((_, key)) = unindexed.take(1).await?.pop() else { return Ok(()) };
        let reason = format!(
            "the index `{index}` lacks the run `{}`, whose view has another type or fails its function: fix that, or delete the run",
            key.escape_debug()
        );
        Err(Error::Unreadable { reason })
    }
}

impl<V> fmt::Debug for Views<V> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Views").field(&self.runs).finish()
    }
}

impl<V, K> fmt::Debug for Listing<V, K> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Listing").field(&self.views).field(&self.index).finish()
    }
}

const RUNS_AT_ONCE: usize = 32;
