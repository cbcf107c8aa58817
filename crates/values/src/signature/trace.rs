//! The layout of a type: what its `Deserialize` asks for. A part that cannot be reached stays unknown.

use std::any::type_name;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use serde::de::DeserializeOwned;

use super::layout::{Id, Kind, Layout, Part, UNKNOWN};
use super::probe::{Asked, Collection, Findings, Name, Probe, Step, Stop};
use super::untagged;
use crate::cbor::Form;

#[cold]
pub(super) fn layout_of<T: DeserializeOwned>() -> Layout<'static> {
    trace::<T>(Form::Compact).layout
}

/// The layout of a type, and what else tracing has shown.
pub(super) struct Traced {
    pub(super) layout: Layout<'static>,
    /// Of its structs and enums.
    #[cfg_attr(not(feature = "json"), expect(dead_code, reason = "only a description for people has them"))]
    pub(super) names: BTreeMap<Id, Name>,
    /// The types of each node's visitor and value.
    pub(super) readers: BTreeMap<Id, (Name, Name)>,
    /// Only of a stored type.
    pub(super) stored: Option<StoredParts>,
}

/// What only the description of a stored type has.
#[derive(Default)]
pub(super) struct StoredParts {
    pub(super) collections: BTreeMap<Id, Collection>,
    /// The fields that a struct has said it misses.
    pub(super) required: BTreeMap<Id, Vec<Name>>,
}

/// Traces a type in either form.
pub(super) fn trace<T: DeserializeOwned>(form: Form) -> Traced {
    Tracer::run(deserialize::<T>, form, None)
}

pub(super) fn trace_stored<T: DeserializeOwned>() -> Traced {
    Tracer::run(deserialize::<T>, Form::Readable, Some(StoredParts::default()))
}

/// Whether serde reads a `T` as it reads a `Result`. No trait can tell that from all other types.
#[must_use]
pub fn is_result<T: DeserializeOwned>() -> bool {
    let findings = probe(deserialize::<T>, Form::Compact, &[]);
    findings.name.get() == Some("Result")
        && findings.asked.get().is_some_and(|asked| asked.kind == Kind::Enum && asked.names == ["Ok", "Err"])
}

/// The name that serde has for a struct or an enum.
pub(crate) fn name_of<T: DeserializeOwned>() -> Option<Name> {
    probe(deserialize::<T>, Form::Compact, &[]).name.get()
}

pub(super) fn deserialize<T: DeserializeOwned>(probe: Probe<'_>) {
    drop(T::deserialize(probe));
}

