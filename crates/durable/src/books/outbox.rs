//! The queues of messages for each shard. It numbers the messages of a turn, and rejects a turn that would send too many.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keyed::Key;
use netkernel::host::{self, Limit};
use shards::rows::Span;
use shards::{Gate, KeyHash, Route, ShardId, ShardMap, StoreInfo, encode};
use tokio::sync::Notify;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::items::Failure;
use super::{Release, ShardView};
use crate::error::Error;
use crate::format::rows::Write;
use crate::format::rows::messages::outbox;
use crate::format::wire::Message;
use crate::status::{Problem, REPORTED_MAX};

pub(crate) struct Outbox {
    /// The shards that have had a queue. No later message for their keys is queued for their ancestors.
    targets: ShardMap,
    /// The children for which no message is left in the queue for an ancestor.
    separate: BTreeSet<ShardId>,
    /// The shards that a task forwards to, each with what makes it look again.
    forwarding: BTreeMap<ShardId, Arc<Notify>>,
    /// At least the bytes that wait for each shard.
    queued: BTreeMap<ShardId, u64>,
    /// The messages of each queue with lower numbers are acknowledged, although their rows may remain for a moment.
    delivered_below: BTreeMap<ShardId, u64>,
    /// The keys whose inboxes are full, and the keys that each waits for. A task asks until it has room.
    full: BTreeMap<Key, Vec<Key>>,
    own: Undelivered,
}

impl Outbox {
    pub(crate) fn new(store: StoreInfo) -> Self {
        let (separate, forwarding, queued, full) = Default::default();
        Self {
            targets: ShardMap::founding(store),
            separate,
            forwarding,
            queued,
            delivered_below: BTreeMap::new(),
            full,
            own: Undelivered::default(),
        }
    }

    /// Prepares the messages of a turn of `sender`, unless the outbox or an inbox has no room. `is_draining`: the turn
    /// takes a message from its own inbox. `is_limited` gets the place of a message.
    pub(crate) fn prepare(
        &self,
        shard: ShardView<'_>,
        gate: &Gate<Release>,
        (sender, is_draining): (&Key, bool),
        messages: &[Message],
        is_limited: impl Fn(usize) -> bool,
    ) -> Result<Outgoing, Failure> {
        let limited = || {
            messages.iter().enumerate().filter(|(place, _)| is_limited(*place)).map(|(_, message)| message)
        };
        for message in limited() {
            // Keys that wait for each other's inboxes would never drain them. So the sender that closes the cycle goes on.
            let is_cycle =
                |waits_for: &[Key]| is_draining && (message.to == *sender || waits_for.contains(sender));
            if let Some(waits_for) = self.full.get(&message.to).filter(|waits_for| !is_cycle(waits_for)) {
                let keys = [&message.to].into_iter().chain(waits_for).take(WAITS_FOR_MAX);
                return Err(Failure::FullInbox(keys.cloned().collect()));
            }
        }
        let outgoing = self.number(shard, gate, messages);
        let bytes = outgoing.bytes.values().sum();
        if limited().any(|message| self.is_backed_up(shard, gate, &message.to, bytes)) {
            host::reached("the outbox is full");
            return Err(Failure::Turn(Error::Overloaded));
        }
        Ok(outgoing)
    }

    /// Whether neither the outbox nor the key's inbox is full.
    pub(crate) fn has_room(&self, shard: ShardView<'_>, gate: &Gate<Release>, to: &Key) -> bool {
        !self.full.contains_key(to) && !self.is_backed_up(shard, gate, to, 0)
    }

    /// A shard that is down can fill the outbox. Those that keep up still get their messages.
    fn is_backed_up(&self, shard: ShardView<'_>, gate: &Gate<Release>, to: &Key, more_bytes: u64) -> bool {
        let lags = || {
            let target = self.shards(shard).owner(KeyHash::of(to.as_str())).shard;
            self.queued_bytes(target).is_some_and(|bytes| bytes > RESERVED_BYTES.get() as u64)
        };
        gate.counters.outbox_bytes + more_bytes > OUTBOX_BYTES_MAX.get() as u64 && lags()
    }

    /// Prepares messages whatever room there is.
    pub(crate) fn number(
        &self,
        shard: ShardView<'_>,
        gate: &Gate<Release>,
        messages: &[Message],
    ) -> Outgoing {
        let mut outgoing = Outgoing { writes: Vec::new(), bytes: BTreeMap::new() };
        let mut shards = None;
        for message in messages {
            let shards = shards.get_or_insert_with(|| self.shards(shard));
            let (target, value) = (owner(shards, message).shard, encode(message));
            *outgoing.bytes.entry(target).or_default() += value.len() as u64;
            outgoing.writes.push((outbox(target, gate.next_number()), Some(value)));
        }
        outgoing
    }

    /// Counts prepared messages, and returns their writes and what must follow their commit.
    pub(crate) fn send(
        &mut self,
        gate: &mut Gate<Release>,
        Outgoing { writes, bytes }: Outgoing,
    ) -> (Vec<Write>, Vec<Release>) {
        for (target, bytes) in &bytes {
            gate.counters.outbox_bytes += bytes;
            *self.queued.entry(*target).or_default() += bytes;
            self.targets.add(*target, 0);
        }
        (writes, bytes.into_keys().map(Release::Forward).collect())
    }

    /// Counts the queues in which earlier leaders have left messages. `own` is this shard.
    pub(crate) fn inherit(&mut self, gate: &Gate<Release>, own: ShardId, queues: &BTreeSet<ShardId>) {
        if queues.contains(&own) {
            self.own.inherit(gate.next_number());
        }
        for queue in queues {
            self.queued.insert(*queue, gate.counters.outbox_bytes);
            self.targets.add(*queue, 0);
        }
    }

