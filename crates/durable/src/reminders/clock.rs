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
use crate::format::rows::{self, Write};
use crate::leader::mailbox::{Advance, Room};
use crate::leader::{Leader, Release, State};

pub(super) struct Corrections {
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

    /// Notes that a due time was counted from `set_ms`, and returns the write that stores this, at most once a second.
    pub(super) fn counted_from(&mut self, set_ms: u64) -> Option<Write> {
        self.remaining_ms = self.remaining_ms.max(set_ms);
        if set_ms <= self.latest_set_ms.saturating_add(1_000) {
            return None;
        }
        self.latest_set_ms = set_ms;
        Some((LATEST_SET, Some(encode(&set_ms))))
    }
}

/// Takes the next step. Returns when to take another, or `None` if only the clock can cause one.
pub(super) fn correct(
    leader: &Arc<Leader>,
    state: &mut State,
    now: Time,
) -> Result<Option<Duration>, Broken> {
    let (corrections, mut writes) = (&mut state.timers.corrections, Vec::new());
    let is_rested = corrections.searched.is_none_or(|searched| searched.elapsed() >= CLOCK_CHECK);
    if corrections.search.is_none() && is_rested && is_ahead(corrections.latest_set_ms, now) {
        // The search skips the items that are due. They may not have run when the clock goes back again.
        (corrections.search, corrections.remaining_ms) = (Some(due(now.earliest_ms, &[])), now.earliest_ms);
    }
    search(leader, state, now, &mut writes)?;
    if !writes.is_empty() {
        leader.submit(state, std::mem::take(&mut writes), []);
    }
    fire(leader, state, now, &mut writes)?;
    if !writes.is_empty() {
        leader.submit(state, writes, []);
    }
    let (Corrections { search, next_ms, .. }, time_ms) = (&state.timers.corrections, state.gate.time_ms());
    let pause_ms = if search.is_some() { 0 } else { next_ms.saturating_sub(time_ms) };
    Ok((search.is_some() || *next_ms < u64::MAX).then(|| Duration::from_millis(pause_ms)))
}

fn is_ahead(set_ms: u64, now: Time) -> bool {
    set_ms > now.earliest_ms.saturating_add(Clock::TOLERANCE_MS)
}

/// Gives a fallback to those items in the next page of the index that were set in what is now the future.
fn search(leader: &Leader, state: &mut State, now: Time, writes: &mut Vec<Write>) -> Result<(), Broken> {
    let Some(from) = state.timers.corrections.search.clone() else { return Ok(()) };
    let (page, health) = (state.gate.scan(&from, &rows::end_of(b"D"), PAGE_ROWS.get())?, &leader.term.health);
    for (index, value) in page.rows.into_iter().filter(|(_, value)| !value.is_empty()) {
        let (set_ms, (_, row)) = (health.decode(&value)?, health.parsed(rows::parse_index(&index))?);
        let item = if is_ahead(set_ms, now) { state.gate.get(&row)? } else { None };
        let corrections = &mut state.timers.corrections;
        let Some(item) = item else {
            corrections.remaining_ms = corrections.remaining_ms.max(set_ms);
            continue;
        };
        if let Some((wait_ms, entry)) = plan(&item, set_ms, now) {
            let time_ms = state.gate.time_ms().saturating_add(wait_ms);
            corrections.next_ms = corrections.next_ms.min(time_ms);
            writes.push((fallback(time_ms, &row), Some(encode(&entry))));
        }
        writes.push((index, Some(Bytes::new())));
    }
    let corrections = &mut state.timers.corrections;
    (corrections.search, corrections.searched) = (page.next, Some(Instant::now()));
    if corrections.search.is_none() {
        corrections.latest_set_ms = corrections.remaining_ms;
        writes.push((LATEST_SET, Some(encode(&corrections.latest_set_ms))));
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

/// Advances the items of the next page of fallbacks that are due.
fn fire(leader: &Arc<Leader>, state: &mut State, now: Time, writes: &mut Vec<Write>) -> Result<(), Broken> {
    let (time_ms, health) = (state.gate.time_ms(), &leader.term.health);
    if time_ms < state.timers.corrections.next_ms {
        return Ok(());
    }
    let (future, mut next_ms) = (fallback(time_ms + 1, &[]), u64::MAX);
    let mut from = Some(fallback(0, &[]));
    while let Some(first) = from.take_if(|_| writes.is_empty()) {
        let page = state.gate.scan(&first, &future, PAGE_ROWS.get())?;
        for (index, value) in page.rows {
            let ((_, row), Fallback { due_ms, cron }) =
                (health.parsed(rows::parse_index(&index))?, health.decode(&value)?);
            // A cron schedule needs no help once the clock has passed the time at which it was set.
            let is_needed = cron.is_none_or(|(set_ms, _)| now.latest_ms < set_ms);
            if is_needed && state.gate.get::<Scheduled>(&row)?.is_some_and(|item| item.due_ms == due_ms) {
                let (key, _) = health.parsed(parse_scheduled(&row))?;
                let to_ms = cron.map_or(now.earliest_ms, |(_, run_ms)| run_ms);
                // It stays until the item has moved, because this leader may end before that.
                next_ms = time_ms + RECHECK_MS;
                writes.push((fallback(next_ms, &row), Some(value)));
                if state.mailboxes.room_to_remind(&key) == Room::Free {
                    state.mailboxes.advance(leader, &key, row, Advance { from_ms: due_ms, to_ms });
                }
            }
            writes.push((index, None));
        }
        from = page.next;
    }
    let later = state.gate.first(future, &rows::end_of(b"T"))?;
    let later_ms = later.map(|(index, _)| health.parsed(rows::parse_index(&index))).transpose()?;
    state.timers.corrections.next_ms = match from {
        Some(_) => 0,
        None => later_ms.map_or(next_ms, |(later_ms, _)| later_ms.min(next_ms)),
    };
    Ok(())
}

const PAGE_ROWS: Limit = Limit::new("rows of a page of rescheduled reminders", 256, 1);
/// Debian's cron treats a larger change of the clock as a correction.
const STEP_MS_MAX: u64 = 3 * 3_600_000;
const RECHECK_MS: u64 = 10_000;
