//! Deletes receipts and idle keys when their shard time has come.

use std::sync::Arc;

use bytes::Bytes;
use keyed::Key;
use netkernel::host::{self, Limit};
use shards::Broken;
use shards::rows::{Page, Span};
use tokio::time::Instant;

use super::{Leader, State, mailbox};
use crate::collections::garbage;
use crate::format::rows::collections::elements;
use crate::format::rows::reminders::scheduled;
use crate::format::rows::turns::parse_state;
use crate::format::rows::{self, Expiring, Write};
use crate::format::wire::TURN_BYTES_MAX;
use crate::reminders::failing;
use crate::{indexes, schedule};

/// Runs every few seconds. It also reviews the failing items, and drops the calls that nobody waits for any more.
pub(super) async fn run(leader: Arc<Leader>) -> Result<(), Broken> {
    let (mut from, mut saved) = (rows::expiry(0, &[]), Instant::now());
    loop {
        leader.room().await;
        let until = rows::expiry(leader.state().gate.time_ms(), &[]);
        let page = expired(&leader, Span::new(from, until.clone())).await?;
        let next = {
            let (mut state, mut writes) = (leader.state(), Vec::new());
            for (row, _) in page.rows {
                expire_row(&leader, &mut state, &row, &mut writes)?;
                writes.push((row, None));
                // A key may have many entries in indexes.
                if shards::rows::size(&writes) >= TURN_BYTES_MAX / 2 {
                    leader.submit(&mut state, std::mem::take(&mut writes), []);
                }
            }
            failing::review(&leader, &mut state, &mut writes)?;
            // Shard time is stored with each entry. Without one, a shard that often changes its leader would never age.
            if saved.elapsed() >= TIME_SAVED_EVERY.millis()
                && state.gate.first(until.clone(), &rows::end_of(b"X"))?.is_some()
            {
                state.gate.save_time();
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
            None => {
                let abandoned = leader.state().mailboxes.take_abandoned();
                mailbox::reject_abandoned(abandoned);
                tokio::time::sleep(EXPIRY_PERIOD.millis()).await;
            }
        }
    }
}

/// A page of the index, whose rows only this task deletes. What [`expire_row`] reads for them is then in the cache.
async fn expired(leader: &Leader, span: Span) -> Result<Page, Broken> {
    let reading = leader.state().gate.read(span, PAGE_ROWS.get());
    let (page, mut needed) = (reading.page().await?, Vec::new());
    for (_, row) in page.rows.iter().filter_map(|(index, _)| rows::parse_index(index)) {
        if let Some(key) = parse_state(&row) {
            needed.extend([scheduled(&key), rows::indexes::of_key(&key), elements(&key, 0)]);
        }
        needed.push(row);
    }
    let prefetch = leader.state().gate.prefetch(needed);
    prefetch.await.map(|()| page)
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
    let (now_ms, key) = (state.gate.time_ms(), parse_state(&row));
    let (expires_ms, is_in_use) = match &key {
        None => (expires_ms, false),
        // The kind's current setting decides, so a program that keeps keys longer keeps the old ones too.
        Some(key) => match leader.node.kind(key.kind()).ok().and_then(|kind| kind.options().delete_after) {
            None => (expires_ms, true),
            Some(life) => {
                let item = state.gate.first(scheduled(key), &rows::end_of(&scheduled(key)))?;
                let is_in_use =
                    state.mailboxes.activity(key).is_some() || item.is_some() || state.locks.contains(key);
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
        host::reached("a row expires");
        writes.push((row, None));
        if let Some(key) = &key {
            remove_key(state, key, writes)?;
        }
    }
    Ok(())
}

fn remove_key(state: &mut State, key: &Key, writes: &mut Vec<Write>) -> Result<(), Broken> {
    indexes::remove(state, key, writes)?;
    writes.extend(garbage::if_any_of_key(state, key)?);
    state.unreadable.forget(key);
    state.followers.wake(key);
    Ok(())
}

const PAGE_ROWS: Limit = Limit::new("rows of a page of expired rows", 256, 1);
const EXPIRY_PERIOD: Limit = Limit::new("ms between expiries", 10_000, 250);
const TIME_SAVED_EVERY: Limit = Limit::new("ms between saves of shard time", 600_000, 1_000);
const RECHECK_MS_MAX: u64 = 3_600_000;
