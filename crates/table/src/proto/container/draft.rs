//! The changes that one batch makes to a replica. They become visible once the batch is on disk.

use std::collections::BTreeMap;
use std::ops::Bound;

use vclock::{CounterOverflow, Dot};

use super::{Changes, Container, Reading, beyond, expiring, live, size};
use crate::key::Key;
use crate::proto::messages::Piece;
use crate::proto::placement::Holding;
use crate::proto::record::{Head, Record};
use crate::proto::rules::Rule;
use crate::proto::siblings::{Clock, CopyId, Siblings, Value};

/// Changes of a replica that are not stored yet.
#[derive(Debug)]
pub(in crate::proto) struct Draft<'a> {
    of: &'a Container,
    head: Head,
    changed: BTreeMap<Key, Edit>,
    unrecorded: Vec<Unrecorded>,
    reading: Option<Reading>,
    is_needed: bool,
}

#[derive(Debug)]
struct Edit {
    siblings: Siblings,
    /// How often the draft has changed the key's values.
    changes: usize,
}

/// A change that leaves no trace in the records of its batch. Watchers still need it.
#[derive(Debug)]
pub(in crate::proto) enum Unrecorded {
    /// The key had these values during the batch.
    State(Key, Siblings),
    /// A value was replaced before it reached this replica. Anti-entropy does not report its key.
    Skipped(Option<Key>),
}

impl<'a> Draft<'a> {
    pub(in crate::proto) fn new(of: &'a Container) -> Self {
        Self {
            of,
            head: of.head.clone(),
            changed: BTreeMap::new(),
            unrecorded: Vec::new(),
            reading: of.reading.clone(),
            is_needed: false,
        }
    }

    /// The state of a key, with the changes of this draft.
    pub(in crate::proto) fn siblings(&mut self, key: &Key) -> &Siblings {
        &self.edit(key).siblings
    }

    fn edit(&mut self, key: &Key) -> &mut Edit {
        self.changed
            .entry(key.clone())
            .or_insert_with(|| Edit { siblings: self.of.siblings(key), changes: 0 })
    }

    /// Changes a key. If that overwrites an earlier change of this draft, the earlier one is kept for watchers.
    fn update(&mut self, key: &Key, change: impl FnOnce(&mut Siblings)) {
        let edit = self.edit(key);
        let (values, earlier) = (live(&edit.siblings), (edit.changes > 0).then(|| edit.siblings.clone()));
        change(&mut edit.siblings);
        if live(&edit.siblings) != values {
            edit.changes += 1;
            self.unrecorded.extend(earlier.map(|siblings| Unrecorded::State(key.clone(), siblings)));
        }
    }

    /// Writes a value under the replica's next event, and replaces the values that the writer had read. Without a value it only
    /// removes those, and uses no event.
    ///
    /// # Errors
    ///
    /// If the replica's event counter is exhausted.
    pub(in crate::proto) fn write(
        &mut self,
        key: &Key,
        read: &Clock,
        value: Option<Value>,
    ) -> Result<(), CounterOverflow> {
        // A guarded value that is outdated already takes no event either. Peers learn of an event only from its value.
        let value = value.filter(|value| value.order.is_none() || value.order > self.siblings(key).order());
        let dot = value.is_some().then(|| self.head.seen.next_dot(self.head.id)).transpose()?;
        self.update(key, |siblings| {
            siblings.replace(read);
            if let (Some(dot), Some(value)) = (dot, value) {
                siblings.insert(dot, value);
            }
        });
        if let Some(dot) = dot {
            self.head.seen.insert(dot);
        }
        Ok(())
    }

    /// Checks whether a write with this token may be stored. 0 stands for a write without a token.
    ///
    /// # Errors
    ///
    /// The highest known token of the key, if it is higher.
    pub(in crate::proto) fn admit(&mut self, key: &Key, token: u64) -> Result<(), u64> {
        let holds = self.of.rules.keep(Rule::FencesHold);
        self.siblings(key).admit(token).or_else(|later| if holds { Err(later) } else { Ok(()) })
    }

    /// Rejects lower tokens from now on.
    ///
    /// # Errors
    ///
    /// As [`admit`](Self::admit).
    pub(in crate::proto) fn fence(&mut self, key: &Key, token: u64) -> Result<(), u64> {
        if self.of.rules.keep(Rule::ClaimsRaiseFences) {
            self.edit(key).siblings.raise_fence(token)
        } else {
            Ok(())
        }
    }

    /// Removes the values that have expired. Each replica does so by its own clock, without messages.
    pub(in crate::proto) fn expire(&mut self, now_ms: u64) {
        let is_over = |(at_ms, _): &&(u64, Key)| *at_ms <= now_ms;
        for (_, key) in self.of.expiring.iter().take_while(is_over) {
            self.update(key, |siblings| siblings.expire(now_ms));
        }
    }

    /// Records the replica set that may get later events before they are stored here.
    pub(in crate::proto) fn set_holding(&mut self, holding: Holding) {
        self.head.holding = holding;
    }

    /// Stores the head even if nothing else has changed.
    pub(in crate::proto) fn touch(&mut self) {
        self.is_needed = true;
    }

