//! Who wants to hear of changes, and what they have not read yet.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use crate::outbox::{Caller, Outbox};
use crate::proto::{Batch, Entry, change};
use crate::wire::{Changes, Watch};

/// The watchers of the partitions that this node tells of.
#[derive(Default)]
pub(crate) struct Watchers(BTreeMap<u64, Watcher>);

struct Watcher {
    prefix: Bytes,
    partitions: BTreeSet<u16>,
    unread: VecDeque<Entry>,
    unread_bytes: usize,
    missed: bool,
    waiting: Option<Caller>,
    /// When it asked last.
    asked: Instant,
}

impl Watchers {
    /// A watcher asks for what is new.
    pub(crate) fn poll(&mut self, watch: Watch, caller: Caller, now: Instant, outbox: &mut Outbox) {
        let is_new = !self.0.contains_key(&watch.id);
        if is_new && self.0.len() >= WATCHERS_MAX {
            return caller.responder.refuse(netkernel::Refusal::Overloaded);
        }
        let watcher = self.0.entry(watch.id).or_insert_with(|| Watcher {
            prefix: watch.prefix,
            partitions: watch.partitions.into_iter().collect(),
            unread: VecDeque::new(),
            unread_bytes: 0,
            missed: true,
            waiting: None,
            asked: now,
        });
        watcher.asked = now;
        watcher.waiting = Some(caller);
        watcher.answer(is_new, outbox);
    }

    /// These changes are stored.
    pub(crate) fn tell(&mut self, batch: &Batch, now: Duration, outbox: &mut Outbox) {
        if self.0.is_empty() {
            return;
        }
        for (partition, key, record) in &batch.entries {
            let mut watchers =
                self.0.values_mut().filter(|watcher| watcher.partitions.contains(partition)).peekable();
            if watchers.peek().is_none() {
                continue;
            }
            let Some(entry) = change(key, record.as_ref(), now) else { continue };
            for watcher in watchers.filter(|watcher| entry.key.row_name().starts_with(&watcher.prefix)) {
                watcher.push(entry.clone());
            }
        }
        for watcher in self.0.values_mut() {
            watcher.answer(false, outbox);
        }
    }

    /// Answers those that have waited for long, and forgets those that ask no more. Whether there are any left.
    pub(crate) fn expire(&mut self, now: Instant, outbox: &mut Outbox) -> bool {
        self.0.retain(|_, watcher| watcher.waiting.is_some() || now - watcher.asked < FORGOTTEN_AFTER);
        for watcher in self.0.values_mut().filter(|watcher| now - watcher.asked >= ANSWERED_AFTER) {
            watcher.answer(true, outbox);
        }
        !self.0.is_empty()
    }
}

impl Watcher {
    fn push(&mut self, entry: Entry) {
        self.unread_bytes += size(&entry);
        self.unread.push_back(entry);
        if self.unread.len() > UNREAD_MAX || self.unread_bytes > UNREAD_BYTES_MAX {
            self.unread.clear();
            self.unread_bytes = 0;
            self.missed = true;
        }
    }

    /// Answers if there is anything new, or in any case.
    fn answer(&mut self, in_any_case: bool, outbox: &mut Outbox) {
        if self.unread.is_empty() && !self.missed && !in_any_case {
            return;
        }
        let Some(caller) = self.waiting.take() else { return };
        let (mut entries, mut bytes) = (Vec::new(), 0);
        while bytes < ANSWER_BYTES
            && let Some(entry) = self.unread.pop_front()
        {
            bytes += size(&entry);
            entries.push(entry);
        }
        self.unread_bytes -= bytes;
        outbox.reply(caller, &Changes { entries, missed: std::mem::take(&mut self.missed) });
    }
}

fn size(entry: &Entry) -> usize {
    let values: usize = entry.values.iter().map(|value| value.value.len()).sum();
    values + entry.key.row_name().len() + entry.key.field_name().map_or(0, <[u8]>::len)
}

/// Of one node and table.
const WATCHERS_MAX: usize = 1_024;
/// More than a watcher reads late that reads at all.
const UNREAD_MAX: usize = 10_000;
/// Twice what one node writes at once. Watchers of the same keys share the values.
const UNREAD_BYTES_MAX: usize = 32 << 20;
/// An answer ends with the value that reaches this size.
const ANSWER_BYTES: usize = 512 << 10;
pub(crate) const ANSWERED_AFTER: Duration = Duration::from_secs(20);
const FORGOTTEN_AFTER: Duration = Duration::from_secs(60);
