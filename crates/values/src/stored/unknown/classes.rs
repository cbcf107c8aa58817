//! Keeps the unknown fields of a value in JSON. Its writer, which is not written in Rust, describes its classes.

use std::collections::{HashMap, HashSet};

use serde::Deserialize;

use super::{Unknown, json, with_unknown};
use crate::cbor::Form;
use crate::stored::Tree;
use crate::stored::identity::{Place, Typed};

/// What a writer knows about a value. `_outline.py` writes it, in JSON.
#[derive(Debug, Deserialize)]
pub struct Classes {
    /// The first is that of the whole value. They refer to each other by position.
    types: Vec<Type>,
    /// The version whose unknown fields the writer has put into its value.
    pub read: Option<u64>,
    /// The names of those fields.
    restored: HashSet<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Type {
    Any,
    Text,
    /// Any other type without parts, such as a number or an enum.
    Scalar,
    Literal(Vec<Tree>),
    List(usize),
    Tuple(Vec<usize>),
    Map(usize),
    Class(Vec<Field>),
    /// A class that also reads all other fields.
    Open(Vec<Field>),
    /// No member is a union.
    Union(Vec<usize>),
}

#[derive(Debug, Deserialize)]
struct Field {
    /// With its aliases.
    names: Vec<String>,
    of: usize,
    is_required: bool,
}

impl Classes {
    /// The new value with the unknown fields of the old one. `None` if it needs no change.
    pub fn merge(&self, old: &str, new: &str) -> Result<Option<String>, String> {
        let (old, new) = (json::parse(old), json::parse(new));
        let mut reader = Reader {
            classes: self,
            misfits: HashMap::new(),
            written: HashSet::new(),
            typed: Typed::default(),
        };
        let whole = reader.member(&new, 0);
        // A value of another class is replaced whole.
        let Some(whole) = whole.filter(|_| reader.member(&old, 0) == whole) else { return Ok(None) };
        let new = reader.separate(&new, whole, Side::New);
        let old = reader.separate(&old, whole, Side::Old);
        if has_fields_of(&new, &old) {
            return Ok(None);
        }
        let (known, full) = old;
        let unknown = Unknown { known, full, form: Form::Readable, typed: reader.typed, is_outlined: false };
        Ok(Some(json::write(&unknown.carry_into_tree(new.0, Place::Register)?.full)))
    }

    fn get(&self, of: usize) -> &Type {
        self.types.get(of).unwrap_or(&Type::Any)
    }
}

impl Type {
    fn has_parts(&self) -> bool {
        !matches!(self, Self::Text | Self::Scalar | Self::Literal(_))
    }

    fn element(&self, position: usize) -> usize {
        match self {
            Self::List(of) => *of,
            Self::Tuple(types) => types.get(position).copied().unwrap_or(UNTYPED),
            _ => UNTYPED,
        }
    }

    /// The rank of an entry among the fields, and its type. `None` for an unknown field.
    fn entry(&self, name: &Tree) -> Option<(usize, usize)> {
        let find = |fields: &[Field]| {
            let rank = fields.iter().position(|field| field.has_name(name))?;
            Some((rank, fields[rank].of))
        };
        match self {
            Self::Class(fields) => find(fields),
            Self::Open(fields) => Some((0, find(fields).map_or(UNTYPED, |(_, of)| of))),
            Self::Map(of) => Some((0, *of)),
            _ => Some((0, UNTYPED)),
        }
    }
}

impl Field {
    fn has_name(&self, name: &Tree) -> bool {
        matches!(name, Tree::Text(name) if self.names.contains(name))
    }
}

/// A value without its unknown fields, and with them at the end of their objects.
type Separated = (Tree, Tree);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Old,
    New,
}

struct Reader<'a> {
    classes: &'a Classes,
    /// By part and type. Without it, nested unions would take exponential time.
    misfits: HashMap<(*const Tree, usize), usize>,
    /// The fields that a class does not declare but has written, as a custom serializer may.
    written: HashSet<(usize, String)>,
    typed: Typed,
}

