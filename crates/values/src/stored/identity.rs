//! Whether a changed struct is still the same one. An edit and a replacement write the same bytes, so something must name it:
//! its key, its `id` or its texts.

use std::cmp::Ordering;
use std::collections::{BTreeSet, HashMap, HashSet};

use super::Tree;

/// Where a struct is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// The whole state of a key or input of a run. It is always the same one.
    State,
    /// The whole value of a register. Its key names it, unless it changes a name and keeps nothing.
    Register,
    /// The whole value of a row that the turn has read, or of an entry of a map. Its key names it, together with its own names.
    Value,
    /// In a field or a list, or a row that is overwritten unread.
    Nested,
    /// Within a struct that may have replaced the stored one.
    InOther,
    /// In a value that no handler has changed. Only its random defaults differ.
    Unchanged,
}

impl Place {
    /// The place of a field or an element within this one.
    pub(crate) fn with(self, inner: Self) -> Self {
        if matches!(self, Self::InOther | Self::Unchanged) { self } else { inner }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Identity {
    Same,
    /// Nothing names it. It may also be a map, so this says nothing about its parts.
    Unclear,
    /// Something that may name it has changed.
    Other,
}

/// What a type says about the names in its value. CBOR does not show that.
#[derive(Debug, Clone, Default)]
pub(crate) struct Typed {
    /// The fields that do not take just any text, such as enums and decimals.
    pub(crate) parsed: BTreeSet<String>,
    /// Whether each name is only the key of a map, and nowhere a field or variant.
    is_key: HashMap<String, bool>,
}

impl Typed {
    /// Examines some parts of `whole` by trial. `reads` says whether its type accepts a tree.
    pub(crate) fn of(parts: &[&Tree], whole: &Tree, reads: impl Fn(&Tree) -> bool) -> Self {
        let accepts = |change: &Change<'_>| {
            let mut trial = whole.clone();
            change_maps(&mut trial, change);
            reads(&trial)
        };
        let names_of = |is_wanted: fn(&Tree) -> bool| -> BTreeSet<Vec<String>> {
            let maps = parts.iter().filter(|part| matches!(part, Tree::Map(_)));
            let wanted = maps.map(|map| map.children().into_iter().filter(|(_, value)| is_wanted(value)));
            wanted.map(|entries| entries.map(|(name, _)| name).collect()).collect()
        };
        let texts: BTreeSet<_> = names_of(may_be_text).into_iter().flatten().collect();
        let is_parsed = |name: &String| !accepts(&|entries| set_text(entries, name));
        let parsed = texts.into_iter().take(TRIALS_MAX).filter(is_parsed).collect();
        let mut typed = Self { parsed, ..Self::default() };
        for names in names_of(|value| matches!(value, Tree::Map(_))).into_iter().take(TRIALS_MAX) {
            // Only a map reads a name twice.
            let is_map = names.first().is_some_and(|first| accepts(&|entries| repeat(entries, first)));
            names.into_iter().for_each(|name| typed.note(name, is_map));
        }
        typed
    }

    pub(crate) fn note(&mut self, name: String, is_key: bool) {
        *self.is_key.entry(name).or_insert(true) &= is_key;
    }

    /// The place of the value under a name.
    pub(crate) fn place_of(&self, name: &Tree) -> Place {
        match name {
            Tree::Text(name) if self.is_key.get(name) != Some(&true) => Place::Nested,
            _ => Place::Value,
        }
    }
}

type Fields = [(Tree, Tree)];
type Change<'a> = dyn Fn(&mut Vec<(Tree, Tree)>) + 'a;

pub(crate) fn compare(old: &Fields, new: &Fields, place: Place, typed: &Typed) -> Identity {
    let now: HashMap<_, _> = new.iter().map(|(name, value)| (name, value)).collect();
    let stays = |(name, value): &&(Tree, Tree)| now.get(name) == Some(&value);
    let id = old
        .iter()
        .find(|(name, value)| matches!(name, Tree::Text(name) if name == "id") && *value != Tree::Null);
    match (place, id.map(|id| stays(&id))) {
        (Place::InOther, _) => return Identity::Other,
        (Place::State | Place::Unchanged, _) | (_, Some(true)) => return Identity::Same,
        (_, Some(false)) => return Identity::Other,
        (_, None) => {}
    }
    let (kept, changed): (Vec<_>, Vec<_>) = old.iter().partition(stays);
    let has = |fields: &[&(Tree, Tree)], wanted| fields.iter().any(|field| role(field, typed) == wanted);
    let shares = has(&kept, Role::Name) || has(&kept, Role::Quantity);
    let common = old.iter().filter(|(name, _)| now.contains_key(name)).count();
    let is_other_variant = has(&changed, Role::Choice) && common < old.len().min(new.len());
    if is_other_variant || (has(&changed, Role::Name) && !(place == Place::Register && shares)) {
        return Identity::Other;
    }
    let has_other_part = |(name, value): &&(Tree, Tree)| match (value, now.get(name)) {
        (Tree::Map(old), Some(Tree::Map(new))) => compare(old, new, Place::Nested, typed) == Identity::Other,
        _ => false,
    };
    let is_continued = |(name, old): &&(Tree, Tree)| {
        match now.get(name) {
            Some(new) => continues(old, new, typed.place_of(name), typed),
            // No other entry or variant has taken its place.
            None => common == new.len(),
        }
    };
    let is_same = match place {
        Place::Register | Place::Value => shares || !changed.iter().any(has_other_part),
        _ => has(&kept, Role::Name) || changed.iter().all(is_continued),
    };
    if is_same { Identity::Same } else { Identity::Unclear }
}

/// Whether a change has overwritten nothing that could tell one struct from another.
fn continues(old: &Tree, new: &Tree, place: Place, typed: &Typed) -> bool {
    let is_within = |fewer: &[Tree], more: &[Tree]| {
        let more: HashSet<_> = more.iter().collect();
        fewer.iter().all(|item| more.contains(item))
    };
    match (old, new) {
        (Tree::Null | Tree::Bool(_), _) => true,
        (Tree::Map(old), Tree::Map(new)) => compare(old, new, place, typed) == Identity::Same,
        (Tree::List(old), Tree::List(new)) => match old.len().cmp(&new.len()) {
            Ordering::Less => is_within(old, new),
            Ordering::Greater => is_within(new, old),
            Ordering::Equal => {
                old.iter().zip(new).all(|(old, new)| continues(old, new, Place::Nested, typed))
            }
        },
        _ => old == new,
    }
}

/// What a field says about its struct.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// A text or an id.
    Name,
    /// A number or a time.
    Quantity,
    /// A variant.
    Choice,
    /// Many structs have the same value, or it has parts of its own.
    None,
}

