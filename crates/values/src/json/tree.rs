//! Any value without its type, and its JSON.

use std::fmt::{self, Write as _};

use serde::de::{self, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::value::RawValue;

use super::reading::DEPTH_MAX;
use super::tape::{Part, Tape};
use super::tokens::{TokenKind, tokens};
use crate::assumptions::RAW_JSON;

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

impl Tree {
    /// `None` if an integer has more than 128 bits, or the text is nested too deeply.
    pub fn of_json(json: &RawValue) -> Option<Self> {
        let text = json.get();
        match has_long_integer(text) {
            true => Self::of_part(Tape::of(text)?.root(), DEPTH_MAX),
            false => serde_json::from_str(text).ok(),
        }
    }

    /// Like [`of_json`](Self::of_json), for any text. With an integer of more than 128 bits, all long ones become floats.
    pub(super) fn parse(json: &str) -> Option<Self> {
        let tree = serde_json::from_str(json).ok()?;
        let exact = || Self::of_part(Tape::of(json)?.root(), DEPTH_MAX);
        has_long_integer(json).then(exact).flatten().or(Some(tree))
    }

    fn of_part(part: Part<'_>, depth: usize) -> Option<Self> {
        let (text, depth) = (part.text(), depth.checked_sub(1)?);
        if part.is_list() {
            part.parts().map(|item| Self::of_part(item, depth)).collect::<Option<_>>().map(Self::List)
        } else if part.is_object() {
            let mut fields = Vec::from_iter(part.parts());
            fields.sort_by_key(|field| field.at());
            let entry = |field: Part<'_>| {
                Some((
                    Self::Text(str::from_utf8(field.name()).ok()?.to_owned()),
                    Self::of_part(field, depth)?,
                ))
            };
            fields.into_iter().map(entry).collect::<Option<_>>().map(Self::Map)
        } else if has_long_integer(text) {
            text.parse().map(Self::Unsigned).or_else(|_| text.parse().map(Self::Negative)).ok()
        } else {
            serde_json::from_str(text).ok()
        }
    }

    /// The text of a `RawValue`, which serde_json writes as a struct.
    pub fn raw_json(&self) -> Option<&RawValue> {
        let Self::Map(entries) = self else { return None };
        let [(Self::Text(name), Self::Text(json))] = &entries[..] else { return None };
        (name == RAW_JSON).then(|| serde_json::from_str(json).ok())?
    }

    /// Its text as the key of a map.
    pub fn name(&self) -> String {
        match self {
            Self::Text(text) => text.clone(),
            other => format!("{other:#}"),
        }
    }

    /// The name of a float that JSON lacks.
    pub fn non_finite(&self) -> Option<&'static str> {
        let float = match self {
            Self::F32(bits) => f32::from_bits(*bits).into(),
            Self::F64(bits) => f64::from_bits(*bits),
            _ => return None,
        };
        match float {
            f64::INFINITY => Some("Infinity"),
            f64::NEG_INFINITY => Some("-Infinity"),
            _ => float.is_nan().then_some("NaN"),
        }
    }
}

/// serde_json would round it to a float.
pub(crate) fn has_long_integer(json: &str) -> bool {
    let words = tokens(json).filter(|token| token.kind == TokenKind::Word).map(|token| token.text);
    let mut integers = words.filter(|word| word.bytes().all(|byte| byte == b'-' || byte.is_ascii_digit()));
    integers.any(|word| word.parse::<u64>().is_err() && word.parse::<i64>().is_err())
}

/// As JSON. The floats that JSON lacks are strings, and have no quotes with `{:#}`.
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
            scalar => match scalar.non_finite() {
                Some(name) if formatter.alternate() => formatter.write_str(name),
                Some(name) => write_quoted(name, formatter),
                None => formatter.write_str(&serde_json::to_string(scalar).map_err(|_| fmt::Error)?),
            },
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
