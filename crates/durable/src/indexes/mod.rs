//! Indexes: the keys of a kind, ordered by a function of their states. Each shard indexes its own keys, in the entries of their turns.
//!
//! A leader keeps every index that its shard has *registered* exact, or drops it before it writes a state of that kind.
//! An earlier leader may have had another function, so a leader answers queries only after its [`check`].

pub(crate) mod build;
mod check;
pub(crate) mod function;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use bytes::Bytes;
use keyed::Key;
use netkernel::host;
use shards::rows::Span;
use shards::{Broken, Gate, Unread, encode};

use crate::error::Error;
use crate::format::rows::collections::garbage;
use crate::format::rows::indexes::{
    Fingerprint, Registered, entries, entry, of_key, parse_registration, registration,
};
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
    registered: BTreeMap<String, BTreeMap<String, Index>>,
    /// By kind, the key at which its indexes cannot be built, and why.
    stuck: BTreeMap<String, (Key, String)>,
}

#[derive(Clone)]
pub(crate) struct Index {
    registered: Registered,
    /// Of the function that has computed all entries, also those of prepared turns. `None` if that is unknown.
    fingerprint: Option<Fingerprint>,
    /// Its entries are those of this leader's function, as far as it is built.
    is_confirmed: bool,
    /// This leader has run [`adopt`].
    is_adopted: bool,
    /// The key of any entry, by which a caller sees whether its bounds have the right type.
    example: OnceLock<Bytes>,
}

impl Index {
    fn new(registered: Registered, fingerprint: Option<Fingerprint>) -> Self {
        Self { registered, fingerprint, is_confirmed: false, is_adopted: false, example: OnceLock::new() }
    }

    fn is_built(&self) -> bool {
        self.registered.next.is_none()
    }

    /// Whether it is built for the state in this row.
    fn covers(&self, row: &Bytes) -> bool {
        self.registered.next.as_ref().is_none_or(|next| row < next)
    }

    /// Says whose entries it has. Returns whether that is a change.
    fn attribute(&mut self, version: u16, fingerprint: Option<Fingerprint>) -> bool {
        let is_change = self.registered.version != version || self.fingerprint != fingerprint;
        self.registered.version = version;
        self.fingerprint = fingerprint;
        is_change
    }

    fn write(&self, kind: &str, name: &str) -> Write {
        let value = match self.fingerprint {
            Some(fingerprint) => encode(&(&self.registered, fingerprint)),
            None => encode(&self.registered),
        };
        (registration(kind, name), Some(value))
    }
}

/// The part of a turn. [`apply`] must follow when it is submitted.
#[derive(Default)]
pub(crate) struct Planned {
    pub(crate) writes: Vec<Write>,
    dropped: Vec<String>,
    /// It writes a state of a kind with indexes.
    is_indexed: bool,
}

impl Indexes {
    pub(crate) fn load(term: &shards::Leadership, gate: &Gate<Release>) -> Result<Self, Broken> {
        let mut indexes = Self::default();
        for (row, value) in crate::format::rows::all(gate, Row::Index.prefix())? {
            let (kind, name) = term.health.parsed(parse_registration(&row))?;
            let fingerprint =
                postcard::from_bytes::<(Registered, Fingerprint)>(&value).ok().map(|(_, last)| last);
            let index = Index::new(term.health.decode(&value)?, fingerprint);
            indexes.registered.entry(kind.to_owned()).or_default().insert(name.to_owned(), index);
        }
        Ok(indexes)
    }

    pub(crate) fn of_kind(&self, kind: &str) -> impl Iterator<Item = (&String, &Index)> + use<'_> {
        self.registered.get(kind).into_iter().flatten()
    }

    fn of_kind_mut(&mut self, kind: &str) -> impl Iterator<Item = (&String, &mut Index)> + use<'_> {
        self.registered.get_mut(kind).into_iter().flatten()
    }

    fn get(&self, kind: &str, name: &str) -> Option<&Index> {
        self.registered.get(kind)?.get(name)
    }

    pub(crate) fn problems(&self) -> impl Iterator<Item = Problem> {
        self.stuck.iter().flat_map(|(kind, (key, reason))| {
            let problem = |(index, _): (&String, _)| Problem::IndexFailing {
                kind: kind.clone(),
                index: index.clone(),
                key: key.to_string(),
                reason: reason.clone(),
            };
            self.of_kind(kind).filter(|(_, index)| !index.is_built()).map(problem)
        })
    }
}

/// Plans the entries of a key whose new state has these values. It drops the indexes that this build does not have.
pub(crate) fn plan(state: &State, (key, old): (&Key, &Entries), values: &Values) -> Planned {
    let (mut planned, mut wanted) = (Planned::default(), BTreeSet::new());
    for (name, index) in state.indexes.of_kind(key.kind()) {
        match values.iter().find(|(known, _)| known == name) {
            Some((_, values)) => {
                wanted.extend(values.iter().map(|value| (index.registered.id, value.clone())));
            }
            None => {
                planned.writes.extend([(registration(key.kind(), name), None), dropped(&index.registered)]);
                planned.dropped.push(name.clone());
            }
        }
    }
    if state.indexes.of_kind(key.kind()).next().is_some() {
        planned.is_indexed = true;
        old.replace(key, &wanted, &mut planned.writes);
    }
    planned
}

