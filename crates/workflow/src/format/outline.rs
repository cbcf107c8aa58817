//! A large value as a tree, with a hash in place of each long sequence of bytes. A tree of its bytes would take 32 times its size.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Value as Json;
use values::stored::Tree;
use xxhash_rust::xxh3::xxh3_128;

use crate::format::tree;

/// Bytes have the same outline as the list of their numbers. The targets of large inputs store its hashes, so it must not change.
#[derive(Debug)]
pub struct Outline(pub(super) Tree);

struct Outliner;

impl Outline {
    /// As journals without `Policy::hashes_trees` have it.
    pub(super) fn to_json(&self) -> Json {
        json(&self.0)
    }
}

impl PartialEq for Outline {
    fn eq(&self, other: &Self) -> bool {
        tree::hash(&self.0, 0) == tree::hash(&other.0, 0)
    }
}

impl<'de> Deserialize<'de> for Outline {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Outliner).map(Self)
    }
}

impl<'de> Visitor<'de> for Outliner {
    type Value = Tree;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("any value")
    }

    fn visit_unit<E>(self) -> Result<Tree, E> {
        Ok(Tree::Null)
    }

    fn visit_none<E>(self) -> Result<Tree, E> {
        Ok(Tree::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Tree, D::Error> {
        Ok(match deserializer.deserialize_any(self)? {
            null @ (Tree::Null | Tree::Some(_)) => Tree::Some(Box::new(null)),
            contents => contents,
        })
    }

    fn visit_bool<E>(self, value: bool) -> Result<Tree, E> {
        Ok(Tree::Bool(value))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Tree, E> {
        Ok(Tree::Unsigned(value.into()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Tree, E> {
        Ok(signed(value.into()))
    }

    fn visit_u128<E>(self, value: u128) -> Result<Tree, E> {
        Ok(Tree::Unsigned(value))
    }

    fn visit_i128<E>(self, value: i128) -> Result<Tree, E> {
        Ok(signed(value))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Tree, E> {
        Ok(Tree::F64(value.to_bits()))
    }

    fn visit_str<E>(self, value: &str) -> Result<Tree, E> {
        Ok(if value.len() > SHOWN_MAX { of_bytes(value.as_bytes()) } else { Tree::Text(value.to_owned()) })
    }

    fn visit_bytes<E>(self, value: &[u8]) -> Result<Tree, E> {
        Ok(of_bytes(value))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Tree, A::Error> {
        let mut bytes = Vec::new();
        let mut rest = Vec::new();
        while let Some(Outline(item)) = list.next_element()? {
            match item {
                Tree::Unsigned(byte @ 0..=255) if rest.is_empty() => bytes.push(byte as u8),
                item => rest.push(item),
            }
        }
        Ok(if rest.is_empty() { of_bytes(&bytes) } else { Tree::List(numbers(&bytes).chain(rest).collect()) })
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Tree, A::Error> {
        let mut entries = Vec::new();
        while let Some((Outline(key), Outline(value))) = map.next_entry()? {
            entries.push((key, value));
        }
        Ok(Tree::Map(entries))
    }
}

fn signed(number: i128) -> Tree {
    u128::try_from(number).map_or(Tree::Negative(number), Tree::Unsigned)
}

fn of_bytes(bytes: &[u8]) -> Tree {
    match bytes.len() {
        0..=SHOWN_MAX => Tree::List(numbers(bytes).collect()),
        length => Tree::Text(format!("({length} bytes, {:032x})", xxh3_128(bytes))),
    }
}

fn numbers(bytes: &[u8]) -> impl Iterator<Item = Tree> {
    bytes.iter().map(|byte| Tree::Unsigned((*byte).into()))
}

fn json(outline: &Tree) -> Json {
    match outline {
        Tree::Null | Tree::Some(_) => Json::Null,
        Tree::Bool(value) => (*value).into(),
        Tree::Unsigned(number) => {
            u64::try_from(*number).map_or_else(|_| number.to_string().into(), Json::from)
        }
        Tree::Negative(number) => {
            i64::try_from(*number).map_or_else(|_| number.to_string().into(), Json::from)
        }
        Tree::F32(bits) => f64::from(f32::from_bits(*bits)).into(),
        Tree::F64(bits) => f64::from_bits(*bits).into(),
        Tree::Bytes(bytes) => bytes.as_slice().into(),
        Tree::Text(text) => text.as_str().into(),
        Tree::List(items) => items.iter().map(json).collect(),
        Tree::Map(entries) => {
            let name = |key: Json| key.as_str().map_or_else(|| key.to_string(), str::to_owned);
            entries.iter().map(|(key, value)| (name(json(key)), json(value))).collect()
        }
    }
}

const SHOWN_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use bytes::Bytes;
    use serde::Serialize;
    use serde_json::json;
    use values::cbor::Form;

    use super::*;
    use crate::format::payload::Payload;

    fn outline(value: &impl Serialize) -> Json {
        Payload::unlimited(value, Form::Readable).unwrap().decode::<Outline>().unwrap().to_json()
    }

    #[test]
    fn long_bytes_and_their_list_have_one_short_outline_that_depends_on_each_byte() {
        let mut bytes = vec![200_u8; 10_000];
        let first = outline(&bytes);
        assert_eq!(first, outline(&Bytes::from(bytes.clone())));
        assert!(first.as_str().unwrap().starts_with("(10000 bytes, "));
        bytes[9_999] = 7;
        assert_ne!(first, outline(&bytes));
    }

    #[test]
    fn everything_else_stays() {
        let value =
            ([1, 300, 2], -1, 0.5_f32, u128::MAX, Some(()), Ok::<_, ()>(true), HashMap::from([(7, "a")]));
        let expected = json!([[1, 300, 2], -1, 0.5, u128::MAX.to_string(), null, {"Ok": true}, {"7": "a"}]);
        assert_eq!(outline(&value), expected);
    }
}
