//! Pages of records, and the merging of pages from several replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;

use super::container::{Changes, Container, Draft, Unrecorded, beyond};
use super::messages::Page;
use super::ports::{Context, Entry, Found, Select, Timed};
use super::record::{BadRecord, Record};
use super::rules::Limits;
use super::siblings::{Clock, Siblings};
use crate::key::Key;

impl Container {
    /// The records of these keys, up to the limits of a page.
    pub(super) fn page(&self, what: &Select, limits: Limits, now_ms: u64) -> Page {
        let mut page = Page { now_ms, clock: self.clock().clone(), records: Vec::new(), next: None };
        let (from, row) = match what {
            Select::Key(key) => {
                page.records.push((key.clone(), self.record(key)));
                return page;
            }
            Select::Row { from, is_next } => {
                (if *is_next { Bound::Excluded(from) } else { Bound::Included(from) }, Some(from.row_name()))
            }
            Select::Partition { after, .. } => (beyond(after.as_ref()), None),
        };
        // The named key is always included, so that its removal is written even if it has no value left.
        if let Some(key) = what.named().filter(|key| self.record(key).is_empty()) {
            page.records.push((key.clone(), Record::default()));
        }
        let mut bytes = 0;
        for (key, record) in
            self.records(from).take_while(|(key, _)| row.is_none_or(|row| key.row_name() == row))
        {
            if bytes >= limits.piece_bytes || page.records.len() == limits.page_keys {
                page.next = page.records.last().map(|(key, _)| key.clone());
                break;
            }
            bytes += key.as_bytes().len() + record.len();
            page.records.push((key.clone(), record.clone()));
        }
        page
    }
}

impl Select {
    /// The one key, or the first of a row.
    pub(super) fn named(&self) -> Option<&Key> {
        match self {
            Self::Key(key) | Self::Row { from: key, is_next: false } => Some(key),
            Self::Row { .. } | Self::Partition { .. } => None,
        }
    }
}

impl Draft<'_> {
    /// Fills in the records of the page's keys.
    ///
    /// The page may be sent before the draft is stored, so it omits the draft's events under other keys. If they were lost in a
    /// crash and reused, the receiver would mistake the new values for replaced ones.
    ///
    /// Returns whether it may be sent that early. It must not have such an event without its value: the receiver would not report
    /// the event after a crash.
    pub(super) fn fill(&mut self, page: &mut Page) -> bool {
        page.clock = self.stored().clock().clone();
        let (id, mut has_values) = (self.stored().id(), true);
        for (key, record) in &mut page.records {
            let siblings = self.siblings(key).clone();
            let latest = siblings.context.get(&id);
            has_values &= latest <= self.stored().latest()
                || siblings.values.iter().any(|value| value.dot.actor == id && value.dot.counter() == latest);
            *record = self.record(&siblings, self.stored().seen().clock());
        }
        has_values
    }
}

impl Page {
    /// A page of these keys with empty records.
    pub(super) fn of(keys: Vec<Key>) -> Self {
        let records = keys.into_iter().map(|key| (key, Record::default())).collect();
        Self { records, ..Self::default() }
    }

    /// The latest token that its first key was written with; 0 if the key is not guarded.
    pub(super) fn token(&self) -> u64 {
        let siblings = self.records.first().and_then(|(_, record)| record.siblings(&self.clock).ok());
        siblings.and_then(|siblings| siblings.order()).map_or(0, |order| order.token)
    }
}

/// The records of another node, with their times converted to the local clock.
pub(super) fn arrived(
    records: Vec<(Key, Record)>,
    clock: &Clock,
    theirs_ms: u64,
    mine_ms: u64,
) -> Result<Vec<(Key, Siblings)>, BadRecord> {
    let arrive = |(key, record): (Key, Record)| {
        let mut siblings = record.siblings(clock)?;
        siblings.arrive(theirs_ms, mine_ms);
        Ok((key, siblings))
    };
    records.into_iter().map(arrive).collect()
}

