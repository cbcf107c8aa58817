//! The two indexes by time: one wakes keys whose reminders are due, and one deletes rows that have expired.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use shards::Broken;
use tokio::time::Instant;

use super::{ACTIVE_MAX, Leader, State};
use crate::rows::{self, Expiring, Write};
use crate::schedule;

/// How far the index of due times has been read.
pub(super) struct Timers {
    /// The keys of all rows before this one have been woken.
    from: Bytes,
    /// When the task looks again, by the wall clock.
    wakes_ms: u64,
}

impl Default for Timers {
    fn default() -> Self {
        Self { from: rows::due(0, &[]), wakes_ms: 0 }
    }
}

impl Leader {
    /// Tells the timer task of a reminder that was just submitted.
    pub(super) fn expect_due(&self, due_ms: u64) {
        let timers = &mut self.state().timers;
        timers.from = timers.from.clone().min(rows::due(due_ms, &[]));
        if due_ms < timers.wakes_ms {
            timers.wakes_ms = due_ms;
            self.reminder_set.notify_one();
        }
    }
}

/// Wakes keys when their reminders are due. Only the next page of the index is in memory.
pub(super) async fn remind(leader: Arc<Leader>) -> Result<(), Broken> {
    loop {
        leader.room().await;
        match wake_due(&leader)? {
            Some(Duration::ZERO) => tokio::task::yield_now().await,
            Some(pause) => drop(tokio::time::timeout(pause, leader.reminder_set.notified()).await),
            None => leader.reminder_set.notified().await,
        }
    }
}

/// Returns when to look again. `None` if there are no reminders.
fn wake_due(leader: &Arc<Leader>) -> Result<Option<Duration>, Broken> {
    let (mut state, health, now_ms) = (leader.state(), &leader.term.health, schedule::now_ms());
    if state.reminded >= ACTIVE_MAX / 4 {
        return Ok(Some(CROWDED_PAUSE));
    }
    let future = rows::due(now_ms + 1, &[]);
    let page = state.gate.scan(&state.timers.from, &future, PAGE_ROWS)?;
    for (row, _) in &page.rows {
        let scheduled = rows::parse_index(row).and_then(|(_, row)| Some(rows::parse_scheduled(&row)?.0));
        let key = health.parsed(scheduled)?;
        leader.wake(&mut state, &key, now_ms);
        let is_new = state
            .active
            .get_mut(&key)
            .is_some_and(|mailbox| !std::mem::replace(&mut mailbox.is_reminded, true));
        state.reminded += usize::from(is_new);
    }
    if let Some(next) = page.next {
        state.timers.from = next;
        return Ok(Some(Duration::ZERO));
    }
    let next = state.gate.first(future.clone(), &rows::end_of(b"D"))?;
    let next_ms =
        next.map(|(row, _)| health.parsed(rows::parse_index(&row))).transpose()?.map(|(due_ms, _)| due_ms);
    state.timers = Timers { from: future, wakes_ms: next_ms.unwrap_or(u64::MAX) };
    Ok(next_ms.map(|next_ms| Duration::from_millis(next_ms - now_ms).min(CLOCK_CHECK)))
}

/// Deletes receipts and idle keys when their shard time has come, and reviews the failing items.
pub(super) async fn expire(leader: Arc<Leader>) -> Result<(), Broken> {
    let (mut from, mut saved) = (rows::expiry(0, &[]), Instant::now());
    loop {
        leader.room().await;
        let next = {
            let mut state = leader.state();
            let until = rows::expiry(state.gate.time_ms(), &[]);
            let (page, mut writes) = (state.gate.scan(&from, &until, PAGE_ROWS)?, Vec::new());
            for (row, _) in page.rows {
                expire_row(&leader, &mut state, &row, &mut writes)?;
                writes.push((row, None));
            }
            super::failing::review(&leader, &mut state, &mut writes)?;
            // Shard time is stored with each entry. Without one, a shard that often changes its leader would never age.
            if saved.elapsed() >= TIME_SAVED_EVERY
                && state.gate.first(until.clone(), &rows::end_of(b"X"))?.is_some()
            {
                state.gate.save_time();
                leader.submitted.notify_one();
                saved = Instant::now();
            }
            if !writes.is_empty() {
                leader.submit(&mut state, writes, []);
            }
            from = page.next.clone().unwrap_or(until);
            page.next
        };
        match next {
            Some(_) => tokio::task::yield_now().await,
            None => tokio::time::sleep(EXPIRY_PERIOD).await,
        }
    }
}

/// A row is indexed once, and not each time that it is renewed. So the index may be early, and is then moved.
fn expire_row(
    leader: &Leader,
    state: &mut State,
    index: &Bytes,
    writes: &mut Vec<Write>,
) -> Result<(), Broken> {
    let (_, row) = leader.term.health.parsed(rows::parse_index(index))?;
    let Some(Expiring { expires_ms: Some(expires_ms), value: () }) = state.gate.get(&row)? else {
        return Ok(());
    };
    let (now_ms, key) = (state.gate.time_ms(), rows::parse_state(&row));
    let (expires_ms, is_in_use) = match &key {
        None => (expires_ms, false),
        // The kind's current setting decides, so a program that keeps keys longer keeps the old ones too.
        Some(key) => match leader.node.kind(key.kind()).ok().and_then(|kind| kind.options().delete_after) {
            None => (expires_ms, true),
            Some(life) => {
                let scheduled =
                    state.gate.first(rows::scheduled(key), &rows::end_of(&rows::scheduled(key)))?;
                let is_in_use = state.active.contains_key(key) || scheduled.is_some();
                (expires_ms.saturating_add(schedule::milliseconds(life)), is_in_use)
            }
        },
    };
    if expires_ms >= now_ms || is_in_use {
        // A key in use is checked ever more rarely, as its expiry recedes into the past.
        let again_ms =
            expires_ms.max(now_ms + (now_ms.saturating_sub(expires_ms) / 2).min(RECHECK_MS_MAX) + 1);
        writes.push((rows::expiry(again_ms, &row), Some(Bytes::new())));
    } else if writes.iter().all(|(written, _)| *written != row) {
        state.gate.counters.keys = state.gate.counters.keys.saturating_sub(key.is_some().into());
        writes.push((row, None));
    }
    Ok(())
}

const PAGE_ROWS: usize = 256;
/// The wall clock may jump while the task sleeps.
const CLOCK_CHECK: Duration = Duration::from_secs(5);
const CROWDED_PAUSE: Duration = Duration::from_millis(10);
const EXPIRY_PERIOD: Duration = Duration::from_secs(10);
const TIME_SAVED_EVERY: Duration = Duration::from_secs(600);
const RECHECK_MS_MAX: u64 = 3_600_000;
