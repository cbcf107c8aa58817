//! The types that a shard has accepted, and which of them have written there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use shards::{Broken, Gate, Leadership};

use super::Release;
use crate::format::registers::KIND_PREFIX;
use crate::format::rows::schemas::{parse_name, write};
use crate::format::rows::{self, Row, Write};
use crate::format::schema::Accepted;
use crate::later_names::LaterNames;
use crate::node::Node;
use crate::sync::locked;

#[derive(Default)]
pub(crate) struct Schemas {
    accepted: BTreeMap<String, Accepted>,
    /// The kinds that this leader has written since their rows have last changed.
    written: BTreeSet<String>,
    /// It is filled by reads.
    later_names: Mutex<BTreeMap<String, Option<Arc<LaterNames>>>>,
}

impl Schemas {
    pub(crate) fn load(term: &Leadership, gate: &Gate<Release>) -> Result<Self, Broken> {
        let mut schemas = Self::default();
        for (row, value) in rows::all(gate, Row::Schema.prefix())? {
            let name = term.health.parsed(parse_name(&row))?;
            schemas.accepted.insert(name.to_owned(), term.health.decode(&value)?);
        }
        Ok(schemas)
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Accepted> {
        self.accepted.get(name)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = (&String, &Accepted)> {
        self.accepted.iter()
    }

    /// Changes the row of a name, which may be new.
    pub(crate) fn change(&mut self, name: &str, change: impl FnOnce(&mut Accepted)) -> Write {
        self.written.remove(name);
        locked(&self.later_names).remove(name);
        let accepted = self.accepted.entry(name.to_owned()).or_default();
        change(accepted);
        write(name, accepted)
    }

    /// Returns what must precede this build's first write of a kind.
    pub(crate) fn note_write(&mut self, node: &Node, kind: &str) -> Option<Write> {
        if self.written.contains(kind) || kind.starts_with(KIND_PREFIX) {
            return None;
        }
        // Without the kind, a leader only finishes the turns that others have prepared.
        node.kind(kind).ok()?;
        self.written.insert(kind.to_owned());
        let accepted = self.accepted.get_mut(kind)?;
        accepted.note_writer(&node.schema(kind)?).then(|| write(kind, accepted))
    }

    /// From now on [`has_written`](Self::has_written) tells of the next write.
    pub(crate) fn watch_writes(&mut self, kind: &str) {
        self.written.remove(kind);
    }

    pub(crate) fn has_written(&self, kind: &str) -> bool {
        self.written.contains(kind)
    }

    pub(crate) fn later_names(&self, node: &Node, kind: &str) -> Option<Arc<LaterNames>> {
        let accepted = self.accepted.get(kind).filter(|accepted| accepted.builds.len() > 1)?;
        let mut cache = locked(&self.later_names);
        if let Some(known) = cache.get(kind) {
            return known.clone();
        }
        let names = LaterNames::of(&node.schema(kind)?, accepted).map(Arc::new);
        cache.insert(kind.to_owned(), names.clone());
        names
    }
}
