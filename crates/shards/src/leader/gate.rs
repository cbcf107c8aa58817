//! The output gate: a leader's writes that are not committed yet, and what waits for them.

mod cached;

use std::collections::VecDeque;
use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use netkernel::host::{self, Limit};
use serde::de::DeserializeOwned;
use tokio::sync::Notify;
use tokio::time::Instant;

pub use self::cached::Cached;
use super::Snapshot;
use crate::clock::Clock;
use crate::disk::{Broken, Filter, Health, Layer, Loader, Lookup, Reading, Rows, View};
use crate::format::encode;
use crate::format::rows::{self, BATCH_BYTES_MAX, Counters, Page, Span, Write};
use crate::stamps::Stamps;

/// A leader's writes that are not committed yet, and the *releases* `R` that wait for them, such as replies.
///
/// The leader reads through the gate, so it works on while its last writes are on their way to the disks. Batches commit in order,
/// one at a time. A release therefore never leaves before a write that it has seen.
///
/// Every read fails with [`Broken`] if the node's files have failed. [`get`](Self::get), [`bytes`](Self::bytes), [`scan`](Self::scan) and
/// [`first`](Self::first) wait for the disk. Under a lock that other work needs, use [`cached`](Self::cached).
pub struct Gate<R> {
    rows: Arc<Rows>,
    /// A gate is unwind safe, and the filter has no state that a panic could break.
    pub(super) filter: AssertUnwindSafe<Option<Filter>>,
    pub(super) stamps: Arc<Stamps>,
    pub(super) clock: Arc<Clock>,
    health: Health,
    /// The first may be in flight. Writes join the last.
    batches: VecDeque<Batch<R>>,
    /// The application changes its totals here, and they commit with the next writes that it submits.
    pub counters: Counters,
    /// As they were at the last submission.
    submitted_counters: Counters,
    numbers: Arc<AtomicU64>,
    /// The shard time when this leader began, and that moment.
    began: (u64, Instant),
    /// There is a batch to commit.
    pub(super) submitted: Arc<Notify>,
    /// The loop that commits sleeps until the first batch has this many urgent submissions.
    pub(super) awaited: usize,
    totals: Totals,
}

/// What a [`Gate`] has sent to the log.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct Totals {
    /// Entries with writes.
    pub entries: u64,
    /// The application's rows in them, written or deleted.
    pub rows: u64,
    /// Their size.
    pub bytes: u64,
}

/// What waits at a [`Gate`].
pub trait Release {
    /// Its memory besides its own size. It counts towards a batch, so that reads also fill the gate.
    fn bytes(&self) -> usize;
}

/// A batch in flight, for [`Leadership::replicate`](crate::Leadership::replicate).
#[derive(Debug)]
#[must_use = "the gate waits for it"]
pub struct Entry(pub(super) Option<Bytes>);

/// One entry of the log. Without writes it only confirms the leader.
struct Batch<R> {
    writes: Layer,
    bytes: usize,
    /// As they are after these writes.
    counters: Counters,
    releases: Vec<R>,
    is_in_flight: bool,
    /// How many of its submissions are not lazy.
    urgent: usize,
    /// Rows that did not exist before it.
    created: Vec<Bytes>,
}

impl<R: Release> Gate<R> {
    pub(crate) fn new(rows: Arc<Rows>, health: Health, generation: u64) -> Result<Self, Broken> {
        let stored = rows.get(&rows::COUNTERS)?;
        let counters: Counters = stored.map(|stored| health.decode(&stored)).transpose()?.unwrap_or_default();
        let Counters { time_ms, next_number, keys, outbox_bytes } = counters;
        if [time_ms, next_number, keys, outbox_bytes].into_iter().any(|counter| counter > COUNTER_MAX) {
            return Err(health.fail("the counters of a shard are out of range"));
        }
        // A generation holds the time of its recovery. So no number is given out again, even if no replica has survived.
        let next_number = next_number.max(1 + (generation >> 6));
        Ok(Self {
            rows,
            filter: AssertUnwindSafe(None),
            stamps: Arc::default(),
            clock: Arc::default(),
            health,
            batches: VecDeque::new(),
            counters,
            submitted_counters: counters,
            numbers: Arc::new(AtomicU64::new(next_number)),
            began: (time_ms, Instant::now()),
            submitted: Arc::default(),
            awaited: 0,
            totals: Totals::default(),
        })
    }

    /// The value of a row.
    pub fn get<T: DeserializeOwned>(&self, row: &[u8]) -> Result<Option<T>, Broken> {
        self.bytes(row)?.map(|value| self.health.decode(&value)).transpose()
    }

    /// The encoded value of a row.
    pub fn bytes(&self, row: &[u8]) -> Result<Option<Bytes>, Broken> {
        self.look_up(Bytes::copy_from_slice(row)).finish()
    }

    /// Reads that never wait for the disk.
    #[must_use]
    pub fn cached<'a>(&'a self, loader: &'a Loader) -> Cached<'a, R> {
        Cached { gate: self, loader }
    }

