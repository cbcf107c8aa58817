//! One partition's replica: a dotted causal container. Removals leave no tombstones.

mod draft;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use vclock::Dot;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::messages::{Piece, TtlProbe};
use super::placement::Holding;
use super::record::{BadRecord, Dots, Head, Record};
use super::rules::{Rule, Rules};
use super::siblings::{Clock, CopyId, Seen, Sibling, Siblings};
use crate::key::Key;

pub(super) use draft::{Draft, Unrecorded};

/// One node's replica of one partition of a table.
///
/// After Gonçalves, Almeida, Baquero and Fonte, *DottedDB: Anti-Entropy without Merkle Trees, Deletes without Tombstones*
/// (2017). A missing key was removed if the replica has seen the event that wrote it, and otherwise has not arrived yet.
///
/// It mirrors the disk. A [`Draft`] collects changes, and [`apply`](Self::apply) applies them once they are stored.
#[derive(Debug)]
pub(super) struct Container {
    /// The metadata that is stored with the records.
    head: Head,
    records: BTreeMap<Key, Record>,
    /// Removed keys that were written by events which have not arrived yet.
    bare: BTreeSet<Key>,
    /// The expiry times of values in milliseconds, each with its key.
    expiring: BTreeSet<(u64, Key)>,
    /// The hashes of all live events, combined by exclusive or.
    live: u64,
    /// The size of all keys and records.
    bytes: u64,
    /// The highest token that has guarded a key.
    fence: u64,
    /// How many records have only a fence.
    lone_fences: usize,
    reading: Option<Reading>,
    rules: Rules,
}

/// The progress of a pull. It is not stored: after a restart the replica reads again.
#[derive(Debug, Clone)]
struct Reading {
    of: CopyId,
    /// The events that the source had seen when it sent its first piece.
    seen: Seen,
    /// Those events are merged here for all keys up to this one.
    until: Key,
}

/// The changes of a [`Draft`].
#[derive(Debug)]
pub(super) struct Changes {
    pub(super) head: Head,
    /// The keys that have changed. An empty record is removed.
    pub(super) records: Vec<(Key, Record)>,
    /// The changes that `records` does not show, in order.
    pub(super) unrecorded: Vec<Unrecorded>,
    /// Whether there is anything to be stored.
    pub(super) is_needed: bool,
    bare: BTreeSet<Key>,
    /// The entries to remove from [`Container::expiring`], and those to add.
    no_more_expiring: Vec<(u64, Key)>,
    expiring: Vec<(u64, Key)>,
    live: u64,
    bytes: u64,
    fence: u64,
    reading: Option<Reading>,
}

impl Container {
    pub(super) fn new(id: CopyId, rules: Rules) -> Self {
        let head = Head { id, ..Head::default() };
        let (records, bare, expiring) = (BTreeMap::new(), BTreeSet::new(), BTreeSet::new());
        Self {
            head,
            records,
            bare,
            expiring,
            live: 0,
            bytes: 0,
            fence: 0,
            lone_fences: 0,
            reading: None,
            rules,
        }
    }

    /// Loads a replica from its stored entries.
    ///
    /// # Errors
    ///
    /// If a record is malformed, or the records do not match the head's checksum.
    pub(super) fn load(head: Head, records: BTreeMap<Key, Record>, rules: Rules) -> Result<Self, BadRecord> {
        let mut container = Self { head, ..Self::new(CopyId::default(), rules) };
        let mut sum = 0;
        for (key, record) in &records {
            let siblings = record.siblings(&Clock::new())?;
            sum ^= record.checksum(key);
            container.live ^= live(&siblings);
            container.bytes += size(key, record);
            container.fence = container.fence.max(siblings.fence);
            container.lone_fences += usize::from(is_lone_fence(record));
            if siblings.is_bare() {
                container.bare.insert(key.clone());
            }
            container.expiring.extend(expiring(key, &siblings));
        }
        if sum != container.head.sum && rules.keep(Rule::SumsAreChecked) {
            return Err(BadRecord);
        }
        container.records = records;
        Ok(container)
    }

    pub(super) fn id(&self) -> CopyId {
        self.head.id
    }

    pub(super) fn keeps(&self, rule: Rule) -> bool {
        self.rules.keep(rule)
    }

