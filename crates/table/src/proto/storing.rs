//! One batch after the other: what comes while one is stored is collected for the next.

use bytes::Bytes;
use netkernel::NodeId;

use super::container::{Changes, Draft};
use super::copy::Copy;
use super::exchange::Pulled;
use super::machine::Machine;
use super::messages::{Message, Page, Piece};
use super::placement::{Holders, Holding};
use super::ports::{Action, Batch, Failure};
use super::rules::Rule;
use super::siblings::{Clock, CopyId, Siblings, Value};
use crate::key::Key;

/// Something to be stored of one partition.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "few wait, and not for long")]
pub(super) enum Step {
    /// The head alone.
    Head,
    /// The values whose time is over are removed.
    Expire,
    /// No holder needs this copy any more.
    Drop,
    /// A request of this node writes.
    Write {
        request: u64,
        holding: Holding,
        /// Key, what is replaced, and the new value. Without one the key is removed.
        writes: Vec<(Key, Clock, Option<Value>)>,
    },
    /// A claim shows its token for a key.
    Fence { from: NodeId, request: u64, holding: Holding, key: Key, token: u64 },
    /// Another holder has stored this.
    Merge { from: NodeId, request: u64, holding: Holding, records: Vec<(Key, Siblings)> },
    /// Another copy had what this one lacks.
    Take { after: Option<Key>, piece: Piece, records: Vec<(Key, Siblings)> },
}

/// What follows from a step once it is stored, or is not.
#[derive(Debug)]
enum Follow {
    Written {
        request: u64,
        /// What the holders are to have.
        page: Page,
        /// Whether the others have been told already.
        is_told: bool,
        /// Whether this copy is one of those that are to have it.
        is_counted: bool,
    },
    /// The request cannot be carried out here.
    NotWritten {
        request: u64,
        failure: Failure,
    },
    Merged {
        from: NodeId,
        request: u64,
        is_done: bool,
    },
    /// The latest token, if it is a later one.
    Fenced {
        from: NodeId,
        request: u64,
        key: Key,
        later: Option<u64>,
    },
    /// A claim is not carried out here.
    NotFenced {
        from: NodeId,
        request: u64,
    },
    /// Whether the copy has the whole of the other now, and up to which key otherwise.
    Taken {
        is_whole: bool,
        until: Option<Key>,
    },
}

/// The batch that is being stored.
#[derive(Debug, Default)]
pub(super) struct Storing {
    changes: Vec<(u16, Changes)>,
    dropped: Vec<u16>,
    follows: Vec<(u16, Follow)>,
    /// Nodes that want to read copies which this batch changes.
    pulls: Vec<Pulled>,
}

