//! A large value as JSON, with a hash in place of each long sequence of bytes. A tree of its bytes would take 32 times its size.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_128;

/// Bytes have the same outline as the list of their numbers. The targets of large inputs store its hashes, so it must not change.
#[derive(Debug, PartialEq)]
pub struct Outline(pub(crate) Value);

struct Outliner;

impl<'de> Deserialize<'de> for Outline {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Outliner).map(Self)
    }
}

impl<'de> Visitor<'de> for Outliner {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("any value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u128<E>(self, value: u128) -> Result<Value, E> {
        Ok(value.to_string().into())
    }

    fn visit_i128<E>(self, value: i128) -> Result<Value, E> {
        Ok(value.to_string().into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(if value.len() > SHOWN_MAX { of_bytes(value.as_bytes()) } else { value.into() })
    }

    fn visit_bytes<E>(self, value: &[u8]) -> Result<Value, E> {
        Ok(of_bytes(value))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Value, A::Error> {
        let mut bytes = Vec::new();
        let mut rest = Vec::new();
        while let Some(Outline(item)) = list.next_element()? {
            match item.as_u64().and_then(|number| u8::try_from(number).ok()) {
                Some(byte) if rest.is_empty() => bytes.push(byte),
                _ => rest.push(item),
            }
        }
        Ok(if rest.is_empty() {
            of_bytes(&bytes)
        } else {
            bytes.into_iter().map(Value::from).chain(rest).collect()
        })
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut fields = serde_json::Map::new();
        while let Some((Outline(key), Outline(value))) = map.next_entry()? {
            fields.insert(key.as_str().map_or_else(|| key.to_string(), str::to_owned), value);
        }
        Ok(fields.into())
    }
}

fn of_bytes(bytes: &[u8]) -> Value {
    match bytes.len() {
        0..=SHOWN_MAX => bytes.into(),
        length => format!("({length} bytes, {:032x})", xxh3_128(bytes)).into(),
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

    fn outline(value: &impl Serialize) -> Value {
        Payload::unlimited(value, Form::Readable).unwrap().decode::<Outline>().unwrap().0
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