    /// The number of its own latest event.
    pub(super) fn latest(&self) -> u64 {
        self.head.seen.latest(&self.head.id)
    }

    pub(super) fn seen(&self) -> &Seen {
        &self.head.seen
    }

    pub(super) fn is_behind(&self) -> bool {
        self.head.is_behind
    }

    /// The replica set whose nodes may have events of this replica that are not stored here.
    pub(super) fn holding(&self) -> Holding {
        self.head.holding
    }

    pub(super) fn set_behind(&mut self, is_behind: bool) {
        self.head.is_behind = is_behind;
    }

    /// Sets the id of its future writes.
    pub(super) fn rename(&mut self, id: CopyId) {
        self.head.id = id;
    }

    /// The values and the full causal context of a key.
    pub(super) fn siblings(&self, key: &Key) -> Siblings {
        let mut clock = self.clock().clone();
        if let Some(reading) = self.reading.as_ref().filter(|reading| *key <= reading.until) {
            clock.merge(reading.seen.clock());
        }
        self.record(key).siblings(&clock).expect("records are checked when they come here")
    }

    /// The causal context that all keys share.
    pub(super) fn clock(&self) -> &Clock {
        const NOTHING: &Clock = &Clock::new();
        if self.rules.keep(Rule::SeenFillsRecords) { self.head.seen.clock() } else { NOTHING }
    }

    /// The record of a key, without the context that [`clock`](Self::clock) implies.
    pub(super) fn record(&self, key: &Key) -> Record {
        self.records.get(key).cloned().unwrap_or_default()
    }

    /// The records from a given key on, in order.
    pub(super) fn records(&self, from: Bound<&Key>) -> impl Iterator<Item = (&Key, &Record)> {
        self.records.range((from, Bound::Unbounded))
    }

    /// How many keys have values or a fence.
    pub(super) fn len(&self) -> usize {
        self.records.len() - self.bare.len()
    }

    /// How many claimed keys have no value. Their fences stay, because an earlier holder of the lock may write at any time.
    pub(super) fn lone_fences(&self) -> usize {
        self.lone_fences
    }

    /// Whether it has no record, not even that of a removal.
    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn fence(&self) -> u64 {
        self.fence
    }

    /// Equal in replicas that have the same values under the same keys. Reads them all.
    pub(super) fn fingerprint(&self) -> u64 {
        let of_key = |(key, record): (&Key, &Record)| {
            let siblings = record.siblings(&Clock::new()).expect("records are checked when they come here");
            let key = xxh3_64(key.as_bytes());
            // A sum, because two writers may have written the same value.
            let hashes = siblings.values.iter().map(|sibling| xxh3_64_with_seed(&sibling.value.bytes, key));
            hashes.fold(0, u64::wrapping_add)
        };
        self.records.iter().map(of_key).fold(0, |all, hash| all ^ hash)
    }

    /// Equal in replicas that agree.
    pub(super) fn hash(&self) -> u64 {
        xxh3_64_with_seed(&self.head.seen.to_bytes(), self.live)
    }

    /// The records after a key that a replica with these `seen` events lacks, up to about `bytes_max` bytes.
    pub(super) fn piece(&self, seen: &Seen, after: Option<&Key>, bytes_max: usize) -> Piece {
        let (mut records, mut live, mut bytes) = (Vec::new(), Vec::new(), 0);
        let (mut last, mut until): (Option<&Key>, _) = (None, None);
        for (key, record) in self.records(beyond(after)) {
            if bytes >= bytes_max {
                until = last.cloned();
                break;
            }
            let siblings = record.siblings(&Clock::new()).expect("records are checked when they come here");
            // A record that replaced an event which has not arrived here is always sent, because `seen` does not cover it yet.
            let is_beyond = siblings.is_fenced() || !siblings.beyond(self.clock()).is_empty();
            if is_beyond || siblings.values.iter().any(|sibling| !seen.contains(&sibling.dot)) {
                bytes += record.len() + key.as_bytes().len();
                records.push((key.clone(), record.clone()));
            }
            bytes += siblings.values.len() * DOT_BYTES;
            live.extend(siblings.values.iter().map(|sibling| sibling.dot));
            last = Some(key);
        }
        let live = Dots(live.into_iter().collect());
        let (replica, is_behind) = (self.head.id, self.head.is_behind);
        let seen = Dots(self.head.seen.clone());
        Piece { copy: replica, is_behind, former: Vec::new(), now_ms: 0, seen, live, records, until }
    }

