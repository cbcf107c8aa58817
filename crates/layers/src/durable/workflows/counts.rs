//! Counts of runs by status. They read only indexes, and so wake no run.

use std::collections::BTreeSet;
use std::sync::Arc;

use control::{CountMatching, CountRuns, Failure, RUNS_MAX, RunCount, RunFilter};
use futures_util::future::try_join_all;
use workflow::Status;

use super::bulk::{chosen, next_keys};
use crate::durable::DurableLayer;

/// The keys that a bounded search has found.
struct Found {
    keys: BTreeSet<String>,
    is_partial: bool,
}

impl DurableLayer {
    pub(super) async fn count_runs(
        self: Arc<Self>,
        CountRuns { kind }: CountRuns,
    ) -> Result<Vec<(String, u64)>, Failure> {
        let counts = self.count_matching(CountMatching { kind, filter: RunFilter::default() }).await?;
        Ok(counts.into_iter().map(|count| (count.status, count.runs)).collect())
    }

    pub(super) async fn count_matching(
        self: Arc<Self>,
        CountMatching { kind, filter }: CountMatching,
    ) -> Result<Vec<RunCount>, Failure> {
        let kinds = self.workflow_kinds().await?;
        let mut counts = vec![RunCount::default(); Status::ALL.len()];
        for kind in chosen(&kinds, kind.as_deref())? {
            let labelled = self.labelled(&kind.name, &filter).await?;
            let searches = Vec::from_iter(Status::ALL.iter().zip(&mut counts).map(|(status, count)| {
                self.add_runs(count, &kind.name, *status, &filter, labelled.as_ref())
            }));
            try_join_all(searches).await?;
        }
        for (status, count) in Status::ALL.iter().zip(&mut counts) {
            count.status = status.to_string();
        }
        Ok(counts)
    }

    /// The runs with the filter's label, if it has one. A selection by label and status would ask each of them.
    async fn labelled(&self, kind: &str, filter: &RunFilter) -> Result<Option<Found>, Failure> {
        if filter.label.is_none() {
            return Ok(None);
        }
        let filter = RunFilter { status: None, since_ms: None, until_ms: None, ..filter.clone() };
        self.search(kind, &filter, usize::MAX, |_| true).await.map(Some)
    }

    async fn add_runs(
        &self,
        count: &mut RunCount,
        kind: &str,
        status: Status,
        filter: &RunFilter,
        labelled: Option<&Found>,
    ) -> Result<(), Failure> {
        // A run that has ended has no label.
        if labelled.is_some() && status.has_ended() {
            return Ok(());
        }
        let filter = RunFilter { status: Some(status.to_string()), label: None, ..filter.clone() };
        let room = usize::try_from(u64::from(RUNS_MAX) - count.runs).unwrap_or_default();
        let has_label = |key: &String| labelled.is_none_or(|labelled| labelled.keys.contains(key));
        let found = self.search(kind, &filter, room, has_label).await?;
        count.runs += found.keys.len().min(room) as u64;
        count.is_partial |= found.is_partial
            || found.keys.len() > room
            || labelled.is_some_and(|labelled| labelled.is_partial);
        Ok(())
    }

    /// Reads pages until it has `enough` keys.
    async fn search(
        &self,
        kind: &str,
        filter: &RunFilter,
        enough: usize,
        is_wanted: impl Fn(&String) -> bool,
    ) -> Result<Found, Failure> {
        let mut selection = self.selection(kind, filter, None)?;
        let mut keys = BTreeSet::new();
        for _ in 0..PAGES_MAX {
            if keys.len() >= enough || selection.cursor().is_none() {
                break;
            }
            keys.extend(next_keys(&mut selection, RUNS_MAX as usize).await?.into_iter().filter(&is_wanted));
        }
        Ok(Found { keys, is_partial: selection.cursor().is_some() })
    }
}

/// An index is not ordered by key, so a search for a prefix may find little. The dashboard repeats it every few seconds.
const PAGES_MAX: usize = 10;
