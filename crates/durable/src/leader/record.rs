//! All that a turn does to its shard. A plain turn applies its record at once. That of a transaction is stored first, and any later
//! leader can apply it without the program.

use keyed::Key;
use shards::Unread;
use shards::rows::size;

use super::{Leader, State, sending};
use crate::books::feeds::{self, Before, Outcome};
use crate::books::indexes::{self, Entries};
use crate::books::items::Failure;
use crate::books::outbox::Outgoing;
use crate::books::{Cached, Release, collections, streams};
use crate::format::rows::Write;
use crate::format::rows::transactions::{Plan, StateFate, TurnRecord};

/// A record with its places in the outbox, the streams and the indexes. [`apply`](Self::apply) it under the same lock.
pub(crate) struct Planned<'a> {
    key: &'a Key,
    pub(crate) record: TurnRecord,
    outgoing: Outgoing,
    emitted: streams::Planned,
    indexed: indexes::Planned,
}

/// What a record replaces, as far as its indexes and feeds need it. Use it under the lock that has read it.
#[derive(Default)]
pub(crate) struct Replaced {
    entries: Entries,
    before: Before,
}

impl TurnRecord {
    pub(crate) fn read_replaced(
        &self,
        state: &State,
        cached: &Cached<'_>,
        key: &Key,
    ) -> Result<Replaced, Unread> {
        let mut replaced = Replaced::default();
        match self.fate {
            StateFate::Written { is_new, .. } => {
                if state.indexes.of_kind(key.kind()).next().is_some() {
                    replaced.entries = Entries::read(cached, key)?;
                }
                if !is_new {
                    replaced.before = Before::read(&state.streams, cached, key)?;
                }
            }
            StateFate::Deleted => replaced.entries = Entries::read(cached, key)?,
            StateFate::Unchanged => {}
        }
        Ok(replaced)
    }

    /// It fails if the outbox, an inbox or a stream has no room. `is_draining`: the turn takes a message from its own inbox.
    pub(crate) fn plan<'a>(
        self,
        leader: &Leader,
        state: &mut State,
        (key, replaced): (&'a Key, &Replaced),
        is_draining: bool,
    ) -> Result<Planned<'a>, Failure> {
        let is_limited = |place| !self.unlimited.contains(&place);
        let outgoing = state.outbox.prepare(
            leader.view(),
            &state.gate,
            (key, is_draining),
            &self.messages,
            is_limited,
        )?;
        let planned = self.plan_with(leader, state, (key, replaced), outgoing);
        state.streams.check(leader.view(), &planned.emitted).map(|()| planned).map_err(Failure::Turn)
    }

    /// Plans and [applies](Planned::apply) a record that must commit: no handler has made it, or its limits were checked when it ran.
    pub(crate) fn apply_admitted(
        self,
        leader: &Leader,
        state: &mut State,
        (key, replaced): (&Key, &Replaced),
        (writes, releases): (&mut Vec<Write>, &mut Vec<Release>),
    ) {
        let outgoing = state.outbox.number(leader.view(), &state.gate, &self.messages);
        self.plan_with(leader, state, (key, replaced), outgoing).apply(leader, state, (writes, releases));
    }

    fn plan_with<'a>(
        self,
        leader: &Leader,
        state: &mut State,
        (key, replaced): (&'a Key, &Replaced),
        outgoing: Outgoing,
    ) -> Planned<'a> {
        // Already now, because another leader may apply the record.
        if matches!(self.fate, StateFate::Written { .. })
            && let Some(write) = state.schemas.note_write(&leader.node, key.kind())
        {
            leader.submit(state, vec![write], []);
        }
        let mut indexed = indexes::Planned::default();
        let mut emitted = state.streams.plan(leader.view(), &state.gate, key, &self.events);
        match &self.fate {
            StateFate::Written { indexed: values, .. } => {
                indexed = state.indexes.plan((key, &replaced.entries), values);
                let outcome = Outcome::Written { writes: &self.writes, before: &replaced.before };
                feeds::plan(&leader.node, &state.streams, key, outcome, &mut emitted);
            }
            StateFate::Deleted => {
                replaced.entries.remove(key, &mut indexed.writes);
                feeds::plan(&leader.node, &state.streams, key, Outcome::Deleted, &mut emitted);
            }
            StateFate::Unchanged => {}
        }
        Planned { key, record: self, outgoing, emitted, indexed }
    }
}

impl Planned<'_> {
    /// The size that counts towards the limit of a turn. 0 if the turn has changed nothing.
    ///
    /// The changes in its feeds never count. Index entries and the heads of streams count beyond [`ADDED_BYTES_MAX`].
    pub(crate) fn bytes(&self) -> usize {
        let Self { record, outgoing, emitted, .. } = self;
        let own = [&record.writes, &record.items.writes, &outgoing.writes, &emitted.events];
        let added = self.index_bytes() + size(&emitted.head_writes);
        own.into_iter().map(|writes| size(writes)).sum::<usize>() + added.saturating_sub(ADDED_BYTES_MAX)
    }

    pub(crate) fn index_bytes(&self) -> usize {
        size(&self.indexed.writes)
    }

    /// Updates what the leader derives from the rows, and adds the writes and what must follow their commit.
    pub(crate) fn apply(
        self,
        leader: &Leader,
        state: &mut State,
        (writes, releases): (&mut Vec<Write>, &mut Vec<Release>),
    ) {
        let Self { key, record, outgoing, emitted, indexed } = self;
        // No `..`, so that a new part cannot be forgotten. `outgoing` and `emitted` were planned from the messages and the events.
        let TurnRecord { writes: _, fate, items: _, messages: _, events: _, unlimited: _, direct: _ } =
            &record;
        let keys = &mut state.gate.counters.keys;
        match *fate {
            StateFate::Written { is_new, .. } => *keys += u64::from(is_new),
            StateFate::Deleted => *keys = keys.saturating_sub(1),
            StateFate::Unchanged => {}
        }
        if !record.writes.is_empty() {
            state.followers.wake(key);
            state.migrations.note_change(key);
        }
        if record.writes.iter().any(|(row, value)| value.is_none() || collections::is_garbage(row)) {
            state.unreadable.forget(key);
        }
        state.failing.forget(&record.items.writes);
        let (sent, forwards) = sending::send_from(leader, state, (key, &record), outgoing);
        writes.extend(record.writes.into_iter().chain(record.items.apply(state, key)).chain(sent));
        writes.extend(state.indexes.apply(&leader.node, key.kind(), indexed));
        writes.extend(state.streams.apply(key, emitted, &mut state.unreadable));
        releases.extend(forwards);
    }
}

impl Plan {
    /// Updates the timers and the inboxes, and returns its writes. Submit them under the same lock.
    pub(crate) fn apply(self, state: &mut State, key: &Key) -> Vec<Write> {
        let Self { mut writes, due_times: _, earliest_ms, latest_set_ms, dequeued, shared } = self;
        earliest_ms.into_iter().for_each(|due_ms| state.timers.expect_due(due_ms));
        dequeued.into_iter().chain(shared).for_each(|bytes| state.inboxes.dequeue(key, bytes));
        writes.extend(latest_set_ms.and_then(|set_ms| state.timers.corrections.counted_from(set_ms)));
        writes
    }
}

/// What the store may add to an entry for free. With a turn and its field names, that still fits into a message of the mesh.
pub(crate) const ADDED_BYTES_MAX: usize = 512 << 10;
