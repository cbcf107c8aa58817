//! The reminders and messages whose last turn has failed, for `doctor` and metrics.
//!
//! Each has a row in an index, so that a new leader knows them before their next retry. A row is not deleted with its item, because
//! most turns would then pay for a lookup. The leader reads the index now and then, and deletes what is outdated.

use std::collections::BTreeMap;

use bytes::Bytes;
use shards::Broken;

use super::{Leader, State};
use crate::rows::{self, Scheduled, Write};
use crate::status::Failing;

/// Some of the failing items of one shard, by row.
#[derive(Default)]
pub(super) struct Failures {
    known: BTreeMap<Bytes, Failing>,
    /// Where the next reading of the index begins.
    next: Option<Bytes>,
}

impl Failures {
    pub(super) fn record(&mut self, row: &Bytes, item: &Scheduled) {
        let Some((key, name)) = rows::parse_scheduled(row) else { return };
        if self.known.len() < KNOWN_MAX || self.known.contains_key(row) {
            let (reminder, error) = (name.map(str::to_owned), item.last_error.clone().unwrap_or_default());
            self.known.insert(
                row.clone(),
                Failing { key: key.to_string(), reminder, failures: item.failures, error },
            );
        }
    }

    /// Forgets the items that these writes replace or delete.
    pub(super) fn forget(&mut self, writes: &[Write]) {
        self.known.retain(|row, _| writes.iter().all(|(written, _)| written != row));
    }

    pub(super) fn list(&self) -> Vec<Failing> {
        self.known.values().cloned().collect()
    }
}

/// Reads the next page of the index, and adds the writes that delete its outdated rows.
pub(super) fn review(leader: &Leader, state: &mut State, writes: &mut Vec<Write>) -> Result<(), Broken> {
    let first = rows::failing(&[]);
    let from = state.failing.next.take().unwrap_or_else(|| first.clone());
    let page = state.gate.scan(&from, &rows::end_of(&first), PAGE_ROWS)?;
    state.failing.next = page.next;
    for (index, _) in page.rows {
        let row = leader.term.health.parsed(rows::parse_failing(&index))?;
        match state.gate.get::<Scheduled>(&row)?.filter(|item| item.failures > 0) {
            Some(item) => state.failing.record(&row, &item),
            None => writes.push((index, None)),
        }
    }
    Ok(())
}

/// Enough for an operator to find the cause.
const KNOWN_MAX: usize = 8;
const PAGE_ROWS: usize = 256;
