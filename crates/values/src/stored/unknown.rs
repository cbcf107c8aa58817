//! Keeps the fields that another build has stored, and that this one does not know.
//!
//! serde ignores such fields. Their places are found by comparing a stored value with what this build writes for it, and they are
//! put back into the next value that it writes. A field stays with its struct: at its place, or wherever that has moved unchanged.

pub mod classes;
mod json;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use bytes::Bytes;

use super::forms::Rewrite;
use super::identity::{self, Identity, Place, Typed};
use super::{Tree, aliases, decode, outlined};
use crate::cbor::outline::Outline;
use crate::cbor::{Form, Ignored};

/// A value with unknown fields.
#[derive(Debug)]
pub struct Unknown {
    /// As this build writes it.
    known: Tree,
    /// The same, with the unknown fields at the end of their structs.
    full: Tree,
    /// It stays, because the unknown fields cannot be converted without their types.
    form: Form,
    typed: Typed,
    /// `known` then lacks the fields that the type has and the stored value has not.
    is_outlined: bool,
}

/// The same part of [`Unknown::known`] and of [`Unknown::full`].
type Old<'a> = (&'a Tree, &'a Tree);
/// The names of a struct's known fields, which stand for its type.
type Shape = Vec<String>;

impl Unknown {
    /// Compares a stored value with what its type writes for it. `ignored` is what that type has reported when it read it.
    pub fn of(stored: &[u8], ignored: &Ignored, rewrite: &Rewrite<'_>) -> Result<Option<Self>, String> {
        if ignored.is_empty() {
            return Ok(None);
        }
        let (form, (rewritten, _)) = (ignored.form, rewrite(stored, ignored.form)?);
        if stored == rewritten {
            return Ok(None);
        }
        let (stored, known): (Tree, Tree) = (decode(stored)?, decode(&rewritten)?);
        let mut names = Names { ignored: ignored.candidates(), aliases: BTreeSet::new() };
        let mut full = names.grafted(&stored, &known);
        let ignores = |trial: &Tree| {
            let again = rewrite(&[form.mark(), &trial.encode()].concat(), form).ok();
            again
                .and_then(|(again, _)| decode::<Tree>(&again).ok())
                .is_some_and(|again| size(&again) == size(&known))
        };
        // What lies below an alias is compared only once that is known, and may have aliases itself.
        while ignored.is_partial && full != known {
            let found = aliases::find(&known, &full, ignores);
            let count = names.aliases.len();
            names.aliases.extend(found.iter().map(|(_, name)| name.clone()));
            if names.aliases.len() == count {
                aliases::retain(&known, &mut full, &mut |field, _| !found.contains(&field));
                break;
            }
            full = names.grafted(&stored, &known);
        }
        let mut parts = Vec::new();
        with_unknown((&known, &full), &mut parts);
        let reads = |trial: &Tree| rewrite(&[form.mark(), &trial.encode()].concat(), form).is_ok();
        let typed = Typed::of(&Vec::from_iter(parts.into_iter().map(|(known, _)| known)), &known, reads);
        Ok((full != known).then_some(Self { known, full, form, typed, is_outlined: false }))
    }

    /// Like [`of`](Self::of) without the type. It finds none in untyped parts.
    pub fn outlined(mut full: Tree, outline: &Outline, form: Form) -> Option<Self> {
        let mut typed = Typed::default();
        let known = outlined::separate(&mut full, outline.whole(), &mut typed);
        (full != known).then_some(Self { known, full, form, typed, is_outlined: true })
    }

    /// The form that a changed value must keep.
    pub fn form(&self) -> Form {
        self.form
    }

    /// Puts the unknown fields into a changed value. It fails if it cannot tell which struct a field belongs to.
    pub fn carry_into(&self, changed: &[u8], place: Place) -> Result<Self, String> {
        self.carry_into_tree(decode(changed)?, place)
    }

