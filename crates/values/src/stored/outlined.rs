//! Finds the unknown fields of a value where the writer's type is absent, from the outline that the writer has sent.

use std::collections::BTreeMap;

use super::Tree;
use super::identity::Typed;
use crate::cbor::outline::{Part, Reading};

/// Moves the unknown fields of `full` to the end of their structs, and returns the value without them.
pub(crate) fn separate(full: &mut Tree, part: Option<Part<'_>>, typed: &mut Typed) -> Tree {
    match (full, part.filter(|part| part.reading() != Reading::Untyped)) {
        (Tree::List(items), Some(part)) => Tree::List(
            items.iter_mut().enumerate().map(|(at, item)| separate(item, part.element(at), typed)).collect(),
        ),
        (Tree::Map(entries), Some(part)) => {
            let is_unknown =
                |name: &Tree| part.reading() == Reading::Struct && part.entry(&name.name()).is_none();
            entries.sort_by_key(|(name, _)| is_unknown(name));
            let mut known = Vec::new();
            for (name, value) in entries.iter_mut().take_while(|(name, _)| !is_unknown(name)) {
                let inner = part.entry(&name.name());
                if inner.is_some_and(|inner| matches!(inner.reading(), Reading::Enum | Reading::Untyped)) {
                    typed.parsed.insert(name.name());
                }
                if matches!(value, Tree::Map(_)) {
                    typed.note(name.name(), part.reading() == Reading::Plain);
                }
                known.push((name.clone(), separate(value, inner, typed)));
            }
            Tree::Map(known)
        }
        (full, _) => full.clone(),
    }
}

/// The fields in the untyped parts, each with the name of its parent, and whether they have a value.
/// Only the writer's type can say which of them it knows.
pub fn untyped_fields(tree: &Tree, whole: Option<Part<'_>>) -> BTreeMap<String, bool> {
    let mut paths = BTreeMap::new();
    collect(tree, whole, "", &mut paths);
    paths
}

fn collect(tree: &Tree, part: Option<Part<'_>>, parent: &str, paths: &mut BTreeMap<String, bool>) {
    let Some(part) = part else { return };
    let is_untyped = part.reading() == Reading::Untyped;
    match tree {
        Tree::List(items) => {
            for (at, item) in items.iter().enumerate() {
                collect(item, if is_untyped { Some(part) } else { part.element(at) }, parent, paths);
            }
        }
        Tree::Map(entries) => {
            for (name, value) in entries {
                let name = name.name();
                if is_untyped {
                    collect(value, Some(part), &name, paths);
                    *paths.entry(format!("{parent:.64}.{name}")).or_default() |= *value != Tree::Null;
                } else {
                    collect(value, part.entry(&name), &name, paths);
                }
            }
        }
        _ => {}
    }
}
