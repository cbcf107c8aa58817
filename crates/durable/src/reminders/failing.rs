//! The items whose last turn has failed: when they are retried, and how an operator learns of them.
//!
//! Each has a row in an index, so that a new leader knows them before their next retry. A row may outlive its item, because
//! most turns would then pay for a lookup. The leader reads the index now and then, and deletes what is outdated.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use keyed::Key;
use netkernel::Responder;
use netkernel::host::Limit;
use shards::{Broken, Leadership, Unread};

use super::timers::BUSY_PAUSE;
use super::{Retry, crashes};
use crate::error::Error;
use crate::format::rows::reminders::{
    NEVER_MS, SET_ASIDE, Scheduled, Trouble, failing, parse_failing, parse_scheduled, scheduled,
};
use crate::format::rows::{self, Write};
use crate::format::wire::{Reply, Retried};
use crate::leader::mailbox::{Advance, Room};
use crate::leader::{Cached, Leader};
use crate::status::{Failing, REPORTED_MAX};

/// Why the turn of an item has not committed.
pub(crate) enum Failure {
    Turn(Error),
    /// It sends to the first of these keys, whose inbox is full. That key waits for the others.
    FullInbox(Vec<Key>),
    /// It has ended this many processes while it was watched.
    Crashes(u32),
}

impl Failure {
    /// What a caller learns of it.
    pub(crate) fn error(&self) -> Error {
        match self {
            Self::Turn(error) => error.clone(),
            Self::FullInbox(_) => Error::Overloaded,
            Self::Crashes(crashes) => Error::rolled_back(format_args!(
                "the process ended during this turn {} times in a row, so it is held back",
                crashes.saturating_add(1)
            )),
        }
    }

    /// What an operator learns of it.
    pub(super) fn text(&self) -> String {
        let text = match self {
            Self::FullInbox(keys) => format!("it sends to `{}`, whose inbox is full", keys[0]),
            _ => self.error().to_string(),
        };
        text.chars().take(ERROR_CHARACTERS_MAX).collect()
    }

    /// The pause before the next attempt.
    pub(super) fn pause(&self, retry: Retry, failures: u32) -> Duration {
        match self {
            Self::Turn(_) => retry.pause(failures),
            Self::FullInbox(_) => retry.pause(failures).min(FULL_INBOX_PAUSE_MAX),
            Self::Crashes(crashes) => crashes::hold(*crashes),
        }
    }

    /// False if the item only waits for room.
    pub(super) fn is_own_fault(&self) -> bool {
        !matches!(self, Self::FullInbox(_) | Self::Turn(Error::Overloaded | Error::UnknownKind { .. }))
            && !self.error().is_disk_full()
    }

    /// `before` is what was known of the item.
    pub(super) fn into_trouble(self, before: Trouble) -> Trouble {
        match self {
            // No turn has run.
            Self::Turn(Error::UnknownKind { .. }) => before,
            Self::Turn(_) => Trouble::default(),
            Self::FullInbox(waits_for) => Trouble { waits_for, crashes: 0 },
            Self::Crashes(crashes) => Trouble { crashes, waits_for: Vec::new() },
        }
    }
}

/// Some of the failing items of one shard, by row.
#[derive(Default)]
pub(crate) struct Failures {
    known: BTreeMap<Bytes, Failing>,
    /// Where the next reading of the index begins.
    pub(crate) next: Option<Bytes>,
}

impl Failures {
    pub(crate) fn record(&mut self, row: &Bytes, item: &Scheduled) {
        let Some((key, name)) = parse_scheduled(row) else { return };
        // Many failures of one kind must not hide those of another.
        let of_kind =
            self.known.values().filter(|known| known.key.split('/').next() == Some(key.kind())).count();
        if (of_kind < REPORTED_MAX && self.known.len() < 8 * REPORTED_MAX) || self.known.contains_key(row) {
            let failing = Failing {
                key: key.to_string(),
                reminder: name.filter(|name| !name.starts_with(SET_ASIDE)).map(str::to_owned),
                failures: item.failures,
                error: item.last_error.clone().unwrap_or_default(),
                is_set_aside: item.due_ms == NEVER_MS,
            };
            self.known.insert(row.clone(), failing);
        }
    }

    /// Forgets the items that these writes replace or delete.
    pub(crate) fn forget(&mut self, writes: &[Write]) {
        self.known.retain(|row, _| writes.iter().all(|(written, _)| written != row));
    }

    pub(crate) fn list(&self) -> impl Iterator<Item = Failing> {
        self.known.values().cloned()
    }
}

/// What the index says of the item in `row`.
pub(crate) fn trouble(term: &Leadership, cached: &Cached<'_>, row: &[u8]) -> Result<Trouble, Unread> {
    let value = cached.bytes(&failing(row))?.filter(|value| !value.is_empty());
    Ok(value.map(|value| term.health.decode(&value)).transpose()?.unwrap_or_default())
}

