//! Finds the unknown fields of a value where the writer's type is absent, from the outline that the writer has sent.

use std::collections::BTreeMap;

use super::Tree;
use super::identity::Typed;
use crate::cbor::outline::{Outline, Part, Reading};
use crate::cbor::{take_head, unmarked};

/// Whether a value certainly is a [`Tree`] that has neither [unknown](super::unknown::Unknown::outlined) nor [`untyped_fields`].
///
/// It allocates nothing. It is `false` for rare items and deep values, which only their tree decides.
#[must_use]
pub fn is_within_outline(cbor: &[u8], outline: &Outline) -> bool {
    let mut rest = unmarked(cbor);
    skip_known(&mut rest, outline.whole(), LEVELS_MAX).is_some() && rest.is_empty()
}

fn skip_known(rest: &mut &[u8], part: Option<Part<'_>>, levels_left: usize) -> Option<()> {
    let reading = part.map_or(Reading::Plain, Part::reading);
    match rest.first()? {
        0x00..=0x1B | 0x20..=0x3B | 0xF4..=0xF6 | 0xFA | 0xFB => take_head(rest).map(drop),
        0x40..=0x5B => take_contents(rest).map(drop),
        0x60..=0x7B => take_text(rest).map(drop),
        0x80..=0x9B => (0..take_length(rest)?).try_for_each(|position| {
            let inner =
                if reading == Reading::Untyped { part } else { part.and_then(|part| part.element(position)) };
            skip_known(rest, inner, levels_left.checked_sub(1)?)
        }),
        0xA0..=0xBB if reading != Reading::Untyped => (0..take_length(rest)?).try_for_each(|_| {
            let levels_left = levels_left.checked_sub(1)?;
            let name = match reading {
                Reading::Plain => skip_known(rest, None, levels_left).map(|()| "")?,
                _ => take_text(rest)?,
            };
            match part.and_then(|part| part.entry(name)) {
                None if reading == Reading::Struct => None,
                inner => skip_known(rest, inner, levels_left),
            }
        }),
        _ => None,
    }
}

fn take_length(rest: &mut &[u8]) -> Option<usize> {
    take_head(rest)?.1?.try_into().ok()
}

fn take_contents<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = take_length(rest)?;
    rest.split_off(..length)
}

fn take_text<'a>(rest: &mut &'a [u8]) -> Option<&'a str> {
    matches!(rest.first()?, 0x60..=0x7B).then(|| str::from_utf8(take_contents(rest)?).ok())?
}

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

/// No limit of the decoder applies to this depth.
const LEVELS_MAX: usize = 14;

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use rust_decimal::Decimal;
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::cbor::{self, Form};
    use crate::stored::decode;
    use crate::stored::unknown::Unknown;

    #[derive(Serialize, Deserialize)]
    struct Order {
        a: Vec<Line>,
        b: BTreeMap<u8, Line>,
        c: (Line, Kind),
        d: serde_json::Value,
    }

    #[derive(Default, Serialize, Deserialize)]
    struct Line {
        a: Decimal,
        b: Option<uuid::Uuid>,
    }

    #[derive(Serialize, Deserialize)]
    enum Kind {
        #[serde(rename = "a")]
        Single(Line),
    }

    fn order() -> Vec<u8> {
        let order = Order {
            a: vec![Line { b: Some(uuid::Uuid::max()), ..Line::default() }, Line::default()],
            b: BTreeMap::from([(1, Line::default())]),
            c: (Line::default(), Kind::Single(Line::default())),
            d: serde_json::json!([[1.5, "text"]]),
        };
        cbor::encode_as(&order, Form::Readable).unwrap()
    }

    fn outline() -> Outline {
        cbor::outline_of::<Order>(&order()).unwrap()
    }

    fn tree_has_nothing_to_keep(cbor: &[u8], outline: &Outline) -> bool {
        decode::<Tree>(cbor).is_ok_and(|tree| {
            untyped_fields(&tree, outline.whole()).is_empty()
                && Unknown::outlined(tree, outline, Form::Readable).is_none()
        })
    }

    /// Changes the part that has this number, counted from the top.
    fn edit(tree: &mut Tree, nth: &mut usize, change: &dyn Fn(&mut Tree)) {
        *nth = nth.wrapping_sub(1);
        match tree {
            tree if *nth == usize::MAX => change(tree),
            Tree::List(items) => items.iter_mut().for_each(|item| edit(item, nth, change)),
            Tree::Map(entries) => entries.iter_mut().for_each(|(_, value)| edit(value, nth, change)),
            _ => {}
        }
    }

    #[test]
    fn without_a_tree_each_added_field_has_the_verdict_of_the_tree() {
        let (outline, mut verdicts) = (outline(), [0, 0]);
        let add_field = |tree: &mut Tree| {
            let field = (Tree::Text("new".to_owned()), Tree::Null);
            match tree {
                Tree::Map(entries) => entries.push(field),
                other => *other = Tree::Map(vec![field]),
            }
        };
        assert!(is_within_outline(&order(), &outline));
        for mut nth in 0..24 {
            let mut tree = decode(&order()).unwrap();
            edit(&mut tree, &mut nth, &add_field);
            let verdict = is_within_outline(&tree.encode(), &outline);
            assert_eq!(verdict, tree_has_nothing_to_keep(&tree.encode(), &outline), "{tree:?}");
            verdicts[usize::from(verdict)] += 1;
        }
        assert!(verdicts.iter().all(|count| *count > 4), "{verdicts:?}");
    }

    #[test]
    fn a_value_that_is_too_deep_for_a_tree_is_within_no_outline() {
        let nested = |levels| [vec![0x81; levels], vec![0]].concat();
        assert!(is_within_outline(&nested(LEVELS_MAX), &outline()));
        assert!(tree_has_nothing_to_keep(&nested(LEVELS_MAX), &outline()));
        assert!(!is_within_outline(&nested(100_000), &outline()));
    }

    proptest! {
        #[test]
        fn damaged_bytes_pass_only_if_their_tree_does(
            edits in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 1..3),
        ) {
            let (mut bytes, outline) = (order(), outline());
            for (at, byte) in edits {
                *at.get_mut(&mut bytes) = byte;
            }
            prop_assert!(!is_within_outline(&bytes, &outline) || tree_has_nothing_to_keep(&bytes, &outline));
        }
    }
}
