//! Indexes: the keys of a kind, ordered by a function of their states. Each shard indexes its own keys, in the entries of their turns.
//!
//! A leader keeps every index that its shard has *registered* exact, or drops it before it writes a state of that kind.
//! So a complete index is right whichever builds have led the shard, unless they have different functions for it. [`check`] finds that.

pub(crate) mod build;
mod check;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use keyed::Key;
use netkernel::host;
use shards::rows::Span;
use shards::{Broken, Gate, Unread, encode};

use crate::error::Error;
use crate::format::rows::collections::garbage;
use crate::format::rows::indexes::{Registered, entries, entry, of_key, parse_registration, registration};
use crate::format::rows::transactions::Values;
use crate::format::rows::{Row, Write, end_of};
use crate::format::wire::Reply;
use crate::leader::reads::Found;
use crate::leader::{Cached, Leader, Release, State};
use crate::status::Problem;

/// The registered indexes of a shard.
#[derive(Default)]
pub(crate) struct Indexes {
    /// By kind and name.
    registered: BTreeMap<String, BTreeMap<String, Registered>>,
    /// By kind, the key at which its indexes cannot be built, and why.
    stuck: BTreeMap<String, (Key, String)>,
    /// The kinds whose first states this leader has compared with their entries.
    checked: BTreeSet<String>,
}

/// The part of a turn. [`apply`] must follow when it is submitted.
#[derive(Default)]
pub(crate) struct Planned {
    pub(crate) writes: Vec<Write>,
    dropped: Vec<String>,
}

impl Indexes {
    pub(crate) fn load(term: &shards::Leadership, gate: &Gate<Release>) -> Result<Self, Broken> {
        let mut indexes = Self::default();
        for (row, value) in crate::format::rows::all(gate, Row::Index.prefix())? {
            let (kind, name) = term.health.parsed(parse_registration(&row))?;
            indexes
                .registered
                .entry(kind.to_owned())
                .or_default()
                .insert(name.to_owned(), term.health.decode(&value)?);
        }
        Ok(indexes)
    }

    pub(crate) fn of_kind(&self, kind: &str) -> impl Iterator<Item = (&String, &Registered)> + use<'_> {
        self.registered.get(kind).into_iter().flatten()
    }

    pub(crate) fn problems(&self) -> impl Iterator<Item = Problem> {
        self.stuck.iter().flat_map(|(kind, (key, reason))| {
            let problem = |(index, _): (&String, _)| Problem::IndexFailing {
                kind: kind.clone(),
                index: index.clone(),
                key: key.to_string(),
                reason: reason.clone(),
            };
            self.of_kind(kind).filter(|(_, index)| index.next.is_some()).map(problem)
        })
    }
}

/// Plans the entries of a key whose new state has these values. It drops the indexes that this build does not have.
pub(crate) fn plan(state: &State, (key, old): (&Key, &Entries), version: u16, values: &Values) -> Planned {
    let (mut planned, mut wanted) = (Planned::default(), BTreeSet::new());
    for (name, index) in state.indexes.of_kind(key.kind()) {
        match values.iter().find(|(known, _)| known == name).filter(|_| index.version == version) {
            Some((_, values)) => wanted.extend(values.iter().map(|value| (index.id, value.clone()))),
            None => {
                planned.writes.extend([(registration(key.kind(), name), None), dropped(index)]);
                planned.dropped.push(name.clone());
            }
        }
    }
    if state.indexes.of_kind(key.kind()).next().is_some() {
        old.replace(key, &wanted, &mut planned.writes);
    }
    planned
}

/// Forgets the indexes that a turn has dropped, and returns its writes.
pub(crate) fn apply(
    leader: &Leader,
    state: &mut State,
    kind: &str,
    Planned { writes, dropped }: Planned,
) -> Vec<Write> {
    if let Some(registered) = state.indexes.registered.get_mut(kind).filter(|_| !dropped.is_empty()) {
        host::reached("an index is dropped");
        registered.retain(|name, _| !dropped.contains(name));
        // Another build may have prepared the turn, and this one has the index.
        leader.index_dropped.notify_waiters();
    }
    writes
}

/// The ids of the indexes that have a key, each with a value. A build changes them, so use them under the lock that has read them.
#[derive(Default)]
pub(crate) struct Entries(BTreeSet<(u64, Bytes)>);

impl Entries {
    pub(crate) fn read(cached: &Cached<'_>, key: &Key) -> Result<Self, Unread> {
        Ok(Self(cached.get(&of_key(key))?.unwrap_or_default()))
    }

    /// Adds the writes that take a deleted key out of all indexes.
    pub(crate) fn remove(&self, key: &Key, writes: &mut Vec<Write>) {
        self.replace(key, &BTreeSet::new(), writes);
    }

    fn replace(&self, key: &Key, wanted: &BTreeSet<(u64, Bytes)>, writes: &mut Vec<Write>) {
        let Self(old) = self;
        if old != wanted {
            writes.extend(old.difference(wanted).map(|(id, value)| (entry(*id, value, key), None)));
            writes.extend(
                wanted.difference(old).map(|(id, value)| (entry(*id, value, key), Some(Bytes::new()))),
            );
            writes.push((of_key(key), (!wanted.is_empty()).then(|| encode(wanted))));
        }
    }
}

fn dropped(index: &Registered) -> Write {
    garbage(&entries(index.id), end_of(&entries(index.id)))
}

/// A page of an index. The caller retries while it is being built, or while a build without it leads.
pub(crate) fn page(
    leader: &Leader,
    state: &State,
    (kind, name): (&str, &str),
    span: &Span,
    limit: usize,
) -> Found {
    let is_doubted = !state.indexes.checked.contains(kind)
        && leader.node.kind(kind).is_ok_and(|kind| kind.indexes().contains(&name));
    match state.indexes.registered.get(kind).and_then(|indexes| indexes.get(name)) {
        Some(Registered { id, next: None, .. }) if !is_doubted => {
            Found::page(state, entries(*id), span, limit)
        }
        _ => {
            let cause = Error::IndexIncomplete { kind: kind.to_owned(), index: name.to_owned() };
            Found::Now(Reply::Retry { leader: None, cause })
        }
    }
}

/// How many values one state may have in one index.
pub(crate) const VALUES_MAX: usize = 64;
