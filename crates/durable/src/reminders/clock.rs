//! Keeps schedules, delays and retries going after the wall clock has gone back.
//!
//! A due time that was counted from a clock that was ahead lies too far in the future. But a leader cannot know whether its clock
//! was ahead then, or is behind now. So it leaves the due time alone, and adds a *fallback* by shard time, which no wall clock
//! affects. The item runs at the earlier of the two, and neither comes before its delay has really passed.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use netkernel::host::Limit;
use shards::{Broken, Clock, Gate, Time, encode};
use tokio::time::Instant;

use super::timers::CLOCK_CHECK;
use crate::format::rows::reminders::{Fallback, LATEST_SET, Scheduled, due, fallback, parse_scheduled};
use crate::format::rows::{self, Row, Write};
use crate::leader::mailbox::{Advance, Room};
use crate::leader::{Cached, Leader, Release, State};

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

/// Takes the next step. Returns when to take another, or `None` if only the clock can cause one.
pub(super) async fn correct(leader: &Arc<Leader>) -> Result<Option<Duration>, Broken> {
    search(leader, leader.term.clock.now()).await?;
    fire(leader).await?;
    let state = leader.state();
    Ok(state.timers.corrections.pause(state.gate.time_ms()))
}

fn is_ahead(set_ms: u64, now: Time) -> bool {
    set_ms > now.earliest_ms.saturating_add(Clock::TOLERANCE_MS)
}

/// Gives a fallback to those items in the next page of the index that were set in what is now the future.
async fn search(leader: &Leader, now: Time) -> Result<(), Broken> {
    let Some(from) = leader.state().timers.corrections.next_search(now) else { return Ok(()) };
    let health = &leader.term.health;
    let page =
        leader.read(|cached| cached.scan(&from, &rows::end_of(Row::Due.prefix()), PAGE_ROWS.get())).await?;
    for (index, value) in page.rows {
        if value.is_empty() {
            continue;
        }
        let (set_ms, (_, row)) = (health.decode(&value)?, health.parsed(rows::parse_index(&index))?);
        // A turn may have changed the item since the page was read.
        let read = |_: &State, cached: &Cached<'_>| {
            let is_wrong = is_ahead(set_ms, now) && cached.bytes(&index)?.as_ref() == Some(&value);
            if is_wrong { cached.get::<Scheduled>(&row) } else { Ok(None) }
        };
        let (mut state, item) = leader.lock_with(read).await?;
        let state = &mut *state;
        let corrections = &mut state.timers.corrections;
        let Some(item) = item else {
            corrections.pass_over(set_ms);
            continue;
        };
        let mut writes = vec![(index, Some(Bytes::new()))];
        if let Some((wait_ms, entry)) = plan(&item, set_ms, now) {
            let time_ms = state.gate.time_ms().saturating_add(wait_ms);
            corrections.expect_fallback(time_ms);
            writes.push((fallback(time_ms, &row), Some(encode(&entry))));
        }
        leader.submit(state, writes, []);
    }
    let mut state = leader.state();
    if let Some(write) = state.timers.corrections.end_page(page.next) {
        leader.submit(&mut state, vec![write], []);
    }
    Ok(())
}

/// An item's fallback, and the time until it. `None` if its due time is right.
fn plan(item: &Scheduled, set_ms: u64, now: Time) -> Option<(u64, Fallback)> {
    let (due_ms, now_ms) = (item.due_ms, now.earliest_ms);
    let (delay_ms, after_delay) = (due_ms.saturating_sub(set_ms), Fallback { due_ms, cron: None });
    let Some(cron) = item.repeat.as_ref().filter(|schedule| schedule.is_cron() && item.failures == 0) else {
        return Some((delay_ms, after_delay));
    };
    let run_ms = cron.next(now_ms, now_ms).ok()?.filter(|run_ms| *run_ms < due_ms)?;
    if now.latest_ms != now_ms {
        // The members disagree, so it waits until both times have come.
        return Some((delay_ms.max(run_ms - now_ms), after_delay));
    }
    // As in Debian's cron, a small step back does not repeat a run.
    let is_correction = set_ms - now_ms > delay_ms.min(STEP_MS_MAX);
    is_correction.then(|| (run_ms - now_ms, Fallback { due_ms, cron: Some((set_ms, run_ms)) }))
}

/// Advances the items of the next page of fallbacks that are due. Only this task writes fallbacks.
async fn fire(leader: &Arc<Leader>) -> Result<(), Broken> {
    let health = &leader.term.health;
    let time_ms = leader.state().gate.time_ms();
    if !leader.state().timers.corrections.may_have_fallback_by(time_ms) {
        return Ok(());
    }
    let end = rows::end_of(Row::Fallback.prefix());
    let first = leader.first(fallback(0, &[]), &end).await?.map_or_else(|| end.clone(), |(index, _)| index);
    let page =
        leader.read(|cached| cached.scan(&first, &fallback(time_ms + 1, &[]), PAGE_ROWS.get())).await?;
    for (index, value) in page.rows {
        let ((_, row), Fallback { due_ms, cron }) =
            (health.parsed(rows::parse_index(&index))?, health.decode(&value)?);
        let (mut state, item) = leader.lock_with(|_, cached| cached.get::<Scheduled>(&row)).await?;
        let now = leader.term.clock.now();
        let mut writes = vec![(index, None)];
        // A cron schedule needs no help once the clock has passed the time at which it was set.
        let is_needed = cron.is_none_or(|(set_ms, _)| now.latest_ms < set_ms);
        if is_needed && item.is_some_and(|item| item.due_ms == due_ms) {
            let (key, _) = health.parsed(parse_scheduled(&row))?;
            let to_ms = cron.map_or(now.earliest_ms, |(_, run_ms)| run_ms);
            // It stays until the item has moved, because this leader may end before that.
            writes.push((fallback(time_ms + RECHECK_MS, &row), Some(value)));
            if state.mailboxes.room_to_remind(&key) == Room::Free {
                state.mailboxes.advance(leader, &key, row, Advance { from_ms: due_ms, to_ms });
            }
        }
        leader.submit(&mut state, writes, []);
    }
    let next = leader.first(first, &end).await?;
    let next = next.map(|(index, _)| health.parsed(rows::parse_index(&index))).transpose()?;
    leader.state().timers.corrections.set_first_fallback(next.map(|(next_ms, _)| next_ms));
    Ok(())
}

const PAGE_ROWS: Limit = Limit::new("rows of a page of rescheduled reminders", 256, 1);
/// Debian's cron treats a larger change of the clock as a correction.
const STEP_MS_MAX: u64 = 3 * 3_600_000;
const RECHECK_MS: u64 = 10_000;
