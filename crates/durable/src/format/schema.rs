//! The types of one kind in one build, and those that a shard has accepted for it.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use values::signature::Structure;
use values::stored::edits::{self, Change, Reading};
use xxhash_rust::xxh3::xxh3_64;

use super::registers::KIND_PREFIX;

/// The types of a kind, or of some registers. It is stored in JSON.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Schema {
    pub(crate) sort: Sort,
    pub(crate) current: StoredType,
    /// The earlier versions that it converts.
    pub(crate) upgrades: Vec<StoredType>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct StoredType {
    pub(crate) tag: String,
    pub(crate) version: u32,
    pub(crate) structure: Structure,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Sort {
    Server,
    /// A server in Python.
    Python,
    Registers,
    /// Only its name counts. Its runs have a check of their own.
    Workflow,
}

/// A [`Schema`] as it is stored and sent. Equal bytes are the same build of a kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Encoded(Bytes);

/// What a shard has accepted under one name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Accepted {
    /// The last is that of the node that has started last.
    pub(crate) builds: Vec<Build>,
    /// It may have values that none of them has written: from an earlier release, or from the archive.
    pub(crate) has_earlier: bool,
    /// The latest program has not declared it.
    pub(crate) is_removed: bool,
    /// The [id](change_id) of a change that an operator has accepted.
    pub(crate) waived: Option<u32>,
    /// The type of the last migration, with the removed fields that its values still have.
    pub(crate) with_leftovers: Option<Encoded>,
    /// The names that replaced others before that migration. They are stored, so they are not the aliases.
    pub(crate) new_names: BTreeSet<String>,
    /// The aliases that a build has dropped. Beside such a build they would look like new names.
    pub(crate) dropped_aliases: BTreeSet<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Build {
    pub(crate) schema: Encoded,
    /// The shard may have values that it has written.
    pub(crate) has_written: bool,
    /// The order of first acceptance.
    generation: u32,
}

/// A request about the [`Accepted`] rows of a shard.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum SchemaRequest {
    /// A [`SchemaPage`] from this name on.
    Read { from: String },
    /// Whether the shard has stored it. One that is read-only or below version 6 has not.
    Change { name: String, change: SchemaChange },
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum SchemaChange {
    Accept(Encoded),
    /// Accepts a build that has passed only because no shard has keys. The earlier builds are no rollback from it.
    Replace(Encoded),
    Remove,
    /// Removes a name without keys that a rollback has taken back, so that it is new when it returns.
    Forget,
    Waive(u32),
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct SchemaPage {
    /// Each name, and whether the shard has keys of it.
    pub(crate) names: Vec<(String, Accepted, bool)>,
    pub(crate) next: Option<String>,
}

impl Schema {
    pub(crate) fn encode(&self) -> Encoded {
        Encoded(serde_json::to_vec(self).expect("it has only text keys").into())
    }

    /// The type that reads the values of this one.
    pub(crate) fn reader_of(&self, stored: &StoredType) -> Option<&StoredType> {
        self.types().find(|own| (&own.tag, own.version) == (&stored.tag, stored.version))
    }

    pub(crate) fn types(&self) -> impl Iterator<Item = &StoredType> {
        [&self.current].into_iter().chain(&self.upgrades)
    }

    /// Changes with the type of the states, or with that of the rows in a field.
    pub(crate) fn fingerprint(&self, field: Option<&str>) -> u64 {
        let StoredType { version, structure, .. } = &self.current;
        let json = match field.and_then(|field| field_at(structure, field)) {
            Some(rows) => serde_json::to_vec(rows),
            None => serde_json::to_vec(&(version, structure)),
        };
        xxh3_64(&json.expect("it has only text keys"))
    }
}

/// The type of the field with this path.
pub(crate) fn field_at<'a>(of: &'a Structure, path: &str) -> Option<&'a Structure> {
    path.split('.').try_fold(of, member)
}

fn member<'a>(of: &'a Structure, name: &str) -> Option<&'a Structure> {
    let Structure::Struct(fields) = of.opened() else { return None };
    fields.iter().find(|field| field.names.iter().any(|known| known == name)).map(|field| &field.of)
}

impl StoredType {
    /// Its names for the fields and variants that `other` has under fewer names.
    pub(crate) fn names_unknown_to(&self, other: &Self) -> Vec<String> {
        let edits = edits::between(&self.structure, &other.structure, Reading::Plain).into_iter();
        edits
            .filter_map(|edit| if let Change::NoAlias { name, .. } = edit.change { Some(name) } else { None })
            .collect()
    }
}

impl Encoded {
    /// `None` if a later release has written a description that this one does not know.
    pub(crate) fn decode(&self) -> Option<Schema> {
        serde_json::from_slice(&self.0).ok()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}

impl Accepted {
    pub(crate) fn latest(&self) -> Option<&Encoded> {
        self.builds.last().map(|build| &build.schema)
    }

    pub(crate) fn has(&self, schema: &Encoded) -> bool {
        self.builds.iter().any(|build| build.schema == *schema)
    }

    /// Whether accepting this schema would change nothing.
    pub(crate) fn is_up_to_date(&self, schema: &Encoded) -> bool {
        !self.is_removed && self.latest() == Some(schema)
    }

    /// The schemas that may have written its values.
    pub(crate) fn writers(&self) -> impl Iterator<Item = &Encoded> {
        self.builds.iter().filter(|build| build.has_written).map(|build| &build.schema)
    }

    /// Whether the latest build is a rollback from this one.
    pub(crate) fn is_rolled_back(&self, schema: &Encoded) -> bool {
        self.generation(schema) > self.builds.last().map(|latest| latest.generation)
    }

