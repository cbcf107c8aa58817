//! The output gate: a leader's writes that are not committed yet, and the replies that wait for them.
//!
//! Servers read through the gate, so a key takes its next message while its last turn is still on its way to the disks. Batches
//! commit in order, one at a time. A reply therefore never leaves before a write that it has seen.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use keyed::Key;
use netkernel::Responder;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::disk::{Broken, Health, Layer, Rows};
use crate::effects::Publication;
use crate::rows::{self, Counters, Scheduled, Write};
use crate::wire::{Page, Reply, ShardId, TURN_BYTES_MAX, encode};

pub(super) struct Gate {
    rows: Arc<Rows>,
    health: Health,
    /// The writes of all batches, the newest on top.
    uncommitted: Layer,
    /// The first may be in flight. Writes join the last.
    batches: VecDeque<Batch>,
    pub(super) counters: Counters,
    numbers: Arc<AtomicU64>,
    /// The shard time when this leader began, and that moment.
    began: (u64, Instant),
}

/// One entry of the log. Without writes it only confirms the leader.
#[derive(Default)]
struct Batch {
    writes: Layer,
    bytes: usize,
    /// As they are after these writes.
    counters: Counters,
    /// The writes to registers, one for each turn. `writes` keeps only the last of a row.
    changes: Vec<Write>,
    releases: Vec<Release>,
    is_in_flight: bool,
}

/// What waits for a commit.
pub(super) enum Release {
    Reply(Responder, Reply),
    Publish(Publication),
    /// The outbox has new messages for this shard.
    Forward(ShardId),
}

impl Gate {
    pub(super) fn new(rows: Arc<Rows>, health: Health, generation: u64) -> Result<Self, Broken> {
        let stored = rows.read(|view| view.get(&rows::COUNTERS))?;
        let counters: Counters = stored.map(|stored| health.decode(&stored)).transpose()?.unwrap_or_default();
        // A generation holds the time of its recovery. So no version is given out again, even if no replica has survived.
        let next_number = counters.next_number.max(1 + (generation >> 6));
        Ok(Self {
            rows,
            health,
            uncommitted: Layer::new(),
            batches: VecDeque::new(),
            counters,
            numbers: Arc::new(AtomicU64::new(next_number)),
            began: (counters.time_ms, Instant::now()),
        })
    }

    pub(super) fn get<T: DeserializeOwned>(&self, row: &[u8]) -> Result<Option<T>, Broken> {
        let value = match self.uncommitted.get(row) {
            Some(value) => value.clone(),
            None => self.rows.read(|view| view.get(row))?,
        };
        value.map(|value| self.health.decode(&value)).transpose()
    }

    pub(super) fn scan(&self, from: &[u8], until: &[u8], limit: usize) -> Result<Page, Broken> {
        self.rows.read(|view| view.scan(&self.uncommitted, from, until, limit))
    }

    /// The first row of `from..until`.
    pub(super) fn first(&self, from: Bytes, until: &[u8]) -> Result<Option<(Bytes, Bytes)>, Broken> {
        let (mut next, mut limit) = (Some(from), 1);
        while let Some(from) = next {
            let page = self.scan(&from, until, limit)?;
            if let Some(first) = page.rows.into_iter().next() {
                return Ok(Some(first));
            }
            // Deleted rows stay in the layers until a checkpoint.
            (next, limit) = (page.next, (limit * 4).min(1_024));
        }
        Ok(None)
    }

    /// The shard time.
    pub(super) fn time_ms(&self) -> u64 {
        self.began.0.saturating_add(u64::try_from(self.began.1.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    pub(super) fn numbers(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.numbers)
    }

    /// Rises in the order of the log, if it is taken under the same lock as the write that uses it.
    pub(super) fn next_number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    /// Adds the writes that put a message at the end of a key's inbox.
    pub(super) fn enqueue(&self, writes: &mut Vec<Write>, key: &Key, message: genserver::Tagged) {
        let row = rows::message(key, self.next_number());
        writes.push((rows::due(0, &row), Some(Bytes::new())));
        writes.push((row, Some(encode(&Scheduled::once(0, message)))));
    }

    /// Queues writes that commit together, and what is released after them.
    pub(super) fn submit(&mut self, writes: Vec<Write>, releases: impl IntoIterator<Item = Release>) {
        let bytes = rows::size(&writes);
        let has_room = |batch: &Batch| !batch.is_in_flight && batch.bytes + bytes <= TURN_BYTES_MAX;
        if !self.batches.back().is_some_and(has_room) {
            self.batches.push_back(Batch::default());
        }
        let batch = self.batches.back_mut().expect("one was just added");
        batch.counters = self.counters;
        batch.bytes += bytes;
        let before = batch.releases.len();
        batch.releases.extend(releases);
        batch.bytes += batch.releases[before..].iter().map(Release::bytes).sum::<usize>();
        for (row, value) in writes {
            if super::feed::is_watchable(&row) {
                batch.changes.push((row.clone(), value.clone()));
            }
            self.uncommitted.insert(row.clone(), value.clone());
            batch.writes.insert(row, value);
        }
    }

    /// Whether servers should wait before their next turn.
    pub(super) fn is_full(&self) -> bool {
        self.batches.len() >= BATCHES_MAX
    }

    /// Puts the next batch in flight, and returns its entry. The entry is `None` if the batch has no writes.
    pub(super) fn dispatch(&mut self) -> Option<Option<Bytes>> {
        let (time_ms, next_number) = (self.time_ms(), self.numbers.load(Ordering::Relaxed));
        let batch = self.batches.front_mut()?;
        assert!(!std::mem::replace(&mut batch.is_in_flight, true), "one batch is in flight at a time");
        if batch.writes.is_empty() {
            return Some(None);
        }
        batch
            .writes
            .insert(rows::COUNTERS, Some(encode(&Counters { time_ms, next_number, ..batch.counters })));
        Some(Some(encode(&batch.writes.iter().collect::<Vec<_>>())))
    }

    /// The batch in flight is applied. Returns its changes of registers, and what has waited for it.
    pub(super) fn committed(&mut self) -> (Vec<Write>, Vec<Release>) {
        let batch =
            self.batches.pop_front().filter(|batch| batch.is_in_flight).expect("a batch is in flight");
        for row in batch.writes.keys() {
            if self.batches.iter().all(|later| !later.writes.contains_key(row)) {
                self.uncommitted.remove(row);
            }
        }
        (batch.changes, batch.releases)
    }

    /// The leader has ended. Whatever waits is dropped, which tells callers that the outcome is unknown.
    pub(super) fn abandon(&mut self) -> Vec<Release> {
        self.batches.iter_mut().flat_map(|batch| std::mem::take(&mut batch.releases)).collect()
    }
}

impl Release {
    /// What it counts for in a batch, so that reads also fill the gate.
    fn bytes(&self) -> usize {
        match self {
            Self::Reply(_, Reply::Done(body)) => RELEASE_BYTES + body.len(),
            _ => RELEASE_BYTES,
        }
    }
}

/// With a batch of about 1 MiB, this bounds the memory of a leader whose disks or followers are slow.
const BATCHES_MAX: usize = 4;
const RELEASE_BYTES: usize = 128;