    fn carry_into_tree(&self, known: Tree, place: Place) -> Result<Self, String> {
        let mut carry = Carry::default();
        let mut full = carry.whole(self, &known, place);
        // What is no longer at its place may be elsewhere, unchanged.
        let mut left: HashMap<_, _> = carry.removed.iter().chain(&carry.changed).copied().collect();
        let mut moved = HashMap::new();
        each_part(&known, &mut |part| moved.extend(left.remove_entry(part)));
        if !moved.is_empty() {
            carry = Carry { moved, ..Carry::default() };
            full = carry.whole(self, &known, place);
        }
        let is_added = |old: Shape| match self.is_outlined {
            true => carry.added.iter().any(|added| old.iter().all(|name| added.contains(name))),
            false => carry.added.contains(&old),
        };
        let is_lost = |(known, full): &&Old<'_>| {
            !carry.arrived.contains(&std::ptr::from_ref(*full)) && is_added(shape(known))
        };
        let lost = carry.removed.iter().chain(&carry.doubtful).filter(is_lost);
        match lost.chain(&carry.replaced).find_map(|old| own_field(*old)) {
            Some(name) => Err(format!(
                "another build has stored the field `{name}`, and this one cannot keep it through this change, \
                 which may move or replace its struct: use a build that has the field, or remove the struct first"
            )),
            None => Ok(Self { known, full, typed: self.typed.clone(), ..*self }),
        }
    }

    /// The name of an unknown field that is not null, at any depth.
    pub fn field_with_value(&self) -> Option<String> {
        let mut parts = Vec::new();
        with_unknown((&self.known, &self.full), &mut parts);
        parts.into_iter().find_map(own_field)
    }

    /// The names of all such fields.
    pub fn fields_with_values(&self) -> BTreeSet<String> {
        let mut parts = Vec::new();
        with_unknown((&self.known, &self.full), &mut parts);
        parts.into_iter().flat_map(own_fields).collect()
    }

    /// The value with all its fields.
    pub fn full(&self) -> &Tree {
        &self.full
    }

    /// The value with all its fields, as it is stored.
    pub fn encode(&self) -> Bytes {
        [self.form.mark(), &self.full.encode()].concat().into()
    }
}

/// The stored names that the type does not write.
struct Names<'a> {
    ignored: BTreeSet<&'a str>,
    /// Those of them that it is known to read somewhere.
    aliases: BTreeSet<String>,
}

impl Names<'_> {
    fn grafted(&self, stored: &Tree, known: &Tree) -> Tree {
        let mut full = known.clone();
        graft(stored, &mut full, self);
        full
    }

    fn may_be_ignored(&self, key: &Tree) -> bool {
        matches!(key, Tree::Text(name) if self.ignored.contains(name.as_str()))
    }

    fn may_be_renamed(&self, key: &Tree) -> bool {
        !self.may_be_ignored(key) || self.aliases.contains(&key.name())
    }
}

/// The number of its parts that are not null. Unlike their values, that does not change with a random default.
fn size(tree: &Tree) -> usize {
    match tree {
        Tree::Null => 0,
        Tree::List(items) => 1 + items.iter().map(size).sum::<usize>(),
        Tree::Map(entries) => 1 + entries.iter().map(|(_, value)| size(value)).sum::<usize>(),
        _ => 1,
    }
}

/// Appends to the structs of `known` the ignored fields that only `stored` has.
fn graft(stored: &Tree, known: &mut Tree, names: &Names<'_>) {
    match (stored, known) {
        (Tree::List(stored), Tree::List(known)) => {
            for (from, to) in align(&Vec::from_iter(stored), &Vec::from_iter(&*known)) {
                graft(&stored[from], &mut known[to], names);
            }
        }
        (Tree::Map(stored), Tree::Map(known)) => {
            let pairs = align(&keys(stored), &keys(known));
            let (paired, taken): (HashSet<_>, HashSet<_>) = pairs.iter().copied().unzip();
            for (from, to) in pairs {
                graft(&stored[from].0, &mut known[to].0, names);
                graft(&stored[from].1, &mut known[to].1, names);
            }
            // A field, a variant or a key under its old name.
            let mut free = Vec::from_iter((0..known.len()).filter(|to| !taken.contains(to)));
            for (_, (key, value)) in stored.iter().enumerate().filter(|(from, _)| !paired.contains(from)) {
                let is_compound = matches!(value, Tree::List(_) | Tree::Map(_));
                if is_compound
                    && names.may_be_renamed(key)
                    && let Some(at) = free.iter().position(|to| agrees(value, &known[*to].1))
                {
                    graft(value, &mut known[free.remove(at)].1, names);
                }
            }
            // The type may also have read a field and not written it, because the program has removed it.
            let missing = stored
                .iter()
                .enumerate()
                .filter(|(at, (key, _))| !paired.contains(at) && names.may_be_ignored(key));
            known.extend(missing.map(|(_, field)| field.clone()));
        }
        _ => {}
    }
}

