//! The rows of collections that wait for their deletion, and the followers that wait for new ones.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use genserver::Tagged;
use keyed::Key;
use netkernel::host::Limit;
use shards::rows::{Page, Span};
use shards::{Gate, Unread};
use tokio::sync::Notify;

use super::{Cached, Release};
use crate::format::encoding;
use crate::format::rows::Write;
use crate::format::rows::collections::{GARBAGE, Header, elements, garbage};
use crate::sync::locked;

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

/// The keys that followers wait for.
#[derive(Default)]
pub(crate) struct Followers {
    waiting: HashMap<Key, Arc<Notify>>,
    /// A state and its collections. All followers of a key read it after each turn.
    last_read: Mutex<(Bytes, Vec<(String, Header)>)>,
}

impl Followers {
    /// A turn has changed the key's state.
    pub(crate) fn wake(&self, key: &Key) {
        if let Some(changed) = self.waiting.get(key) {
            changed.notify_waiters();
        }
    }

    /// What wakes a new follower of a key. It must give that back.
    pub(crate) fn add(&mut self, key: &Key) -> Arc<Notify> {
        Arc::clone(self.waiting.entry(key.clone()).or_default())
    }

    pub(crate) fn remove(&mut self, key: &Key, changed: Arc<Notify>) {
        drop(changed);
        if self.waiting.get(key).is_some_and(|changed| Arc::strong_count(changed) == 1) {
            self.waiting.remove(key);
        }
    }

    /// Shows `look` the path and the header of each collection in a state.
    pub(crate) fn with_collections<T>(
        &self,
        stored: &Tagged,
        look: impl FnOnce(&[(String, Header)]) -> T,
    ) -> T {
        let (body, collections) = &mut *locked(&self.last_read);
        if *body != stored.body {
            *collections = encoding::tree_of(stored).map_or_default(|tree| Header::all_in(&tree));
            *body = stored.body.clone();
        }
        look(collections)
    }
}

const KNOWN_MAX: Limit = Limit::new("ranges of garbage in memory", 8_192, 1);