/// Merges several replicas' pages of the same keys. The result ends where the shortest page does.
pub(super) fn merged(
    pages: Vec<Page>,
    now_ms: u64,
) -> Result<(BTreeMap<Key, Siblings>, Option<Key>), BadRecord> {
    let next = pages.iter().filter_map(|page| page.next.clone()).min();
    let is_within = |key: &Key| next.as_ref().is_none_or(|next| key <= next);
    let keys: BTreeSet<Key> = pages
        .iter()
        .flat_map(|page| &page.records)
        .map(|(key, _)| key)
        .filter(|key| is_within(key))
        .cloned()
        .collect();
    let mut all: BTreeMap<Key, Siblings> = BTreeMap::new();
    for (at, Page { now_ms: theirs_ms, clock, records, .. }) in pages.into_iter().enumerate() {
        let mut records: BTreeMap<Key, Siblings> =
            arrived(records, &clock, theirs_ms, now_ms)?.into_iter().collect();
        for key in &keys {
            // A key that a replica lacks was removed or has not arrived. Its seen events show which.
            let siblings = records
                .remove(key)
                .unwrap_or_else(|| Siblings { context: clock.clone(), ..Siblings::default() });
            if at == 0 {
                all.insert(key.clone(), siblings);
            } else if let Some(known) = all.get_mut(key) {
                known.merge(siblings);
            }
        }
    }
    Ok((all, next))
}

/// The answer to a client's read of these keys.
pub(super) fn found(
    siblings: BTreeMap<Key, Siblings>,
    next: Option<Key>,
    what: &Select,
    now_ms: u64,
) -> Found {
    let is_asked = |entry: &Entry| !entry.values.is_empty() || matches!(what, Select::Key(_));
    Found {
        entries: siblings
            .into_iter()
            .map(|(key, siblings)| entry(key, siblings, now_ms))
            .filter(is_asked)
            .collect(),
        next,
    }
}

fn entry(key: Key, siblings: Siblings, now_ms: u64) -> Entry {
    let live =
        siblings.values.into_iter().map(|sibling| sibling.value).filter(|value| value.is_present(now_ms));
    let values = live.map(|value| Timed {
        expires_in: (value.expires_ms > 0).then(|| Duration::from_millis(value.expires_ms - now_ms)),
        value: value.into_signed(),
    });
    Entry { key, values: values.collect(), context: Context(siblings.context) }
}

/// An event for the watchers of a partition.
#[derive(Debug)]
pub(crate) enum Change {
    /// A key has these values now.
    Key(Entry),
    /// This replica never had one of the values of this key, or of an unknown key.
    Missed(Option<Key>),
}

impl Changes {
    /// The events for watchers. Those of one key are in order.
    pub(super) fn events(&self, now_ms: u64) -> impl Iterator<Item = Change> {
        let unrecorded = self.unrecorded.iter().map(move |change| match change {
            Unrecorded::State(key, siblings) => Change::Key(entry(key.clone(), siblings.clone(), now_ms)),
            Unrecorded::Skipped(key) => Change::Missed(key.clone()),
        });
        unrecorded.chain(self.records.iter().map(move |(key, record)| {
            let siblings = record.siblings(&Clock::new()).expect("this replica has encoded the record");
            Change::Key(entry(key.clone(), siblings, now_ms))
        }))
    }
}

/// Decodes an entry of a [`Batch`](super::Batch) into its key and all values that the key now has. `None` for a head.
///
/// The values may be the same as before. `now` is the [time](super::Machine::time) of the machine.
#[must_use]
pub fn change(key: &Bytes, record: Option<&Bytes>, now: Duration) -> Option<Entry> {
    let key = Key::try_from(&**key).ok()?;
    let record = Record::from_bytes(record.cloned().unwrap_or_default());
    let siblings = record.siblings(&Clock::new()).ok()?;
    Some(entry(key, siblings, u64::try_from(now.as_millis()).unwrap_or(u64::MAX)))
}
