//! The parts of lists, maps, structs and variants.

use std::any::type_name;

use serde::de::value::BorrowedStrDeserializer;
use serde::de::{self, DeserializeSeed, Deserializer, Visitor};

use super::decoder::{Decoder, TEXT, holder};
use super::texts;
use crate::cbor::outline::Step;
use crate::cbor::{BREAK, Error, NULL};

/// The elements of a list, or the entries of a map or struct.
pub(super) struct Entries<'a, 'de> {
    decoder: &'a mut Decoder<'de>,
    /// `None` until the break that ends them.
    left: Option<usize>,
    /// The name and the fields of a struct.
    of_struct: Option<(&'static str, &'static [&'static str])>,
    /// How many of those have not come yet. Aliases count too.
    missing: usize,
    /// The field whose value comes next.
    field: Option<&'static str>,
    /// The position of the last known field in its struct.
    last_field: usize,
    /// That of the next element.
    position: usize,
}

impl<'a, 'de> Entries<'a, 'de> {
    #[inline]
    pub(super) fn new(
        decoder: &'a mut Decoder<'de>,
        left: Option<usize>,
        of_struct: Option<(&'static str, &'static [&'static str])>,
    ) -> Self {
        Self {
            decoder,
            left,
            of_struct,
            missing: of_struct.map_or(0, |(_, fields)| fields.len()),
            field: None,
            last_field: 0,
            position: 0,
        }
    }

    #[inline]
    fn has_next(&mut self) -> bool {
        if self.left.is_none() && self.decoder.skip(&[BREAK]) {
            self.left = Some(0);
        }
        let has_next = self.left != Some(0);
        self.left = self.left.map(|left| left.saturating_sub(1));
        has_next
    }

    /// A type that reads fewer would take the rest for its neighbours.
    pub(super) fn end(mut self) -> Result<(), Error> {
        self.decoder.ignored.lacks_fields |= self.missing > 0;
        if self.has_next() { Err(Error::new("the value has more elements than its type")) } else { Ok(()) }
    }

    #[inline]
    fn child<T: DeserializeSeed<'de>>(&mut self, step: Step<'_>, seed: T) -> Result<T::Value, Error> {
        self.decoder.enter_child(step, holder(type_name::<T::Value>()), const { size_of::<T::Value>() })?;
        let value = seed.deserialize(&mut *self.decoder);
        self.decoder.leave_child();
        value
    }

    /// Begins the key of a map, whose type is that [`holder`]. Returns the bytes from there on, if it is a text.
    #[inline]
    fn enter_key(&mut self, holder: Option<&'static str>, bytes: usize) -> Result<Option<&'de [u8]>, Error> {
        self.decoder.enter_child(Step::Key, holder, bytes)?;
        self.decoder.is_in_key = self.decoder.major() == Some(TEXT);
        Ok(self.decoder.is_in_key.then_some(self.decoder.rest))
    }

    #[inline]
    fn end_key(&mut self, before: Option<&[u8]>) {
        let Decoder { ignored, rest, is_in_key, .. } = &mut *self.decoder;
        *is_in_key = false;
        if let Some(before) = before {
            ignored.map_keys.reserve(before.len().min(KEYS_CAPACITY));
            ignored.map_keys.extend_from_slice(&before[..before.len() - rest.len()]);
        }
    }

    fn name(&mut self, struct_name: &str, fields: &'static [&'static str]) -> Result<&'de str, Error> {
        let name: &str = self.decoder.item("the name of a field")?;
        let position = fields.iter().position(|field| *field == name);
        self.field = position.map(|position| fields[position]);
        if let Some(position) = position {
            if let Some(expected) = &mut self.decoder.expected {
                expected.has_other_order |= position < self.last_field;
            }
            self.last_field = position;
            self.missing = self.missing.saturating_sub(1);
            return Ok(name);
        }
        self.decoder.note(|outline| {
            outline.child(name);
        });
        let Decoder { ignored, rest, .. } = &mut *self.decoder;
        if !ignored.fields.contains(name) {
            ignored.fields.insert(name.to_owned());
        }
        let is_tag = || texts(rest).next() == Some(struct_name) && !struct_name.is_empty();
        if ignored.with_value.is_none() && rest.first() != Some(&NULL) && !is_tag() {
            ignored.with_value = Some(name.to_owned());
        }
        Ok(name)
    }
}

impl<'de> de::SeqAccess<'de> for Entries<'_, 'de> {
    type Error = Error;

    #[inline]
    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        if !self.has_next() {
            return Ok(None);
        }
        self.position += 1;
        Ok(Some(self.child(Step::Position(self.position - 1), seed)?))
    }

    fn size_hint(&self) -> Option<usize> {
        self.left.map(|left| left.min(self.decoder.rest.len()))
    }
}

impl<'de> de::MapAccess<'de> for Entries<'_, 'de> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        if !self.has_next() {
            return Ok(None);
        }
        if let Some((name, fields)) = self.of_struct {
            let name = BorrowedStrDeserializer::new(self.name(name, fields)?);
            return Ok(Some(seed.deserialize(name)?));
        }
        let before =
            self.enter_key(holder(type_name::<K::Value>()), const { size_of::<Option<K::Value>>() })?;
        let key = seed.deserialize(&mut *self.decoder);
        self.decoder.leave_child();
        let key = key?;
        self.end_key(before);
        Ok(Some(key))
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        match (self.child(Step::Name(self.field.unwrap_or_default()), seed), self.field) {
            (Err(error), Some(field)) => Err(error.within(field)),
            (value, _) => value,
        }
    }

    fn size_hint(&self) -> Option<usize> {
        self.left.map(|left| left.min(self.decoder.rest.len()))
    }
}

pub(super) struct Variant<'a, 'de> {
    pub(super) name: &'de str,
    pub(super) decoder: &'a mut Decoder<'de>,
    pub(super) has_contents: bool,
}

impl<'a, 'de> Variant<'a, 'de> {
    fn contents(self, are_expected: bool) -> Result<&'a mut Decoder<'de>, Error> {
        match self.has_contents == are_expected {
            true => Ok(self.decoder),
            false => Err(Error::new(format_args!("the variant `{}` has other contents", self.name))),
        }
    }
}

impl<'de> de::EnumAccess<'de> for Variant<'_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), Error> {
        Ok((seed.deserialize(BorrowedStrDeserializer::<Error>::new(self.name))?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, 'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        self.contents(false).map(drop)
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        self.decoder.holder = holder(type_name::<T::Value>());
        let decoder = self.contents(true)?;
        decoder.depth.enter()?;
        let value = seed.deserialize(&mut *decoder);
        decoder.depth.leave();
        value
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.contents(true)?.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.contents(true)?.deserialize_struct("", fields, visitor)
    }
}

/// Enough for the keys of most values, which then need one allocation.
const KEYS_CAPACITY: usize = 128;
