//! Stored values without their types.

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::hash::{Hash, Hasher};
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::cbor::{self, Form};
use crate::json::{self, Tree, exact, has_long_integer};
use crate::keys::tool_keys;

/// Any stored value, for tools that do not have its type. It is displayed as JSON, and parsed from JSON.
///
/// Parsing rejects a number that it would round, and a field that is given twice. Integers keep all their digits.
/// Bytes are displayed as a list of numbers, and a key that is not a string as its own JSON text.
///
/// The floats that JSON lacks are the strings `"NaN"`, `"Infinity"` and `"-Infinity"`. With `{:#}` they have no quotes, as Python reads them.
///
/// ```
/// let value: values::stored::Value = r#"{"cents": 18446744073709551615, "tags": ["new"]}"#.parse()?;
/// assert_eq!(value.to_string(), r#"{"cents":18446744073709551615,"tags":["new"]}"#);
/// # Ok::<(), values::stored::ValueError>(())
/// ```
#[derive(Clone)]
pub struct Value {
    tree: Tree,
    /// In which it was stored. A copy must keep that, because only a type can convert an id or an address.
    form: Form,
    /// The texts that its writer has marked as no strings.
    marked: BTreeSet<String>,
}

/// Why a text is no [`Value`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ValueError(String);

impl Value {
    /// Like `parse`, and integers may have 128 bits.
    pub fn parse_exact(json: &str) -> Result<Self, ValueError> {
        let invalid = |error: serde_json::Error| ValueError(error.to_string());
        // This one limits the depth.
        let tree = serde_json::from_str(json).map_err(invalid)?;
        exact::check_untyped(json).map_err(ValueError)?;
        if !has_long_integer(json) {
            return Ok(Self::of_tree(tree));
        }
        let tree = Tree::of_json(serde_json::from_str(json).map_err(invalid)?);
        tree.map(Self::of_tree).ok_or_else(|| ValueError("an integer has more than 128 bits".to_owned()))
    }

    /// Parses the elements of a key, as the type of a `stored` key.
    pub fn parse_key(json: &str, stored: Option<&Self>) -> Result<Self, ValueError> {
        tool_keys::read(json, tool_keys::Role::Bound, stored.cloned().as_slice()).map_err(ValueError)
    }

    /// Decodes a value that will be stored again for a reader with its type, and keeps the marks of its texts.
    pub fn copy_of(cbor: &[u8]) -> Result<Self, cbor::Error> {
        cbor::decode(cbor).map(|(value, ignored)| Self { marked: ignored.marked, ..value })
    }

    pub(crate) fn of_tree(tree: Tree) -> Self {
        Self { tree, form: Form::Compact, marked: BTreeSet::new() }
    }

    pub(crate) fn tree(&self) -> &Tree {
        &self.tree
    }

    /// One text for all spellings of its JSON. `None` if JSON would show another value alike, as it does `Some(None)` and `None`.
    #[must_use]
    pub fn canonical_json(&self) -> Option<String> {
        json::canonical(&self.to_string()).filter(|_| !self.tree.has_ambiguous_json())
    }

    /// The fields of a struct, or the entries of a map. `None` for any other value.
    #[doc(hidden)]
    #[must_use]
    pub fn entries(&self) -> Option<Vec<(String, Self)>> {
        let Tree::Map(entries) = &self.tree else { return None };
        let part = |tree: &Tree| Self { tree: tree.clone(), form: self.form, marked: self.marked.clone() };
        let entries = entries.iter().map(|(key, value)| (key.name(), part(value)));
        self.tree.raw_json().is_none().then(|| entries.collect())
    }

    /// Its JSON as serde_json writes it, where NaN and the infinities are `null`. Stored hashes depend on that text.
    #[doc(hidden)]
    #[must_use]
    pub fn into_lossy_json(mut self) -> String {
        self.tree.erase_non_finite();
        self.to_string()
    }