/// Forgets the indexes that a turn has dropped, and returns its writes.
pub(crate) fn apply(
    leader: &Leader,
    state: &mut State,
    kind: &str,
    Planned { mut writes, dropped, is_indexed }: Planned,
) -> Vec<Write> {
    if let Some(registered) = state.indexes.registered.get_mut(kind).filter(|_| !dropped.is_empty()) {
        host::reached("an index is dropped");
        registered.retain(|name, _| !dropped.contains(name));
        // Another build may have prepared the turn, and this one has the index.
        leader.index_dropped.notify_waiters();
    }
    if is_indexed {
        adopt(leader, state, kind, &mut writes);
    }
    writes
}

/// Adds the writes that remove the fingerprints of other functions. They must commit with this leader's first state or prepared turn
/// of the kind. Otherwise a rollback would trust the entries that this build has written.
pub(crate) fn adopt(leader: &Leader, state: &mut State, kind: &str, writes: &mut Vec<Write>) {
    for (name, index) in state.indexes.of_kind_mut(kind).filter(|(_, index)| !index.is_adopted) {
        // Without the kind, a leader only finishes the turns that others have prepared.
        let Ok(own) = leader.node.kind(kind) else { return };
        index.is_adopted = true;
        let version =
            if index.registered.version == own.version() { own.version() } else { Registered::MIXED };
        let fingerprint = index.fingerprint.filter(|stored| own.fingerprint(name) == Some(*stored));
        if index.attribute(version, fingerprint) {
            writes.push(index.write(kind, name));
        }
    }
}

/// The ids of the indexes that have a key, each with a value. A build changes them, so use them under the lock that has read them.
#[derive(Default)]
pub(crate) struct Entries(BTreeSet<(u64, Bytes)>);

impl Entries {
    pub(crate) fn read(cached: &Cached<'_>, key: &Key) -> Result<Self, Unread> {
        Ok(Self(cached.get(&of_key(key))?.unwrap_or_default()))
    }

    fn values(&self, index: u64) -> impl Iterator<Item = &Bytes> {
        self.0.iter().filter(move |(id, _)| *id == index).map(|(_, value)| value)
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

/// An index, if it can answer a query. `expected` is the caller's function, if its node has one.
pub(crate) fn complete<'a>(
    leader: &Leader,
    state: &'a State,
    (kind, name): (&str, &str),
    expected: Option<Fingerprint>,
) -> Option<&'a Index> {
    let index = state.indexes.get(kind, name).filter(|index| index.is_built())?;
    let is_right = match leader.node.kind(kind).is_ok_and(|kind| kind.indexes().contains(&name)) {
        true => index.is_confirmed,
        // This leader has no function to compare the entries with.
        false => expected.is_none() || expected == index.fingerprint,
    };
    is_right.then_some(index)
}

/// A page of an index. The caller retries until the index is [`complete`].
pub(crate) fn page(
    leader: &Leader,
    (state, cached): (&State, &Cached<'_>),
    (kind, name): (&str, &str),
    expected: Option<Fingerprint>,
    span: &Span,
    limit: usize,
) -> Result<Found, Unread> {
    let Some(index) = complete(leader, state, (kind, name), expected) else {
        let cause = Error::IndexIncomplete { kind: kind.to_owned(), index: name.to_owned() };
        return Ok(Found::Now(Reply::Retry { leader: None, cause }));
    };
    let prefix = entries(index.registered.id);
    if index.example.get().is_none()
        && let Some((row, _)) = cached.first(prefix.clone(), &end_of(&prefix))?
    {
        index.example.get_or_init(|| Bytes::copy_from_slice(&row[prefix.len()..]));
    }
    Ok(Found::page_with(state, prefix, span, limit, index.example.get().cloned()))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::format::registers::Register;
    use crate::kind::{AnyKind, Kind};
    use crate::leader::testing::{key_in, with_leader};

    #[test]
    fn a_turn_before_the_check_removes_the_fingerprints_of_other_functions() {
        with_leader(async |leader, _| {
            let kind =
                Kind::<Register>::default().index("same", |_| None::<u8>).index("other", |_| None::<u8>);
            let kind: Arc<dyn AnyKind> = Arc::new(kind);
            let registered = Registered { id: 1, version: kind.version(), next: None };
            let index = Index::new(registered.clone(), kind.fingerprint("same"));
            leader.node.add_kind("orders", kind).unwrap();
            let names = ["same", "other"].map(str::to_owned);
            let state = &mut *leader.state();
            state
                .indexes
                .registered
                .insert("orders".to_owned(), names.clone().map(|name| (name, index.clone())).into());

            let values = names.map(|name| (name, BTreeSet::new())).into();
            let planned = plan(state, (&key_in(leader, 0, "orders"), &Entries::default()), &values);
            let writes = apply(leader, state, "orders", planned);
            assert_eq!(writes, [(registration("orders", "other"), Some(encode(&registered)))]);
        });
    }
}
