//! Keeps the deletions of the background ahead of the writes that make them necessary.
//!
//! A *chore* deletes rows in steps, a commit each. It is *behind* from the start of a step until a step leaves no work. Meanwhile
//! each new row of its sort adds to its *debt*, and each deleted one pays half of its weight. Writers wait while a debt is large.
//! So a backlog shrinks at any load, and one large deletion slows the writers down only to half of its own pace.

use std::time::Duration;

use bytes::Bytes;
use netkernel::host::{self, Limit};
use tokio::time::Instant;

use super::{Leader, State};
use crate::format::rows::streams::parse_event;
use crate::format::rows::{Row, Write};
use crate::status::Problem;

#[derive(PartialEq, Eq)]
pub(crate) enum Chore {
    /// The rows of deleted keys, cleared collections, trimmed logs and dropped indexes.
    Garbage,
    /// Receipts, tombstones and idle keys. Each counts as its row in the index of expiries.
    Expiry,
    /// The oldest events of this stream or feed.
    Stream(String),
}

/// The chores of one shard that are behind.
#[derive(Default)]
pub(crate) struct Backlogs(Vec<Backlog>);

struct Backlog {
    chore: Chore,
    since: Instant,
    debt_bytes: usize,
}

impl Chore {
    fn covers(&self, row: &[u8]) -> bool {
        match self {
            Self::Garbage => matches!(Row::of(row), Some(Row::Element | Row::Garbage)),
            Self::Expiry => Row::of(row) == Some(Row::Expiry),
            Self::Stream(name) => parse_event(row).is_some_and(|(stream, _)| stream == name),
        }
    }
}

impl Backlogs {
    /// Counts writes that commit together. A row that they only move adds nothing.
    pub(super) fn note(&mut self, writes: &[Write]) {
        for Backlog { chore, debt_bytes, .. } in &mut self.0 {
            let (mut added, mut removed) = (0, 0);
            for (row, value) in writes.iter().filter(|(row, _)| chore.covers(row)) {
                match value {
                    Some(value) => added += weight(row, value),
                    None => removed += weight(row, &[]),
                }
            }
            *debt_bytes += added.saturating_sub(removed);
        }
    }

    pub(super) fn hold_writers(&self) -> bool {
        let holds = self.0.iter().any(|backlog| backlog.debt_bytes > DEBT_BYTES_MAX.get());
        if holds {
            host::reached("writers wait for the clean-up");
        }
        holds
    }

    /// For how long the oldest has been behind.
    pub(crate) fn longest(&self) -> Duration {
        self.0.first().map_or(Duration::ZERO, |oldest| oldest.since.elapsed())
    }

    pub(crate) fn problems(&self, shard: u16) -> impl Iterator<Item = Problem> {
        let long = self.0.iter().filter(|backlog| backlog.since.elapsed() >= REPORTED_AFTER);
        long.map(move |Backlog { chore, since, .. }| Problem::CleanUpBehind {
            shard,
            rows: match chore {
                Chore::Garbage => "the rows of deleted collections and indexes".to_owned(),
                Chore::Expiry => "expired receipts and keys".to_owned(),
                Chore::Stream(name) => format!("the old events of {name:?}"),
            },
            behind: since.elapsed(),
        })
    }
}

/// A chore begins to read the rows of a step, which may take long. Until it has caught up, it must not wait for [`Leader::room`].
pub(crate) fn begin_step(state: &mut State, chore: Chore) {
    let backlogs = &mut state.backlogs.0;
    if backlogs.iter().all(|backlog| backlog.chore != chore) {
        backlogs.push(Backlog { chore, since: Instant::now(), debt_bytes: 0 });
    }
}

/// A step deletes these rows. A chore that `is_behind` must take another.
pub(crate) fn end_step<'a>(
    leader: &Leader,
    state: &mut State,
    chore: &Chore,
    deleted: impl IntoIterator<Item = &'a (Bytes, Bytes)>,
    is_behind: bool,
) {
    let backlogs = &mut state.backlogs.0;
    let Some(place) = backlogs.iter().position(|backlog| backlog.chore == *chore) else { return };
    let debt_bytes = backlogs[place].debt_bytes;
    if is_behind {
        let paid_bytes = deleted.into_iter().map(|(row, value)| weight(row, value)).sum::<usize>() / 2;
        backlogs[place].debt_bytes = debt_bytes.saturating_sub(paid_bytes);
    } else {
        backlogs.remove(place);
    }
    if debt_bytes > DEBT_BYTES_MAX.get() {
        leader.committed.notify_waiters();
    }
}

fn weight(row: &[u8], value: &[u8]) -> usize {
    ROW_BYTES + row.len() + value.len()
}

/// The first row that was added to the index since the scan last looked.
///
/// The scan does not read again what it has passed. But a turn computes its row before it commits, so the row may land behind the scan.
#[derive(Default)]
pub(crate) struct EarliestAdded(Option<Bytes>);

impl EarliestAdded {
    pub(super) fn note(&mut self, writes: &[Write]) {
        for (row, _) in
            writes.iter().filter(|(row, value)| Row::of(row) == Some(Row::Expiry) && value.is_some())
        {
            if self.0.as_ref().is_none_or(|earliest| row < earliest) {
                self.0 = Some(row.clone());
            }
        }
    }

    pub(crate) fn take(&mut self) -> Option<Bytes> {
        self.0.take()
    }
}

/// Two full steps, so that writers and a chore work at the same time.
const DEBT_BYTES_MAX: Limit =
    Limit::new("bytes that are written while the clean-up is behind", 2 << 20, 4 << 10);
/// A small row costs about as much time as this many bytes of a large one.
const ROW_BYTES: usize = 256;
/// As long as a reminder may be overdue.
const REPORTED_AFTER: Duration = Duration::from_secs(30);
