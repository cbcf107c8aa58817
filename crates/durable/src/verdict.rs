//! Decides whether a build may run on a store: it must read all that the latest build reads. It has no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use values::stored::edits::{self, Change, Edit, Reading, Within};

use crate::format::registers::KIND_PREFIX;
use crate::format::schema::{Accepted, Encoded, Schema, Sort, StoredType, change_id};

/// The names and types that a program has declared.
#[derive(Clone, Default)]
pub(crate) struct Schemas {
    pub(crate) by_name: BTreeMap<String, Encoded>,
    /// Kinds, and fields as `kind.field`, that are gone on purpose.
    pub(crate) retired: BTreeSet<String>,
    /// The program will declare no further kind.
    pub(crate) is_complete: bool,
}

/// What one shard has accepted under each name, and whether it has keys of that.
pub(crate) type ShardSchemas = BTreeMap<String, (Accepted, bool)>;

/// Why one kind keeps a build from running.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refusal {
    name: String,
    id: u32,
    /// Each names a change, and the line that fixes it.
    reasons: Vec<String>,
    /// It ends if the program goes on to declare that kind.
    pub(crate) is_undeclared: bool,
}

/// What a build would not read.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Objection {
    NoReader { tag: String, version: u32 },
    Edit { edit: Edit, is_upgraded: bool },
}

impl Schemas {
    pub(crate) fn is_retired(&self, name: &str) -> bool {
        self.retired.contains(name) || self.retired.contains(given_name(name))
    }

    pub(crate) fn is_field_retired(&self, name: &str, field: &str) -> bool {
        self.is_retired(&format!("{name}.{field}"))
    }

    /// Whether this shard has these types as its latest. They were judged on all shards then.
    pub(crate) fn are_latest_on(&self, shard: &ShardSchemas) -> bool {
        self.by_name
            .iter()
            .all(|(name, own)| shard.get(name).is_some_and(|(known, _)| known.is_up_to_date(own)))
    }

    pub(crate) fn are_known_to(&self, shard: &ShardSchemas) -> bool {
        self.by_name.iter().all(|(name, own)| shard.get(name).is_some_and(|(known, _)| known.has(own)))
    }

    /// Empty if the build may run.
    pub(crate) fn judge(&self, shards: &[ShardSchemas]) -> Vec<Refusal> {
        let known = shards.iter().flatten().filter(|(_, (known, _))| known.latest().is_some());
        let names = BTreeSet::from_iter(known.map(|(name, _)| name));
        let judge = |name: &&String| {
            let stored = Vec::from_iter(shards.iter().filter_map(|shard| shard.get(*name)));
            let own = self.by_name.get(*name);
            let id = change_id(name, own);
            let mut filled =
                Vec::from_iter(stored.iter().filter(|(_, has_keys)| *has_keys).map(|(known, _)| known));
            filled.dedup();
            let reasons = match own {
                _ if stored.iter().any(|(known, _)| known.waived == Some(id)) => Vec::new(),
                Some(own) => filled.iter().flat_map(|known| self.reasons(name, own, known)).collect(),
                None => Vec::from_iter(filled.iter().find_map(|known| self.renamed(name, known, &names))),
            };
            let reasons = Vec::from_iter(BTreeSet::from_iter(reasons));
            (!reasons.is_empty()).then(|| Refusal {
                name: (*name).clone(),
                id,
                reasons,
                is_undeclared: own.is_none(),
            })
        };
        names.iter().filter_map(judge).collect()
    }

    /// The names without keys whose types would be refused if they had any.
    pub(crate) fn passing_without_keys(&self, shards: &[ShardSchemas]) -> BTreeSet<String> {
        let needs_it = |(name, own): &(&String, &Encoded)| {
            let mut stored = Vec::from_iter(shards.iter().filter_map(|shard| shard.get(*name)));
            stored.dedup();
            stored.iter().all(|(_, has_keys)| !has_keys)
                && stored.iter().any(|(known, _)| !self.reasons(name, own, known).is_empty())
        };
        self.by_name.iter().filter(needs_it).map(|(name, _)| name.clone()).collect()
    }

    /// For a name with keys that the program lacks. `stored_names` are all that the store knows.
    fn renamed(&self, name: &str, known: &Accepted, stored_names: &BTreeSet<&String>) -> Option<String> {
        let sort = known.latest()?.decode().filter(|_| !known.is_removed && !self.is_retired(name))?.sort;
        let family = |sort| if sort == Sort::Python { Sort::Server } else { sort };
        let mut added = self.by_name.iter().filter(|(added, _)| !stored_names.contains(added));
        let (added, own) = added.find_map(|(added, own)| {
            own.decode().filter(|own| family(own.sort) == family(sort)).map(|own| (added, own.sort))
        })?;
        Some(format!(
            "it has keys and is no longer declared, and `{}` is new and empty: a name is part of each stored key, so keep it, \
             or write `{}` if those keys are given up",
            given_name(added),
            retirement(own, given_name(name))
        ))
    }