fn role((name, value): &(Tree, Tree), typed: &Typed) -> Role {
    let name = name.name();
    match value {
        Tree::Null
        | Tree::Some(_)
        | Tree::Bool(_)
        | Tree::List(_)
        | Tree::Map(_)
        | Tree::Unsigned(0)
        | Tree::F32(0)
        | Tree::F64(0) => Role::None,
        Tree::Text(text) if text.is_empty() => Role::None,
        _ if name.ends_with("_id") || name.ends_with("Id") => Role::Name,
        Tree::Text(text) if super::defaults::date_of(text).is_some() => Role::Quantity,
        Tree::Text(text) if typed.parsed.contains(&name) && text.parse::<f64>().is_ok() => Role::Quantity,
        Tree::Text(text) if typed.parsed.contains(&name) && may_be_variant(text) => Role::Choice,
        Tree::Text(_) | Tree::Bytes(_) => Role::Name,
        Tree::Unsigned(_) | Tree::Negative(_) | Tree::F32(_) | Tree::F64(_) => Role::Quantity,
    }
}

/// Ids and addresses have types too.
fn may_be_variant(text: &str) -> bool {
    text.chars().filter(char::is_ascii_digit).count() <= VARIANT_DIGITS_MAX
        && text.chars().all(|letter| letter.is_alphanumeric() || "_-".contains(letter))
}

fn may_be_text(value: &Tree) -> bool {
    matches!(value, Tree::Text(_) | Tree::Null)
}

fn set_text(entries: &mut Fields, field: &str) {
    for (_, value) in entries.iter_mut().filter(|(name, value)| may_be_text(value) && name.name() == field) {
        *value = Tree::Text("novariant".to_owned());
    }
}

fn repeat(entries: &mut Vec<(Tree, Tree)>, field: &str) {
    let is_wanted = |(name, value): &&(Tree, Tree)| matches!(value, Tree::Map(_)) && name.name() == field;
    let again = entries.iter().find(is_wanted).cloned();
    entries.extend(again);
}

/// It skips the entries that a change adds, because nested repetitions would multiply.
fn change_maps(tree: &mut Tree, change: &Change<'_>) {
    match tree {
        Tree::List(items) => items.iter_mut().for_each(|item| change_maps(item, change)),
        Tree::Map(entries) => {
            let count = entries.len();
            change(entries);
            entries.iter_mut().take(count).for_each(|(_, value)| change_maps(value, change));
        }
        _ => {}
    }
}

/// As in `Sha256`.
const VARIANT_DIGITS_MAX: usize = 3;
/// Each decodes the whole value. Further texts count as names, and further keys as fields.
const TRIALS_MAX: usize = 32;
