//! A stored value as the column of an exported row. A column is spelt as SQL reads it, and what is nested in it as serde writes it.

use std::fmt::Write as _;

use ::values::stored::Tree;

use super::times;

/// The content of one column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Exported {
    Null,
    Text(String),
    /// A number, a boolean, a list or an object.
    Json(String),
}

impl Exported {
    pub(crate) fn of(tree: Tree) -> Self {
        match spelt(&tree) {
            Some(text) => Self::Text(text),
            None => Self::as_nested(tree),
        }
    }

    /// As if it were nested in a column.
    pub(crate) fn as_nested(mut tree: Tree) -> Self {
        spell_out(&mut tree);
        match tree {
            Tree::Null => Self::Null,
            Tree::Text(text) => Self::Text(text),
            Tree::Unsigned(number) => Self::Json(number.to_string()),
            other => Self::of_json(&other.to_string()),
        }
    }

    pub(crate) fn of_json(json: &str) -> Self {
        match json.starts_with(['"', 'n']).then(|| serde_json::from_str(json)) {
            Some(Ok(Some(text))) => Self::Text(text),
            Some(Ok(None)) => Self::Null,
            // A `RawValue` may have several lines.
            _ => Self::Json(json.replace(['\n', '\r'], " ")),
        }
    }

    pub(crate) fn write_json(&self, out: &mut String) {
        match self {
            Self::Null => out.push_str("null"),
            Self::Text(text) => out.push_str(&quoted(text)),
            Self::Json(json) => out.push_str(json),
        }
    }
}

pub(crate) fn quoted(text: &str) -> String {
    serde_json::to_string(text).expect("every text is JSON")
}

/// The text for a value that is none: a time, bytes, or a float that JSON lacks.
pub(crate) fn spelt(tree: &Tree) -> Option<String> {
    match tree {
        Tree::Bytes(bytes) => Some(hex(bytes)),
        Tree::Map(_) => times::exported(tree),
        _ => tree.non_finite().map(str::to_owned),
    }
}

/// Reverses [`spelt`] for a time and for bytes.
pub(crate) fn unspelt(text: &str) -> Option<Tree> {
    times::imported(text).or_else(|| unhex(text).map(Tree::Bytes))
}

/// A time whose type is not known. It may be a part of a `serde_json::Value`, where the usual text would come back as a string.
/// RFC 3339 has a second offset for UTC, which programs rarely write.
pub(crate) fn untyped_time(tree: &Tree) -> Option<String> {
    Some(times::exported(tree)?.replace("+00:00", UNTYPED_UTC))
}

/// Reverses [`untyped_time`].
pub(crate) fn of_untyped_time(text: &str) -> Option<Tree> {
    times::imported(&format!("{}+00:00", text.strip_suffix(UNTYPED_UTC)?))
}

/// The fields of a value, if it is a struct or a map that has any and names them by texts.
pub(crate) fn fields(value: &Tree) -> Option<&[(Tree, Tree)]> {
    let Tree::Map(fields) = value else { return None };
    let has_names = !fields.is_empty() && fields.iter().all(|(name, _)| matches!(name, Tree::Text(_)));
    (has_names && !times::is_struct_of_time(fields) && value.raw_json().is_none()).then_some(fields)
}

pub(crate) fn is_header(tree: &Tree) -> bool {
    matches!(tree, Tree::Map(entries)
        if matches!(&entries[..], [(Tree::Text(name), Tree::Map(_))] if matches!(name.as_str(), "$log" | "$map")))
}

/// The fields of a collection's header, and whether it is a log.
pub(crate) fn header(tree: &mut Tree) -> Option<(bool, &mut Vec<(Tree, Tree)>)> {
    let Tree::Map(entries) = tree else { return None };
    let [(Tree::Text(name), Tree::Map(fields))] = &mut entries[..] else { return None };
    matches!(name.as_str(), "$log" | "$map").then(|| (name == "$log", fields))
}

/// Names what JSON lacks, and drops the ids of collections, which mean nothing outside their store.
fn spell_out(tree: &mut Tree) {
    if let Some((_, fields)) = header(tree) {
        return fields.retain(|(name, _)| name.name() != "id");
    }
    match tree {
        Tree::List(items) => items.iter_mut().for_each(spell_out),
        Tree::Map(entries) => entries.iter_mut().for_each(|(_, value)| spell_out(value)),
        Tree::Some(inner) => {
            spell_out(inner);
            *tree = Tree::Map(vec![(Tree::Text(SOME.to_owned()), std::mem::replace(inner, Tree::Null))]);
        }
        _ => {
            if let Some(name) = tree.non_finite() {
                *tree = Tree::Text(name.to_owned());
            }
        }
    }
}

/// Restores each `Some(None)`.
pub(super) fn restore_some(tree: &mut Tree) {
    match tree {
        Tree::List(items) => items.iter_mut().for_each(restore_some),
        Tree::Map(entries) => {
            entries.iter_mut().for_each(|(_, value)| restore_some(value));
            if let [(Tree::Text(name), inner @ (Tree::Null | Tree::Some(_)))] = &mut entries[..]
                && name == SOME
            {
                *tree = Tree::Some(Box::new(std::mem::replace(inner, Tree::Null)));
            }
        }
        _ => {}
    }
}

/// As PostgreSQL writes a `bytea`.
fn hex(bytes: &[u8]) -> String {
    let mut text = String::from("\\x");
    for byte in bytes {
        write!(text, "{byte:02x}").expect("a text takes any write");
    }
    text
}

/// Reverses [`hex`].
pub(super) fn unhex(text: &str) -> Option<Vec<u8>> {
    let digit = |digit: u8| char::from(digit).to_digit(16);
    let byte = |pair: &[u8]| u8::try_from(digit(pair[0])? * 16 + digit(*pair.get(1)?)?).ok();
    text.strip_prefix("\\x")?.as_bytes().chunks(2).map(byte).collect()
}

const UNTYPED_UTC: &str = "-00:00";
/// JSON has one null for `None` and `Some(None)`. The latter is an object with this name.
pub(super) const SOME: &str = "$some";
