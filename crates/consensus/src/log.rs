//! The contract of a replica's log, and a log in memory.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::{fmt, io};

use serde::{Deserialize, Serialize};

use crate::{BoxFuture, Entry, Position, Vote};

/// The durable log and vote of one replica.
pub trait Log: Send + Sync + 'static {
    /// The vote and the bounds of the log, including writes that are not yet on disk.
    fn state(&self) -> LogState;

    /// Reads entries in order. It may return fewer than were asked for, but at least one if the first exists.
    fn entries(&self, indexes: Range<u64>) -> BoxFuture<'_, io::Result<Vec<Entry>>>;

    /// Starts a write, without blocking. It is visible to reads on return, and writes reach the disk in order.
    ///
    /// `flushed` is given for [`LogWrite::Vote`] and [`LogWrite::Append`] only.
    fn write(&self, write: LogWrite, flushed: Option<Flushed>);

    /// Whether the log may have lost its last writes after they were flushed. A replica asks once, when it starts.
    ///
    /// It must stay true across restarts, until [`Replica::is_in_doubt`](crate::Replica::is_in_doubt) is false and the writes
    /// up to then are on disk.
    fn is_in_doubt(&self) -> bool {
        false
    }
}

/// The vote and the bounds of a log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogState {
    /// The last vote that was written.
    pub vote: Option<Vote>,
    /// The last entry that was purged.
    pub purged: Option<Position>,
    /// The last entry, or `purged` if there are no entries.
    pub last: Option<Position>,
}

/// A change of a log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogWrite {
    /// Replaces the vote.
    Vote(Vote),
    /// Adds entries after the last one.
    Append(Vec<Entry>),
    /// Deletes the end of the log.
    Truncate {
        /// The index of the first entry to delete.
        from: u64,
    },
    /// Deletes all entries up to and including this position. It may lie beyond the last entry.
    Purge(Position),
}

/// Reports that a write, and every write before it, is on disk. Dropping it reports an error.
pub struct Flushed(Option<Box<dyn FnOnce(io::Result<()>) + Send>>);

impl Flushed {
    /// Calls `report` exactly once, with the result of the write.
    pub fn new(report: impl FnOnce(io::Result<()>) + Send + 'static) -> Self {
        Self(Some(Box::new(report)))
    }

    /// Reports the result. An error stops the replica.
    pub fn complete(mut self, result: io::Result<()>) {
        if let Some(report) = self.0.take() {
            report(result);
        }
    }
}

impl Drop for Flushed {
    fn drop(&mut self) {
        if let Some(report) = self.0.take() {
            report(Err(io::Error::other("the log dropped a write before it was on disk")));
        }
    }
}

impl fmt::Debug for Flushed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Flushed").finish_non_exhaustive()
    }
}

/// A log without a disk. Every write is flushed at once.
///
/// A durable log can keep one to serve its reads.
#[derive(Debug, Default)]
pub struct MemoryLog(Mutex<Contents>);

#[derive(Debug, Default)]
struct Contents {
    state: LogState,
    entries: BTreeMap<u64, Entry>,
}

impl MemoryLog {
    fn contents(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Log for MemoryLog {
    fn state(&self) -> LogState {
        self.contents().state.clone()
    }

    fn entries(&self, indexes: Range<u64>) -> BoxFuture<'_, io::Result<Vec<Entry>>> {
        let entries = self.contents().entries.range(indexes).map(|(_, entry)| entry.clone()).collect();
        Box::pin(async { Ok(entries) })
    }

    fn write(&self, write: LogWrite, flushed: Option<Flushed>) {
        let mut contents = self.contents();
        let Contents { state, entries } = &mut *contents;
        match write {
            LogWrite::Vote(vote) => state.vote = Some(vote),
            LogWrite::Append(new) => {
                entries.extend(new.into_iter().map(|entry| (entry.position.index, entry)));
            }
            LogWrite::Truncate { from } => drop(entries.split_off(&from)),
            LogWrite::Purge(last) => {
                *entries = entries.split_off(&(last.index + 1));
                state.purged = Some(last);
            }
        }
        state.last = entries.values().next_back().map(|entry| entry.position).or(state.purged);
        drop(contents);
        if let Some(flushed) = flushed {
            flushed.complete(Ok(()));
        }
    }
}
