//! Wakes keys when their reminders are due. Only the next page of the index is in memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use keyed::Key;
use netkernel::host::Limit;
use shards::{Broken, Gate};
use tokio::sync::Notify;

use super::clock::{self, Corrections};
use crate::format::rows::reminders::{due, parse_scheduled};
use crate::format::rows::{self, Row};
use crate::leader::mailbox::Room;
use crate::leader::{Cached, Leader, Release, State};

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
/// The wall clock may jump while the task sleeps.
pub(super) const CLOCK_CHECK: Duration = Duration::from_secs(5);
/// How long the leader's tasks wait while many keys that they have woken are still working.
pub(super) const BUSY_PAUSE: Duration = Duration::from_millis(10);
const STALLED_PAUSE: Duration = Duration::from_millis(250);