    /// Merges another replica's record of a key.
    pub(in crate::proto) fn merge(&mut self, key: &Key, theirs: Siblings) {
        let dots = theirs.values.iter().map(|sibling| sibling.dot);
        let new: Vec<_> = dots.filter(|dot| self.head.seen.insert(*dot)).collect();
        self.update(key, |siblings| siblings.merge(theirs));
        let kept = &self.siblings(key).values;
        if new.iter().any(|dot| kept.iter().all(|sibling| sibling.dot != *dot)) {
            self.unrecorded.push(Unrecorded::Skipped(Some(key.clone())));
        }
    }

    /// Merges another replica's records of the keys after `after`. `records` are those of the piece, in this node's time.
    ///
    /// Returns whether this replica has synced with the other. If `after` is not where the last piece ended, it has to begin
    /// again.
    pub(in crate::proto) fn sync(
        &mut self,
        after: Option<&Key>,
        piece: &Piece,
        records: Vec<(Key, Siblings)>,
    ) -> bool {
        for (key, siblings) in records {
            self.merge(&key, siblings);
        }
        if self.of.rules.keep(Rule::GoneIsDropped) {
            self.drop_gone(after, piece);
        }
        let reading = self.reading.take();
        let began = reading.filter(|reading| reading.of == piece.copy && after == Some(&reading.until));
        let seen = match (began, after) {
            (Some(reading), _) => reading.seen,
            (None, None) => piece.seen.0.clone(),
            (None, Some(_)) => return false,
        };
        match piece.until.clone() {
            Some(until) => self.reading = Some(Reading { of: piece.copy, seen, until }),
            // The events of all live values were inserted above, so any other new event was replaced.
            None if self.head.seen.merge(&seen) => self.unrecorded.push(Unrecorded::Skipped(None)),
            None => {}
        }
        self.reading.is_none()
    }

    /// Drops the values that the other replica has seen and no longer has.
    fn drop_gone(&mut self, after: Option<&Key>, piece: &Piece) {
        let is_gone = |dot: &Dot<CopyId>| piece.seen.0.contains(dot) && !piece.live.0.contains(dot);
        let until = piece.until.as_ref();
        let here =
            self.of.records(beyond(after)).take_while(|(key, _)| until.is_none_or(|until| *key <= until));
        let has_gone = |record: &Record| {
            let siblings = record.siblings(&Clock::new()).expect("records are checked when they come here");
            siblings.values.iter().any(|sibling| is_gone(&sibling.dot))
        };
        let stored = here.filter(|(_, record)| has_gone(record)).map(|(key, _)| key);
        let bounds = (beyond(after), until.map_or(Bound::Unbounded, Bound::Included));
        let drafted = self.changed.range::<Key, _>(bounds).map(|(key, _)| key);
        for key in stored.chain(drafted).cloned().collect::<Vec<_>>() {
            self.update(&key, |siblings| siblings.values.retain(|sibling| !is_gone(&sibling.dot)));
        }
    }

    /// The changes, to be stored.
    pub(in crate::proto) fn finish(mut self) -> Changes {
        // Once a replaced event has arrived, the head covers it, and its record can go.
        for key in &self.of.bare {
            self.edit(key);
        }
        let mut changes = Changes {
            head: Head::default(),
            records: Vec::with_capacity(self.changed.len()),
            unrecorded: std::mem::take(&mut self.unrecorded),
            is_needed: self.is_needed,
            bare: self.of.bare.clone(),
            no_more_expiring: Vec::new(),
            expiring: Vec::new(),
            live: self.of.live,
            bytes: self.of.bytes,
            fence: self.of.fence,
            reading: self.reading.take(),
        };
        for (key, Edit { siblings, changes: edits }) in std::mem::take(&mut self.changed) {
            let old = self.of.record(&key);
            let old_siblings = old.siblings(&Clock::new()).expect("records are checked when they come here");
            let new = self.record(&siblings, self.head.seen.clock());
            changes.live ^= live(&old_siblings) ^ live(&siblings);
            changes.bytes = changes.bytes + size(&key, &new) - size(&key, &old);
            changes.fence = changes.fence.max(siblings.fence);
            self.head.sum ^= old.checksum(&key) ^ new.checksum(&key);
            changes.no_more_expiring.extend(expiring(&key, &old_siblings));
            changes.expiring.extend(expiring(&key, &siblings));
            if siblings.is_bare() && !new.is_empty() {
                changes.bare.insert(key.clone());
            } else {
                changes.bare.remove(&key);
            }
            if old != new {
                changes.records.push((key, new));
            } else if edits > 0 {
                changes.unrecorded.push(Unrecorded::State(key, siblings));
            }
        }
        changes.is_needed |= !changes.records.is_empty() || self.head != self.of.head;
        changes.head = self.head;
        changes
    }

    /// The replica without this draft.
    pub(in crate::proto) fn stored(&self) -> &Container {
        self.of
    }

    /// The record of a key for the disk or for a peer, without what `clock` implies.
    pub(in crate::proto) fn record(&self, siblings: &Siblings, clock: &Clock) -> Record {
        let is_whole = !self.of.rules.keep(Rule::SeenFillsRecords) && !siblings.values.is_empty();
        Record::new(siblings, if is_whole { const { &Clock::new() } } else { clock })
    }
}
