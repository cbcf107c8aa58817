//! Finds the strings of a JSON text that its type reads as integers. JavaScript has no other way to send a large one.
//!
//! serde_json rejects the first such string, and names it only in the text of its error. So the type reads from a deserialiser that notes them.

use std::cell::{Cell, RefCell};
use std::fmt;

use serde::de::value::{MapAccessDeserializer, MapDeserializer, SeqDeserializer};
use serde::de::{
    self, Deserialize, DeserializeOwned, Deserializer, Expected, IntoDeserializer, MapAccess, Unexpected,
    Visitor,
};
use serde_json::value::RawValue;

use crate::assumptions::RAW_JSON;

/// The offsets of the strings in well-formed JSON where a `T` wants an integer of 64 bits or more.
///
/// serde reads a tagged, untagged or flattened part from a copy, and stops at its first such string. To find the next one, remove
/// the quotes and ask again.
#[must_use]
pub fn quoted_integers<T: DeserializeOwned>(json: &str) -> Vec<usize> {
    search(json, |part| T::deserialize(part).is_ok())
}

fn search(json: &str, reads: fn(Part<'_>) -> bool) -> Vec<usize> {
    let found = RefCell::default();
    REJECTED.set(None);
    let is_read = reads(Part { json: json.trim_ascii(), found: &found });
    let rejected = REJECTED.take().filter(|_| !is_read);
    // A type may also reject a string of its own, which lies elsewhere.
    let offset = |address: usize| address.checked_sub(json.as_ptr().addr()).filter(|at| *at < json.len());
    found.into_inner().into_iter().chain(rejected).filter_map(offset).collect()
}

thread_local! {
    /// The address of the quote before the last integer that a type has rejected as a string. An untagged enum discards that error.
    static REJECTED: Cell<Option<usize>> = const { Cell::new(None) };
}

/// One value or key, as a slice of the text.
#[derive(Clone, Copy)]
struct Part<'a> {
    json: &'a str,
    /// The addresses of the strings that were read as integers.
    found: &'a RefCell<Vec<usize>>,
}

/// The type rejects the text. serde_json will say why.
#[derive(Debug, thiserror::Error)]
#[error("the type rejects the text")]
struct Rejected;

/// The entries of an object. A map would need an order of its keys.
struct Entries<'a>(Vec<(&'a RawValue, &'a RawValue)>);

type Items<'a> = SeqDeserializer<std::vec::IntoIter<Part<'a>>, Rejected>;
type Fields<'a> = MapDeserializer<'a, std::vec::IntoIter<(Part<'a>, Part<'a>)>, Rejected>;

impl<'a> Part<'a> {
    fn of(self, raw: &'a RawValue) -> Self {
        Self { json: raw.get(), ..self }
    }

    fn parse<T: Deserialize<'a>>(self) -> Result<T, Rejected> {
        serde_json::from_str(self.json).map_err(|_| Rejected)
    }

    /// A key has quotes around a value of any type.
    fn unquoted(self) -> Self {
        Self { json: self.json.trim_matches('"'), ..self }
    }

    fn noted(self) -> Self {
        if self.json.starts_with('"') && is_integer(self.unquoted().json) {
            self.found.borrow_mut().push(self.json.as_ptr().addr());
        }
        self.unquoted()
    }

    fn items(self) -> Result<Items<'a>, Rejected> {
        let items = self.parse::<Vec<&RawValue>>()?.into_iter().map(|item| self.of(item));
        Ok(SeqDeserializer::new(Vec::from_iter(items).into_iter()))
    }

    fn fields(self) -> Result<Fields<'a>, Rejected> {
        let entries = self.parse::<Entries<'_>>()?.0.into_iter();
        let fields = entries.map(|(key, value)| (self.of(key), self.of(value)));
        Ok(MapDeserializer::new(Vec::from_iter(fields).into_iter()))
    }
}

fn is_integer(text: &str) -> bool {
    text.parse::<u128>().is_ok() || text.parse::<i128>().is_ok()
}

macro_rules! scalars {
    ($prepare:ident: $($method:ident $visit:ident)*) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Rejected> {
            visitor.$visit(self.$prepare().parse()?)
        })*
    };
}

