//! Whether a changed struct is still the same one. An edit and a replacement write the same bytes, so this only finds reasons for doubt.

use std::collections::{BTreeSet, HashMap};

use super::Tree;

/// Where a struct is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    /// The whole state of a key or input of a run. It is always the same one.
    State,
    /// The whole value of a row or register. Its key says much about what it is.
    Value,
    Field,
    /// In a list.
    Element,
    /// Within a struct that is [`Identity::Other`].
    InOther,
    /// In a value that no handler has changed. Only its random defaults differ.
    Unchanged,
}

impl Place {
    /// The place of a field or an element within this one.
    pub(super) fn with(self, inner: Self) -> Self {
        if matches!(self, Self::InOther | Self::Unchanged) { self } else { inner }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Identity {
    Same,
    /// Too little of it has stayed. It may also be a map, so this says nothing about its parts.
    Unclear,
    /// Something that may name it has changed.
    Other,
}

/// The names of the fields that do not take just any text, such as enums and decimals.
pub(super) type Typed = BTreeSet<String>;

type Fields = [(Tree, Tree)];

pub(super) fn compare(old: &Fields, new: &Fields, place: Place, typed: &Typed) -> Identity {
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
    if is_other_variant || (has(&changed, Role::Name) && !(place == Place::Value && shares)) {
        return Identity::Other;
    }
    let is_integer = |(_, value): &&(Tree, Tree)| matches!(value, Tree::Unsigned(_) | Tree::Negative(_));
    let has_other_part = |(name, value): &&(Tree, Tree)| match (value, now.get(name)) {
        (Tree::Map(old), Some(Tree::Map(new))) => compare(old, new, Place::Field, typed) == Identity::Other,
        _ => false,
    };
    let is_unclear = match place {
        Place::Element => {
            let is_renumbered = old.first().is_some_and(|first| is_integer(&first) && !stays(&first));
            kept.is_empty() || (is_renumbered && !has(&kept, Role::Name))
        }
        _ => kept.is_empty() && changed.len() > 1 && changed.iter().all(is_integer),
    };
    if is_unclear || (!shares && changed.iter().any(has_other_part)) {
        Identity::Unclear
    } else {
        Identity::Same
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
        Tree::Null | Tree::Some(_) | Tree::Bool(_) | Tree::List(_) | Tree::Map(_) => Role::None,
        Tree::Unsigned(0) | Tree::F32(0) | Tree::F64(0) => Role::None,
        Tree::Text(text) if text.is_empty() => Role::None,
        _ if name.ends_with("_id") || name.ends_with("Id") => Role::Name,
        Tree::Text(text) if super::defaults::date_of(text).is_some() => Role::Quantity,
        Tree::Text(text) if typed.contains(&name) && text.parse::<f64>().is_ok() => Role::Quantity,
        Tree::Text(text) if typed.contains(&name) && may_be_variant(text) => Role::Choice,
        Tree::Text(_) | Tree::Bytes(_) => Role::Name,
        Tree::Unsigned(_) | Tree::Negative(_) | Tree::F32(_) | Tree::F64(_) => Role::Quantity,
    }
}

/// Ids and addresses have types too.
fn may_be_variant(text: &str) -> bool {
    text.chars().filter(char::is_ascii_digit).count() <= VARIANT_DIGITS_MAX
        && text.chars().all(|letter| letter.is_alphanumeric() || "_-".contains(letter))
}

/// Finds the typed fields of some structs in `whole`. `reads` says whether its type accepts a tree.
pub(super) fn typed<'a>(
    structs: impl Iterator<Item = &'a Tree>,
    whole: &Tree,
    reads: impl Fn(&Tree) -> bool,
) -> Typed {
    let fields = structs.filter(|part| matches!(part, Tree::Map(_))).flat_map(Tree::children);
    let names: Typed = fields.filter(|(_, value)| may_be_text(value)).map(|(name, _)| name).collect();
    let is_typed = |name: &String| {
        let mut trial = whole.clone();
        set_text(&mut trial, &Tree::Text(name.clone()));
        !reads(&trial)
    };
    names.into_iter().take(TRIALS_MAX).filter(is_typed).collect()
}

fn may_be_text(value: &Tree) -> bool {
    matches!(value, Tree::Text(_) | Tree::Null)
}

fn set_text(tree: &mut Tree, field: &Tree) {
    match tree {
        Tree::List(items) => items.iter_mut().for_each(|item| set_text(item, field)),
        Tree::Map(entries) => {
            for (name, value) in entries {
                if name == field && may_be_text(value) {
                    *value = Tree::Text("novariant".to_owned());
                }
                set_text(value, field);
            }
        }
        _ => {}
    }
}

/// As in `Sha256`.
const VARIANT_DIGITS_MAX: usize = 3;
/// Each decodes the whole value. Further fields count as names, which only adds doubt.
const TRIALS_MAX: usize = 32;
