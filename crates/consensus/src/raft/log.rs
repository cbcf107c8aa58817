//! A [`Log`] as openraft's log storage.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;

use futures_util::{Stream, TryStreamExt, stream};
use openraft::RaftLogReader;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::alias::{EntryOf, LogIdOf, VoteOf};
use tokio::sync::oneshot;

use super::quiet::quietly;
use super::{InUse, Types};
use crate::{Entry, Flushed, Log, LogWrite, Payload, Position, Vote};

#[derive(Clone)]
pub(crate) struct LogStore {
    log: Arc<dyn Log>,
    _in_use: InUse,
}

impl LogStore {
    pub(crate) fn new(log: Arc<dyn Log>, in_use: InUse) -> Self {
        Self { log, _in_use: in_use }
    }

    /// Makes the log agree with a state machine that has reached `applied`.
    ///
    /// The two are stored apart. After a crash the log can end before that position, or still hold the entries that an
    /// installed snapshot has replaced. A founded or restored group has no log at all.
    pub(crate) async fn reconcile(&self, applied: Option<Position>) -> io::Result<()> {
        let state = self.log.state();
        if next_index(state.purged) > next_index(applied) {
            return Err(invalid("the log was purged beyond the stored state, so entries are missing"));
        }
        if let Some(applied) = applied.filter(|applied| state.purged != Some(*applied)) {
            let found = self.read(self.existing(&(applied.index..=applied.index))).await?;
            if found.first().map(|entry| entry.position) != Some(applied) {
                self.log.write(LogWrite::Truncate { from: next_index(state.purged) }, None);
                self.log.write(LogWrite::Purge(applied), None);
            }
        }
        // The next election must have a higher term than every entry.
        match self.log.state().last {
            Some(last) if state.vote.is_none_or(|vote| vote.term < last.term) => {
                self.write_vote(Vote { term: last.term, committed: false }).await
            }
            _ => Ok(()),
        }
    }

    async fn write_vote(&self, vote: Vote) -> io::Result<()> {
        let (sender, flushed) = oneshot::channel();
        self.log.write(LogWrite::Vote(vote), Some(Flushed::new(|result| drop(sender.send(result)))));
        flushed.await.map_err(io::Error::other)?
    }

    /// The part of `range` that the log holds.
    fn existing(&self, range: &impl RangeBounds<u64>) -> Range<u64> {
        let state = self.log.state();
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        start.max(next_index(state.purged))..end.min(next_index(state.last))
    }

    /// One read of the log. The result is empty if the first entry does not exist.
    async fn read(&self, indexes: Range<u64>) -> io::Result<Vec<Entry>> {
        if indexes.is_empty() {
            return Ok(Vec::new());
        }
        let entries = self.log.entries(indexes.clone()).await?;
        let consecutive =
            entries.into_iter().zip(indexes).take_while(|(entry, index)| entry.position.index == *index);
        Ok(consecutive.map(|(entry, _)| entry).collect())
    }

    /// Reads in batches, so that replaying a long log needs little memory.
    fn stream(&self, indexes: Range<u64>) -> impl Stream<Item = io::Result<EntryOf<Types>>> + Send {
        let batches = stream::try_unfold(indexes, move |left| async move {
            if left.is_empty() {
                return Ok(None);
            }
            let batch =
                self.read(left.start..left.end.min(left.start.saturating_add(READ_ENTRIES_MAX))).await?;
            let Some(last) = batch.last() else {
                return Err(invalid(&format!("entry {} is missing from the log", left.start)));
            };
            let left = last.position.index + 1..left.end;
            Ok(Some((stream::iter(batch.into_iter().map(Entry::into_raft)), left)))
        });
        batches.try_flatten()
    }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<EntryOf<Types>>>
    where
        R: RangeBounds<u64> + Clone + Debug + Send,
    {
        // Unlike entries that are applied or sent, these need not be consecutive: the storage suite leaves gaps.
        let (mut left, mut entries) = (self.existing(&range), Vec::new());
        while !left.is_empty() {
            let batch = self.log.entries(left.clone()).await?;
            let Some(last) = batch.last().filter(|last| left.contains(&last.position.index)) else { break };
            left.start = last.position.index + 1;
            entries.extend(batch);
        }
        entries.into_iter().map(Entry::into_raft).collect()
    }

    async fn entries_stream<R>(&mut self, range: R) -> impl Stream<Item = io::Result<EntryOf<Types>>> + Send
    where
        R: RangeBounds<u64> + Clone + Debug + Send,
    {
        self.stream(self.existing(&range))
    }

    /// Reads the entries of one append. A deposed leader may find them gone, which is no error.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<EntryOf<Types>>> {
        let indexes = self.existing(&(start..end));
        let entries = if indexes.start == start { self.read(indexes).await? } else { Vec::new() };
        let mut bytes = 0;
        let fitting = entries.into_iter().take_while(|entry| {
            if let Payload::Command(command) = &entry.payload {
                bytes += command.len();
            }
            bytes <= APPEND_BYTES_MAX || entry.position.index == start
        });
        fitting.map(Entry::into_raft).collect()
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        Ok(self.log.state().vote.map(Vote::into_raft))
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<openraft::LogState<Types>> {
        let state = self.log.state();
        Ok(openraft::LogState {
            last_purged_log_id: state.purged.map(Position::into_raft),
            last_log_id: state.last.map(Position::into_raft),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        self.write_vote(Vote::from_raft(*vote)).await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types>> + Send,
        I::IntoIter: Send,
    {
        let entries = entries.into_iter().map(Entry::from_raft).collect();
        let flushed = Flushed::new(|result| quietly(|| callback.io_completed(result)));
        self.log.write(LogWrite::Append(entries), Some(flushed));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        self.log.write(LogWrite::Truncate { from: next_index(last.map(Position::from_raft)) }, None);
        Ok(())
    }

    async fn purge(&mut self, last: LogIdOf<Types>) -> io::Result<()> {
        self.log.write(LogWrite::Purge(Position::from_raft(last)), None);
        Ok(())
    }
}

fn next_index(position: Option<Position>) -> u64 {
    position.map_or(0, |position| position.index.saturating_add(1))
}

fn invalid(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

/// With its framing, an append must fit into a message of the mesh: 4 MiB by default.
const APPEND_BYTES_MAX: usize = 3 << 20;
const READ_ENTRIES_MAX: u64 = 256;
