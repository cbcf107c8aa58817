//! The order in which a selection reads its runs. A run keeps its place when it changes, so no run is read twice.

use std::collections::BTreeSet;
use std::fmt;
use std::time::SystemTime;

use durable::Query;
use durable::seams::tools::ToolsKeys;
use futures_util::future::try_join_all;
use serde::de::DeserializeOwned;

use crate::client::Workflows;
use crate::format::error::Error;
use crate::format::filter::Filter;
use crate::format::journal::{since_1970_ms, time};
use crate::format::summary::Status;
use crate::server::exported::has_run;

/// Where a page begins.
#[derive(Clone, Default)]
pub(super) struct Position {
    /// The last key, or the cursor of the index.
    after: Option<String>,
    /// With a label, the latest time at which a run had got it when the first page was read. With only times, the start of the last run.
    time_ms: Option<u64>,
}

/// Whether a page has the keys without a run: expired ones, and those with only early signals or messages that were set aside.
#[derive(Clone, Copy)]
pub(super) enum BareKeys {
    Included,
    Skipped,
}

impl Position {
    pub(super) fn parse(cursor: &str, filter: &Filter) -> Option<Self> {
        let (time, after) = cursor.split_once(':')?;
        let after = (!after.is_empty()).then(|| after.to_owned());
        let time_ms = match time {
            // Release 0.1.4 has read such runs by status.
            "0" if filter.spans_statuses() && after.is_some() => return None,
            "0" => None,
            time => Some(time.strip_prefix('t')?.parse().ok()?),
        };
        Some(Self { after, time_ms })
    }

    pub(super) fn is_first(&self) -> bool {
        self.after.is_none()
    }

    /// Reads a page of the one index that narrows the runs most. The next position is `None` at the end.
    pub(super) async fn read(
        &self,
        kind: &Workflows<(), ()>,
        filter: &Filter,
        limit: usize,
        bare_keys: BareKeys,
    ) -> Result<(Vec<String>, Option<Self>), Error> {
        let (keys, next) = match (&filter.label, filter.status.and(filter.statuses().next())) {
            (Some(label), _) => self.by_label(kind, label, limit).await?,
            _ if filter.spans_statuses() => self.by_start(kind, filter, limit).await?,
            (None, Some(status)) => self.in_index(started(kind, status, filter, 0), limit).await?,
            (None, None) => return self.by_key(kind, &filter.prefix, limit, bare_keys).await,
        };
        let has_more = keys.len() >= limit;
        Ok((keys, has_more.then_some(next)))
    }

    async fn by_key(
        &self,
        kind: &Workflows<(), ()>,
        prefix: &str,
        limit: usize,
        bare_keys: BareKeys,
    ) -> Result<(Vec<String>, Option<Self>), Error> {
        let mut keys = kind.runs.keys(prefix);
        if let Some(after) = &self.after {
            keys = keys.after(after);
        }
        let keys = match bare_keys {
            BareKeys::Included => keys.take(limit).await?.into_iter().map(|key| (key, true)).collect(),
            BareKeys::Skipped => keys.take_judged(limit, has_run).await?,
        };
        let last = keys.last().filter(|_| keys.len() >= limit);
        let next = last.map(|(key, _)| Self { after: Some(key.clone()), time_ms: None });
        Ok((keys.into_iter().filter_map(|(key, is_wanted)| is_wanted.then_some(key)).collect(), next))
    }

    /// A run that gets its label again moves to the end of the index. So that end is fixed by the first page.
    async fn by_label(&self, kind: &Workflows<(), ()>, label: &str, limit: usize) -> Result<Page, Error> {
        let latest_ms = match self.time_ms {
            Some(time_ms) => time_ms,
            None => {
                let latest = kind.labelled(label).rev().take(1).await?.pop();
                latest.map_or(0, |((_, since), _)| since_1970_ms(since))
            }
        };
        let labelled = kind.labelled(label).range(..(label.to_owned(), time(latest_ms.saturating_add(1))));
        let (keys, next) = self.in_index(labelled, limit).await?;
        Ok((keys, Self { time_ms: Some(latest_ms), ..next }))
    }

    /// Merges the filter's statuses. A run may move from a status that is still to be read to one that has been read, so each is read twice.
    async fn by_start(&self, kind: &Workflows<(), ()>, filter: &Filter, limit: usize) -> Result<Page, Error> {
        let mut runs = BTreeSet::new();
        for _ in 0..2 {
            let mut reads = Vec::new();
            for status in filter.statuses() {
                reads
                    .push(self.next_started(started(kind, status, filter, self.time_ms.unwrap_or(0)), limit));
            }
            runs.extend(try_join_all(reads).await?.into_iter().flatten());
        }
        let runs = Vec::from_iter(runs.into_iter().take(limit));
        let (time_ms, after) = runs.last().cloned().unzip();
        Ok((runs.into_iter().map(|(_, key)| key).collect(), Self { after, time_ms }))
    }

    /// At least `limit` runs of one status after this position, unless there are fewer. Each has its start and its key.
    async fn next_started(&self, mut query: ByStatus, limit: usize) -> Result<Vec<(u64, String)>, Error> {
        let last = self.time_ms.zip(self.after.clone());
        let mut runs = Vec::new();
        loop {
            let rows = query.take(limit).await?;
            let is_end = rows.len() < limit;
            let read = rows.into_iter().map(|((_, started), key)| (since_1970_ms(started), key));
            runs.extend(read.filter(|run| Some(run) > last.as_ref()));
            if is_end || runs.len() >= limit {
                return Ok(runs);
            }
        }
    }

    async fn in_index<K: DeserializeOwned>(
        &self,
        mut query: Query<K, String>,
        limit: usize,
    ) -> Result<Page, Error> {
        if let Some(after) = &self.after {
            query = query.after(after);
        }
        let keys = query.take(limit).await?.into_iter().map(|(_, key)| key).collect();
        Ok((keys, Self { after: query.cursor(), time_ms: None }))
    }
}

impl fmt::Display for Position {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let after = self.after.as_deref().unwrap_or_default();
        match self.time_ms {
            Some(time_ms) => write!(formatter, "t{time_ms}:{after}"),
            None => write!(formatter, "0:{after}"),
        }
    }
}

/// Its keys, and the position after them.
type Page = (Vec<String>, Position);
type ByStatus = Query<(Status, SystemTime), String>;

/// The runs with a status that were started within the filter's times, and not before `from_ms`.
fn started(kind: &Workflows<(), ()>, status: Status, filter: &Filter, from_ms: u64) -> ByStatus {
    let times = filter.times_ms();
    kind.list(status).range((status, time(times.start.max(from_ms)))..(status, time(times.end)))
}
