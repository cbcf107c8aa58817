//! Reads a sibling's value with the numbers of its field `exact`. A `Value` cannot hold NaN, so it cannot be patched instead.

use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde::de::value::{MapAccessDeserializer, MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Error as _, IntoDeserializer, Visitor};
use serde::{Deserializer, forward_to_deserialize_any};
use serde_json::{Error, Result, Value};

pub(super) fn restore<V: DeserializeOwned>(value: &Value, exact: Option<&Value>) -> Result<V> {
    V::deserialize(Part { value, exact })
}

/// A part of the value, and the part of `exact` at the same place.
#[derive(Clone, Copy)]
struct Part<'a> {
    value: &'a Value,
    exact: Option<&'a Value>,
}

impl<'a> Part<'a> {
    /// The recorded number, unless the value has been edited since.
    fn recorded(self) -> Result<Option<&'a str>> {
        let text = match self.exact {
            None | Some(Value::Object(_)) => return Ok(None),
            Some(Value::String(text)) => text,
            Some(_) => return Err(Error::custom("`exact` may contain only objects and strings")),
        };
        let rounded: f64 = text.parse().map_err(|_| Error::custom("a string in `exact` is not a number"))?;
        let applies =
            if rounded.is_finite() { self.value.as_f64() == Some(rounded) } else { self.value.is_null() };
        Ok(applies.then_some(text))
    }

    fn child(self, key: &impl ToString, value: &'a Value) -> Self {
        Self { value, exact: self.exact.and_then(|exact| exact.get(key.to_string())) }
    }

    fn fields(
        self,
        fields: impl IntoIterator<Item = (&'a String, &'a Value)>,
    ) -> MapDeserializer<'a, impl Iterator<Item = (Key<'a>, Self)>, Error> {
        MapDeserializer::new(fields.into_iter().map(move |(key, value)| (Key(key), self.child(key, value))))
    }
}

impl<'de> Deserializer<'de> for Part<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if let Some(number) = self.recorded()? {
            return visit_number(number, visitor);
        }
        match self.value {
            Value::Array(elements) => {
                let parts = elements.iter().enumerate().map(|(index, value)| self.child(&index, value));
                SeqDeserializer::new(parts).deserialize_any(visitor)
            }
            Value::Object(fields) => self.fields(fields).deserialize_any(visitor),
            scalar => scalar.deserialize_any(visitor),
        }
    }

    /// Parses the digits. Narrowing the `f64` would round twice, which changes `7.038531e-26`.
    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match (self.recorded()?, self.value) {
            (Some(number), _) => visitor.visit_f32(number.parse().map_err(Error::custom)?),
            (None, Value::Number(number)) => {
                visitor.visit_f32(number.to_string().parse().map_err(Error::custom)?)
            }
            (None, other) => other.deserialize_f32(visitor),
        }
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.recorded()? {
            Some(number) => visitor.visit_f64(number.parse().map_err(Error::custom)?),
            None => self.value.deserialize_f64(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if self.value.is_null() && self.recorded()?.is_none() {
            visitor.visit_none()
        } else {
            visitor.visit_some(self)
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value> {
        // Only `serde_json` can read its own `RawValue`.
        if name.starts_with("$serde_json") {
            return self.value.deserialize_newtype_struct(name, visitor);
        }
        visitor.visit_newtype_struct(self)
    }

    /// Visits the fields in their declared order. If an enum's content precedes its tag, serde buffers it, and then cannot read
    /// integer keys or 128-bit numbers.
    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, names: &[&str], visitor: V) -> Result<V::Value> {
        let Value::Object(fields) = self.value else { return self.deserialize_any(visitor) };
        let mut fields = Vec::from_iter(fields);
        fields.sort_by_key(|(key, _)| names.iter().position(|name| name == key));
        self.fields(fields).deserialize_any(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        match self.value {
            Value::Object(fields) if fields.len() == 1 => {
                visitor.visit_enum(MapAccessDeserializer::new(self.fields(fields)))
            }
            other => other.deserialize_enum(name, variants, visitor),
        }
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 char str string bytes byte_buf unit unit_struct
        seq tuple tuple_struct map identifier ignored_any
    }
}

impl<'de> IntoDeserializer<'de, Error> for Part<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// Prefers 64 bits, because many visitors accept no more.
fn visit_number<'de, V: Visitor<'de>>(text: &str, visitor: V) -> Result<V::Value> {
    if let Ok(number) = text.parse() {
        visitor.visit_u64(number)
    } else if let Ok(number) = text.parse() {
        visitor.visit_i64(number)
    } else if let Ok(number) = text.parse() {
        visitor.visit_u128(number)
    } else if let Ok(number) = text.parse() {
        visitor.visit_i128(number)
    } else {
        visitor.visit_f64(text.parse().map_err(Error::custom)?)
    }
}

/// An object's key. It is a string even if the map's keys are numbers.
struct Key<'a>(&'a str);

macro_rules! parsed {
    ($($method:ident => $visit:ident),*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            visitor.$visit(self.0.parse().map_err(Error::custom)?)
        }
    )*};
}

impl<'de> Deserializer<'de> for Key<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_borrowed_str(self.0)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value> {
        visitor.visit_enum(self.0.into_deserializer())
    }

    parsed! {
        deserialize_bool => visit_bool, deserialize_f32 => visit_f32, deserialize_f64 => visit_f64,
        deserialize_i8 => visit_i8, deserialize_i16 => visit_i16, deserialize_i32 => visit_i32,
        deserialize_i64 => visit_i64, deserialize_i128 => visit_i128,
        deserialize_u8 => visit_u8, deserialize_u16 => visit_u16, deserialize_u32 => visit_u32,
        deserialize_u64 => visit_u64, deserialize_u128 => visit_u128
    }

    forward_to_deserialize_any! {
        char str string bytes byte_buf unit unit_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}

impl<'de> IntoDeserializer<'de, Error> for Key<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}