    /// A stored key as its type would write it in JSON, which [`parse_key`](Self::parse_key) reads.
    #[must_use]
    pub fn key_text(&self) -> String {
        tool_keys::shown(&self.tree).to_string()
    }
}

impl Tree {
    /// Whether it has a field or an element that `stored` lacks, other than a zero or an empty one. Only a default can have added that.
    pub fn adds_to(&self, stored: &Self) -> bool {
        self.additions(stored).next().is_some()
    }

    /// The scalars for which [`adds_to`](Self::adds_to) holds, in no order.
    pub(crate) fn additions<'a>(&'a self, stored: &'a Self) -> impl Iterator<Item = &'a Self> {
        let mut counts = HashMap::<&Self, isize>::new();
        self.each_scalar(&mut |scalar| *counts.entry(scalar).or_default() += 1);
        stored.each_scalar(&mut |scalar| *counts.entry(scalar).or_default() -= 1);
        counts.into_iter().filter(|(_, count)| *count > 0).map(|(scalar, _)| scalar)
    }

    fn each_scalar<'a>(&'a self, visit: &mut impl FnMut(&'a Self)) {
        match self {
            Self::List(items) => items.iter().for_each(|item| item.each_scalar(visit)),
            Self::Map(entries) => entries.iter().for_each(|(_, value)| value.each_scalar(visit)),
            Self::Null | Self::Some(_) | Self::Unsigned(0) | Self::F32(0) | Self::F64(0) => {}
            Self::Text(text) if text.is_empty() => {}
            Self::Bytes(bytes) if bytes.is_empty() => {}
            scalar => visit(scalar),
        }
    }

    fn has_ambiguous_json(&self) -> bool {
        match self {
            Self::Some(_) => true,
            Self::List(items) => items.iter().any(Self::has_ambiguous_json),
            Self::Map(entries) => {
                entries.iter().any(|(key, value)| key.has_ambiguous_json() || value.has_ambiguous_json())
            }
            scalar => scalar.non_finite().is_some(),
        }
    }

    fn erase_non_finite(&mut self) {
        match self {
            Self::List(items) => items.iter_mut().for_each(Self::erase_non_finite),
            Self::Map(entries) => {
                entries.iter_mut().flat_map(|(key, value)| [key, value]).for_each(Self::erase_non_finite);
            }
            scalar if scalar.non_finite().is_some() => *scalar = Self::Null,
            _ => {}
        }
    }

    /// Applies a JSON merge patch (RFC 7386): it merges maps by their names, removes the entries that are null, and replaces all else.
    pub fn merge(&mut self, patch: Self) {
        let Self::Map(changes) = patch else { return *self = patch };
        let mut entries = if let Self::Map(entries) = self { std::mem::take(entries) } else { Vec::new() };
        for (name, change) in changes {
            let at = entries.iter().position(|(known, _)| known.name() == name.name());
            match (at, change) {
                (Some(at), Self::Null) => drop(entries.remove(at)),
                (Some(at), change) => entries[at].1.merge(change),
                (None, Self::Null) => {}
                (None, change) => {
                    let mut value = Self::Null;
                    value.merge(change);
                    entries.push((name, value));
                }
            }
        }
        *self = Self::Map(entries);
    }

    /// In CBOR, without the mark of a form.
    pub fn encode(&self) -> bytes::Bytes {
        super::encode(self).expect("a tree is only as deep as its decoder allows")
    }

    /// The elements of a list or the values of a map, each with its step in a path of fields.
    pub fn children(&self) -> Vec<(String, &Self)> {
        match self {
            Self::List(items) => items.iter().enumerate().map(|(at, item)| (at.to_string(), item)).collect(),
            Self::Map(entries) => entries.iter().map(|(key, value)| (key.name(), value)).collect(),
            _ => Vec::new(),
        }
    }
}

impl FromStr for Value {
    type Err = ValueError;

