//! Adds the rows of a collection that a turn has moved or put back, as they are now. Release 0.1.6 also left large turns for it.

use std::sync::Arc;

use bytes::Bytes;
use keyed::Key;
use netkernel::host::{self, Limit};
use shards::rows::Span;
use shards::{Broken, Unread, encode};

use super::rows_of;
use crate::books::Cached;
use crate::format::rows::changes::{Backfill, StoredChange, Subject, backfills, parse_backfill};
use crate::format::rows::collections::header_in;
use crate::format::rows::turns::state as state_row;
use crate::format::rows::{self, Row};
use crate::leader::Leader;
use crate::leader::staging::ENTRY_BYTES;
use crate::streams::store;

/// It waits for a commit after as many bytes as a turn adds, so that turns wait behind no more.
pub(crate) async fn run(leader: Arc<Leader>) -> Result<(), Broken> {
    let prefix = Row::Backfill.prefix();
    let (mut from, mut uncommitted_bytes) = (Bytes::from_static(prefix), 0);
    let signals = leader.state().streams.signals();
    loop {
        let added = signals.has_backfill.notified();
        match leader.first(from.clone(), &rows::end_of(prefix)).await? {
            Some((row, _)) => {
                uncommitted_bytes += add_page(&leader, &row).await?;
                // The keys take turns, so a large collection delays no other.
                from = rows::after(&row);
            }
            None if from == prefix => added.await,
            None => from = Bytes::from_static(prefix),
        }
        if uncommitted_bytes >= ENTRY_BYTES.get() {
            leader.write(Vec::new()).await;
            uncommitted_bytes = 0;
        }
    }
}

/// Whether a turn has left anything for this feed.
pub(super) fn is_pending(cached: &Cached<'_>, feed: &str) -> Result<bool, Unread> {
    let prefix = backfills(feed);
    Ok(cached.first(prefix.clone(), &rows::end_of(&prefix))?.is_some())
}

/// Returns how many bytes it has submitted.
async fn add_page(leader: &Leader, row: &Bytes) -> Result<usize, Broken> {
    let health = &leader.term.health;
    let (name, key) = health.parsed(parse_backfill(row))?;
    let subject = health.parsed(Subject::of(name))?;
    // A turn may begin it again at any time, so it is read under the lock that replaces it.
    let read = |cached: &Cached<'_>| {
        let Some(Backfill { from, until }) = cached.get(row)? else { return Ok((Vec::new(), None)) };
        let (changes, next) = read_page(cached, &key, subject, Span::new(from, until.clone()))?;
        Ok((changes, next.map(|from| Backfill { from, until })))
    };
    leader.room().await;
    let (mut state, (changes, rest)) = leader.lock_with(|_, cached| read(cached)).await?;
    let Some(mut head) = state.streams.head(name).filter(|head| head.epoch().is_some()).cloned() else {
        // The scans of its next epoch will have these rows.
        leader.submit(&mut state, vec![(row.clone(), None)], []);
        return Ok(row.len());
    };
    host::reached("changes are added in the background");
    let mut writes = Vec::from_iter(changes.iter().map(|change| head.append_change(name, &key, change)));
    writes.push((row.clone(), rest.as_ref().map(encode)));
    let bytes = shards::rows::size(&writes);
    store(leader, &mut state, name, head, writes);
    Ok(bytes)
}

/// The changes of the first rows of a span, and the row at which to continue.
fn read_page(
    cached: &Cached<'_>,
    key: &Key,
    subject: Subject<'_>,
    span: Span,
) -> Result<(Vec<StoredChange>, Option<Bytes>), Unread> {
    let nothing = || Ok((Vec::new(), None));
    let Some(state) = cached.bytes(&state_row(key.as_str()))? else { return nothing() };
    let Some(field) = subject.field else { return Ok((vec![StoredChange::State(state)], None)) };
    let Some(header) = header_in(&state, field) else { return nothing() };
    let (span, prefix) = rows_of(key, header, span);
    if span.is_empty() {
        return nothing();
    }
    let page = rows::without_prefix(cached.scan(&span.from, &span.until, PAGE_ROWS.get())?, &prefix);
    let (mut changes, mut bytes) = (Vec::new(), 0);
    for (row, value) in page.rows {
        bytes += row.len() + value.len();
        if bytes > ENTRY_BYTES.get() && !changes.is_empty() {
            return Ok((changes, Some(row)));
        }
        changes.push(StoredChange::Set { row, value });
    }
    Ok((changes, page.next))
}

const PAGE_ROWS: Limit = Limit::new("rows of a page of a feed's backfill", 256, 1);
