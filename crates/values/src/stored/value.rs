//! Stored values without their types.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::{self, Write as _};
use std::hash::{Hash, Hasher};
use std::str::FromStr;

use serde::de::{self, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::value::RawValue;

use crate::assumptions::RAW_JSON;
use crate::cbor::{self, Form};
use crate::json::{self, TokenKind, exact};
use crate::keys::tool_keys;

/// Any stored value, for tools that do not have its type. It is displayed as JSON, and parsed from JSON.
///
/// Parsing rejects a number that it would round, and a field that is given twice. Integers keep all their digits.
/// Bytes are displayed as a list of numbers, and a key that is not a string as its own JSON text.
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

/// The data model of CBOR. Floats are kept as their bits, so that trees can be hashed.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Tree {
    /// `None` or `()`.
    Null,
    /// A `Some` of a null or of another such `Some`. Any other `Some` is just its contents.
    Some(Box<Tree>),
    /// A boolean.
    Bool(bool),
    /// An integer from zero up.
    Unsigned(u128),
    /// An integer below zero.
    Negative(i128),
    /// The bits of an `f32`.
    F32(u32),
    /// The bits of an `f64`.
    F64(u64),
    /// Bytes that were written as such, and not as a list.
    Bytes(Vec<u8>),
    /// A text, or a variant without contents.
    Text(String),
    /// A list, a set or a tuple.
    List(Vec<Tree>),
    /// A map, a struct, or a variant with contents.
    Map(Vec<(Tree, Tree)>),
}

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
        json::canonical(&self.to_string()).filter(|_| !self.tree.has_false_null())
    }

    /// A stored key as its type would write it in JSON, which [`parse_key`](Self::parse_key) reads.
    #[must_use]
    pub fn key_text(&self) -> String {
        tool_keys::shown(&self.tree).to_string()
    }
}

impl Tree {
    /// `None` if an integer has more than 128 bits.
    pub fn of_json(json: &RawValue) -> Option<Self> {
        let text = json.get();
        if !has_long_integer(text) {
            return serde_json::from_str(text).ok();
        }
        match text.as_bytes().first()? {
            b'[' => {
                let items: Vec<&RawValue> = serde_json::from_str(text).ok()?;
                items.into_iter().map(Self::of_json).collect::<Option<_>>().map(Self::List)
            }
            b'{' => {
                let fields: BTreeMap<String, &RawValue> = serde_json::from_str(text).ok()?;
                let field = |(name, value)| Some((Self::Text(name), Self::of_json(value)?));
                fields.into_iter().map(field).collect::<Option<_>>().map(Self::Map)
            }
            _ => text.parse().map(Self::Unsigned).or_else(|_| text.parse().map(Self::Negative)).ok(),
        }
    }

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

