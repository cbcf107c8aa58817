//! Reads what a newtype has written as the first field of the struct that it has become.

use serde::de::value::U64Deserializer;
use serde::de::{self, DeserializeSeed, Deserializer, Visitor};
use serde::forward_to_deserialize_any;

use super::Error;

/// A struct whose first field is the whole value of a deserializer. Its other fields are missing.
pub(super) struct FirstField<D> {
    pub(super) value: Option<D>,
    /// The text keys of the value. If one is a field, the value is the struct itself.
    pub(super) keys: Vec<String>,
}

impl<'de, D: Deserializer<'de, Error = Error>> Deserializer<'de> for FirstField<D> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::new("the type is no struct"))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        _: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_seq(self)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        fields: &[&str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let is_itself = self.keys.iter().any(|key| fields.contains(&key.as_str()));
        if is_itself { self.deserialize_any(visitor) } else { visitor.visit_map(self) }
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple map enum identifier ignored_any
    }
}

impl<'de, D: Deserializer<'de, Error = Error>> de::SeqAccess<'de> for FirstField<D> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        self.value.take().map(|value| seed.deserialize(value)).transpose()
    }
}

impl<'de, D: Deserializer<'de, Error = Error>> de::MapAccess<'de> for FirstField<D> {
    type Error = Error;

    /// A derived struct knows its fields by their numbers too.
    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        self.value.as_ref().map(|_| seed.deserialize(U64Deserializer::new(0))).transpose()
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        seed.deserialize(self.value.take().ok_or_else(|| Error::new("a field has no value"))?)
    }
}