    fn generation(&self, schema: &Encoded) -> Option<u32> {
        self.builds.iter().find(|build| build.schema == *schema).map(|build| build.generation)
    }

    /// Makes a schema the latest. Any caller writes registers, so no leader can note who has.
    pub(crate) fn accept(&mut self, name: &str, schema: Encoded, has_keys: bool) {
        self.has_earlier = has_keys && (self.has_earlier || self.builds.is_empty());
        self.builds.iter_mut().for_each(|build| build.has_written &= has_keys);
        let has_written = name.starts_with(KIND_PREFIX) || self.writers().any(|writer| *writer == schema);
        self.waived.take_if(|id| *id == change_id(name, Some(&schema)));
        if !has_keys {
            (self.with_leftovers, self.new_names) = (None, BTreeSet::new());
        }
        self.note_dropped_aliases(&schema);
        let next = self.builds.iter().map(|build| build.generation.saturating_add(1)).max();
        let generation = self.generation(&schema).or(next).unwrap_or_default();
        self.builds.retain(|build| build.schema != schema);
        self.builds.push(Build { schema, has_written, generation });
        self.is_removed = false;
        self.forget_oldest();
    }

    /// Notes a write. Returns whether that is news.
    pub(crate) fn note_writer(&mut self, schema: &Encoded) -> bool {
        if let Some(build) = self.builds.iter_mut().find(|build| build.schema == *schema) {
            return !std::mem::replace(&mut build.has_written, true);
        }
        self.note_dropped_aliases(schema);
        let before_latest = self.builds.len().saturating_sub(1);
        self.builds.insert(before_latest, Build { schema: schema.clone(), has_written: true, generation: 0 });
        self.forget_oldest();
        true
    }

    /// A known build is a rollback, which lacks the new names and not the aliases.
    fn note_dropped_aliases(&mut self, schema: &Encoded) {
        let Some(own) = schema.decode().filter(|_| !self.has(schema)) else { return };
        let earlier = self.builds.iter().filter_map(|build| build.schema.decode());
        let dropped = earlier
            .filter(|earlier| earlier.current.version == own.current.version)
            .flat_map(|earlier| earlier.current.names_unknown_to(&own.current));
        self.dropped_aliases.extend(dropped.filter(|name| !self.new_names.contains(name)));
    }

    /// All values have this type now, so no rollback to another is a known one.
    pub(crate) fn end_migration(&mut self, schema: &Encoded) {
        if let Some(own) = schema.decode() {
            self.note_remains(&own);
        }
        let latest = self.builds.pop().filter(|latest| latest.schema != *schema);
        self.builds = [Build { schema: schema.clone(), has_written: true, generation: 0 }]
            .into_iter()
            .chain(latest)
            .collect();
        self.has_earlier = false;
    }

    /// Keeps what still counts of the builds that a migration makes it forget.
    fn note_remains(&mut self, own: &Schema) {
        let is_same_version = |earlier: &Schema| earlier.current.version == own.current.version;
        let mut kept = own.clone();
        for earlier in
            self.writers().chain(&self.with_leftovers).filter_map(Encoded::decode).filter(is_same_version)
        {
            edits::add_leftovers(&mut kept.current.structure, &earlier.current.structure);
        }
        self.with_leftovers = (kept.current.structure != own.current.structure).then(|| kept.encode());
        let others = self.writers().filter_map(Encoded::decode).filter(is_same_version);
        let unknown = others.flat_map(|other| own.current.names_unknown_to(&other.current));
        let new_names = BTreeSet::from_iter(unknown.filter(|name| !self.dropped_aliases.contains(name)));
        if !new_names.is_empty() {
            self.new_names = new_names;
        }
    }

    /// Adds what another shard has accepted.
    pub(crate) fn merge(&mut self, other: Self) {
        for build in other.builds {
            let has_written = build.has_written || self.writers().any(|writer| *writer == build.schema);
            self.builds.retain(|known| known.schema != build.schema);
            self.builds.push(Build { has_written, ..build });
        }
        self.has_earlier |= other.has_earlier;
        self.is_removed = other.is_removed;
        self.waived = other.waived.or(self.waived);
        self.with_leftovers = other.with_leftovers.or(self.with_leftovers.take());
        self.new_names.extend(other.new_names);
        self.dropped_aliases.extend(other.dropped_aliases);
        self.forget_oldest();
    }

    pub(crate) fn bytes(&self) -> usize {
        self.builds.iter().map(|build| &build.schema).chain(&self.with_leftovers).map(Encoded::len).sum()
    }

    fn forget_oldest(&mut self) {
        while self.builds.len() > 1 && (self.builds.len() > BUILDS_MAX || self.bytes() > BYTES_MAX) {
            self.has_earlier |= self.builds.remove(0).has_written;
        }
    }
}

/// Names a refused change: a kind's new schema, or its removal.
pub(crate) fn change_id(name: &str, schema: Option<&Encoded>) -> u32 {
    let bytes = [name.as_bytes(), schema.map_or(&[], |schema| &schema.0)].concat();
    u32::try_from(xxh3_64(&bytes) >> 32).expect("it has 32 bits")
}

/// The first version of the store that keeps schemas. After a rollback to 0.1.6 they would be stale.
pub(crate) const SCHEMAS_VERSION: u32 = 6;
const BUILDS_MAX: usize = 32;
/// Each starting node reads this much of each kind from each shard.
const BYTES_MAX: usize = 256 << 10;

/// Under which number `wire.lock` keeps the shape of these.
#[expect(dead_code, reason = "read by `cargo xtask wire` from the sources")]
const FORMAT: u32 = 1;