impl Reader<'_> {
    /// The type itself, or the member of a union that fits best. `None` if the value has another type.
    fn member(&mut self, tree: &Tree, of: usize) -> Option<usize> {
        let Type::Union(members) = self.classes.get(of) else { return self.fits(tree, of).then_some(of) };
        let fitting: Vec<_> = members.iter().copied().filter(|member| self.fits(tree, *member)).collect();
        fitting.into_iter().min_by_key(|member| self.misfits_within(tree, *member))
    }

    /// Of an object's fields it checks only those that are required, and the literals that tag a class.
    fn fits(&self, tree: &Tree, of: usize) -> bool {
        match (self.classes.get(of), tree) {
            (Type::Scalar, _) => !matches!(tree, Tree::List(_) | Tree::Map(_)),
            (Type::Literal(choices), _) => choices.contains(tree),
            (Type::Tuple(types), Tree::List(items)) => types.len() == items.len(),
            (Type::Class(fields) | Type::Open(fields), Tree::Map(entries)) => fields.iter().all(|field| {
                let Some((_, value)) = entries.iter().find(|(name, _)| field.has_name(name)) else {
                    return !field.is_required;
                };
                !matches!(self.classes.get(field.of), Type::Literal(tags) if tags.len() == 1 && tags[0] != *value)
            }),
            (Type::Any, _)
            | (Type::Text, Tree::Text(_))
            | (Type::List(_), Tree::List(_))
            | (Type::Map(_), Tree::Map(_)) => true,
            _ => false,
        }
    }

    /// The number of parts that are unknown or have another type.
    fn misfits_within(&mut self, tree: &Tree, of: usize) -> usize {
        let key = (std::ptr::from_ref(tree), of);
        if let Some(count) = self.misfits.get(&key) {
            return *count;
        }
        let outer = self.classes.get(of);
        let mut misfits = |part, of| self.member(part, of).map_or(1, |of| self.misfits_within(part, of));
        let count = match tree {
            Tree::List(items) => {
                items.iter().enumerate().map(|(at, item)| misfits(item, outer.element(at))).sum()
            }
            Tree::Map(entries) => entries
                .iter()
                .map(|(name, value)| outer.entry(name).map_or(1, |(_, of)| misfits(value, of)))
                .sum(),
            _ => return 0,
        };
        self.misfits.insert(key, count);
        count
    }

    /// A member of a union becomes a variant, so that it inherits nothing from another member.
    fn part(&mut self, tree: &Tree, of: usize, side: Side, has_key: bool) -> Separated {
        let member = self.member(tree, of).unwrap_or(UNTYPED);
        let (known, full) = self.separate(tree, member, side);
        let has_parts = |of: usize| self.classes.get(of).has_parts();
        let is_variant = matches!(self.classes.get(of), Type::Union(members)
            if has_parts(member) && members.iter().any(|other| *other != member && has_parts(*other)));
        if !is_variant {
            return (known, full);
        }
        let name = format!("${member}");
        self.typed.note(name.clone(), has_key);
        (json::variant(&name, known), json::variant(&name, full))
    }

    fn separate(&mut self, tree: &Tree, of: usize, side: Side) -> Separated {
        let outer = self.classes.get(of);
        match tree {
            _ if matches!(outer, Type::Any) => (tree.clone(), tree.clone()),
            Tree::List(items) => {
                let parts = items.iter().enumerate();
                let (known, full) =
                    parts.map(|(at, item)| self.part(item, outer.element(at), side, false)).unzip();
                (Tree::List(known), Tree::List(full))
            }
            Tree::Map(entries) => self.separate_entries(entries, of, side),
            _ => (tree.clone(), tree.clone()),
        }
    }

    fn separate_entries(&mut self, entries: &[(Tree, Tree)], of: usize, side: Side) -> Separated {
        let outer = self.classes.get(of);
        let has_keys = matches!(outer, Type::Map(_));
        let mut fields = Vec::new();
        let mut unknown = Vec::new();
        for (key, value) in entries {
            let name = key.name();
            let declared = outer.entry(key);
            if declared.is_none() && side == Side::New && !self.classes.restored.contains(&name) {
                self.written.insert((of, name.clone()));
            }
            if declared.is_none() && !self.written.contains(&(of, name.clone())) {
                unknown.push((key.clone(), value.clone()));
                continue;
            }
            let (rank, inner) = declared.unwrap_or((usize::MAX, UNTYPED));
            match (value, self.member(value, inner).map(|member| self.classes.get(member))) {
                (Tree::Map(_), _) => self.typed.note(name, has_keys),
                (Tree::Text(_), Some(Type::Scalar | Type::Literal(_))) => {
                    self.typed.parsed.insert(name);
                }
                _ => {}
            }
            let (known, full) = self.part(value, inner, side, has_keys);
            fields.push((rank, ((key.clone(), known), (key.clone(), full))));
        }
        // Another build may declare them in another order.
        fields.sort_by_key(|(rank, _)| *rank);
        let (known, mut full): (Vec<_>, Vec<_>) = fields.into_iter().map(|(_, field)| field).unzip();
        full.extend(unknown);
        (Tree::Map(known), Tree::Map(full))
    }
}

/// Whether the writer has restored all unknown fields itself. It knows best which object has which.
fn has_fields_of(new: &Separated, old: &Separated) -> bool {
    let restored = unknown_fields(new);
    unknown_fields(old).iter().all(|(fields, count)| restored.get(fields) >= Some(count))
}

/// How many objects have each list of unknown fields.
fn unknown_fields((known, full): &Separated) -> HashMap<&[(Tree, Tree)], usize> {
    let mut parts = Vec::new();
    with_unknown((known, full), &mut parts);
    let mut counts = HashMap::new();
    for part in parts {
        if let (Tree::Map(known), Tree::Map(full)) = part
            && full.len() > known.len()
        {
            *counts.entry(&full[known.len()..]).or_default() += 1;
        }
    }
    counts
}

/// No type has this position, so it stands for [`Type::Any`].
const UNTYPED: usize = usize::MAX;