fn read_item(
    leader: &Leader,
    cached: &Cached<'_>,
    row: &[u8],
) -> Result<Option<(Scheduled, Trouble)>, Unread> {
    let Some(item) = cached.get(row)? else { return Ok(None) };
    Ok(Some((item, trouble(&leader.term, cached, row)?)))
}

/// The rows of the items in one page of the index, and where the next page begins.
async fn read_page(
    leader: &Leader,
    from: &[u8],
    prefix: &[u8],
) -> Result<(Vec<Bytes>, Option<Bytes>), Broken> {
    let page = leader.read(|cached| cached.scan(from, &rows::end_of(prefix), PAGE_ROWS.get())).await?;
    let items: Vec<_> =
        leader.term.health.parsed(page.rows.iter().map(|(index, _)| parse_failing(index)).collect())?;
    leader.prefetch(items.clone()).await?;
    Ok((items, page.next))
}

/// Reads the next page of the index, and deletes its outdated rows.
pub(crate) async fn review(leader: &Leader) -> Result<(), Broken> {
    let first = failing(&[]);
    let from = leader.state().failing.next.take().unwrap_or_else(|| first.clone());
    let (page, next) = read_page(leader, &from, &first).await?;
    leader.state().failing.next = next;
    for row in page {
        let (mut state, item) = leader.lock_with(|_, cached| read_item(leader, cached, &row)).await?;
        match item {
            Some((item, _)) if item.failures > 0 => state.failing.record(&row, &item),
            Some((_, trouble)) if trouble.crashes > 0 => {}
            _ => leader.submit(&mut state, vec![(failing(&row), None)], []),
        }
    }
    Ok(())
}

/// Retries every failing item once, as soon as this node has its kind: a new leader may run a fixed program.
pub(crate) async fn retry_once(leader: Arc<Leader>) -> Result<(), Broken> {
    let (mut kinds, mut done) = (leader.node.watch_kinds(), Vec::new());
    loop {
        let spawned: Vec<String> = kinds.borrow_and_update().keys().cloned().collect();
        let is_new = |kind: &str| spawned.iter().any(|new| new == kind && !done.contains(new));
        let is_wanted = |key: &Key, item: &Scheduled, trouble: &Trouble| {
            let has_server = is_new(key.kind()) || leader.node.stand_in(key.kind()).is_some();
            has_server && item.due_ms != NEVER_MS && trouble.crashes == 0
        };
        let mut next = Some(failing(&[]));
        while let Some(from) = next.clone() {
            leader.room().await;
            let retried = retry_page(&leader, (&from, &failing(&[])), &is_wanted).await?;
            match retried {
                Some(retried) => next = retried.next,
                None => tokio::time::sleep(BUSY_PAUSE).await,
            }
            tokio::task::yield_now().await;
        }
        done = spawned;
        let _never_closed = kinds.changed().await;
    }
}

/// Retries one page of the failing items of a kind or a key, for an operator.
pub(crate) async fn retry(
    leader: Arc<Leader>,
    (kind, key): (String, Option<Key>),
    from: Bytes,
    responder: Responder,
) -> Result<(), Broken> {
    let prefix = failing(&key.as_ref().map(scheduled).unwrap_or_default());
    let from = from.max(prefix.clone());
    let retried = retry_page(&leader, (&from, &prefix), &|key, _, _| key.kind() == kind).await?;
    let reply = retried
        .map_or_else(|| Reply::retry("the shard is busy with due items"), |retried| Reply::done(&retried));
    leader.reply(&mut leader.state(), responder, reply);
    Ok(())
}

/// Makes the wanted items of one page of the index due now. `None` if the shard is too busy for that.
async fn retry_page(
    leader: &Arc<Leader>,
    (from, prefix): (&[u8], &[u8]),
    is_wanted: &(dyn Fn(&Key, &Scheduled, &Trouble) -> bool + Sync),
) -> Result<Option<Retried>, Broken> {
    let (page, next) = read_page(leader, from, prefix).await?;
    let (now_ms, mut items) = (leader.term.clock.now().earliest_ms, 0);
    for row in page {
        let (mut state, item) = leader.lock_with(|_, cached| read_item(leader, cached, &row)).await?;
        let Some((item, trouble)) = item.filter(|(item, _)| item.failures > 0) else { continue };
        let (key, _) = leader.term.health.parsed(parse_scheduled(&row))?;
        if is_wanted(&key, &item, &trouble) {
            if state.mailboxes.room_to_remind(&key) != Room::Free {
                return Ok(None);
            }
            state.mailboxes.advance(leader, &key, row, Advance { from_ms: item.due_ms, to_ms: now_ms });
            items += 1;
        }
    }
    Ok(Some(Retried { items, next }))
}

const PAGE_ROWS: Limit = Limit::new("rows of a page of failing reminders", 256, 1);
const ERROR_CHARACTERS_MAX: usize = 300;
/// Senders resume this soon after an inbox has room again.
const FULL_INBOX_PAUSE_MAX: Duration = Duration::from_secs(60);