/// Pairs the places of stored items with those of the same items as they were rewritten. Sets and maps may have another order.
fn align(stored: &[&Tree], known: &[&Tree]) -> Vec<(usize, usize)> {
    let is_compound = |tree: &Tree| matches!(tree, Tree::List(_) | Tree::Map(_));
    if stored.len() == known.len() && stored.iter().zip(known).all(|(stored, known)| agrees(stored, known)) {
        return (0..stored.len()).zip(0..).collect();
    }
    let mut pairs = Pairs::of_equal(stored, known);
    let unpaired = |places: &BTreeSet<usize>, items: &[&Tree]| {
        Vec::from_iter(places.iter().copied().filter(|at| is_compound(items[*at])))
    };
    let (old, new) = (unpaired(&pairs.old, stored), unpaired(&pairs.new, known));
    let shared = &names(old.iter().map(|at| stored[*at])) & &names(new.iter().map(|at| known[*at]));
    let mut candidates = HashMap::<_, BTreeSet<usize>>::new();
    for to in new {
        candidates.entry(digest(known[to], &shared)).or_default().insert(to);
    }
    for from in old {
        let Some(places) = candidates.get_mut(&digest(stored[from], &shared)) else { continue };
        if let Some(to) = places.iter().copied().find(|to| agrees(stored[from], known[*to])) {
            places.remove(&to);
            pairs.add(from, to);
        }
    }
    // The type has changed the rest when it read them.
    let rest: Vec<_> = unpaired(&pairs.old, stored).into_iter().zip(unpaired(&pairs.new, known)).collect();
    rest.into_iter().for_each(|(from, to)| pairs.add(from, to));
    pairs.found
}

/// The keys of all maps in these values.
fn names<'a>(items: impl Iterator<Item = &'a Tree>) -> HashSet<&'a Tree> {
    let mut names = HashSet::new();
    items.for_each(|item| {
        each_part(item, &mut |part| {
            if let Tree::Map(entries) = part {
                names.extend(keys(entries));
            }
        });
    });
    names
}

/// A hash of the scalars in a value, under the keys in `shared` and in any order.
fn digest(tree: &Tree, shared: &HashSet<&Tree>) -> u64 {
    let hash = |tree: &Tree| BuildHasherDefault::<DefaultHasher>::new().hash_one(tree);
    match tree {
        Tree::List(items) => items.iter().map(|item| digest(item, shared)).fold(0, u64::wrapping_add),
        Tree::Map(entries) => {
            let fields = entries.iter().filter(|(key, _)| shared.contains(key));
            fields
                .map(|(key, value)| digest(value, shared).wrapping_mul(hash(key) | 1))
                .fold(0, u64::wrapping_add)
        }
        scalar => hash(scalar),
    }
}

/// Visits the lists and maps of a value, at any depth.
fn each_part<'a>(tree: &'a Tree, visit: &mut impl FnMut(&'a Tree)) {
    match tree {
        Tree::List(items) => items.iter().for_each(|item| each_part(item, visit)),
        Tree::Map(entries) => entries.iter().for_each(|(_, value)| each_part(value, visit)),
        _ => return,
    }
    visit(tree);
}

/// Whether the fields that both have are equal.
fn agrees(stored: &Tree, known: &Tree) -> bool {
    match (stored, known) {
        (Tree::Map(stored), Tree::Map(known)) => {
            let known: HashMap<_, _> = known.iter().map(|(key, value)| (key, value)).collect();
            stored.iter().all(|(key, value)| known.get(key).is_none_or(|known| agrees(value, known)))
        }
        (Tree::List(stored), Tree::List(known)) => {
            // It may be a set, whose order means nothing.
            stored.len() == known.len()
                && (stored.iter().zip(known).all(|(one, other)| agrees(one, other))
                    || is_permutation(stored, known))
        }
        _ => stored == known,
    }
}

