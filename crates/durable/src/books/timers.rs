//! How far the reminders of a shard have been woken, and corrected for a clock that has gone back.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use keyed::Key;
use shards::{Broken, Clock, Gate, Time, encode};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::Release;
use crate::format::rows::Write;
use crate::format::rows::reminders::{LATEST_SET, due};

/// How far the index of due times has been read.
pub(crate) struct Timers {
    /// The keys of all rows before this one have been woken, or skipped.
    from: Bytes,
    /// For each kind that is stalled, a key that was not woken and the first row that was skipped.
    skipped: BTreeMap<String, (Key, Bytes)>,
    /// When the task looks again, by the wall clock.
    wakes_ms: u64,
    /// A reminder is due before then.
    alarm: Arc<Notify>,
    pub(crate) corrections: Corrections,
}

impl Timers {
    pub(crate) fn new(gate: &Gate<Release>) -> Result<Self, Broken> {
        Ok(Self {
            from: due(0, &[]),
            skipped: BTreeMap::new(),
            wakes_ms: 0,
            alarm: Arc::default(),
            corrections: Corrections::new(gate)?,
        })
    }

    /// Makes sure that the items from this due time on are woken.
    pub(crate) fn expect_due(&mut self, due_ms: u64) {
        self.from = self.from.clone().min(due(due_ms, &[]));
        if due_ms < self.wakes_ms {
            self.wakes_ms = due_ms;
            self.alarm.notify_one();
        }
    }

    pub(crate) fn alarm(&self) -> Arc<Notify> {
        Arc::clone(&self.alarm)
    }

    /// The first row of the index that is neither woken nor skipped.
    pub(crate) fn position(&self) -> &Bytes {
        &self.from
    }

    pub(crate) fn continue_at(&mut self, row: Bytes) {
        self.from = row;
    }

    /// All that is due has been woken or skipped. Only an item that is due before `next_ms` sets off the alarm.
    pub(crate) fn sleep_at(&mut self, row: Bytes, next_ms: Option<u64>) {
        self.from = row;
        self.wakes_ms = next_ms.unwrap_or(u64::MAX);
    }

    /// Passes over a row whose kind is stalled.
    pub(crate) fn skip(&mut self, key: Key, row: Bytes) {
        let (_, first) = self.skipped.entry(key.kind().to_owned()).or_insert((key, row.clone()));
        *first = row.min(first.clone());
    }

    pub(crate) fn has_skipped(&self) -> bool {
        !self.skipped.is_empty()
    }

    /// Goes back to the rows of the kinds that have room again.
    pub(crate) fn return_to_skipped(&mut self, is_stalled: impl Fn(&Key) -> bool) {
        self.skipped.retain(|_, (key, row)| {
            let is_stalled = is_stalled(key);
            if !is_stalled {
                self.from = self.from.clone().min(row.clone());
            }
            is_stalled
        });
    }
}

pub(crate) struct Corrections {
    /// Within a second of the latest time from which a delay was counted, among the items without a fallback.
    latest_set_ms: u64,
    /// Where the running search for such items continues.
    search: Option<Bytes>,
    /// What `latest_set_ms` becomes at the end of that search. Until then the stored value makes a new leader repeat it.
    remaining_ms: u64,
    searched: Option<Instant>,
    /// No fallback is due before this shard time.
    next_ms: u64,
}

impl Corrections {
    pub(super) fn new(gate: &Gate<Release>) -> Result<Self, Broken> {
        Ok(Self {
            latest_set_ms: gate.get(&LATEST_SET)?.unwrap_or(0),
            search: None,
            remaining_ms: 0,
            searched: None,
            next_ms: 0,
        })
    }

    /// Where to search next. It begins a search if the clock has gone back.
    pub(crate) fn next_search(&mut self, now: Time) -> Option<Bytes> {
        let is_rested = self.searched.is_none_or(|searched| searched.elapsed() >= CLOCK_CHECK);
        if self.search.is_none() && is_rested && is_ahead(self.latest_set_ms, now) {
            // The search skips the items that are due. They may not have run when the clock goes back again.
            (self.search, self.remaining_ms) = (Some(due(now.earliest_ms, &[])), now.earliest_ms);
        }
        self.search.clone()
    }

    /// Notes that a due time was counted from `set_ms`, and returns the write that stores this, at most once a second.
    pub(crate) fn counted_from(&mut self, set_ms: u64) -> Option<Write> {
        self.remaining_ms = self.remaining_ms.max(set_ms);
        if set_ms <= self.latest_set_ms.saturating_add(1_000) {
            return None;
        }
        self.latest_set_ms = set_ms;
        Some((LATEST_SET, Some(encode(&set_ms))))
    }

    /// The search leaves an item without a fallback, whose delay was counted from `set_ms`.
    pub(crate) fn pass_over(&mut self, set_ms: u64) {
        self.remaining_ms = self.remaining_ms.max(set_ms);
    }

    /// The search has read a page. After the last, it returns the write that stores its result.
    pub(crate) fn end_page(&mut self, next: Option<Bytes>) -> Option<Write> {
        self.search = next;
        self.searched = Some(Instant::now());
        if self.search.is_some() {
            return None;
        }
        self.latest_set_ms = self.remaining_ms;
        Some((LATEST_SET, Some(encode(&self.latest_set_ms))))
    }

    /// A fallback was added for this shard time.
    pub(crate) fn expect_fallback(&mut self, time_ms: u64) {
        self.next_ms = self.next_ms.min(time_ms);
    }

    pub(crate) fn set_first_fallback(&mut self, time_ms: Option<u64>) {
        self.next_ms = time_ms.unwrap_or(u64::MAX);
    }

    pub(crate) fn may_have_fallback_by(&self, time_ms: u64) -> bool {
        self.next_ms <= time_ms
    }

    /// The time until the next step. `None` if only the clock can cause one.
    pub(crate) fn pause(&self, time_ms: u64) -> Option<Duration> {
        if self.search.is_some() {
            return Some(Duration::ZERO);
        }
        (self.next_ms < u64::MAX).then(|| Duration::from_millis(self.next_ms.saturating_sub(time_ms)))
    }
}

pub(crate) fn is_ahead(set_ms: u64, now: Time) -> bool {
    set_ms > now.earliest_ms.saturating_add(Clock::TOLERANCE_MS)
}

/// The wall clock may jump while the task sleeps.
pub(crate) const CLOCK_CHECK: Duration = Duration::from_secs(5);