    fn from_str(json: &str) -> Result<Self, ValueError> {
        let tree = serde_json::from_str(json).map_err(|error| ValueError(error.to_string()))?;
        exact::check_untyped(json).map_err(ValueError)?;
        match has_long_integer(json) {
            true => Err(ValueError("an integer has more than 64 bits".to_owned())),
            false => Ok(Self::of_tree(tree)),
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.tree.fmt(formatter)
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.tree, formatter)
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        self.tree == other.tree
    }
}

impl Eq for Value {}

impl Hash for Value {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.tree.hash(hasher);
    }
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.form == Form::Readable {
            // The question makes the encoder mark its output.
            let _either = serializer.is_human_readable();
        }
        WithMarks(&self.tree, &self.marked).serialize(serializer)
    }
}

struct WithMarks<'a>(&'a Tree, &'a BTreeSet<String>);

impl Serialize for WithMarks<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self(tree, marked) = *self;
        let part = |tree| Self(tree, marked);
        match tree {
            Tree::Text(text) if marked.contains(text) => cbor::Marked(text).serialize(serializer),
            Tree::List(items) => serializer.collect_seq(items.iter().map(part)),
            Tree::Map(entries) => {
                serializer.collect_map(entries.iter().map(|(key, value)| (part(key), part(value))))
            }
            scalar => scalar.serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let form = if deserializer.is_human_readable() { Form::Readable } else { Form::Compact };
        Ok(Self { form, ..Self::of_tree(Tree::deserialize(deserializer)?) })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::stored::{decode, encode};

    #[test]
    fn any_value_is_shown_with_all_its_digits_and_encodes_as_before() {
        let keys = BTreeMap::from([((1, "a\""), 1.5_f32)]);
        let encoded =
            encode(&(u128::MAX, i128::MIN, -1, keys, bytes::Bytes::from_static(b"\x07"), Some(Some(()))))
                .unwrap();
        let value: Value = decode(&encoded).unwrap();
        let shown = format!(r#"[{},{},-1,{{"[1,\"a\\\"\"]":1.5}},[7],null]"#, u128::MAX, i128::MIN);
        assert_eq!(value.to_string(), shown);
        assert_eq!(encode(&value), Ok(encoded));
    }

    #[test]
    fn each_character_is_shown_as_serde_json_writes_it() {
        for character in '\0'..='\u{100}' {
            let json = serde_json::json!({format!("a{character}"): [character, character]}).to_string();
            assert_eq!(Value::parse_exact(&json).unwrap().to_string(), json);
        }
    }

    #[test]
    fn json_with_an_integer_that_would_be_rounded_is_rejected() {
        assert!(r#"{"a": [18446744073709551616]}"#.parse::<Value>().is_err());
        assert!(r#"["\\", "\" 18446744073709551616 ", 1e30, -9223372036854775808]"#.parse::<Value>().is_ok());
    }

    #[test]
    fn a_value_that_json_shows_as_another_has_no_canonical_text() {
        fn text(value: &impl Serialize) -> Option<String> {
            decode::<Value>(&encode(value).unwrap()).unwrap().canonical_json()
        }
        assert_eq!(text(&[None::<()>]).as_deref(), Some("[null]"));
        assert_eq!((text(&[Some(None::<()>)]), text(&[f64::INFINITY])), (None, None));
    }

    #[test]
    fn the_lossy_json_is_that_of_serde_json() {
        let floats = (f32::NAN, BTreeMap::from([("a", [f64::NEG_INFINITY, 0.5])]));
        let value: Value = decode(&encode(&floats).unwrap()).unwrap();
        assert_eq!(value.into_lossy_json(), serde_json::to_string(&floats).unwrap());
    }

    #[test]
    fn cbor_that_is_nested_10_000_deep_is_an_error() {
        assert!(decode::<Value>(&[0x81; 10_000]).is_err());
    }
}