    fn reasons(&self, name: &str, own: &Encoded, known: &Accepted) -> Vec<String> {
        let Some((build, latest)) = own.decode().zip(known.latest().and_then(Encoded::decode)) else {
            return Vec::new();
        };
        if known.has(own) {
            return Vec::new();
        }
        let mut found = objections(&build, &latest, known);
        found.retain(|objection| match objection {
            Objection::Edit { edit: Edit { change: Change::Renamed { gone, .. }, .. }, .. } => {
                !self.is_field_retired(name, gone)
            }
            _ => true,
        });
        let advice = Advice { name, build: &build };
        found
            .iter()
            .filter(|objection| !follows_from_rename(objection, &found))
            .map(|one| advice.on(one))
            .collect()
    }
}

fn objections(build: &Schema, latest: &Schema, known: &Accepted) -> Vec<Objection> {
    let with_fate = |writer: &Encoded| Some((writer.decode()?.current, known.is_rolled_back(writer)));
    let mut stored = Vec::from_iter(known.writers().chain(&known.with_leftovers).filter_map(with_fate));
    if known.has_earlier {
        stored.extend(latest.upgrades.iter().map(|of| (of.clone(), false)));
    }
    let mut found = against(build, &latest.current);
    found.retain(|objection| match objection.change() {
        Some(Change::NoDefault(_)) => known.has_earlier,
        // Where all writers have had the same names, only one of them is stored.
        Some(change @ Change::NoAlias { is_needed: false, name }) => {
            let has_it = |of| against(build, of).iter().any(|other| other.change() == Some(change));
            known.has_earlier || known.new_names.contains(name) || !stored.iter().all(|(of, _)| has_it(of))
        }
        _ => true,
    });
    for objection in &mut found {
        if let Objection::Edit { edit: Edit { change: Change::NoAlias { name, is_needed }, .. }, .. } =
            objection
        {
            *is_needed |= known.new_names.contains(name);
        }
    }
    for (of, is_rolled_back) in &stored {
        // What the latest build does not read either was given up then, or is from before a rollback.
        let given_up = against(latest, of);
        found.extend(against(build, of).into_iter().filter(|objection| {
            let is_settled = match objection.change() {
                // A name that has disappeared in an earlier deploy was removed, and not renamed. A rollback removes none.
                Some(Change::Renamed { .. } | Change::NoAlias { .. }) => !is_rolled_back,
                Some(Change::NoDefault(_)) => true,
                _ => false,
            };
            !is_settled && !given_up.iter().any(|other| other.is_like(objection))
        }));
    }
    found
}

fn against(build: &Schema, stored: &StoredType) -> Vec<Objection> {
    let Some(reader) = build.reader_of(stored) else {
        return vec![Objection::NoReader { tag: stored.tag.clone(), version: stored.version }];
    };
    let is_upgraded = !std::ptr::eq(reader, &build.current);
    let reading = if is_upgraded { Reading::Whole } else { Reading::Plain };
    let edits = edits::between(&stored.structure, &reader.structure, reading);
    edits.into_iter().map(|edit| Objection::Edit { edit, is_upgraded }).collect()
}

/// A renamed field without a default is new and required too.
fn follows_from_rename(objection: &Objection, all: &[Objection]) -> bool {
    let Some(Change::Required(name)) = objection.change() else { return false };
    let is_its_rename = |change: &Change| matches!(change, Change::Renamed { new, .. } if new.rsplit('.').next() == Some(name));
    all.iter().filter_map(Objection::change).any(is_its_rename)
}

impl Objection {
    fn change(&self) -> Option<&Change> {
        if let Self::Edit { edit, .. } = self { Some(&edit.change) } else { None }
    }

    fn is_like(&self, other: &Self) -> bool {
        let (Self::Edit { edit, .. }, Self::Edit { edit: other, .. }) = (self, other) else {
            return self == other;
        };
        let are_retyped =
            matches!((&edit.change, &other.change), (Change::Retyped { .. }, Change::Retyped { .. }));
        edit.path == other.path && (are_retyped || edit.change == other.change)
    }
}

/// Words an objection in the language of the program.
struct Advice<'a> {
    name: &'a str,
    build: &'a Schema,
}

