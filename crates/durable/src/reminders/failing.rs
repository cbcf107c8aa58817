//! The items whose last turn has failed: when they are retried, and how an operator learns of them.
//!
//! Each has a row in an index, so that a new leader knows them before their next retry. A row may outlive its item, because
//! most turns would then pay for a lookup. The leader reads the index now and then, and deletes what is outdated.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use keyed::Key;
use netkernel::Responder;
use netkernel::host::Limit;
use shards::{Broken, Unread};

use super::crashes;
use super::timers::BUSY_PAUSE;
use crate::books::Cached;
use crate::books::items::{Failure, trouble};
use crate::error::Error;
use crate::format::rows;
use crate::format::rows::reminders::{
    NEVER_MS, Scheduled, Trouble, failing, parse_failing, parse_scheduled, scheduled,
};
use crate::format::wire::{Reply, Retried};
use crate::kind::Retry;
use crate::leader::Leader;
use crate::leader::mailbox::{Advance, Room};

impl Failure {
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

    /// Whether the item is set aside at once. Until its key is created or deleted, each retry would fail and hold up the others.
    pub(super) fn awaits_operator(&self) -> bool {
        matches!(self, Self::Turn(Error::NotFound { .. } | Error::AlreadyExists { .. }))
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
    let prefix = failing(&key.as_ref().map_or_default(scheduled));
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
