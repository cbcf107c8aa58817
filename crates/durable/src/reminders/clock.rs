//! Keeps schedules, delays and retries going after the wall clock has gone back.
//!
//! A due time that was counted from a clock that was ahead lies too far in the future. But a leader cannot know whether its clock
//! was ahead then, or is behind now. So it leaves the due time alone, and adds a *fallback* by shard time, which no wall clock
//! affects. The item runs at the earlier of the two, and neither comes before its delay has really passed.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use netkernel::host::Limit;
use shards::{Broken, Time, encode};

use crate::books::Cached;
use crate::books::timers::is_ahead;
use crate::format::rows::reminders::{Fallback, Scheduled, fallback, parse_scheduled};
use crate::format::rows::{self, Row};
use crate::leader::mailbox::{Advance, Room};
use crate::leader::{Leader, State};

/// Takes the next step. Returns when to take another, or `None` if only the clock can cause one.
pub(super) async fn correct(leader: &Arc<Leader>) -> Result<Option<Duration>, Broken> {
    search(leader, leader.term.clock.now()).await?;
    fire(leader).await?;
    let state = leader.state();
    Ok(state.timers.corrections.pause(state.gate.time_ms()))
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
