//! Messages that go straight into an inbox of their own shard, in the write of the turn that sends them.
//!
//! That saves a commit and the rows of the outbox. A message takes the outbox regardless unless both rules allow this:
//!
//! - No older message between the same two keys is still in the outbox. A shard splits only when its outbox is empty.
//! - The inbox is known to have room. A full one is reported by a delivery.

use std::collections::BTreeMap;

use keyed::Key;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::inbox;
use crate::format::rows::Write;
use crate::format::wire::Message;
use crate::leader::{Leader, Release, State};

/// The messages that a shard has in its outbox for its own keys.
#[derive(Default)]
pub(super) struct Undelivered {
    /// The number of the last one, by a hash of its two keys. A collision only makes another message take the outbox.
    last: BTreeMap<u64, u64>,
    /// Those of earlier leaders have lower numbers, and their senders are unknown.
    inherited_below: u64,
}

impl Undelivered {
    pub(super) fn inherit(&mut self, next_number: u64) {
        self.inherited_below = next_number;
    }

    pub(super) fn add(&mut self, from: &Key, to: &Key, number: u64) {
        self.last.insert(bucket(from, to), number);
    }

    /// The last inherited message has a lower number than the bound. So a new leader's first message takes the outbox too.
    pub(super) fn may_have(&self, from: &Key, to: &Key, delivered_below: u64) -> bool {
        delivered_below < self.inherited_below
            || self.last.get(&bucket(from, to)).is_some_and(|number| *number >= delivered_below)
    }
}

/// Stores a message for a key of this shard, and returns true. With false it must take the outbox.
pub(super) fn try_store(
    leader: &Leader,
    state: &mut State,
    (from, Message { to, message }): (&Key, &Message),
    (writes, releases): (&mut Vec<Write>, &mut Vec<Release>),
) -> bool {
    if state.outbox.may_have_own(leader.term.shard, from, to)
        || state.mailboxes.is_full()
        || !state.inboxes.has_known_room(&state.gate, to, leader.node.inbox_limit(to))
    {
        return false;
    }
    state.inboxes.enqueue(&state.gate, writes, to, message.clone());
    releases.extend(inbox::wake(leader, state, to));
    true
}

fn bucket(from: &Key, to: &Key) -> u64 {
    xxh3_64_with_seed(to.as_str().as_bytes(), xxh3_64(from.as_str().as_bytes())) % BUCKETS
}

const BUCKETS: u64 = 1_024;
