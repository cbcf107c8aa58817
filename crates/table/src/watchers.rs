//! The watchers of this node's replicas, and their unread changes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use crate::key::Key;
use crate::outbox::{Caller, Outbox};
use crate::proto::signed::Signatures;
use crate::proto::{Change, Entry};
use crate::wire::{Changes, Watch};

/// The watchers that poll this node, by id.
#[derive(Default)]
pub(crate) struct Watchers(BTreeMap<u64, Watcher>);

struct Watcher {
    prefix: Bytes,
    partitions: BTreeSet<u16>,
    unread: VecDeque<Entry>,
    unread_bytes: usize,
    missed: bool,
    waiting: Option<Caller>,
    /// The time of its last poll.
    asked: Instant,
}

impl Watchers {
    /// A watcher polls for changes.
    pub(crate) fn poll(&mut self, watch: Watch, caller: Caller, now: Instant, outbox: &mut Outbox) {
        let is_new = !self.0.contains_key(&watch.id);
        if is_new && self.0.len() >= WATCHERS_MAX {
            return caller.responder.refuse(netcore::Refusal::Overloaded);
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

    /// Reports the changes of a batch that is on disk.
    pub(crate) fn report(&mut self, changes: impl Iterator<Item = (u16, Change)>, outbox: &mut Outbox) {
        if self.0.is_empty() {
            return;
        }
        for (partition, change) in changes {
            for watcher in self.0.values_mut().filter(|watcher| watcher.partitions.contains(&partition)) {
                let is_watched = |key: &Key| key.row_name().starts_with(&watcher.prefix);
                match &change {
                    Change::Key(entry) if is_watched(&entry.key) => watcher.push(entry.clone()),
                    Change::Key(_) => {}
                    Change::Missed(key) => watcher.missed |= key.as_ref().is_none_or(is_watched),
                }
            }
        }
        for watcher in self.0.values_mut() {
            watcher.answer(false, outbox);
        }
    }

    /// Reports to all watchers that they may have missed changes.
    pub(crate) fn report_missed(&mut self, outbox: &mut Outbox) {
        for watcher in self.0.values_mut() {
            watcher.missed = true;
            watcher.answer(false, outbox);
        }
    }

    /// Answers polls that have waited too long, and forgets watchers that have stopped polling. Returns whether any are
    /// left.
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
        self.unread_bytes += entry.bytes();
        self.unread.push_back(entry);
        if self.unread.len() > UNREAD_MAX || self.unread_bytes > UNREAD_BYTES_MAX {
            self.unread.clear();
            self.unread_bytes = 0;
            self.missed = true;
        }
    }

    /// Answers if there are new changes, or unconditionally with `in_any_case`.
    fn answer(&mut self, in_any_case: bool, outbox: &mut Outbox) {
        if self.unread.is_empty() && !self.missed && !in_any_case {
            return;
        }
        let Some(caller) = self.waiting.take() else { return };
        let (mut entries, mut bytes) = (Vec::new(), 0);
        while bytes < ANSWER_BYTES
            && let Some(entry) = self.unread.pop_front()
        {
            bytes += entry.bytes();
            entries.push(entry);
        }
        self.unread_bytes -= bytes;
        let signatures = Signatures::detach(&mut entries);
        outbox.reply(caller, &(Changes { entries, missed: std::mem::take(&mut self.missed) }, signatures));
    }
}

/// The limit for each node and table.
const WATCHERS_MAX: usize = 1_024;
/// More than the backlog of any watcher that keeps polling.
const UNREAD_MAX: usize = 10_000;
/// Twice what one node writes at once. Watchers of the same keys share the values.
const UNREAD_BYTES_MAX: usize = 32 << 20;
/// An answer ends with the value that reaches this size.
const ANSWER_BYTES: usize = 512 << 10;
pub(crate) const ANSWERED_AFTER: Duration = Duration::from_secs(20);
const FORGOTTEN_AFTER: Duration = Duration::from_secs(60);
