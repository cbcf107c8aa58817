//! Group commit: the steps that arrive while one batch is being stored form the next.

use bytes::Bytes;
use netcore::NodeId;

use super::container::{Changes, Draft};
use super::exchange::Pulled;
use super::machine::Machine;
use super::messages::{Message, Page, Piece};
use super::pages::Change;
use super::placement::Holding;
use super::ports::{Action, Batch, Failure};
use super::replica::Replica;
use super::rules::Rule;
use super::siblings::{Clock, CopyId, Order, Siblings, Value};
use crate::key::Key;

/// One change of a partition, for the next batch.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "few wait, and not for long")]
pub(super) enum Step {
    /// Only the head is stored.
    Head,
    /// The values that have expired are removed.
    Expire,
    /// The hand-off is complete.
    Drop,
    /// A request of this node writes.
    Write {
        request: u64,
        holding: Holding,
        /// The key, the context to replace, and the new value. Without a value the key is removed.
        writes: Vec<(Key, Clock, Option<Value>)>,
    },
    /// A claim raises the token of a key.
    Fence { from: NodeId, request: u64, holding: Holding, key: Key, token: u64 },
    /// A coordinator replicates a write.
    Merge { from: NodeId, request: u64, holding: Holding, records: Vec<(Key, Siblings)> },
    /// A piece of a pull.
    Sync { number: u64, after: Option<Key>, piece: Piece, records: Vec<(Key, Siblings)> },
}

/// What a step does after its batch is stored or rejected.
#[derive(Debug)]
enum Follow {
    /// A request of this node has written.
    Written {
        request: u64,
        /// The records to replicate.
        page: Page,
        /// Whether it was sent to the other replicas already.
        is_replicated: bool,
    },
    /// The request cannot be executed here.
    NotWritten { request: u64, failure: Failure },
    /// The coordinator gets an acknowledgement, or a rejection.
    Answered { to: NodeId, request: u64, is_done: bool },
    /// `later` is the key's token, if that is higher.
    Fenced { to: NodeId, request: u64, key: Key, later: Option<u64> },
    /// Whether the pull is complete, and otherwise its last key.
    Synced { number: u64, is_whole: bool, until: Option<Key> },
}

/// The batch that is being stored.
#[derive(Debug, Default)]
pub(super) struct Storing {
    changes: Vec<(u16, Changes)>,
    dropped: Vec<u16>,
    follows: Vec<(u16, Follow)>,
    /// The pulls that wait for this batch.
    pub(super) pulls: Vec<Pulled>,
    /// Whether any of its steps adds a value.
    adds_values: bool,
}

impl<R> Machine<R> {
    /// Whether the next batch may grow by this much. It bounds the memory while the disk is slow or has stalled.
    pub(super) fn has_room(&self, bytes: usize) -> bool {
        self.waiting_bytes + bytes <= WAITING_BYTES_MAX
    }

    /// Commits the collected steps, unless a batch is in flight.
    pub(super) fn store(&mut self) {
        while self.storing.is_none() && !self.waiting.is_empty() {
            let mut waiting = self.next_steps();
            waiting.sort_by_key(|(partition, _)| *partition);
            let (mut storing, mut batch) = (Storing::default(), Batch::default());
            storing.adds_values = waiting.iter().any(|(_, step)| step.adds_values());
            if storing.adds_values || self.waiting.is_empty() {
                self.waiting_bytes = 0;
            }
            let mut waiting = waiting.into_iter().peekable();
            while let Some((partition, first)) = waiting.next() {
                let more = std::iter::from_fn(|| {
                    waiting.next_if(|(next, _)| *next == partition).map(|(_, step)| step)
                });
                let steps: Vec<Step> = std::iter::once(first).chain(more).collect();
                self.change(partition, steps, &mut storing, &mut batch);
            }
            let is_needed = batch != Batch::default();
            if is_needed {
                self.actions.push(Action::Commit(batch));
            }
            for follow in &storing.follows {
                if let (_, Follow::Written { request, page, is_replicated: true, .. }) = follow {
                    self.replicate(*request, page);
                }
            }
            self.storing = Some(storing);
            if !is_needed || !self.rules.keep(Rule::StoredFirst) {
                self.committed(true);
            }
            if is_needed && !self.rules.keep(Rule::StoredFirst) {
                self.storing = Some(Storing::default());
            }
        }
    }

    /// The steps of the next batch. A full disk still accepts removals, so after a rejection they get batches of their own.
    fn next_steps(&mut self) -> Vec<(u16, Step)> {
        match self.waiting.first().filter(|_| self.is_refused).map(|(_, step)| step.adds_values()) {
            Some(adds) => self.waiting.extract_if(.., |(_, step)| step.adds_values() == adds).collect(),
            None => std::mem::take(&mut self.waiting),
        }
    }

    /// The disk has stored or rejected the batch in flight.
    pub(super) fn commit_ended(&mut self, is_stored: bool) {
        let adds_values = self.storing.as_ref().is_some_and(|storing| storing.adds_values);
        self.is_refused = !is_stored || (self.is_refused && !adds_values);
        self.committed(is_stored);
    }

