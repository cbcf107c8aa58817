//! Deletes the rows that nothing refers to any more, in the background.

use std::sync::Arc;

use bytes::Bytes;
use netkernel::host::{self, Limit};
use shards::rows::Span;
use shards::{Broken, Reading};
use tokio::sync::oneshot;

use crate::books::{Cached, Release};
use crate::format::rows::collections::GARBAGE;
use crate::format::rows::{self, Row};
use crate::leader::clean_up::{self, Chore};
use crate::leader::{Leader, State};

pub(crate) async fn run(leader: Arc<Leader>) -> Result<(), Broken> {
    let signal = leader.state().garbage.added();
    loop {
        let added = signal.notified();
        clean_up::begin_step(&mut leader.state(), Chore::Garbage);
        load(&leader).await?;
        if !sweep(&leader).await? {
            added.await;
        }
    }
}

/// Counts the rows that wait for their deletion. It reads them all, and relies on nothing that the leader has in memory.
pub(crate) async fn count(leader: &Leader) -> Result<u64, Broken> {
    let snapshot =
        leader.state().gate.snapshot(&Span::new(GARBAGE.into(), rows::end_of(Row::Element.prefix())));
    let keys_in = async |mut span: Span, each: &mut (dyn FnMut(Bytes, Bytes) + Send)| {
        while !span.is_empty() {
            let page = snapshot.scan(span.from.clone(), span.until.clone(), PAGE_ROWS.normal).await?;
            page.rows.into_iter().for_each(|(row, value)| each(row, value));
            span.advance(page.next);
        }
        Ok::<_, Broken>(())
    };
    let (mut ranges, mut count) = (Vec::new(), 0);
    let all = Span::new(GARBAGE.into(), rows::end_of(GARBAGE));
    keys_in(all, &mut |row, until| ranges.push(Span::new(row.slice(GARBAGE.len()..), until))).await?;
    // A trimmed log may lie within a deleted key.
    let mut counted_until = Bytes::new();
    for Span { from, until, .. } in ranges {
        keys_in(Span::new(from.max(counted_until.clone()), until.clone()), &mut |_, _| count += 1).await?;
        counted_until = counted_until.max(until);
    }
    Ok(count)
}

/// Reads a page of the stored ranges, if memory has room for it.
async fn load(leader: &Leader) -> Result<(), Broken> {
    let read = |state: &State, cached: &Cached<'_>| {
        let from = state.garbage.next_to_read();
        from.map(|from| cached.scan(from, &rows::end_of(GARBAGE), PAGE_ROWS.get())).transpose()
    };
    let (mut state, Some(page)) = leader.lock_with(read).await? else { return Ok(()) };
    for (row, until) in &page.rows {
        let is_ours = |letter| row[GARBAGE.len()..].starts_with(letter) && until.starts_with(letter);
        let is_sound = is_ours(Row::Element.prefix()) || is_ours(Row::IndexEntry.prefix());
        leader.term.health.parsed(is_sound.then_some(()))?;
    }
    state.garbage.add_read(page);
    Ok(())
}

/// Deletes a page of rows, of as many ranges as that takes. Returns false if none is left.
///
/// One page is in flight at a time, so that turns wait for at most one.
async fn sweep(leader: &Leader) -> Result<bool, Broken> {
    let mut ranges = Vec::new();
    let (reading, known, has_unread) = {
        let State { garbage, gate, .. } = &*leader.state();
        let mut readings = garbage.ranges().map(|(row, span)| {
            ranges.push((row.clone(), span.until.clone()));
            gate.read(span.clone(), PAGE_ROWS.get()).with_foreign_rows()
        });
        (Reading::pages(&mut readings, PAGE_ROWS.get()), garbage.len(), garbage.has_unread())
    };
    let pages = reading.await?;
    let is_behind = has_unread || pages.len() < known || pages.iter().any(|page| page.next.is_some());
    let finished = ranges.iter().zip(&pages).filter(|(_, page)| page.next.is_none()).map(|(range, _)| range);
    let deleted = pages.iter().flat_map(|page| &page.rows).chain(finished);
    clean_up::end_step(leader, &mut leader.state(), &Chore::Garbage, deleted, is_behind);
    if pages.is_empty() {
        tokio::task::yield_now().await;
        return Ok(has_unread);
    }

    leader.room_to_clean_up().await;
    let (signal, committed) = oneshot::channel();
    {
        let (state, mut writes) = (&mut *leader.state(), Vec::new());
        for ((row, until), page) in ranges.into_iter().zip(pages) {
            writes.extend(page.rows.into_iter().map(|(row, _)| (row, None)));
            if state.garbage.advance(&row, page.next.unwrap_or(until)) {
                writes.push((row, None));
            }
        }
        if writes.is_empty() {
            return Ok(true);
        }
        host::reached("garbage is swept");
        leader.submit(state, writes, [Release::Signal(signal)]);
    }
    // Otherwise the leader has ended.
    Ok(committed.await.is_ok())
}

const PAGE_ROWS: Limit = Limit::new("rows of a page of garbage", 2_048, 1);
