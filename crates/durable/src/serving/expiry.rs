//! Deletes receipts, idle keys and the rows of interrupted put-backs when their shard time has come.

use std::sync::Arc;

use bytes::Bytes;
use keyed::Key;
use netkernel::host::{self, Limit};
use shards::rows::{Page, Span};
use shards::{Broken, Unread};
use tokio::time::Instant;

use crate::books::{Cached, collections};
use crate::changes::epochs;
use crate::format::rows::collections::{elements, parse_lease};
use crate::format::rows::reminders::scheduled;
use crate::format::rows::transactions::{StateFate, TurnRecord};
use crate::format::rows::turns::parse_state;
use crate::format::rows::{self, Expiring, Row, Write};
use crate::leader::clean_up::{self, Chore};
use crate::leader::record::Replaced;
use crate::leader::{Leader, State, mailbox};
use crate::reminders::failing;
use crate::schedule;

/// Runs every few seconds, until nothing has expired.
pub(super) async fn run(leader: Arc<Leader>) -> Result<(), Broken> {
    let mut from = rows::expiry(0, &[]);
    loop {
        leader.room_to_clean_up().await;
        if let Some(added) = leader.state().earliest_expiry.take() {
            from = from.min(added);
        }
        let until = rows::expiry(leader.state().gate.time_ms(), &[]);
        clean_up::begin_step(&mut leader.state(), Chore::Expiry);
        let page = expired(&leader, Span::new(from, until.clone())).await?;
        clean_up::end_step(&leader, &mut leader.state(), &Chore::Expiry, &page.rows, page.next.is_some());
        for (index, _) in page.rows {
            expire_row(&leader, index).await?;
        }
        from = page.next.clone().unwrap_or(until);
        match page.next {
            Some(_) => tokio::task::yield_now().await,
            None => tokio::time::sleep(EXPIRY_PERIOD.millis()).await,
        }
    }
}

/// Reviews the failing items, and drops old changes and the calls that nobody waits for any more. Writers may wait for [`run`], so
/// that does nothing else.
pub(super) async fn review(leader: Arc<Leader>) -> Result<(), Broken> {
    let mut saved = Instant::now();
    loop {
        leader.room().await;
        failing::review(&leader).await?;
        let has_changes = epochs::expire(&leader).await?;
        // Shard time is stored with each entry. Without one, a shard that often changes its leader would never age.
        let now = rows::expiry(leader.state().gate.time_ms(), &[]);
        if saved.elapsed() >= TIME_SAVED_EVERY.millis()
            && (has_changes || leader.first(now, &rows::end_of(Row::Expiry.prefix())).await?.is_some())
        {
            leader.state().gate.save_time();
            saved = Instant::now();
        }
        let abandoned = leader.state().mailboxes.take_abandoned();
        mailbox::reject_abandoned(abandoned);
        tokio::time::sleep(EXPIRY_PERIOD.millis()).await;
    }
}

/// A page of the index. It prefetches what [`judge`] reads for them.
async fn expired(leader: &Leader, span: Span) -> Result<Page, Broken> {
    let reading = leader.state().gate.read(span, PAGE_ROWS.get());
    let (page, mut needed) = (reading.page().await?, Vec::new());
    for (_, row) in page.rows.iter().filter_map(|(index, _)| rows::parse_index(index)) {
        if let Some(key) = parse_state(&row) {
            needed.extend([scheduled(&key), rows::indexes::of_key(&key), elements(&key, 0)]);
        }
        needed.push(row);
    }
    leader.prefetch(needed).await.map(|()| page)
}

enum Fate {
    /// The row was deleted, or does not expire any more.
    Unindexed,
    /// It is checked again at this shard time.
    Kept(u64),
    /// With the writes that remove it, and the rows that it leases.
    Expired(Vec<Write>),
    /// It is the state of a key, which this record deletes as a turn would.
    Idle(Key, Box<TurnRecord>, Replaced),
}

async fn expire_row(leader: &Leader, index: Bytes) -> Result<(), Broken> {
    let (_, row) = leader.term.health.parsed(rows::parse_index(&index))?;
    let (mut state, fate) = leader.lock_with(|state, cached| judge(leader, state, cached, &row)).await?;
    let mut writes = vec![(index, None)];
    let mut releases = Vec::new();
    match fate {
        Fate::Unindexed => {}
        Fate::Kept(again_ms) => writes.push((rows::expiry(again_ms, &row), Some(Bytes::new()))),
        Fate::Expired(removals) => {
            host::reached("a row expires");
            writes.extend(removals);
        }
        Fate::Idle(key, record, replaced) => {
            host::reached("a row expires");
            record.apply_admitted(leader, &mut state, (&key, &replaced), (&mut writes, &mut releases));
        }
    }
    leader.submit(&mut state, writes, releases);
    Ok(())
}

/// A row is indexed once, and not each time that it is renewed. So the index may be early, and is then moved.
fn judge(leader: &Leader, state: &State, cached: &Cached<'_>, row: &Bytes) -> Result<Fate, Unread> {
    let Some(Expiring { expires_ms: Some(expires_ms), value: () }) = cached.get(row)? else {
        return Ok(Fate::Unindexed);
    };
    let (now_ms, key) = (state.gate.time_ms(), parse_state(row));
    let lease = parse_lease(row);
    let (expires_ms, is_in_use) = match &key {
        None => (expires_ms, lease.as_ref().is_some_and(|(key, _)| state.putting_back.contains(key))),
        // The kind's current setting decides, so a program that keeps keys longer keeps the old ones too.
        Some(key) => match leader.node.kind(key.kind()).ok().and_then(|kind| kind.options().delete_after) {
            None => (expires_ms, true),
            Some(life) => {
                let is_in_use = state.mailboxes.activity(key).is_some()
                    || state.locks.contains(key)
                    || cached.first(scheduled(key), &rows::end_of(&scheduled(key)))?.is_some();
                (expires_ms.saturating_add(schedule::milliseconds(life)), is_in_use)
            }
        },
    };
    if expires_ms >= now_ms || is_in_use {
        // A key in use is checked ever more rarely, as its expiry recedes into the past.
        let again_ms =
            expires_ms.max(now_ms + (now_ms.saturating_sub(expires_ms) / 2).min(RECHECK_MS_MAX) + 1);
        return Ok(Fate::Kept(again_ms));
    }
    let mut removals = vec![(row.clone(), None)];
    if let Some(key) = key {
        removals.extend(
            collections::may_have_rows(cached, &key)?
                .then(|| collections::discard_collections(&state.gate, &key)),
        );
        let record = TurnRecord { writes: removals, fate: StateFate::Deleted, ..TurnRecord::default() };
        let replaced = record.read_replaced(state, cached, &key)?;
        return Ok(Fate::Idle(key, Box::new(record), replaced));
    }
    if let Some((key, staging)) = &lease {
        let marker = elements(key, *staging);
        // Release 0.1.4 has ended a put-back by deleting only the marker.
        if cached.bytes(&marker)?.is_some()
            && let Some(Expiring { value: end, .. }) = cached.get(row)?
        {
            removals.push(rows::collections::garbage(&marker, elements(key, end)));
            removals.push((marker, None));
        }
    }
    Ok(Fate::Expired(removals))
}

const PAGE_ROWS: Limit = Limit::new("rows of a page of expired rows", 256, 1);
pub(super) const EXPIRY_PERIOD: Limit = Limit::new("ms between expiries", 10_000, 250);
const TIME_SAVED_EVERY: Limit = Limit::new("ms between saves of shard time", 600_000, 1_000);
const RECHECK_MS_MAX: u64 = 3_600_000;
