//! The sizes of inboxes, and the calls that wait in them.

use std::collections::BTreeMap;

use bytes::Bytes;
use genserver::Tagged;
use keyed::Key;
use shards::rows::Page;
use shards::{Broken, Gate, Leadership, Loader};

use super::Release;
use crate::format::rows::reminders::{Scheduled, message, reschedule, scheduled};
use crate::format::rows::{self, Write};
use crate::format::wire::Ask;

/// The sizes of the inboxes that are in use or long. Any other is cheap to count.
#[derive(Default)]
pub(crate) struct Inboxes {
    sizes: BTreeMap<Key, Size>,
    /// The rows of the messages that are about to be submitted.
    created: Vec<Bytes>,
}

impl Inboxes {
    /// Adds the writes that put a message at the end of a key's inbox, and returns its row.
    pub(crate) fn enqueue(
        &mut self,
        gate: &Gate<Release>,
        writes: &mut Vec<Write>,
        key: &Key,
        sent: Tagged,
    ) -> Bytes {
        if let Some(size) = self.sizes.get_mut(key).filter(|size| size.uncounted.is_none()) {
            (size.messages, size.bytes) = (size.messages + 1, size.bytes + sent.body.len());
        }
        let row = message(key, gate.next_number());
        let earlier = writes.len();
        reschedule(writes, row.clone(), None, Some(&Scheduled::once(0, sent)));
        self.created.extend(writes[earlier..].iter().map(|(row, _)| row.clone()));
        row
    }

    pub(crate) fn take_created(&mut self) -> impl Iterator<Item = Bytes> {
        self.created.drain(..)
    }

    /// A message of this size has left the front of a key's inbox, or any place that is counted.
    pub(crate) fn dequeue(&mut self, key: &Key, bytes: usize) {
        if let Some(size) = self.sizes.get_mut(key) {
            assert!(
                size.uncounted.is_some() || size.messages > 0,
                "a message leaves the inbox that has counted it"
            );
            (size.messages, size.bytes) = (size.messages.saturating_sub(1), size.bytes.saturating_sub(bytes));
        }
    }

    /// Like [`dequeue`](Self::dequeue), for a message at any place.
    pub(crate) fn remove(&mut self, key: &Key, row: &Bytes, bytes: usize) {
        let uncounted = self.sizes.get(key).and_then(|size| size.uncounted.as_ref());
        if uncounted.is_none_or(|uncounted| row < uncounted) {
            self.dequeue(key, bytes);
        }
    }

    /// The key is not in memory.
    pub(crate) fn forget_if_short(&mut self, key: &Key) {
        if self.sizes.get(key).is_some_and(|size| !size.is_long()) {
            self.sizes.remove(key);
        }
    }

    /// Whether another message leaves an inbox below `limit`, as far as that is known without the disk. If so, wake the key.
    pub(crate) fn has_known_room(&mut self, gate: &Gate<Release>, key: &Key, limit: usize) -> bool {
        let has_room = |size: &Size| size.uncounted.is_none() && !size.reaches(limit - 1);
        if let Some(size) = self.sizes.get(key) {
            return has_room(size);
        }
        let empty = Size { messages: 0, bytes: 0, uncounted: None, has_task: false };
        let end = rows::end_of(&scheduled(key));
        let page = gate.cached(&Loader::default()).scan(&message(key, 0), &end, DELETED_ROWS_MAX);
        let is_empty = page.is_ok_and(|page| page.rows.is_empty() && page.next.is_none());
        if !is_empty || !has_room(&empty) {
            return false;
        }
        self.sizes.insert(key.clone(), empty);
        true
    }

    pub(crate) fn has_begun_count(&self, key: &Key) -> bool {
        self.sizes.contains_key(key)
    }

    /// How far the count of an inbox has come. It begins one if there is none.
    pub(crate) fn counted(&mut self, key: &Key) -> Size {
        self.size(key).clone()
    }

    /// Adds the page that begins at `from` to a count, unless another task has done that.
    pub(crate) fn count_page(
        &mut self,
        term: &Leadership,
        key: &Key,
        from: Bytes,
        page: Page,
    ) -> Result<Size, Broken> {
        let size = self.size(key);
        if size.uncounted == Some(from) {
            for (_, value) in &page.rows {
                size.bytes += term.health.decode::<Scheduled>(value)?.message.body.len();
            }
            size.messages += page.rows.len();
            size.uncounted = page.next;
        }
        Ok(size.clone())
    }

    /// Whether the caller is the first to ask, and so must start the task that counts the rest.
    pub(crate) fn claim_count(&mut self, key: &Key) -> bool {
        !std::mem::replace(&mut self.size(key).has_task, true)
    }

    fn size(&mut self, key: &Key) -> &mut Size {
        let unknown = || Size { messages: 0, bytes: 0, uncounted: Some(message(key, 0)), has_task: false };
        self.sizes.entry(key.clone()).or_insert_with(unknown)
    }
}

/// The size of the first messages of an inbox. They leave at its front and arrive at its end, so a count can pause between pages.
#[derive(Clone)]
pub(crate) struct Size {
    pub(crate) messages: usize,
    pub(crate) bytes: usize,
    /// The row at which the count continues. `None` if it has reached the end.
    pub(crate) uncounted: Option<Bytes>,
    /// A task counts the rest.
    has_task: bool,
}

impl Size {
    pub(crate) fn reaches(&self, messages: usize) -> bool {
        self.messages >= messages || self.bytes >= INBOX_BYTES_MAX
    }

    pub(crate) fn is_long(&self) -> bool {
        self.messages >= LONG_MESSAGES || self.bytes >= LONG_BYTES
    }
}

/// The calls that this leader has stored, and that have not begun.
#[derive(Default)]
pub(crate) struct WaitingCalls {
    /// The row of each, by its sender and its ticket.
    rows: BTreeMap<(Key, u64), Bytes>,
    /// The key and the size of each, by its row.
    calls: BTreeMap<Bytes, (Key, usize)>,
}

impl WaitingCalls {
    /// The row of the oldest call to a key.
    pub(crate) fn first(&self, key: &Key) -> Option<&Bytes> {
        let (row, (callee, _)) = self.calls.range(scheduled(key)..).next()?;
        (callee == key).then_some(row)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.calls.len() >= WAITING_MAX
    }

    pub(crate) fn contains(&self, row: &Bytes) -> bool {
        self.calls.contains_key(row)
    }

    pub(crate) fn add(&mut self, (from, ticket): (Key, u64), row: Bytes, to: Key, bytes: usize) {
        self.rows.insert((from, ticket), row.clone());
        self.calls.insert(row, (to, bytes));
    }

    /// Takes a call for its turn. Returns false if it was withdrawn.
    pub(crate) fn begin(&mut self, ask: &Ask, row: &Bytes) -> bool {
        self.rows.remove(&(ask.from.clone(), ask.ticket));
        self.calls.remove(row).is_some()
    }

    /// Takes a call that has not begun, and returns its row, its key and its size.
    pub(crate) fn withdraw(&mut self, from: &Key, ticket: u64) -> Option<(Bytes, (Key, usize))> {
        let row = self.rows.remove(&(from.clone(), ticket))?;
        self.calls.remove_entry(&row)
    }
}

const INBOX_BYTES_MAX: usize = 64 << 20;
/// They are passed under the leader's lock.
const DELETED_ROWS_MAX: usize = 16;
const LONG_MESSAGES: usize = 256;
const LONG_BYTES: usize = 1 << 20;
/// They take about 64 MiB of a leader's memory.
const WAITING_MAX: usize = 200_000;
