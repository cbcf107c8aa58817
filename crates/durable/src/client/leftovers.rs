//! What a shard still has of deleted data, and a backup omits: rows that wait for their clean-up, and the past of its feeds.

use std::collections::BTreeMap;

use bytes::Bytes;
use keyed::Key;
use shards::rows::Span;

use crate::format::rows::streams::StoredEvent;

/// Those of one shard. Their number is bounded by its backlog of clean-up, and by the limits of its feeds.
#[derive(Debug, Default)]
pub(super) struct Leftovers {
    /// Disjoint, and in ascending order.
    garbage: Vec<Span>,
    feeds: BTreeMap<String, Feed>,
}

#[derive(Debug)]
struct Feed {
    /// The first event that a consumer needs. An outside reader needs none, because it scans a restored store.
    needed: u64,
    /// The version at which it last began. It has missed the deletions while it was off, so all earlier changes are omitted.
    epoch: Option<u64>,
    /// The number of each key's last deletion from there on.
    deletions: BTreeMap<Key, u64>,
}

impl Leftovers {
    /// The spans arrive in the order of their beginnings.
    pub(super) fn add_garbage(&mut self, from: Bytes, until: Bytes) {
        match self.garbage.last_mut().filter(|last| from <= last.until) {
            Some(last) => last.until = until.max(last.until.clone()),
            None => self.garbage.push(Span::new(from, until)),
        }
    }

    pub(super) fn has_row(&self, row: &[u8]) -> bool {
        let next = self.garbage.get(self.garbage.partition_point(|span| span.until <= row));
        next.is_some_and(|span| span.from <= row)
    }

    pub(super) fn add_feed(&mut self, name: &str, needed: u64, epoch: Option<u64>) {
        self.feeds.insert(name.to_owned(), Feed { needed, epoch, deletions: BTreeMap::new() });
    }

    pub(super) fn add_deletion(&mut self, feed: &str, key: Key, number: u64) {
        if let Some(feed) = self.feeds.get_mut(feed) {
            feed.deletions.insert(key, number);
        }
    }

    /// Whether it is a change that every consumer has had, or that a deletion may follow.
    pub(super) fn has_event(&self, stream: &str, event: &StoredEvent, number: u64) -> bool {
        self.feeds.get(stream).is_some_and(|feed| {
            number < feed.needed
                || feed.epoch.is_none_or(|epoch| event.serial < epoch)
                || feed.deletions.get(&event.key).is_some_and(|deletion| number < *deletion)
        })
    }
}