    fn has_false_null(&self) -> bool {
        match self {
            Self::Some(_) => true,
            Self::F32(bits) => !f32::from_bits(*bits).is_finite(),
            Self::F64(bits) => !f64::from_bits(*bits).is_finite(),
            Self::List(items) => items.iter().any(Self::has_false_null),
            Self::Map(entries) => {
                entries.iter().any(|(key, value)| key.has_false_null() || value.has_false_null())
            }
            _ => false,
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

    /// The text of a `RawValue`, which serde_json writes as a struct.
    pub fn raw_json(&self) -> Option<&RawValue> {
        let Self::Map(entries) = self else { return None };
        let [(Self::Text(name), Self::Text(json))] = &entries[..] else { return None };
        (name == RAW_JSON).then(|| serde_json::from_str(json).ok())?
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

    /// Its text as the key of a map.
    pub fn name(&self) -> String {
        match self {
            Self::Text(text) => text.clone(),
            other => other.to_string(),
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

/// serde_json would round it to a float.
fn has_long_integer(json: &str) -> bool {
    let words = json::tokens(json).filter(|token| token.kind == TokenKind::Word).map(|token| token.text);
    let mut integers = words.filter(|word| word.bytes().all(|byte| byte == b'-' || byte.is_ascii_digit()));
    integers.any(|word| word.parse::<u64>().is_err() && word.parse::<i64>().is_err())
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

impl fmt::Display for Tree {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(json) = self.raw_json() {
            return formatter.write_str(json.get());
        }
        match self {
            Self::List(items) => {
                formatter.write_char('[')?;
                for (at, item) in items.iter().enumerate() {
                    if at > 0 {
                        formatter.write_char(',')?;
                    }
                    fmt::Display::fmt(item, formatter)?;
                }
                formatter.write_char(']')
            }
            Self::Map(entries) => {
                formatter.write_char('{')?;
                for (at, (key, value)) in entries.iter().enumerate() {
                    if at > 0 {
                        formatter.write_char(',')?;
                    }
                    match key {
                        Self::Text(name) => write_quoted(name, formatter)?,
                        other => write_quoted(&other.name(), formatter)?,
                    }
                    formatter.write_char(':')?;
                    fmt::Display::fmt(value, formatter)?;
                }
                formatter.write_char('}')
            }
            Self::Text(text) => write_quoted(text, formatter),
            scalar => formatter.write_str(&serde_json::to_string(scalar).map_err(|_| fmt::Error)?),
        }
    }
}

/// As serde_json writes it. Only a text with escapes is copied.
fn write_quoted(text: &str, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
    if text.bytes().any(|byte| matches!(byte, ..b' ' | b'"' | b'\\')) {
        return formatter.write_str(&serde_json::to_string(text).map_err(|_| fmt::Error)?);
    }
    ["\"", text, "\""].into_iter().try_for_each(|part| formatter.write_str(part))
}

impl Serialize for Tree {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Null => serializer.serialize_none(),
            Self::Some(contents) => serializer.serialize_some(contents),
            Self::Bool(value) => serializer.serialize_bool(*value),
            Self::Unsigned(number) => match u64::try_from(*number) {
                Ok(number) => serializer.serialize_u64(number),
                Err(_) => serializer.serialize_u128(*number),
            },
            Self::Negative(number) => match i64::try_from(*number) {
                Ok(number) => serializer.serialize_i64(number),
                Err(_) => serializer.serialize_i128(*number),
            },
            Self::F32(bits) => serializer.serialize_f32(f32::from_bits(*bits)),
            Self::F64(bits) => serializer.serialize_f64(f64::from_bits(*bits)),
            Self::Bytes(bytes) => serializer.serialize_bytes(bytes),
            Self::Text(text) => serializer.serialize_str(text),
            Self::List(items) => serializer.collect_seq(items),
            Self::Map(entries) => serializer.collect_map(entries.iter().map(|(key, value)| (key, value))),
        }
    }
}

impl<'de> Deserialize<'de> for Tree {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(AnyTree)
    }
}

struct AnyTree;

macro_rules! visits {
    ($($method:ident($($value:ident: $type:ty)?) => $tree:expr;)*) => {
        $(fn $method<E: de::Error>(self $(, $value: $type)?) -> Result<Tree, E> {
            Ok($tree)
        })*
    };
}

impl<'de> Visitor<'de> for AnyTree {
    type Value = Tree;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("any value")
    }

    visits! {
        visit_none() => Tree::Null;
        visit_unit() => Tree::Null;
        visit_bool(value: bool) => Tree::Bool(value);
        visit_u64(number: u64) => Tree::Unsigned(number.into());
        visit_u128(number: u128) => Tree::Unsigned(number);
        visit_i64(number: i64) => signed(number.into());
        visit_i128(number: i128) => signed(number);
        visit_f32(number: f32) => Tree::F32(number.to_bits());
        visit_f64(number: f64) => Tree::F64(number.to_bits());
        visit_bytes(bytes: &[u8]) => Tree::Bytes(bytes.to_vec());
        visit_str(text: &str) => Tree::Text(text.to_owned());
    }

    fn visit_some<D: Deserializer<'de>>(self, contents: D) -> Result<Tree, D::Error> {
        Ok(match Tree::deserialize(contents)? {
            null @ (Tree::Null | Tree::Some(_)) => Tree::Some(Box::new(null)),
            other => other,
        })
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Tree, A::Error> {
        std::iter::from_fn(|| items.next_element().transpose()).collect::<Result<_, _>>().map(Tree::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Tree, A::Error> {
        std::iter::from_fn(|| entries.next_entry().transpose()).collect::<Result<_, _>>().map(Tree::Map)
    }
}

fn signed(number: i128) -> Tree {
    u128::try_from(number).map_or(Tree::Negative(number), Tree::Unsigned)
}

#[cfg(test)]
mod tests {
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
    fn cbor_that_is_nested_10_000_deep_is_an_error() {
        assert!(decode::<Value>(&[0x81; 10_000]).is_err());
    }
}