impl<R> Machine<R> {
    /// Stores what has been collected, unless a batch is under way.
    pub(super) fn store(&mut self) {
        while self.storing.is_none() && !self.waiting.is_empty() {
            let mut waiting = std::mem::take(&mut self.waiting);
            self.waiting_bytes = 0;
            waiting.sort_by_key(|(partition, _)| *partition);
            let (mut storing, mut batch) = (Storing::default(), Batch::default());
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
                if let (_, Follow::Written { request, page, is_told: true, .. }) = follow {
                    self.tell(*request, page);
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

    /// Carries out the steps of one partition, and adds what they change to the batch.
    fn change(&self, partition: u16, steps: Vec<Step>, storing: &mut Storing, batch: &mut Batch) {
        let Some((copy, holders)) = self.copies.get(&partition).zip(self.holders(partition)) else {
            let refused = steps.into_iter().filter_map(Step::refuse);
            return storing.follows.extend(refused.map(|follow| (partition, follow)));
        };
        let is_holder = holders.includes(&self.me);
        if !is_holder && steps.iter().any(|step| matches!(step, Step::Drop)) {
            batch.dropped.push(partition);
            storing.dropped.push(partition);
            let refused = steps.into_iter().filter_map(Step::refuse);
            return storing.follows.extend(refused.map(|follow| (partition, follow)));
        }
        let mut draft = Draft::new(&copy.container);
        if is_holder {
            draft.name_holders(holders.holding);
        }
        let mut follows = Vec::with_capacity(steps.len());
        for step in steps {
            follows.extend(step.carry_out(
                &mut draft,
                |holding| self.agrees(holders, holding),
                self.now_ms(),
            ));
        }
        for follow in &mut follows {
            if let Follow::Written { page, .. } = follow {
                draft.fill(page);
            }
        }
        let changes = draft.finish();
        let is_ahead = self.may_tell(copy, holders, &changes);
        for follow in &mut follows {
            if let Follow::Written { request, is_told, .. } = follow {
                *is_told = is_ahead && self.is_shared(*request);
            }
        }
        storing.follows.extend(follows.into_iter().map(|follow| (partition, follow)));
        if changes.is_needed {
            if !copy.is_stored {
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

    /// Whether other holders may hear of a copy's new events before they are on disk here.
    ///
    /// If this node crashes in between, it asks the holders that its disk names whether they have such events. So these have
    /// to be the same, and as few events as no copy lacks that was put back to an earlier state.
    fn may_tell(&self, copy: &Copy, holders: &Holders, changes: &Changes) -> bool {
        let id = copy.container.id();
        let events = changes.head.seen.latest(&id).saturating_sub(copy.container.seen().latest(&id));
        let are_named = copy.container.holding() == holders.holding;
        changes.is_needed && are_named && !self.is_refused && events <= self.limits.ahead_events
    }

    /// The number of the latest event of another node's copy that is here, or is about to be stored. `None` where this node's
    /// own copy was lost, with what it had.
    pub(super) fn latest(&self, partition: u16, id: CopyId) -> Option<u64> {
        let copy = self.copies.get(&partition).filter(|copy| !copy.container.is_behind())?;
        let storing = self.storing.iter().flat_map(|storing| &storing.changes);
        let storing =
            storing.filter(|(of, _)| *of == partition).map(|(_, changes)| changes.head.seen.latest(&id));
        let waiting = self.waiting.iter().filter(|(of, _)| *of == partition);
        let waiting = waiting.map(|(_, step)| match step {
            Step::Merge { records, .. } => {
                records.iter().map(|(_, siblings)| siblings.context.get(&id)).max().unwrap_or_default()
            }
            Step::Take { piece, .. } => piece.seen.0.latest(&id),
            _ => 0,
        });
        storing.chain(waiting).chain([copy.container.seen().latest(&id)]).max()
    }

    /// Whether this node holds a partition together with the same nodes.
    pub(super) fn agrees(&self, holders: &Holders, holding: Holding) -> bool {
        (holders.includes(&self.me) && holders.holding == holding) || !self.rules.keep(Rule::HoldersMatch)
    }

    /// A batch is on disk, or was refused. Only now is anything said of it.
    pub(super) fn committed(&mut self, is_stored: bool) {
        let Some(storing) = self.storing.take() else { return };
        for (partition, changes) in storing.changes.into_iter().filter(|_| is_stored) {
            if let Some(copy) = self.copies.get_mut(&partition) {
                copy.is_stored |= changes.is_needed;
                copy.container.apply(changes);
                let expiry_ms = copy.container.next_expiry_ms();
                if let Some(at_ms) = expiry_ms {
                    self.next_expiry = self.next_expiry.min(self.when(at_ms));
                }
            }
        }
        for partition in storing.dropped.into_iter().filter(|_| is_stored) {
            self.copies.remove(&partition);
            self.lacking.remove(&partition);
            // This node may have become a holder again meanwhile.
            if let Some(holders) =
                self.holders(partition).filter(|holders| holders.includes(&self.me)).cloned()
            {
                self.begin(partition, &holders, Vec::new());
            }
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
            Follow::Written { request, page, is_told, is_counted } if is_stored => {
                if !is_told {
                    self.tell(request, &page);
                }
                let me = self.me.clone();
                if is_counted { self.stored(&me, request) } else { self.refused(&me, request) }
            }
            Follow::Written { request, is_told: true, .. } => {
                // The others may have stored it, under an event that is free here.
                self.rename(partition);
                self.refused(&self.me.clone(), request);
            }
            Follow::Written { request, .. } => self.fail(request, Failure::NotStored),
            Follow::NotWritten { request, failure } => self.fail(request, failure),
            Follow::Merged { from, request, is_done } if is_done && is_stored => {
                self.send(&from, Message::Stored { request });
            }
            Follow::Merged { from, request, .. } => self.send(&from, Message::Refused { request }),
            Follow::Fenced { from, request, key, later } if is_stored => {
                self.fenced(&from, request, key, later);
            }
            Follow::Fenced { from, request, .. } | Follow::NotFenced { from, request } if from == self.me => {
                self.refused(&from, request);
            }
            Follow::Fenced { from, request, .. } | Follow::NotFenced { from, request } => {
                self.send(&from, Message::Refused { request });
            }
            Follow::Taken { is_whole, until } => self.took(partition, is_stored, is_whole, until),
        }
    }

    /// Whether the batch under way changes a copy.
    pub(super) fn is_being_stored(&self, partition: u16) -> bool {
        let mut changes = self.storing.iter().flat_map(|storing| &storing.changes);
        changes.any(|(changed, changes)| *changed == partition && changes.is_needed)
    }

    /// Lets a node wait that wants to read a copy which is being stored. What is acknowledged with that batch must not be missing
    /// from what the node reads.
    pub(super) fn delay(&mut self, pull: Pulled) -> Option<Pulled> {
        if !self.is_being_stored(pull.partition) {
            return Some(pull);
        }
        self.storing.as_mut()?.pulls.push(pull);
        None
    }
}

impl Step {
    fn carry_out(
        self,
        draft: &mut Draft<'_>,
        agrees: impl Fn(Holding) -> bool,
        now_ms: u64,
    ) -> Option<Follow> {
        match self {
            Self::Head => draft.touch(),
            Self::Expire => draft.expire(now_ms),
            // The node has become a holder again.
            Self::Drop => {}
            Self::Write { holding, .. } | Self::Merge { holding, .. } | Self::Fence { holding, .. }
                if !agrees(holding) =>
            {
                return self.refuse();
            }
            Self::Fence { from, request, key, token, .. } => {
                let later = draft.fence(&key, token).err();
                return Some(Follow::Fenced { from, request, key, later });
            }
            Self::Write { request, writes, .. } => {
                let mut keys = Vec::with_capacity(writes.len());
                let mut is_counted = true;
                for (key, read, value) in writes {
                    let order = value.as_ref().and_then(|value| value.order);
                    if let Err(token) = draft.admit(&key, order.map_or(0, |order| order.token)) {
                        return Some(Follow::NotWritten { request, failure: Failure::Fenced { token } });
                    }
                    is_counted &= order.is_none() || draft.knows_tokens();
                    if draft.write(&key, &read, value).is_err() {
                        return Some(Follow::NotWritten { request, failure: Failure::NotStored });
                    }
                    keys.push(key);
                }
                return Some(Follow::Written { request, page: Page::of(keys), is_told: false, is_counted });
            }
            Self::Merge { from, request, records, .. } => {
                let is_shut_out = |(key, siblings): &(Key, Siblings)| {
                    draft.admit(key, siblings.order().map_or(0, |order| order.token)).is_err()
                };
                if records.iter().any(is_shut_out) {
                    return Some(Follow::Merged { from, request, is_done: false });
                }
                let is_guarded = records.iter().any(|(_, siblings)| siblings.order().is_some());
                for (key, siblings) in records {
                    draft.merge(&key, siblings);
                }
                let is_done = !is_guarded || draft.knows_tokens();
                return Some(Follow::Merged { from, request, is_done });
            }
            Self::Take { after, piece, records } => {
                let is_whole = draft.take(after.as_ref(), &piece, records);
                return Some(Follow::Taken { is_whole, until: piece.until });
            }
        }
        None
    }

    /// What follows where this node does not hold the partition, or not together with the same nodes.
    fn refuse(self) -> Option<Follow> {
        match self {
            Self::Write { request, .. } => Some(Follow::NotWritten { request, failure: Failure::NotHolder }),
            Self::Merge { from, request, .. } => Some(Follow::Merged { from, request, is_done: false }),
            Self::Fence { from, request, .. } => Some(Follow::NotFenced { from, request }),
            Self::Head | Self::Expire | Self::Drop | Self::Take { .. } => None,
        }
    }
}