impl Advice<'_> {
    fn on(&self, objection: &Objection) -> String {
        match objection {
            Objection::NoReader { tag, version } => self.on_version(tag, *version),
            Objection::Edit { edit, is_upgraded: false } => self.on_edit(edit),
            Objection::Edit { edit, is_upgraded: true } => {
                format!("in the type of an `upgrade`, {}", self.on_edit(edit))
            }
        }
    }

    fn on_version(&self, tag: &str, version: u32) -> String {
        let current = &self.build.current;
        if self.build.types().all(|own| own.tag != tag) {
            return format!(
                "its values have the tag `{tag}`, and its type `{}`: keep that type. If it is only renamed, write `#[wire(tag = \"{tag}\")]`",
                current.tag
            );
        }
        let fix = match self.build.sort {
            _ if version > current.version => "deploy a build that has that version".to_owned(),
            Sort::Registers | Sort::Workflow => "keep that version".to_owned(),
            Sort::Python => format!("keep `upgrades={{{version}: …}}`{}", self.until_migrated()),
            Sort::Server => {
                format!("write `.upgrade::<Old>()` with that type, and keep it{}", self.until_migrated())
            }
        };
        format!("version {version} may be stored, and this build cannot read it: {fix}")
    }

    fn on_edit(&self, Edit { path, within, change }: &Edit) -> String {
        let at = |name: &str| path.iter().map(String::as_str).chain([name]).collect::<Vec<_>>().join(".");
        let is_python = self.build.sort == Sort::Python;
        let convert = || match within {
            Within::Value => self.new_version(),
            Within::Row | Within::Key => "add a collection of the new type, and move the rows".to_owned(),
        };
        let alias = |name: &str| match is_python {
            true => format!("keep the name, or {}", convert()),
            false => format!("write `#[serde(alias = \"{name}\")]`"),
        };
        let default = if is_python { "give it a default" } else { "write `#[serde(default)]`" };
        match change {
            Change::Renamed { gone, new } => format!(
                "`{}` is gone and `{new}` is new, so stored values would not reach it: {}. If they are unrelated, write `{}`",
                at(gone),
                if at("") == new[..new.rfind('.').map_or(0, |dot| dot + 1)] {
                    alias(gone)
                } else {
                    convert()
                },
                retirement(self.build.sort, &format!("{}.{gone}", given_name(self.name)))
            ),
            Change::Dropped(name) => {
                format!("`{}` may be stored, and would be rejected: keep that field", at(name))
            }
            Change::Required(name) | Change::NoDefault(name) => {
                format!("`{}` is required, and stored values may lack it: {default}", at(name))
            }
            Change::NoVariant(name) => {
                format!(
                    "the variant `{}` is gone, and may be stored: keep it. If it is renamed, {}",
                    at(name),
                    alias(name)
                )
            }
            Change::NoAlias { name, is_needed } => format!(
                "the name `{}` is gone, and may be stored: keep it as an alias{}",
                at(name),
                if *is_needed { String::new() } else { self.until_migrated() }
            ),
            Change::Retyped { from, to } => {
                let place = match within {
                    _ if path.is_empty() => "the value".to_owned(),
                    Within::Key => format!("the key of `{}`", path.join(".")),
                    Within::Value | Within::Row => format!("`{}`", path.join(".")),
                };
                format!("{place} has changed from {from} to {to}: keep its type, or {}", convert())
            }
        }
    }

    fn new_version(&self) -> String {
        let next = self.build.current.version.saturating_add(1);
        match self.build.sort {
            Sort::Python => format!("write `version={next}` and `upgrades`"),
            Sort::Server => format!("write `#[wire(version = {next})]` and `.upgrade::<Old>()`"),
            Sort::Registers | Sort::Workflow => "add a field of the new type".to_owned(),
        }
    }

    fn until_migrated(&self) -> String {
        match self.build.sort {
            Sort::Server | Sort::Python => {
                format!(" until `clusterluck durable migrate {}` has ended", self.name)
            }
            Sort::Registers | Sort::Workflow => String::new(),
        }
    }
}

fn retirement(sort: Sort, name: &str) -> String {
    if sort == Sort::Python { format!("node.retire({name:?})") } else { format!(".retired({name:?})") }
}

/// As the program has declared it, without the prefix of registers or workflows.
fn given_name(name: &str) -> &str {
    [KIND_PREFIX, WORKFLOW_PREFIX].iter().find_map(|prefix| name.strip_prefix(prefix)).unwrap_or(name)
}

/// As the command line shows it.
pub(crate) fn shown_name(name: &str) -> String {
    name.strip_prefix(KIND_PREFIX).map_or_else(|| name.to_owned(), |name| format!("{REGISTER_PREFIX}{name}"))
}

/// Reverses [`shown_name`].
pub(crate) fn stored_name(name: &str) -> String {
    name.strip_prefix(REGISTER_PREFIX).map_or_else(|| name.to_owned(), |name| format!("{KIND_PREFIX}{name}"))
}

impl fmt::Display for Refusal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = shown_name(&self.name);
        for reason in self.reasons.iter().take(REASONS_SHOWN) {
            writeln!(formatter, "`{name}`: {reason}")?;
        }
        if self.reasons.len() > REASONS_SHOWN {
            writeln!(formatter, "`{name}`: and {} more", self.reasons.len() - REASONS_SHOWN)?;
        }
        write!(formatter, "to deploy it as it is, run `clusterluck durable accept {name} {:08x}`", self.id)
    }
}

/// Begins the kind of each workflow.
pub const WORKFLOW_PREFIX: &str = "workflow:";
const REGISTER_PREFIX: &str = "register:";
const REASONS_SHOWN: usize = 8;
