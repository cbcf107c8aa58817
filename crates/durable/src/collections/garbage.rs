//! Deletes the rows that nothing refers to any more, in the background.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use keyed::Key;
use netkernel::host::{self, Limit};
use shards::rows::Span;
use shards::{Broken, Reading, Unread};
use tokio::sync::oneshot;

use crate::format::rows::collections::{GARBAGE, elements, garbage};
use crate::format::rows::{self, Row, Write};
use crate::leader::clean_up::{self, Chore};
use crate::leader::{Cached, Leader, Release, State};

/// The ranges that wait for their deletion. A scan for them would pass all that were deleted since the last checkpoint.
pub(crate) struct Garbage {
    /// What is left of each, by its row.
    known: BTreeMap<Bytes, Span>,
    /// From this row on, further ones may be stored.
    unread: Option<Bytes>,
}

impl Garbage {
    pub(crate) fn new() -> Self {
        Self { known: BTreeMap::new(), unread: Some(Bytes::from_static(GARBAGE)) }
    }

    /// Takes the ranges among these writes, and returns whether there are any.
    pub(crate) fn note(&mut self, writes: &[Write]) -> bool {
        let mut has_any = false;
        for (row, until) in writes.iter().filter(|(row, _)| is_garbage(row)) {
            let Some(until) = until else { continue };
            has_any = true;
            if self.known.len() < KNOWN_MAX.get() || self.known.contains_key(row) {
                self.insert(row.clone(), until.clone());
            } else if self.unread.as_ref().is_none_or(|unread| row < unread) {
                self.unread = Some(row.clone());
            }
        }
        has_any
    }

    pub(crate) fn len(&self) -> usize {
        self.known.len()
    }

    /// A key that was deleted again has a longer range. No row returns to the part that is swept.
    fn insert(&mut self, row: Bytes, until: Bytes) {
        let whole = Span::new(row.slice(GARBAGE.len()..), until.clone());
        self.known.entry(row).or_insert(whole).until = until;
    }
}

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
        let Garbage { known, unread } = &state.garbage;
        let from = unread.as_ref().filter(|_| known.len() <= KNOWN_MAX.get() / 2);
        from.map(|from| cached.scan(from, &rows::end_of(GARBAGE), PAGE_ROWS.get())).transpose()
    };
    let (mut state, Some(page)) = leader.lock_with(read).await? else { return Ok(()) };
    state.garbage.unread = page.next;
    for (row, until) in page.rows {
        let is_ours = |letter| row[GARBAGE.len()..].starts_with(letter) && until.starts_with(letter);
        let is_sound = is_ours(Row::Element.prefix()) || is_ours(Row::IndexEntry.prefix());
        leader.term.health.parsed(is_sound.then_some(()))?;
        state.garbage.insert(row, until);
    }
    Ok(())
}

/// Deletes a page of rows, of as many ranges as that takes. Returns false if none is left.
///
/// One page is in flight at a time, so that turns wait for at most one.
async fn sweep(leader: &Leader) -> Result<bool, Broken> {
    let mut ranges = Vec::new();
    let (reading, known, has_unread) = {
        let State { garbage, gate, .. } = &*leader.state();
        let mut readings = garbage.known.iter().map(|(row, span)| {
            ranges.push((row.clone(), span.until.clone()));
            gate.read(span.clone(), PAGE_ROWS.get()).with_foreign_rows()
        });
        (Reading::pages(&mut readings, PAGE_ROWS.get()), garbage.len(), garbage.unread.is_some())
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
            let span = state.garbage.known.get_mut(&row).expect("only this task removes a range");
            span.from = page.next.unwrap_or(until);
            if span.is_empty() {
                state.garbage.known.remove(&row);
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
const KNOWN_MAX: Limit = Limit::new("ranges of garbage in memory", 8_192, 1);