    /// When the next value expires, in milliseconds.
    pub(super) fn next_expiry_ms(&self) -> Option<u64> {
        self.expiring.first().map(|(at_ms, _)| *at_ms)
    }

    /// The value that expires last, with its remaining TTL.
    pub(super) fn ttl_probe(&self, now_ms: u64) -> Option<TtlProbe> {
        // Skips TTLs that are too long to represent.
        let (at_ms, key) = self.expiring.iter().rev().find(|(at_ms, _)| left_ms(*at_ms, now_ms).is_some())?;
        let siblings = self.siblings(key);
        let sibling = siblings.values.iter().find(|sibling| sibling.value.expires_ms == *at_ms)?;
        Some(TtlProbe { key: key.clone(), written: written(sibling), left_ms: left_ms(*at_ms, now_ms)? })
    }

    /// How much longer the TTL of another replica's value is here.
    pub(super) fn keeps_longer(&self, value: &TtlProbe, now_ms: u64) -> Option<i64> {
        let siblings = self.siblings(&value.key);
        let sibling = siblings.values.iter().find(|sibling| written(sibling) == value.written)?;
        left_ms(sibling.value.expires_ms, now_ms)?.checked_sub(value.left_ms)
    }

    /// Applies changes that are on disk.
    pub(super) fn apply(&mut self, changes: Changes) {
        let Changes { head, records, bare, live, bytes, fence, reading, no_more_expiring, expiring, .. } =
            changes;
        for entry in no_more_expiring {
            self.expiring.remove(&entry);
        }
        self.expiring.extend(expiring);
        for (key, record) in records {
            if fence > 0 {
                self.lone_fences += usize::from(is_lone_fence(&record));
                self.lone_fences -= usize::from(self.records.get(&key).is_some_and(is_lone_fence));
            }
            if record.is_empty() {
                self.records.remove(&key);
            } else {
                self.records.insert(key, record);
            }
        }
        // The id and `is_behind` may have changed since the draft was created.
        (self.head.seen, self.head.sum, self.head.holding) = (head.seen, head.sum, head.holding);
        (self.bare, self.live, self.bytes, self.fence, self.reading) = (bare, live, bytes, fence, reading);
    }
}

fn is_lone_fence(record: &Record) -> bool {
    let is_removal = |sibling: &Sibling| sibling.value.order.is_some_and(|order| order.is_removed);
    record
        .siblings(&Clock::new())
        .is_ok_and(|siblings| siblings.fence > 0 && siblings.values.iter().all(is_removal))
}

fn size(key: &Key, record: &Record) -> u64 {
    if record.is_empty() { 0 } else { (key.as_bytes().len() + record.len()) as u64 }
}

/// The hashes of a key's live events, combined by exclusive or.
fn live(siblings: &Siblings) -> u64 {
    let hash = |dot: &Dot<CopyId>| xxh3_64_with_seed(&dot.counter().to_le_bytes(), dot.actor.0);
    siblings.values.iter().fold(0, |hashes, sibling| hashes ^ hash(&sibling.dot))
}

/// The lower bound of the keys after `key`.
pub(super) fn beyond(key: Option<&Key>) -> Bound<&Key> {
    key.map_or(Bound::Unbounded, Bound::Excluded)
}

/// The expiry times of a key's values.
fn expiring(key: &Key, siblings: &Siblings) -> impl Iterator<Item = (u64, Key)> {
    let times = siblings.values.iter().map(|sibling| sibling.value.expires_ms).filter(|at_ms| *at_ms > 0);
    times.map(|at_ms| (at_ms, key.clone()))
}

/// The event that wrote a value.
fn written(Sibling { dot, .. }: &Sibling) -> (CopyId, u64) {
    (dot.actor, dot.counter())
}

/// The time until `at_ms`; negative if it has passed.
fn left_ms(at_ms: u64, now_ms: u64) -> Option<i64> {
    i64::try_from(at_ms).ok()?.checked_sub(i64::try_from(now_ms).ok()?)
}

/// The maximum size of an event in a message.
const DOT_BYTES: usize = 10;
