//! A stored value as the columns of an exported row. A column is spelt as SQL reads it, and what is nested in it as serde writes it.

use std::fmt::Write as _;

use ::values::stored::Tree;

use super::{VALUE, VERSION, times};

/// The content of one column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Exported {
    Null,
    Text(String),
    /// A number, a boolean, a list or an object.
    Json(String),
}

pub(crate) type Columns = Vec<(String, Exported)>;

impl Exported {
    pub(crate) fn of(mut tree: Tree) -> Self {
        if let Some(time) = times::exported(&tree) {
            return Self::Text(time);
        }
        spell_out(&mut tree);
        match tree {
            Tree::Null | Tree::Some(_) => Self::Null,
            Tree::Text(text) => Self::Text(text),
            Tree::Bytes(bytes) => Self::Text(hex(&bytes)),
            other => Self::of_json(&other.to_string()),
        }
    }

    pub(crate) fn of_json(json: &str) -> Self {
        match serde_json::from_str(if json.starts_with(['"', 'n']) { json } else { "" }) {
            Ok(Some(text)) => Self::Text(text),
            Ok(None) => Self::Null,
            // A `RawValue` may have several lines.
            Err(_) => Self::Json(json.replace(['\n', '\r'], " ")),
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

/// Appends the fields of a value, or the value itself. A field gets an underscore before a name that is `reserved`.
pub(crate) fn add(value: Tree, reserved: &[&str], columns: &mut Columns) {
    let has_fields = matches!(&value, Tree::Map(fields)
        if !fields.is_empty() && fields.iter().all(|(name, _)| matches!(name, Tree::Text(_))));
    match value {
        Tree::Map(fields) if has_fields && !times::is_struct_of_time(&fields) => {
            columns.extend(fields.into_iter().map(|(name, field)| column(name.name(), field, reserved)));
        }
        whole => columns.push((VALUE.to_owned(), Exported::of(whole))),
    }
}

fn column(name: String, field: Tree, reserved: &[&str]) -> (String, Exported) {
    let (name, content) = match (name.strip_prefix(PYTHON_TEXT), field) {
        (Some(name), Tree::Text(json)) => (name.to_owned(), Exported::of_json(&json)),
        (_, field) => (name, Exported::of(field)),
    };
    (if reserved.contains(&name.trim_start_matches('_')) { format!("_{name}") } else { name }, content)
}

/// Removes the version that a state of Python has among its fields.
pub(crate) fn take_version(state: &mut Tree) -> Option<u128> {
    let Tree::Map(fields) = state else { return None };
    let [(Tree::Text(name), Tree::Unsigned(version)), ..] = &fields[..] else { return None };
    let version = (name == VERSION).then_some(*version)?;
    fields.remove(0);
    Some(version)
}

/// The fields of a collection's header, and whether it is a log.
pub(crate) fn header(tree: &mut Tree) -> Option<(bool, &mut Vec<(Tree, Tree)>)> {
    let Tree::Map(entries) = tree else { return None };
    let [(Tree::Text(name), Tree::Map(fields))] = &mut entries[..] else { return None };
    matches!(name.as_str(), "$log" | "$map").then(|| (name == "$log", fields))
}

/// Names the floats that JSON lacks, and drops the ids of collections, which mean nothing outside their store.
fn spell_out(tree: &mut Tree) {
    if let Some((_, fields)) = header(tree) {
        return fields.retain(|(name, _)| name.name() != "id");
    }
    let float = match tree {
        Tree::F32(bits) => f32::from_bits(*bits).into(),
        Tree::F64(bits) => f64::from_bits(*bits),
        Tree::List(items) => return items.iter_mut().for_each(spell_out),
        Tree::Map(entries) => return entries.iter_mut().for_each(|(_, value)| spell_out(value)),
        _ => return,
    };
    if !float.is_finite() {
        *tree = Tree::Text(float.to_string().replace("inf", "Infinity"));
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

/// Before the name of a field that Python has stored as its JSON text.
const PYTHON_TEXT: &str = "$json:";