fn is_permutation(stored: &[Tree], known: &[Tree]) -> bool {
    let shared = &names(stored.iter()) & &names(known.iter());
    let sum = |items: &[Tree]| items.iter().map(|item| digest(item, &shared)).fold(0, u64::wrapping_add);
    sum(stored) == sum(known)
}

/// Places in an old list and a new one.
struct Pairs {
    found: Vec<(usize, usize)>,
    /// The places without a partner.
    old: BTreeSet<usize>,
    new: BTreeSet<usize>,
}

impl Pairs {
    fn of_equal(old: &[&Tree], new: &[&Tree]) -> Self {
        let mut pairs =
            Self { found: Vec::new(), old: (0..old.len()).collect(), new: (0..new.len()).collect() };
        (0..old.len().min(new.len())).filter(|at| old[*at] == new[*at]).for_each(|at| pairs.add(at, at));
        let mut places = HashMap::<&Tree, Vec<usize>>::new();
        pairs.old.iter().rev().for_each(|from| places.entry(old[*from]).or_default().push(*from));
        for to in pairs.new.clone() {
            places.get_mut(new[to]).and_then(Vec::pop).into_iter().for_each(|from| pairs.add(from, to));
        }
        pairs
    }

    /// Also pairs the elements that have changed at their place: the only one, or one that something identifies.
    fn of_changed(old: &[&Tree], new: &[&Tree]) -> Self {
        let mut pairs = Self::of_equal(old, new);
        let is_alone = pairs.old.len() == 1 && pairs.new.len() == 1;
        let mut counts = HashMap::<_, usize>::new();
        old.iter()
            .chain(new)
            .flat_map(|item| traits(item))
            .for_each(|one| *counts.entry(one).or_default() += 1);
        for at in &pairs.old & &pairs.new {
            let shared = |one: &Trait<'_>| counts[one] == 2 && traits(new[at]).contains(one);
            if is_alone || traits(old[at]).iter().any(shared) {
                pairs.add(at, at);
            }
        }
        pairs
    }

    fn add(&mut self, from: usize, to: usize) {
        assert!(self.old.remove(&from) && self.new.remove(&to), "a place has one partner");
        self.found.push((from, to));
    }
}

/// A field with its value, or the names of all fields.
type Trait<'a> = Vec<&'a Tree>;

fn traits(item: &Tree) -> Vec<Trait<'_>> {
    let Tree::Map(entries) = item else { return Vec::new() };
    entries.iter().map(|(key, value)| vec![key, value]).chain([keys(entries)]).collect()
}

/// One pass over a changed value.
#[derive(Default)]
struct Carry<'a> {
    /// What an earlier pass has found to be `removed` or `changed`, and to be elsewhere in the new value.
    moved: HashMap<&'a Tree, &'a Tree>,
    /// The parts with unknown fields that are no longer at their place.
    removed: Vec<Old<'a>>,
    /// The structs with unknown fields that have other contents now.
    changed: Vec<Old<'a>>,
    /// Those of them that have so little in common with their old contents that they may be other values.
    doubtful: Vec<Old<'a>>,
    /// Those of them whose place another struct may have taken.
    replaced: Vec<Old<'a>>,
    typed: Typed,
    /// The parts that have moved.
    arrived: HashSet<*const Tree>,
    /// The types of the structs that continue no old one.
    added: HashSet<Shape>,
}

impl<'a> Carry<'a> {
    fn whole(&mut self, old: &'a Unknown, changed: &Tree, place: Place) -> Tree {
        self.typed.clone_from(&old.typed);
        let mut full = changed.clone();
        self.part(Some((&old.known, &old.full)), &mut full, place);
        full
    }

