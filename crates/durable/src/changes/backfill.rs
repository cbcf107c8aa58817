//! Adds the states and rows that a turn has left for the background, as they are now.

use std::sync::Arc;

use bytes::Bytes;
use keyed::Key;
use netkernel::host::{self, Limit};
use shards::rows::Span;
use shards::{Broken, Unread, encode};

use super::turn::TURN_BYTES;
use super::{header_in, rows_of};
use crate::format::rows::changes::{Backfill, StoredChange, Subject};
use crate::format::rows::turns::state as state_row;
use crate::format::rows::{self, Row};
use crate::leader::{Cached, Leader};
use crate::streams::leader::store;

/// One page is in flight at a time, so that turns wait for at most one.
pub(crate) async fn run(leader: Arc<Leader>) -> Result<(), Broken> {
    let prefix = Row::Backfill.prefix();
    let mut from = Bytes::from_static(prefix);
    loop {
        let added = leader.has_backfill.notified();
        match leader.first(from.clone(), &rows::end_of(prefix)).await? {
            Some((row, value)) => {
                add_page(&leader, &row, leader.term.health.decode(&value)?).await?;
                // The keys take turns, so a large collection delays no other.
                from = rows::after(&row);
            }
            None if from == prefix => added.await,
            None => from = Bytes::from_static(prefix),
        }
    }
}

/// Whether a turn has left anything.
pub(super) fn is_pending(cached: &Cached<'_>) -> Result<bool, Unread> {
    let prefix = Row::Backfill.prefix();
    Ok(cached.first(Bytes::from_static(prefix), &rows::end_of(prefix))?.is_some())
}

async fn add_page(leader: &Leader, row: &Bytes, backfill: Backfill) -> Result<(), Broken> {
    let health = &leader.term.health;
    let (key, _) = health.parsed(rows::parse_keyed(row))?;
    let subject = health.parsed(Subject::of(&backfill.feed))?;
    let span = Span::new(backfill.from.clone(), backfill.until.clone());
    leader.room().await;
    {
        // A split has given the key away, with this row.
        let read = |cached: &Cached<'_>| match leader.owns(&key) {
            true => read_page(cached, &key, subject, span.clone()),
            false => Ok((Vec::new(), None)),
        };
        let (mut state, (changes, next)) = leader.lock_with(|_, cached| read(cached)).await?;
        let head = state.streams.head(&backfill.feed).filter(|head| head.epoch().is_some()).cloned();
        match head {
            Some(mut head) => {
                host::reached("changes are added in the background");
                let name = backfill.feed.clone();
                let mut writes =
                    Vec::from_iter(changes.iter().map(|change| head.append_change(&name, &key, change)));
                writes.push((row.clone(), next.map(|from| encode(&Backfill { from, ..backfill }))));
                store(leader, &mut state, &name, head, writes);
            }
            // The scans of its next epoch will have these rows.
            None => leader.submit(&mut state, vec![(row.clone(), None)], []),
        }
    }
    leader.write(Vec::new()).await;
    Ok(())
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
        if bytes > TURN_BYTES.get() && !changes.is_empty() {
            return Ok((changes, Some(row)));
        }
        changes.push(StoredChange::Set { row, value });
    }
    Ok((changes, page.next))
}

const PAGE_ROWS: Limit = Limit::new("rows of a page of a feed's backfill", 256, 1);