    /// The rows of a span as they are now, with the writes that are not committed. Its other rows are outdated.
    #[must_use]
    pub fn snapshot(&self, span: &Span) -> Snapshot {
        let part =
            self.rows.read(|view| view.part(self.batches.iter().rev().map(|batch| &batch.writes), span));
        Snapshot(Arc::new(part), self.filter.0.clone())
    }

    /// Begins to read a row. Unlike [`get`](Self::get), it does not wait for the disk.
    pub fn look_up(&self, row: Bytes) -> Lookup {
        self.rows.read(|view| view.look_up(self.batches.iter().rev().map(|batch| &batch.writes), row))
    }

    /// Brings these rows into the cache in one step, as far as they fit. For a row that does not exist, it takes the first rows that
    /// begin with it.
    pub fn prefetch(&self, rows: Vec<Bytes>) -> impl Future<Output = Result<(), Broken>> + use<R> {
        self.rows.read(|view| view.prefetch(rows))
    }

    /// The first rows of `from..until`, at most `limit`.
    pub fn scan(&self, from: &[u8], until: &[u8], limit: usize) -> Result<Page, Broken> {
        self.read(Span::new(Bytes::copy_from_slice(from), Bytes::copy_from_slice(until)), limit).finish()
    }

    /// Begins to read the first rows of a span, at most `limit`. Unlike [`scan`](Self::scan), it does not wait for the disk.
    pub fn read(&self, span: Span, limit: usize) -> Reading {
        let begin =
            |view: &View| view.begin(self.batches.iter().rev().map(|batch| &batch.writes), span, limit);
        self.rows.read(begin).filtered(self.filter.as_ref())
    }

    /// The first row of `from..until`.
    pub fn first(&self, from: Bytes, until: &[u8]) -> Result<Option<(Bytes, Bytes)>, Broken> {
        first(from, |from, limit| self.scan(from, until, limit))
    }