impl<'de> Deserializer<'de> for Part<'de> {
    type Error = Rejected;

    scalars!(noted: deserialize_u64 visit_u64 deserialize_i64 visit_i64);
    scalars!(noted: deserialize_u128 visit_u128 deserialize_i128 visit_i128);
    scalars!(unquoted: deserialize_u8 visit_u8 deserialize_u16 visit_u16 deserialize_u32 visit_u32);
    scalars!(unquoted: deserialize_i8 visit_i8 deserialize_i16 visit_i16 deserialize_i32 visit_i32);
    scalars!(unquoted: deserialize_f32 visit_f32 deserialize_f64 visit_f64 deserialize_bool visit_bool);

    serde::forward_to_deserialize_any! {
        char bytes byte_buf unit unit_struct seq tuple tuple_struct map
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Rejected> {
        match self.json.as_bytes().first() {
            Some(b'{') => visitor.visit_map(self.fields()?),
            Some(b'[') => visitor.visit_seq(self.items()?),
            Some(b'"') => self.deserialize_str(visitor),
            Some(b'n') => visitor.visit_unit(),
            Some(b't' | b'f') => visitor.visit_bool(self.parse()?),
            _ => match (self.json.parse(), self.json.parse()) {
                (Ok(unsigned), _) => visitor.visit_u64(unsigned),
                (_, Ok(signed)) => visitor.visit_i64(signed),
                _ => visitor.visit_f64(self.parse()?),
            },
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Rejected> {
        match self.parse() {
            Ok(borrowed) => visitor.visit_borrowed_str(borrowed),
            Err(Rejected) => visitor.visit_string(self.parse()?),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Rejected> {
        self.deserialize_str(visitor)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Rejected> {
        self.deserialize_str(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Rejected> {
        visitor.visit_unit()
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Rejected> {
        if self.json == "null" { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Rejected> {
        if name != RAW_JSON {
            return visitor.visit_newtype_struct(self);
        }
        serde_json::Deserializer::from_str(self.json)
            .deserialize_newtype_struct(name, visitor)
            .map_err(|_| Rejected)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Rejected> {
        if self.json.starts_with('[') {
            visitor.visit_seq(self.items()?)
        } else {
            visitor.visit_map(self.fields()?)
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Rejected> {
        if self.json.starts_with('"') {
            return visitor.visit_enum(self.parse::<String>()?.into_deserializer());
        }
        visitor.visit_enum(MapAccessDeserializer::new(self.fields()?))
    }
}

impl<'de> IntoDeserializer<'de, Rejected> for Part<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl de::Error for Rejected {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self
    }

    /// serde's copy of a part still borrows its strings from the text.
    fn invalid_type(unexpected: Unexpected<'_>, _: &dyn Expected) -> Self {
        if let Unexpected::Str(text) = unexpected
            && is_integer(text)
        {
            REJECTED.set(Some(text.as_ptr().addr() - 1));
        }
        Self
    }
}

impl<'de> Deserialize<'de> for Entries<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Entries<'de> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut entries: A) -> Result<Self, A::Error> {
        while let Some(entry) = entries.next_entry()? {
            self.0.push(entry);
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::num::NonZeroU64;

    use serde::{Deserialize, Serialize};

    use super::*;

    #[derive(Serialize, Deserialize)]
    enum Plain {
        Nothing,
        Pair(String, Option<i128>),
        Named { any: serde_json::Value, raw: Box<RawValue>, by_size: BTreeMap<u8, NonZeroU64> },
    }

    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        Named { name: String, id: u64 },
    }

    /// Removes quotes until the type finds no more.
    fn unquoted<T: DeserializeOwned>(json: &str) -> String {
        let Some(at) = quoted_integers::<T>(json).pop() else { return json.to_owned() };
        unquoted::<T>(&[&json[..at], &json[at..].replacen('"', "", 2)].concat())
    }

    #[test]
    fn only_the_strings_that_a_type_reads_as_integers_are_found() {
        let plain = r#" ["Nothing", {"Pair": ["\u0037", "-7"]}, {"Named": {"any": "7", "raw": "7", "by_size": {"7": "8"}}}]"#;
        assert_eq!(quoted_integers::<Vec<Plain>>(plain).len(), 2);
        assert_eq!(unquoted::<Vec<Plain>>(plain), plain.replace(r#""-7""#, "-7").replace(r#""8""#, "8"));
        assert_eq!(
            unquoted::<Vec<Untagged>>(r#"[{"name": "7", "id": "7"}, {"id": "7", "name": "7"}]"#),
            r#"[{"name": "7", "id": 7}, {"id": 7, "name": "7"}]"#
        );
        assert!(quoted_integers::<(u32, u64)>(r#"["7", "seven"]"#).is_empty());
    }
}
