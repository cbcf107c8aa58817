//! Deletes the rows that nothing refers to any more, in the background.

use std::sync::Arc;

use bytes::Bytes;
use keyed::Key;
use netkernel::host::{self, Limit};
use shards::rows::Span;
use shards::{Broken, Unread};

use crate::format::rows::collections::{GARBAGE, elements, garbage};
use crate::format::rows::{self, Row, Write};
use crate::leader::{Cached, Leader, State};

/// The write that has all collections of a key deleted. Those of its next life get higher ids.
pub(crate) fn of_key(state: &State, key: &Key) -> Write {
    garbage(&elements(key, 0), elements(key, state.gate.next_number()))
}

/// Whether the key has a row in any collection. Rows that were just deleted may count.
pub(crate) fn may_have_rows(cached: &Cached<'_>, key: &Key) -> Result<bool, Unread> {
    let page = cached.scan(&elements(key, 0), &elements(key, u64::MAX), 1)?;
    Ok(!page.rows.is_empty() || page.next.is_some())
}

pub(crate) fn is_garbage(row: &[u8]) -> bool {
    row.starts_with(GARBAGE)
}

pub(crate) async fn run(leader: Arc<Leader>) -> Result<(), Broken> {
    loop {
        let added = leader.has_garbage.notified();
        let first = leader.first(Bytes::from_static(GARBAGE), &rows::end_of(GARBAGE)).await?;
        match first {
            Some((row, until)) => sweep(&leader, row, until).await?,
            None => added.await,
        }
    }
}

/// One batch is in flight at a time, so that turns wait for at most one.
async fn sweep(leader: &Leader, row: Bytes, until: Bytes) -> Result<(), Broken> {
    let mut span = Span::new(row.slice(GARBAGE.len()..), until.clone());
    let is_ours = |letter| span.from.starts_with(letter) && until.starts_with(letter);
    leader
        .term
        .health
        .parsed((is_ours(Row::Element.prefix()) || is_ours(Row::IndexEntry.prefix())).then_some(()))?;
    while !span.is_empty() {
        let reading = leader.state().gate.read(span.clone(), PAGE_ROWS.get());
        let page = reading.with_foreign_rows().page().await?;
        span.advance(page.next);
        if !page.rows.is_empty() {
            host::reached("garbage is swept");
            leader.write(page.rows.into_iter().map(|(row, _)| (row, None)).collect()).await;
        }
    }
    leader.room().await;
    let (mut state, current) = leader.lock_with(|_, cached| cached.bytes(&row)).await?;
    // A key that was deleted again has a longer range now.
    if current == Some(until) {
        leader.submit(&mut state, vec![(row, None)], []);
    }
    Ok(())
}

const PAGE_ROWS: Limit = Limit::new("rows of a page of garbage", 512, 1);