    /// The changes of the batch in flight, for watchers.
    pub(crate) fn changes(&self) -> impl Iterator<Item = (u16, Change)> {
        let (changes, now_ms) = (self.storing.iter().flat_map(|storing| &storing.changes), self.now_ms());
        changes.flat_map(move |(partition, changes)| changes.events(now_ms).map(|event| (*partition, event)))
    }

    /// Executes the steps of one partition, and adds their changes to the batch.
    fn change(&self, partition: u16, steps: Vec<Step>, storing: &mut Storing, batch: &mut Batch) {
        let replica = self.replicas.get(&partition).filter(|_| self.placement.is_some());
        let is_dropped = replica.is_some_and(|replica| !replica.is_in_set())
            && steps.iter().any(|step| matches!(step, Step::Drop));
        let Some(replica) = replica.filter(|_| !is_dropped) else {
            batch.dropped.extend(is_dropped.then_some(partition));
            storing.dropped.extend(is_dropped.then_some(partition));
            return storing
                .follows
                .extend(steps.into_iter().filter_map(Step::refuse).map(|follow| (partition, follow)));
        };
        let mut draft = Draft::new(&replica.container);
        if replica.is_confirmed() {
            draft.set_holding(replica.set().holding);
        }
        let execute =
            |step: Step| step.execute(&mut draft, |holding| self.agrees(partition, holding), self.now_ms());
        // `collect` would shrink the steps' vector in place. That fragments glibc's heap, and triples the memory of a key.
        let mut follows = Vec::with_capacity(steps.len());
        follows.extend(steps.into_iter().filter_map(execute));
        for follow in &mut follows {
            if let Follow::Written { page, is_replicated, .. } = follow {
                *is_replicated = draft.fill(page);
            }
        }
        let changes = draft.finish();
        let is_ahead = self.may_replicate_early(replica, &changes);
        for follow in &mut follows {
            if let Follow::Written { request, is_replicated, .. } = follow {
                *is_replicated &= is_ahead && self.is_shared(*request);
            }
        }
        storing.follows.extend(follows.into_iter().map(|follow| (partition, follow)));
        if changes.is_needed {
            if !replica.is_stored {
                batch.dropped.push(partition);
            }
            let head = (partition, Bytes::new(), Some(changes.head.to_bytes()));
            let records = changes.records.iter().map(|(key, record)| {
                let value = (!record.is_empty()).then(|| record.clone().into_bytes());
                (partition, Bytes::copy_from_slice(key.as_bytes()), value)
            });
            batch.entries.extend(std::iter::once(head).chain(records));
        }
        storing.changes.push((partition, changes));
    }

    /// Whether new events may be replicated before they are on this node's disk.
    ///
    /// If this node crashes in between, it asks the replica set on its disk for such events. So that set must be current.
    /// And the events must be few, or the crash would look like a restored disk.
    fn may_replicate_early(&self, replica: &Replica, changes: &Changes) -> bool {
        let events =
            changes.head.seen.latest(&replica.container.id()).saturating_sub(replica.container.latest());
        let are_named = replica.container.holding() == replica.set().holding;
        changes.is_needed && are_named && !self.is_refused && events <= self.limits.ahead_events
    }

    /// The number of the latest event of another node's replica that is here, or is about to be stored. `None` if this node's own
    /// replica was lost.
    pub(super) fn latest(&self, partition: u16, id: CopyId) -> Option<u64> {
        let replica = self.replicas.get(&partition).filter(|replica| !replica.container.is_behind())?;
        let storing = self.storing.iter().flat_map(|storing| &storing.changes);
        let storing =
            storing.filter(|(of, _)| *of == partition).map(|(_, changes)| changes.head.seen.latest(&id));
        let waiting = self.waiting.iter().filter(|(of, _)| *of == partition);
        let waiting = waiting.map(|(_, step)| match step {
            Step::Merge { records, .. } => {
                records.iter().map(|(_, siblings)| siblings.context.get(&id)).max().unwrap_or_default()
            }
            Step::Sync { piece, .. } => piece.seen.0.latest(&id),
            _ => 0,
        });
        storing.chain(waiting).chain([replica.container.seen().latest(&id)]).max()
    }

    /// A batch is on disk, or was rejected. Only now are its steps answered.
    fn committed(&mut self, is_stored: bool) {
        let Some(storing) = self.storing.take() else { return };
        for (partition, changes) in storing.changes.into_iter().filter(|_| is_stored) {
            if let Some(replica) = self.replicas.get_mut(&partition) {
                replica.is_stored |= changes.is_needed;
                replica.container.apply(changes);
                let expiry_ms = replica.container.next_expiry_ms();
                if let Some(at_ms) = expiry_ms {
                    self.next_expiry = self.next_expiry.min(self.when(at_ms));
                }
            }
        }
        for partition in storing.dropped.into_iter().filter(|_| is_stored) {
            self.replicas.remove(&partition);
            self.lacking.remove(&partition);
            // This node may have become a replica again meanwhile. A piece that it has pulled since omits the dropped records.
            self.pulling.remove(&partition);
            self.waiting.retain(|(of, step)| *of != partition || !matches!(step, Step::Sync { .. }));
            self.place_replica(partition, None, false);
        }
        for (partition, follow) in storing.follows {
            self.follow(partition, follow, is_stored);
        }
        for pull in storing.pulls {
            self.pulled(pull);
        }
    }