fn probe(deserialize: fn(Probe<'_>), form: Form, path: &[Step]) -> Findings {
    probe_with(deserialize, form, false, path)
}

pub(super) fn probe_with(
    deserialize: fn(Probe<'_>),
    form: Form,
    stops_at_newtypes: bool,
    path: &[Step],
) -> Findings {
    let attempt = |sample_variant| {
        let findings = Findings { form, sample_variant, stops_at_newtypes, ..Findings::default() };
        // A type may unwrap the probe's error. What it has asked for until then still holds.
        drop(catch_unwind(AssertUnwindSafe(|| deserialize(Probe::new(path, &findings)))));
        Findings { variants: untagged::take(), ..findings }
    };
    // The first variant of an enum may hold that enum. A signature then has an unknown part, because its bytes must not change.
    let others = if form == Form::Readable { 1..SAMPLE_VARIANTS_MAX } else { 0..0 };
    others
        .fold(attempt(0), |found, variant| if found.asked.get().is_some() { found } else { attempt(variant) })
}

struct Tracer {
    deserialize: fn(Probe<'_>),
    form: Form,
    layout: Layout<'static>,
    names: BTreeMap<Id, Name>,
    readers: BTreeMap<Id, (Name, Name)>,
    /// Each type has one node, which ends a recursion.
    known: BTreeMap<Asked, Id>,
    /// The nodes whose parts are not traced yet, the outermost first.
    queue: VecDeque<(Id, Asked, Vec<Step>)>,
    bytes_left: usize,
    stored: Option<StoredParts>,
}

impl Tracer {
    fn run(deserialize: fn(Probe<'_>), form: Form, stored: Option<StoredParts>) -> Traced {
        let mut tracer = Self {
            deserialize,
            form,
            layout: Layout::default(),
            names: BTreeMap::new(),
            readers: BTreeMap::new(),
            known: BTreeMap::new(),
            queue: VecDeque::new(),
            bytes_left: if stored.is_some() { STORED_BYTES_MAX } else { BYTES_MAX },
            stored,
        };
        tracer.layout.root = tracer.node(&tracer.probe(&[]), Vec::new());
        while let Some((id, asked, path)) = tracer.queue.pop_front() {
            if asked.kind.has_names() {
                tracer.trace_members(id, asked.names, &path);
            } else {
                tracer.trace_elements(id, asked.kind.arity().unwrap_or(asked.length), &path);
            }
            if asked.kind == Kind::Struct && (form == Form::Compact || tracer.stored.is_some()) {
                tracer.trace_defaults(id, &path);
            }
        }
        Traced { layout: tracer.layout, names: tracer.names, readers: tracer.readers, stored: tracer.stored }
    }

    fn probe(&self, path: &[Step]) -> Findings {
        probe(self.deserialize, self.form, path)
    }

    fn node(&mut self, findings: &Findings, path: Vec<Step>) -> Id {
        let id = self.find_or_add(findings, path);
        if let Some(name) = findings.name.get() {
            self.names.entry(id).or_insert(name);
        }
        if let Some(by) = findings.asked.get().and_then(|asked| asked.by).filter(|_| id != UNKNOWN) {
            self.readers.insert(id, by);
        }
        id
    }

    fn find_or_add(&mut self, findings: &Findings, path: Vec<Step>) -> Id {
        let Some(asked) = findings.asked.get() else { return UNKNOWN };
        if let Some((stored, collection)) = self.stored.as_mut().zip(findings.collection.get()) {
            let id = self.layout.add(Kind::Any);
            stored.collections.insert(id, collection);
            return id;
        }
        if asked.kind == Kind::Any && findings.variants.len() > 1 {
            let id = self.layout.add(Kind::Untagged);
            let part = |name: &Name| Part { names: vec![*name], ..Part::default() };
            self.layout[id].parts = findings.variants.iter().map(part).collect();
            return id;
        }
        if !asked.kind.is_compound() {
            return self.layout.add(asked.kind);
        }
        if let Some(id) = self.known.get(&asked).filter(|_| asked.by.is_some()) {
            return *id;
        }
        let bytes =
            asked.names.iter().map(|name| name.len() + 3).fold(asked.length.max(4), usize::saturating_add);
        let Some(left) = self.bytes_left.checked_sub(bytes) else { return UNKNOWN };
        self.bytes_left = left;
        let id = self.layout.add(asked.kind);
        self.known.insert(asked, id);
        self.queue.push_back((id, asked, path));
        id
    }

    fn trace_elements(&mut self, id: Id, count: usize, path: &[Step]) {
        self.layout[id].parts.resize(count, Part::default());
        for position in 0..count {
            let path = then(path, Step::Position(position));
            self.layout[id].parts[position].of = self.node(&self.probe(&path), path);
        }
    }

    fn trace_members(&mut self, id: Id, names: &[Name], path: &[Step]) {
        let mut members = Vec::new();
        for &name in names {
            let path = then(path, Step::Name(name));
            let findings = self.probe(&path);
            let member = findings.member.get();
            if let Some(position) = members.iter().position(|other| member.is_some() && *other == member) {
                self.layout[id].parts[position].names.push(name);
                continue;
            }
            let index = if self.layout[id].kind == Kind::Enum { members.len() as u32 } else { 0 };
            let of = self.node(&findings, path);
            self.layout[id].parts.push(Part { names: vec![name], index, is_optional: false, of });
            members.push(member);
        }
        self.layout[id].is_open = self.probe(&then(path, Step::Name("\0"))).is_name_accepted.get();
    }

    /// Gives a struct each field that it misses, until it is content. Without samples, only an `Option` counts as optional.
    fn trace_defaults(&mut self, id: Id, path: &[Step]) {
        let mut required = Vec::new();
        let is_complete = loop {
            match self.probe(&then(path, Step::Fill(required.clone()))).filled.get() {
                Some(Err(Stop::Missing(name))) if !required.contains(&name) => required.push(name),
                outcome => break matches!(outcome, Some(Ok(()))),
            }
        };
        let mut fields = std::mem::take(&mut self.layout[id].parts);
        for field in &mut fields {
            let is_required = field.names.iter().any(|name| required.contains(name));
            field.is_optional = !is_required && (is_complete || self.layout[field.of].kind == Kind::Option);
        }
        self.layout[id].parts = fields;
        if let Some(stored) = &mut self.stored {
            stored.required.insert(id, required);
        }
    }
}

pub(super) fn then(path: &[Step], step: Step) -> Vec<Step> {
    [path, &[step]].concat()
}

/// The layout of a type without `Deserialize`, from the name that the compiler gives it. Only the standard library's types are known.
#[cold]
pub(super) fn layout_of_name(name: &str) -> Layout<'static> {
    let mut layout = Layout::default();
    layout.root = parse(name, &mut layout);
    layout
}

fn parse(name: &str, layout: &mut Layout<'static>) -> Id {
    fn path<T>() -> &'static str {
        type_name::<T>().split('<').next().unwrap_or_default()
    }
    let scalars = &Kind::ALL[Kind::Unit as usize..=Kind::Char as usize];
    if let Some(kind) = scalars.iter().find(|kind| kind.text() == name) {
        return layout.add(*kind);
    } else if name == type_name::<String>() {
        return layout.add(Kind::Text);
    }
    let Some((outer, within)) = name.strip_suffix(['>', ')']).and_then(|name| name.split_once(['<', '(']))
    else {
        return UNKNOWN;
    };
    let mut parts = Vec::new();
    for argument in arguments(within) {
        parts.push(Part { of: parse(argument, layout), ..Part::default() });
    }
    let kind = match &mut parts[..] {
        _ if name.starts_with('(') => Kind::Tuple,
        [only] if [path::<Box<()>>(), path::<Arc<()>>()].contains(&outer) => return only.of,
        [_] if outer == path::<Option<()>>() => Kind::Option,
        [_] if [path::<Vec<()>>(), path::<BTreeSet<()>>(), path::<HashSet<()>>()].contains(&outer) => {
            Kind::List
        }
        [_, _] if [path::<BTreeMap<(), ()>>(), path::<HashMap<(), ()>>()].contains(&outer) => Kind::Map,
        [ok, err] if outer == path::<Result<(), ()>>() => {
            ok.names.push("Ok");
            err.names.push("Err");
            err.index = 1;
            Kind::Enum
        }
        _ => return UNKNOWN,
    };
    let id = layout.add(kind);
    layout[id].parts = parts;
    id
}

/// Splits a list of types at its outermost commas.
fn arguments(list: &str) -> impl Iterator<Item = &str> {
    let mut depth = 0;
    let is_separator = move |letter: char| {
        depth += i32::from("<([".contains(letter)) - i32::from(">)]".contains(letter));
        letter == ',' && depth == 0
    };
    list.split(is_separator).map(str::trim).filter(|argument| !argument.is_empty())
}

/// About 300 fields and variants. Each call carries the signature of its reply, so the inner parts of a larger type stay unknown.
const BYTES_MAX: usize = 4 << 10;
/// About 2,500 of them.
const STORED_BYTES_MAX: usize = 32 << 10;
const SAMPLE_VARIANTS_MAX: usize = 16;
