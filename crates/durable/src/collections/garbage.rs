//! Deletes the rows that nothing refers to any more, in the background.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use keyed::Key;
use netkernel::host::{self, Limit};
use shards::rows::{Page, Span};
use shards::{Broken, Gate, Reading, Unread};
use tokio::sync::{Notify, oneshot};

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
    /// There are further rows to delete.
    added: Arc<Notify>,
}

impl Garbage {
    pub(crate) fn new() -> Self {
        Self { known: BTreeMap::new(), unread: Some(Bytes::from_static(GARBAGE)), added: Arc::default() }
    }

    /// Takes the ranges among these writes.
    pub(crate) fn note(&mut self, writes: &[Write]) {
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
        if has_any {
            self.added.notify_waiters();
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.known.len()
    }

    pub(crate) fn added(&self) -> Arc<Notify> {
        Arc::clone(&self.added)
    }

    /// The row of each known range, and what is left of that.
    pub(crate) fn ranges(&self) -> impl Iterator<Item = (&Bytes, &Span)> {
        self.known.iter()
    }

    pub(crate) fn has_unread(&self) -> bool {
        self.unread.is_some()
    }

    /// Where to read further ranges, if there may be any and memory has room for them.
    pub(crate) fn next_to_read(&self) -> Option<&Bytes> {
        self.unread.as_ref().filter(|_| self.known.len() <= KNOWN_MAX.get() / 2)
    }

    pub(crate) fn add_read(&mut self, page: Page) {
        self.unread = page.next;
        for (row, until) in page.rows {
            self.insert(row, until);
        }
    }

    /// The range of a row is swept up to `from`. Returns whether nothing is left of it.
    pub(crate) fn advance(&mut self, row: &Bytes, from: Bytes) -> bool {
        let span = self.known.get_mut(row).expect("only the task that sweeps removes a range");
        span.from = from;
        let is_swept = span.is_empty();
        if is_swept {
            self.known.remove(row);
        }
        is_swept
    }

    /// A key that was deleted again has a longer range. No row returns to the part that is swept.
    fn insert(&mut self, row: Bytes, until: Bytes) {
        let whole = Span::new(row.slice(GARBAGE.len()..), until.clone());
        self.known.entry(row).or_insert(whole).until = until;
    }
}

/// The write that has all collections of a key deleted. Those of its next life get higher ids.
pub(crate) fn discard_collections(gate: &Gate<Release>, key: &Key) -> Write {
    garbage(&elements(key, 0), elements(key, gate.next_number()))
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
const KNOWN_MAX: Limit = Limit::new("ranges of garbage in memory", 8_192, 1);