    fn follow(&mut self, partition: u16, follow: Follow, is_stored: bool) {
        match follow {
            Follow::Written { request, page, is_replicated } if is_stored => {
                if !is_replicated {
                    self.replicate(request, &page);
                }
                self.stored(&self.me.clone(), request);
            }
            Follow::Written { request, is_replicated: true, .. } => {
                // Other replicas may have stored it, under an event that this replica would use again.
                self.rename(partition);
                self.refused(&self.me.clone(), request);
            }
            Follow::Written { request, .. } => self.fail(request, Failure::NotStored),
            Follow::NotWritten { request, failure } => self.fail(request, failure),
            Follow::Answered { to, request, is_done: true } if is_stored => {
                self.send(&to, Message::Stored { request });
            }
            Follow::Fenced { to, request, key, later } if is_stored => self.fenced(&to, request, key, later),
            Follow::Answered { to, request, .. } | Follow::Fenced { to, request, .. } => {
                self.send(&to, Message::Refused { request });
            }
            Follow::Synced { number, is_whole, until } => {
                self.piece_stored(partition, number, is_stored, is_whole, until);
            }
        }
    }

    /// Whether the batch in flight changes a replica.
    pub(super) fn is_being_stored(&self, partition: u16) -> bool {
        let mut changes = self.storing.iter().flat_map(|storing| &storing.changes);
        changes.any(|(changed, changes)| *changed == partition && changes.is_needed)
    }
}

impl Step {
    fn adds_values(&self) -> bool {
        match self {
            Self::Write { writes, .. } => writes.iter().any(|(_, _, value)| value.is_some()),
            Self::Merge { records, .. } | Self::Sync { records, .. } => {
                records.iter().any(|(_, siblings)| !siblings.values.is_empty())
            }
            Self::Head | Self::Expire | Self::Drop | Self::Fence { .. } => false,
        }
    }

    fn execute(self, draft: &mut Draft<'_>, agrees: impl Fn(Holding) -> bool, now_ms: u64) -> Option<Follow> {
        match self {
            Self::Head => draft.touch(),
            Self::Expire => draft.expire(now_ms),
            // The node has become a replica again.
            Self::Drop => {}
            Self::Write { holding, .. } | Self::Merge { holding, .. } | Self::Fence { holding, .. }
                if !agrees(holding) =>
            {
                return self.refuse();
            }
            Self::Fence { from, request, key, token, .. } => {
                let later = draft.fence(&key, token).err();
                return Some(Follow::Fenced { to: from, request, key, later });
            }
            Self::Write { request, .. } if draft.stored().is_behind() => {
                return Some(Follow::NotWritten { request, failure: Failure::Starting });
            }
            Self::Write { request, writes, .. } => {
                let mut keys = Vec::with_capacity(writes.len());
                for (key, read, value) in writes {
                    let order = value.as_ref().and_then(|value| value.order);
                    if let Err(token) = draft.admit(&key, order.map_or(0, Order::highest_admitted)) {
                        return Some(Follow::NotWritten { request, failure: Failure::Fenced { token } });
                    }
                    if draft.write(&key, &read, value).is_err() {
                        return Some(Follow::NotWritten { request, failure: Failure::NotStored });
                    }
                    keys.push(key);
                }
                return Some(Follow::Written { request, page: Page::of(keys), is_replicated: false });
            }
            Self::Merge { from, request, records, .. } => {
                let is_fenced_off = |(key, siblings): &(Key, Siblings)| {
                    draft.admit(key, siblings.order().map_or(0, Order::highest_admitted)).is_err()
                };
                if records.iter().any(is_fenced_off) {
                    return Some(Follow::Answered { to: from, request, is_done: false });
                }
                for (key, siblings) in records {
                    draft.merge(&key, siblings);
                }
                // A new replica does not count: it may lack a fence, and the earlier replica set may still have a quorum.
                let is_done = !draft.stored().is_behind();
                return Some(Follow::Answered { to: from, request, is_done });
            }
            Self::Sync { number, after, piece, records } => {
                let is_whole = draft.sync(after.as_ref(), &piece, records);
                return Some(Follow::Synced { number, is_whole, until: piece.until });
            }
        }
        None
    }

    /// The rejection of a step, if this node has no replica or another replica set.
    fn refuse(self) -> Option<Follow> {
        match self {
            Self::Write { request, .. } => Some(Follow::NotWritten { request, failure: Failure::NotHolder }),
            Self::Merge { from, request, .. } | Self::Fence { from, request, .. } => {
                Some(Follow::Answered { to: from, request, is_done: false })
            }
            Self::Head | Self::Expire | Self::Drop | Self::Sync { .. } => None,
        }
    }
}

/// The limit of the writes that wait for the disk.
const WAITING_BYTES_MAX: usize = 64 << 20;
/// About the memory of a waiting step besides its keys and values.
pub(super) const STEP_BYTES: usize = 256;