    /// The [shard time](Counters::time_ms).
    #[must_use]
    pub fn time_ms(&self) -> u64 {
        self.began.0.saturating_add(u64::try_from(self.began.1.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    /// The counter behind [`next_number`](Self::next_number), for code that has no access to the gate.
    #[must_use]
    pub fn numbers(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.numbers)
    }

    /// A number that no earlier write has. It rises in the order of the log, if its write is the next to be submitted.
    #[must_use]
    pub fn next_number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    /// Queues writes that commit together, and what is released after them.
    pub fn submit(&mut self, writes: Vec<Write>, releases: impl IntoIterator<Item = R>) {
        self.push(writes, releases, true);
    }

    /// Like [`submit`](Self::submit), for work that no caller waits for. It rides in the next entry, and gets one of its own only if
    /// none follows within 20 ms at most. It keeps its place in the order.
    pub fn submit_lazily(&mut self, writes: Vec<Write>, releases: impl IntoIterator<Item = R>) {
        self.push(writes, releases, false);
    }

    /// Queues writes that commit before the next submission, in as many entries as they need. They may commit without it, so
    /// the [counters](Self::counters) that the application has changed for it stay out of them.
    pub fn submit_ahead(&mut self, writes: impl IntoIterator<Item = Write>) {
        let counters = std::mem::replace(&mut self.counters, self.submitted_counters);
        for write in writes {
            self.submit_lazily(vec![write], []);
        }
        self.counters = counters;
    }

    fn push(&mut self, writes: Vec<Write>, releases: impl IntoIterator<Item = R>, is_urgent: bool) {
        let (bytes, counters) = (rows::size(&writes), self.counters);
        self.submitted_counters = counters;
        let has_room = |batch: &Batch<R>| !batch.is_in_flight && batch.bytes + bytes <= BATCH_BYTES.get();
        if !self.batches.back().is_some_and(has_room) {
            self.batches.push_back(Batch {
                writes: Layer::new(),
                bytes: 0,
                counters,
                releases: Vec::new(),
                is_in_flight: false,
                urgent: 0,
                created: Vec::new(),
            });
        }
        let batch = self.batches.back_mut().expect("one was just added");
        batch.counters = counters;
        batch.bytes += bytes;
        for release in releases {
            batch.bytes += RELEASE_BYTES + release.bytes();
            batch.releases.push(release);
        }
        for (row, value) in writes {
            assert!(row != rows::COUNTERS && row != rows::REPLICATED, "only the shard writes its own rows");
            batch.writes.insert(row, value);
        }
        batch.urgent += usize::from(is_urgent);
        if self.is_ripe(self.awaited) {
            self.submitted.notify_one();
        }
    }

    /// Declares that these rows did not exist before the last submission. One that the same batch deletes never reaches the log.
    pub fn note_created(&mut self, rows: impl IntoIterator<Item = Bytes>) {
        if let Some(batch) = self.batches.back_mut() {
            batch.created.extend(rows);
        }
    }

    /// How many urgent submissions are not committed yet.
    pub(super) fn urgent(&self) -> usize {
        self.batches.iter().map(|batch| batch.urgent).sum()
    }

    /// Whether the first batch has this many urgent submissions, or can take no more.
    pub(super) fn is_ripe(&self, wanted: usize) -> bool {
        self.batches.len() >= BATCHES_MAX.get().min(2) || self.urgent() >= wanted
    }

    /// What it has dispatched so far.
    #[must_use]
    pub fn totals(&self) -> Totals {
        self.totals
    }

    /// Has `release` wait for the last write of a row. Returns false, and makes no release, if that write is committed already.
    pub fn await_row(&mut self, row: &[u8], release: impl FnOnce() -> R) -> bool {
        let batch = self.batches.iter_mut().rfind(|batch| batch.writes.contains_key(row));
        batch.map(|batch| batch.releases.push(release())).is_some()
    }

    /// Has every replica keep its rows as they are after this batch, for [`read_pinned`](crate::Leadership::read_pinned). `pin` is a
    /// random number, which must be submitted only once.
    pub fn pin(&mut self, pin: u64) {
        self.submit(vec![([rows::PIN, &pin.to_be_bytes()].concat().into(), None)], []);
    }

    /// Stores the shard time, which otherwise only an entry with writes does.
    pub fn save_time(&mut self) {
        self.submit(Vec::new(), []);
        // `dispatch` fills it in.
        self.batches.back_mut().expect("one was just added").writes.insert(rows::COUNTERS, None);
    }

    /// Whether there is no batch to [dispatch](Self::dispatch) or in flight.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Whether a write is not committed yet.
    #[must_use]
    pub fn has_writes(&self) -> bool {
        self.batches.iter().any(|batch| !batch.writes.is_empty())
    }

    /// Whether the leader should wait before it submits more.
    #[must_use]
    pub fn is_full(&self) -> bool {
        let is_full = self.batches.len() >= BATCHES_MAX.get();
        if is_full {
            host::reached("the gate is full");
        }
        is_full
    }

    /// Puts the next batch in flight.
    ///
    /// # Panics
    ///
    /// If one is in flight already.
    pub fn dispatch(&mut self) -> Option<Entry> {
        let (time_ms, next_number) = (self.time_ms(), self.numbers.load(Ordering::Relaxed));
        let batch = self.batches.front_mut()?;
        assert!(!std::mem::replace(&mut batch.is_in_flight, true), "one batch is in flight at a time");
        for row in batch.created.drain(..) {
            if batch.writes.get(&row) == Some(&None) {
                batch.writes.remove(&row);
            }
        }
        if batch.writes.is_empty() {
            return Some(Entry(None));
        }
        assert!(time_ms >= batch.counters.time_ms, "shard time never goes back");
        assert!(next_number >= batch.counters.next_number, "no number is given out twice");
        let counters = Counters { time_ms, next_number, ..batch.counters };
        batch.writes.insert(rows::COUNTERS, Some(encode(&counters)));
        self.totals.rows += batch.writes.len() as u64 - 1;
        if let Some(stamp) = self.stamps.next(&self.clock, batch.writes.len() > 1) {
            batch.writes.insert(rows::STAMP, Some(encode(&stamp)));
        }
        // postcard encodes a map as it does a list of pairs.
        let entry = encode(&batch.writes);
        self.totals.entries += 1;
        self.totals.bytes += entry.len() as u64;
        Some(Entry(Some(entry)))
    }

    /// The batch in flight is applied. Returns what has waited for it.
    ///
    /// # Panics
    ///
    /// If none is in flight.
    pub fn committed(&mut self) -> Vec<R> {
        let batch =
            self.batches.pop_front().filter(|batch| batch.is_in_flight).expect("a batch is in flight");
        batch.releases
    }

    /// The leader has ended. Returns what waits. Its writes may still commit, under the next leader.
    pub fn abandon(&mut self) -> Vec<R> {
        self.batches.iter_mut().flat_map(|batch| std::mem::take(&mut batch.releases)).collect()
    }
}

fn first<E>(
    from: Bytes,
    scan: impl Fn(&[u8], usize) -> Result<Page, E>,
) -> Result<Option<(Bytes, Bytes)>, E> {
    let (mut next, mut limit) = (Some(from), 1);
    while let Some(from) = next {
        let page = scan(&from, limit)?;
        if let Some(first) = page.rows.into_iter().next() {
            return Ok(Some(first));
        }
        // Deleted rows stay in the layers until a checkpoint.
        (next, limit) = (page.next, (limit * 4).min(1_024));
    }
    Ok(None)
}

impl<R> AsMut<Self> for Gate<R> {
    fn as_mut(&mut self) -> &mut Self {
        self
    }
}

impl<R> fmt::Debug for Gate<R> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Gate").field("batches", &self.batches.len()).finish_non_exhaustive()
    }
}

/// With a batch of about 1 MiB, this bounds the memory of a leader whose disks or followers are slow.
const BATCHES_MAX: Limit = Limit::new("batches of the gate", 4, 1);
const BATCH_BYTES: Limit = Limit::new("bytes of a batch", BATCH_BYTES_MAX, 64);
/// No counter gets near it by counting, and adding to it cannot overflow.
const COUNTER_MAX: u64 = u64::MAX / 2;
const RELEASE_BYTES: usize = 128;

#[cfg(test)]
mod tests;