    /// `old` is what was at the place of `new`.
    fn part(&mut self, old: Option<Old<'a>>, new: &mut Tree, place: Place) {
        if let Some((_, full)) = old.filter(|(known, _)| *known == new) {
            return new.clone_from(full);
        }
        if let Some((known, full)) = self.moved.get_key_value(new) {
            let mut parts = Vec::new();
            with_unknown((known, full), &mut parts);
            self.arrived.extend(parts.into_iter().map(|(_, full)| std::ptr::from_ref(full)));
            new.clone_from(full);
            return old.into_iter().for_each(|old| with_unknown(old, &mut self.removed));
        }
        let old = old.filter(|(known, _)| !self.moved.contains_key(known));
        match (old, new) {
            (Some(old @ (Tree::Map(known), Tree::Map(full))), Tree::Map(new)) => {
                let identity = identity::compare(known, new, place, &self.typed);
                let place = if identity == Identity::Other { Place::InOther } else { place };
                if full.len() > known.len() {
                    self.replaced.extend((identity != Identity::Same).then_some(old));
                    self.changed.push(old);
                    let same = known.iter().filter(|field| new.contains(field)).count();
                    self.doubtful.extend((same * 2 < known.len()).then_some(old));
                }
                let mut places: HashMap<_, _> = keys(known).into_iter().zip(0..).collect();
                for (key, value) in &mut *new {
                    let at: Option<usize> = places.remove(key);
                    at.into_iter().for_each(|at| key.clone_from(&full[at].0));
                    let inner = place.with(self.typed.place_of(key));
                    self.part(at.map(|at| (&known[at].1, &full[at].1)), value, inner);
                }
                for at in BTreeSet::from_iter(places.into_values()) {
                    with_unknown((&known[at].1, &full[at].1), &mut self.removed);
                }
                let absent = |(name, _): &&(Tree, Tree)| new.iter().all(|(key, _)| key != name);
                let unknown: Vec<_> = full[known.len()..].iter().filter(absent).cloned().collect();
                new.extend(unknown);
            }
            (Some((Tree::List(known), Tree::List(full))), Tree::List(new)) => {
                let pairs = Pairs::of_changed(&Vec::from_iter(known), &Vec::from_iter(&*new));
                let inner = place.with(Place::Nested);
                for (from, to) in pairs.found {
                    self.part(Some((&known[from], &full[from])), &mut new[to], inner);
                }
                pairs.new.into_iter().for_each(|to| self.part(None, &mut new[to], inner));
                pairs
                    .old
                    .into_iter()
                    .for_each(|from| with_unknown((&known[from], &full[from]), &mut self.removed));
            }
            (old, new) => {
                old.into_iter().for_each(|old| with_unknown(old, &mut self.removed));
                self.added.extend(matches!(new, Tree::Map(_)).then(|| shape(new)));
                match new {
                    Tree::List(items) => items.iter_mut().for_each(|item| self.part(None, item, place)),
                    Tree::Map(entries) => {
                        entries.iter_mut().for_each(|(_, value)| self.part(None, value, place));
                    }
                    _ => {}
                }
            }
        }
    }
}

/// Collects all parts of a value that have unknown fields, at any depth.
fn with_unknown<'a>(old: Old<'a>, parts: &mut Vec<Old<'a>>) {
    if old.0 == old.1 {
        return;
    }
    parts.push(old);
    match old {
        (Tree::List(known), Tree::List(full)) => {
            known.iter().zip(full).for_each(|old| with_unknown(old, parts));
        }
        (Tree::Map(known), Tree::Map(full)) => {
            for (known, full) in known.iter().zip(full) {
                with_unknown((&known.0, &full.0), parts);
                with_unknown((&known.1, &full.1), parts);
            }
        }
        _ => {}
    }
}

/// An unknown field of this very struct. One without a value is read as it would be if it were missing.
fn own_field(old: Old<'_>) -> Option<String> {
    own_fields(old).next()
}

fn own_fields(old: Old<'_>) -> impl Iterator<Item = String> {
    let unknown = if let (Tree::Map(known), Tree::Map(full)) = old { &full[known.len()..] } else { &[] };
    unknown.iter().filter(|(_, value)| *value != Tree::Null).map(|(name, _)| name.name())
}

fn shape(tree: &Tree) -> Shape {
    tree.children().into_iter().map(|(name, _)| name).collect()
}

fn keys(entries: &[(Tree, Tree)]) -> Vec<&Tree> {
    entries.iter().map(|(key, _)| key).collect()
}

#[cfg(test)]
mod tests;