    /// The shards that messages go to. It keeps each that has had a queue under this leader, even if that is undone.
    pub(crate) fn shards(&self, shard: ShardView<'_>) -> ShardMap {
        let mut shards = shard.shards();
        shards.merge(self.targets.children());
        shards
    }

    /// The shards that have had a queue under this leader.
    pub(crate) fn targets(&self) -> ShardMap {
        self.targets
    }

    pub(crate) fn queued_bytes(&self, queue: ShardId) -> Option<u64> {
        self.queued.get(&queue).copied()
    }

    pub(crate) fn queues(&self) -> Vec<ShardId> {
        self.queued.keys().copied().collect()
    }

    pub(crate) fn delivered_below(&self, queue: ShardId) -> u64 {
        self.delivered_below.get(&queue).copied().unwrap_or(0)
    }

    pub(crate) fn note_delivered(&mut self, queue: ShardId, number: u64) {
        self.delivered_below.insert(queue, self.delivered_below(queue).max(number + 1));
    }

    /// The queues that may have a message for a key: that of its shard, and those of the shard's ancestors.
    pub(crate) fn queues_for(&self, key: &Key) -> Vec<Span> {
        let hash = KeyHash::of(key.as_str());
        let shards = self.queued.keys().filter(|shard| self.targets.store().birth(**shard).owns(hash));
        shards.map(|shard| Span::new(outbox(*shard, 0), outbox(*shard, u64::MAX))).collect()
    }

    pub(crate) fn full_inboxes(&self) -> impl Iterator<Item = Problem> {
        self.full.keys().take(REPORTED_MAX).map(|key| Problem::FullInbox { key: key.to_string() })
    }

    /// Has the task of a queue look again. If there is none, the caller must start one, and gets what will wake that.
    pub(crate) fn wake_forwarding(&mut self, queue: ShardId) -> Option<Arc<Notify>> {
        if let Some(more) = self.forwarding.get(&queue) {
            more.notify_one();
            return None;
        }
        Some(Arc::clone(self.forwarding.entry(queue).or_default()))
    }

    /// The task of a queue ends. `is_empty`: no uncommitted message is left either.
    pub(crate) fn end_forwarding(&mut self, queue: ShardId, is_empty: bool) {
        self.forwarding.remove(&queue);
        if is_empty {
            self.queued.remove(&queue);
        }
    }

    pub(crate) fn note_deleted(&mut self, gate: &mut Gate<Release>, queue: ShardId, bytes: u64) {
        gate.counters.outbox_bytes = gate.counters.outbox_bytes.saturating_sub(bytes);
        self.queued.entry(queue).and_modify(|queued| *queued = queued.saturating_sub(bytes));
    }

    /// Whether it is known that no message for a child is left in the queue for an ancestor.
    pub(crate) fn is_separate(&self, child: ShardId) -> bool {
        self.separate.contains(&child)
    }

    pub(crate) fn note_separate(&mut self, child: ShardId) {
        self.separate.insert(child);
    }

    /// Returns whether that is news, so that a task must ask until the inbox has room.
    pub(crate) fn note_full(&mut self, key: Key, waits_for: Vec<Key>) -> bool {
        self.full.insert(key, waits_for).is_none()
    }

    pub(crate) fn note_room(&mut self, key: &Key) {
        self.full.remove(key);
    }

    /// A message between two keys of this shard takes the outbox.
    pub(crate) fn note_own(&mut self, from: &Key, to: &Key, number: u64) {
        self.own.add(from, to, number);
    }

    /// Whether a message between two keys of this shard, which is `own`, may still be in the outbox.
    pub(crate) fn may_have_own(&self, own: ShardId, from: &Key, to: &Key) -> bool {
        self.own.may_have(from, to, self.delivered_below(own))
    }
}

/// The messages of one turn, numbered and encoded. [`Outbox::send`] must follow when they are submitted.
pub(crate) struct Outgoing {
    pub(crate) writes: Vec<Write>,
    /// Their size, by the shard that they go to.
    pub(crate) bytes: BTreeMap<ShardId, u64>,
}

pub(crate) fn owner(shards: &ShardMap, message: &Message) -> Route {
    shards.owner(KeyHash::of(message.to.as_str()))
}

/// The messages that a shard has in its outbox for its own keys.
#[derive(Default)]
struct Undelivered {
    /// The number of the last one, by a hash of its two keys. A collision only makes another message take the outbox.
    last: BTreeMap<u64, u64>,
    /// Those of earlier leaders have lower numbers, and their senders are unknown.
    inherited_below: u64,
}

impl Undelivered {
    fn inherit(&mut self, next_number: u64) {
        self.inherited_below = next_number;
    }

    fn add(&mut self, from: &Key, to: &Key, number: u64) {
        self.last.insert(bucket(from, to), number);
    }

    /// The last inherited message has a lower number than the bound. So a new leader's first message takes the outbox too.
    fn may_have(&self, from: &Key, to: &Key, delivered_below: u64) -> bool {
        delivered_below < self.inherited_below
            || self.last.get(&bucket(from, to)).is_some_and(|number| *number >= delivered_below)
    }
}

fn bucket(from: &Key, to: &Key) -> u64 {
    xxh3_64_with_seed(to.as_str().as_bytes(), xxh3_64(from.as_str().as_bytes())) % BUCKETS
}

const OUTBOX_BYTES_MAX: Limit = Limit::new("bytes of the outbox", 64 << 20, 32);
/// What may wait for each shard even while the outbox is full.
pub(crate) const RESERVED_BYTES: Limit = Limit::new("bytes of the outbox for each shard", 256 << 10, 16);
/// A longer cycle of full inboxes is not detected.
const WAITS_FOR_MAX: usize = 32;
const BUCKETS: u64 = 1_024;
