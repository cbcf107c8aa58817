//! Wakes keys when their reminders are due. Only the next page of the index is in memory.

use std::sync::Arc;
use std::time::Duration;

use netkernel::host::Limit;
use shards::Broken;

use super::clock;
use crate::books::Cached;
use crate::books::timers::CLOCK_CHECK;
use crate::format::rows::reminders::{due, parse_scheduled};
use crate::format::rows::{self, Row};
use crate::leader::mailbox::Room;
use crate::leader::{Leader, State};

pub(crate) async fn run(leader: Arc<Leader>) -> Result<(), Broken> {
    let alarm = leader.state().timers.alarm();
    loop {
        leader.room().await;
        let pause = step(&leader).await?;
        match pause {
            Some(Duration::ZERO) => tokio::task::yield_now().await,
            Some(pause) => drop(tokio::time::timeout(pause, alarm.notified()).await),
            None => alarm.notified().await,
        }
    }
}

/// Returns when to look again. `None` if there are no reminders.
async fn step(leader: &Arc<Leader>) -> Result<Option<Duration>, Broken> {
    let corrected = clock::correct(leader).await?;
    return_to_skipped(&mut leader.state());
    let woken = wake_due(leader).await?;
    let pauses = [woken, corrected, leader.state().timers.has_skipped().then_some(STALLED_PAUSE)];
    Ok(pauses.into_iter().flatten().min().map(|pause| pause.min(CLOCK_CHECK)))
}

fn return_to_skipped(State { timers, mailboxes, .. }: &mut State) {
    timers.return_to_skipped(|key| mailboxes.room_to_remind(key) == Room::Stalled);
}

async fn wake_due(leader: &Arc<Leader>) -> Result<Option<Duration>, Broken> {
    let health = &leader.term.health;
    let read = |state: &State, cached: &Cached<'_>| {
        let now_ms = leader.term.clock.now().earliest_ms;
        let future = due(now_ms.saturating_add(1), &[]);
        let page = cached.scan(state.timers.position(), &future, PAGE_ROWS.get())?;
        let next = if page.next.is_none() {
            cached.first(future.clone(), &rows::end_of(Row::Due.prefix()))?
        } else {
            None
        };
        Ok((now_ms, future, page, next))
    };
    let (mut state, (now_ms, future, page, next)) = leader.lock_with(read).await?;
    for (row, _) in page.rows {
        let key =
            health.parsed(rows::parse_index(&row).and_then(|(_, row)| Some(parse_scheduled(&row)?.0)))?;
        match state.mailboxes.room_to_remind(&key) {
            Room::Free => state.mailboxes.remind(leader, &key, now_ms),
            Room::Soon => {
                state.timers.continue_at(row);
                return Ok(Some(BUSY_PAUSE));
            }
            Room::Stalled => state.timers.skip(key, row),
        }
    }
    if let Some(next) = page.next {
        state.timers.continue_at(next);
        return Ok(Some(Duration::ZERO));
    }
    let next_ms =
        next.map(|(row, _)| health.parsed(rows::parse_index(&row))).transpose()?.map(|(due_ms, _)| due_ms);
    state.timers.sleep_at(future, next_ms);
    Ok(next_ms.map(|next_ms| Duration::from_millis(next_ms - now_ms)))
}

const PAGE_ROWS: Limit = Limit::new("rows of a page of due reminders", 256, 1);
/// How long the leader's tasks wait while many keys that they have woken are still working.
pub(super) const BUSY_PAUSE: Duration = Duration::from_millis(10);
const STALLED_PAUSE: Duration = Duration::from_millis(250);
