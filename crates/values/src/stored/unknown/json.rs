//! JSON as a [`Tree`] and back, with all digits of its numbers and the order of its keys.

use std::fmt;

use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::stored::Tree;

/// A part that no tree holds exactly, or that is nested too deeply, stays as its text in a [`Tree::Some`].
pub(super) fn parse(json: &str) -> Tree {
    part(json, 0)
}

/// Gives a part a name, which [`write()`] leaves out. No key in JSON is null.
pub(super) fn variant(name: &str, part: Tree) -> Tree {
    Tree::Map(vec![(Tree::Null, Tree::Null), (Tree::Text(name.to_owned()), part)])
}

pub(super) fn write(tree: &Tree) -> String {
    match tree {
        Tree::Some(verbatim) => verbatim.name(),
        Tree::List(items) => format!("[{}]", Vec::from_iter(items.iter().map(write)).join(",")),
        Tree::Map(entries) => {
            if let [(Tree::Null, _), (_, variant)] = &entries[..] {
                return write(variant);
            }
            let entries = entries.iter().map(|(key, value)| format!("{}:{}", write(key), write(value)));
            format!("{{{}}}", Vec::from_iter(entries).join(","))
        }
        scalar => scalar.to_string(),
    }
}

fn part(json: &str, depth: usize) -> Tree {
    let tree = match json.as_bytes().first() {
        _ if depth > DEPTH_MAX => None,
        Some(b'{') => serde_json::Deserializer::from_str(json).deserialize_map(Entries { depth }).ok(),
        Some(b'[') => serde_json::from_str::<Vec<&RawValue>>(json)
            .ok()
            .map(|items| Tree::List(items.iter().map(|item| part(item.get(), depth + 1)).collect())),
        Some(b'"') => serde_json::from_str(json).ok().map(Tree::Text),
        _ => serde_json::from_str::<Tree>(json).ok().filter(|scalar| write(scalar) == json),
    };
    tree.unwrap_or_else(|| Tree::Some(Box::new(Tree::Text(json.to_owned()))))
}

struct Entries {
    depth: usize,
}

impl<'de> Visitor<'de> for Entries {
    type Value = Tree;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Tree, A::Error> {
        let mut entries = Vec::new();
        while let Some((key, value)) = map.next_entry::<String, &RawValue>()? {
            entries.push((Tree::Text(key), part(value.get(), self.depth + 1)));
        }
        Ok(Tree::Map(entries))
    }
}

/// As for a tree in CBOR. It bounds the stack.
const DEPTH_MAX: usize = 128;
