//! The registered indexes of a shard: how far each is built, whose function it has, and what a turn changes in it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use keyed::Key;
use netkernel::host;
use shards::rows::Span;
use shards::{Broken, Gate, Leadership, Unread, encode};
use tokio::sync::Notify;

use super::{Cached, Release};
use crate::format::rows::collections::garbage;
use crate::format::rows::indexes::{
    Fingerprint, Registered, entries, entry, of_key, parse_registration, registration,
};
use crate::format::rows::transactions::Values;
use crate::format::rows::turns::state as state_row;
use crate::format::rows::{self, Row, Write, end_of};
use crate::kind::AnyKind;
use crate::node::Node;
use crate::status::Problem;

/// The registered indexes of a shard.
#[derive(Default)]
pub(crate) struct Indexes {
    /// By kind and name.
    registered: BTreeMap<String, BTreeMap<String, Index>>,
    /// By kind, the key at which its indexes cannot be built, and why.
    stuck: BTreeMap<String, (Key, String)>,
    /// A turn has dropped an index.
    dropped: Arc<Notify>,
}

impl Indexes {
    pub(crate) fn load(term: &Leadership, gate: &Gate<Release>) -> Result<Self, Broken> {
        let mut indexes = Self::default();
        for (row, value) in rows::all(gate, Row::Index.prefix())? {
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

    pub(crate) fn get(&self, kind: &str, name: &str) -> Option<&Index> {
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

    pub(crate) fn dropped(&self) -> Arc<Notify> {
        Arc::clone(&self.dropped)
    }

    /// An index, if it can answer a query. `expected` is the caller's function, if its node has one.
    pub(crate) fn complete(
        &self,
        node: &Node,
        (kind, name): (&str, &str),
        expected: Option<Fingerprint>,
    ) -> Option<&Index> {
        let index = self.get(kind, name).filter(|index| index.is_built())?;
        let is_right = match node.kind(kind).is_ok_and(|kind| kind.indexes().contains(&name)) {
            true => index.is_confirmed,
            // This leader has no function to compare the entries with.
            false => expected.is_none() || expected == index.fingerprint,
        };
        is_right.then_some(index)
    }

    /// Plans the entries of a key whose new state has these values. It drops the indexes that this build does not have.
    pub(crate) fn plan(&self, (key, old): (&Key, &Entries), values: &Values) -> Planned {
        let (mut planned, mut wanted) = (Planned::default(), BTreeSet::new());
        for (name, index) in self.of_kind(key.kind()) {
            match values.iter().find(|(known, _)| known == name) {
                Some((_, values)) => {
                    wanted.extend(values.iter().map(|value| (index.registered.id, value.clone())));
                }
                None => {
                    planned
                        .writes
                        .extend([(registration(key.kind(), name), None), dropped(&index.registered)]);
                    planned.dropped.push(name.clone());
                }
            }
        }
        if self.of_kind(key.kind()).next().is_some() {
            planned.is_indexed = true;
            old.replace(key, &wanted, &mut planned.writes);
        }
        planned
    }

    /// Forgets the indexes that a turn has dropped, and returns its writes.
    pub(crate) fn apply(&mut self, node: &Node, kind: &str, planned: Planned) -> Vec<Write> {
        let Planned { mut writes, dropped, is_indexed } = planned;
        if let Some(registered) = self.registered.get_mut(kind).filter(|_| !dropped.is_empty()) {
            host::reached("an index is dropped");
            registered.retain(|name, _| !dropped.contains(name));
            // Another build may have prepared the turn, and this one has the index.
            self.dropped.notify_waiters();
        }
        if is_indexed {
            self.adopt(node, kind, &mut writes);
        }
        writes
    }

    /// Adds the writes that remove the fingerprints of other functions. They must commit with this leader's first state or prepared turn
    /// of the kind. Otherwise a rollback would trust the entries that this build has written.
    pub(crate) fn adopt(&mut self, node: &Node, kind: &str, writes: &mut Vec<Write>) {
        for (name, index) in self.of_kind_mut(kind).filter(|(_, index)| !index.is_adopted) {
            // Without the kind, a leader only finishes the turns that others have prepared.
            let Ok(own) = node.kind(kind) else { return };
            index.is_adopted = true;
            let version =
                if index.registered.version == own.version() { own.version() } else { Registered::MIXED };
            let fingerprint = index.fingerprint.filter(|stored| own.fingerprint(name) == Some(*stored));
            if index.attribute(version, fingerprint) {
                writes.push(index.write(kind, name));
            }
        }
    }

    /// Adds the writes that register the new indexes of a kind. Returns the first state that one of its indexes may lack.
    pub(crate) fn register(
        &mut self,
        gate: &Gate<Release>,
        (kind, own): (&str, &dyn AnyKind),
        writes: &mut Vec<Write>,
    ) -> Option<Bytes> {
        let registered = self.registered.entry(kind.to_owned()).or_default();
        for name in own.indexes() {
            if !registered.contains_key(name) {
                let next = Some(state_row(&format!("{kind}/")));
                let empty = Registered { id: gate.next_number(), version: own.version(), next };
                let index = Index { is_confirmed: true, ..Index::new(empty, None) };
                writes.push(index.write(kind, name));
                registered.insert(name.to_owned(), index);
            }
        }
        own.indexes().into_iter().filter_map(|name| registered[name].registered.next.clone()).min()
    }

    /// Returns the writes that store how far a build has come. `rest` is what it has left, and `stuck` the key that stops it.
    pub(crate) fn advance(
        &mut self,
        (kind, own): (&str, &dyn AnyKind),
        rest: &Span,
        stuck: Option<(Key, String)>,
    ) -> Vec<Write> {
        let mut writes = Vec::new();
        for (name, index) in self.of_kind_mut(kind) {
            let next = (!rest.is_empty()).then(|| rest.from.clone());
            if index.registered.next.is_some()
                && index.registered.next != next
                && own.indexes().contains(&name.as_str())
            {
                index.registered.next = next;
                writes.push(index.write(kind, name));
            }
        }
        self.stuck.remove(kind);
        self.stuck.extend(stuck.map(|stuck| (kind.to_owned(), stuck)));
        writes
    }

    /// Ends the doubt about the indexes that need no comparison with the states in `rest`. Returns whether that holds for all.
    pub(crate) fn confirm(
        &mut self,
        (kind, own): (&str, &dyn AnyKind),
        rest: &Span,
        trusts_fingerprints: bool,
    ) -> bool {
        let mut is_all = true;
        for (name, index) in self.of_kind_mut(kind) {
            let Some(own) = own.fingerprint(name) else { continue };
            index.is_confirmed |= rest.is_empty()
                || !index.covers(&rest.from)
                || (trusts_fingerprints && index.fingerprint == Some(own));
            is_all &= index.is_confirmed;
        }
        is_all
    }

    /// The writes that tell later leaders that the indexes are those of this build. `has_skipped`: the check could not read every state.
    pub(crate) fn attribute(&mut self, (kind, own): (&str, &dyn AnyKind), has_skipped: bool) -> Vec<Write> {
        let mut writes = Vec::new();
        for (name, index) in self.of_kind_mut(kind) {
            let Some(fingerprint) = own.fingerprint(name) else { continue };
            let is_proven = index.fingerprint == Some(fingerprint) || !has_skipped;
            if index.attribute(own.version(), is_proven.then_some(fingerprint)) {
                writes.push(index.write(kind, name));
            }
        }
        writes
    }

    /// Has each of these indexes built again from its first wrong state on. Returns the writes that store that.
    pub(crate) fn make_incomplete(
        &mut self,
        (kind, own): (&str, &dyn AnyKind),
        mut first_differences: BTreeMap<&str, Bytes>,
    ) -> Vec<Write> {
        let mut writes = Vec::new();
        for (name, index) in self.of_kind_mut(kind) {
            let Some(row) = first_differences.remove(name.as_str()) else { continue };
            host::reached("the function of an index has changed");
            if index.fingerprint == own.fingerprint(name) {
                tracing::warn!(kind, index = name, "an index is built again: its function is not pure");
            } else {
                tracing::info!(
                    kind,
                    index = name,
                    "an index is built again, because its function has changed"
                );
            }
            index.registered.next = Some(row);
            index.example.take();
            writes.push(index.write(kind, name));
        }
        writes
    }
}

#[derive(Clone)]
pub(crate) struct Index {
    pub(crate) registered: Registered,
    /// Of the function that has computed all entries, also those of prepared turns. `None` if that is unknown.
    fingerprint: Option<Fingerprint>,
    /// Its entries are those of this leader's function, as far as it is built.
    is_confirmed: bool,
    /// This leader has run [`Indexes::adopt`].
    is_adopted: bool,
    /// The key of any entry, by which a caller sees whether its bounds have the right type.
    pub(crate) example: OnceLock<Bytes>,
}

impl Index {
    fn new(registered: Registered, fingerprint: Option<Fingerprint>) -> Self {
        Self { registered, fingerprint, is_confirmed: false, is_adopted: false, example: OnceLock::new() }
    }

    fn is_built(&self) -> bool {
        self.registered.next.is_none()
    }

    /// Whether it is built for the state in this row.
    pub(crate) fn covers(&self, row: &Bytes) -> bool {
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

/// The part of a turn. [`Indexes::apply`] must follow when it is submitted.
#[derive(Default)]
pub(crate) struct Planned {
    pub(crate) writes: Vec<Write>,
    dropped: Vec<String>,
    /// It writes a state of a kind with indexes.
    is_indexed: bool,
}

/// The ids of the indexes that have a key, each with a value. A build changes them, so use them under the lock that has read them.
#[derive(Default)]
pub(crate) struct Entries(pub(crate) BTreeSet<(u64, Bytes)>);

impl Entries {
    pub(crate) fn read(cached: &Cached<'_>, key: &Key) -> Result<Self, Unread> {
        Ok(Self(cached.get(&of_key(key))?.unwrap_or_default()))
    }

    pub(crate) fn values(&self, index: u64) -> impl Iterator<Item = &Bytes> {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::registers::Register;
    use crate::kind::Kind;
    use crate::serving::testing::{key_in, run_kind, with_leader};

    #[test]
    fn a_turn_before_the_check_removes_the_fingerprints_of_other_functions() {
        with_leader(async |leader, _| {
            let kind =
                Kind::<Register>::default().index("same", |_| None::<u8>).index("other", |_| None::<u8>);
            let kind: Arc<dyn AnyKind> = Arc::new(kind);
            let registered = Registered { id: 1, version: kind.version(), next: None };
            let index = Index::new(registered.clone(), kind.fingerprint("same"));
            run_kind(leader, "orders", kind);
            let names = ["same", "other"].map(str::to_owned);
            let state = &mut *leader.state();
            state
                .indexes
                .registered
                .insert("orders".to_owned(), names.clone().map(|name| (name, index.clone())).into());

            let values = names.map(|name| (name, BTreeSet::new())).into();
            let planned = state.indexes.plan((&key_in(leader, 0, "orders"), &Entries::default()), &values);
            let writes = state.indexes.apply(&leader.node, "orders", planned);
            assert_eq!(writes, [(registration("orders", "other"), Some(encode(&registered)))]);
        });
    }
}
