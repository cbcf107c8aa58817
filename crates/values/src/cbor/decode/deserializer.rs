//! Answers what a type asks for with the items of CBOR.

use std::alloc::Layout;
use std::any::type_name;

use cbor4ii::core::dec;
use cbor4ii::core::types::{Array, Bytes};
use serde::de::{Deserialize, Deserializer, Visitor};

use super::compound::Variant;
use super::decoder::{
    BIG_NEGATIVE, BIG_UNSIGNED, BYTES, Decoder, F32, F64, LIST, MAP, MAP_OF_ONE, NEGATIVE, TEXT, UNSIGNED,
    mismatch, rounded,
};
use crate::assumptions::{RAW_JSON, is_buffer, reads_decimal};
use crate::cbor::outline::{Outline, Reading};
use crate::cbor::{Error, Form, NULL, SOME, marks};

macro_rules! items {
    ($($method:ident($type:ty) => $visit:ident;)*) => {
        $(#[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.$visit(self.scalar::<$type>(concat!("`", stringify!($type), "`"))?)
        })*
    };
}

macro_rules! same {
    ($($method:ident($($argument:ty),*) => $other:ident;)*) => {
        $(fn $method<V: Visitor<'de>>(self, $(_: $argument,)* visitor: V) -> Result<V::Value, Error> {
            self.$other(visitor)
        })*
    };
}

impl<'de> Deserializer<'de> for &mut Decoder<'de> {
    type Error = Error;

    items! {
        deserialize_bool(bool) => visit_bool;
        deserialize_i8(i8) => visit_i8;
        deserialize_i16(i16) => visit_i16;
        deserialize_i32(i32) => visit_i32;
        deserialize_i64(i64) => visit_i64;
        deserialize_i128(i128) => visit_i128;
        deserialize_u8(u8) => visit_u8;
        deserialize_u16(u16) => visit_u16;
        deserialize_u32(u32) => visit_u32;
        deserialize_u64(u64) => visit_u64;
        deserialize_u128(u128) => visit_u128;
    }

    #[inline]
    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let text = self.text(&visitor, reads_decimal(type_name::<V>()))?;
        visitor.visit_borrowed_str(text)
    }

    same! {
        deserialize_char() => deserialize_str;
        deserialize_string() => deserialize_str;
        deserialize_byte_buf() => deserialize_bytes;
        deserialize_unit_struct(&'static str) => deserialize_unit;
    }

    /// Only a struct that is read as a map asks the decoder itself for its names.
    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.note(Outline::untype_parent);
        self.deserialize_str(visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.note_reading(Reading::Tuple);
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.ignored.lacks_fields |= Array::len(&mut Decoder::new(self.rest)).ok() != Some(Some(length));
        self.note_struct(Reading::Tuple, &[], Some(const { Layout::new::<V::Value>() }));
        self.deserialize_seq(visitor)
    }

    /// What is built this way is later walked by recursions without a limit of their own. So its depth has a low one.
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.untyped_levels >= UNTYPED_LEVELS_MAX {
            return Err(Error::new("the value is nested too deeply to be read without its type"));
        }
        (self.ignored.is_partial, self.untyped_levels) = (true, self.untyped_levels + 1);
        self.note_reading(Reading::Untyped);
        let value =
            if is_buffer(type_name::<V::Value>()) { self.buffer(visitor) } else { self.untyped(visitor) };
        self.untyped_levels -= 1;
        value
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_f32(self.float()?)
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_f64(self.double()?)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        // So JSON writes them.
        if self.major() == Some(LIST) {
            return visitor.visit_byte_buf(Vec::deserialize(self)?);
        }
        visitor.visit_borrowed_bytes(self.item::<Bytes<&[u8]>>("bytes")?.0)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.skip(&[NULL]) {
            return visitor.visit_none();
        }
        let holds_none = self.skip(SOME) && self.rest.starts_with(&[NULL]);
        self.ignored.may_differ |= holds_none;
        self.depth.enter()?;
        let value = visitor.visit_some(&mut *self);
        self.depth.leave();
        match value {
            Err(_) if holds_none => Err(lacks_option(type_name::<V::Value>())),
            value => value,
        }
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.skip(&[NULL]) { visitor.visit_unit() } else { Err(mismatch("`()`")) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        if name == RAW_JSON {
            return self.raw_json(visitor);
        }
        self.depth.enter()?;
        let value = visitor.visit_newtype_struct(&mut *self);
        self.depth.leave();
        value
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let mut entries = self.collection(LIST, &visitor)?;
        let value = visitor.visit_seq(&mut entries)?;
        entries.end()?;
        Ok(value)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let mut entries = self.collection(MAP, &visitor)?;
        let value = visitor.visit_map(&mut entries)?;
        entries.end()?;
        Ok(value)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        // A variant has no name, and the size of its enum.
        let layout = if name.is_empty() { None } else { Some(const { Layout::new::<V::Value>() }) };
        self.note_struct(Reading::Struct, fields, layout);
        let mut entries = self.entries(MAP, Some((name, fields)))?;
        let value = visitor.visit_map(&mut entries)?;
        entries.end()?;
        Ok(value)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let has_contents = self.skip(&[MAP_OF_ONE]);
        let name = self.item("an enum")?;
        self.note_variant(name, type_name::<V>());
        let value = visitor.visit_enum(Variant { name, decoder: &mut *self, has_contents });
        self.note(Outline::leave);
        value
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.item::<dec::IgnoredAny>("any type")?;
        visitor.visit_unit()
    }

    fn is_human_readable(&self) -> bool {
        self.was_asked.set(true);
        self.ignored.form == Form::Readable
    }
}

impl<'de> Decoder<'de> {
    #[inline]
    fn float(&mut self) -> Result<f32, Error> {
        self.number()?.to_f32().ok_or_else(|| mismatch("`f32`"))
    }

    #[inline]
    fn double(&mut self) -> Result<f64, Error> {
        self.number()?.to_f64().ok_or_else(|| mismatch("a float"))
    }

    /// serde_json's `RawValue` writes itself as a struct with its text, and a tool gives the value itself.
    fn raw_json<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value, Error> {
        #[cfg(feature = "json")]
        if self
            .rest
            .split_first()
            .is_none_or(|(head, rest)| *head != MAP_OF_ONE || super::texts(rest).next() != Some(RAW_JSON))
        {
            let text = serde_json::Value::deserialize(self)?.to_string();
            return visitor.visit_map(serde::de::value::MapDeserializer::new([(RAW_JSON, text)].into_iter()));
        }
        self.deserialize_map(visitor)
    }

    /// Reads an item as the type that it has in CBOR.
    pub(super) fn untyped<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value, Error> {
        match (self.major(), self.rest.first().copied()) {
            (Some(UNSIGNED), _) => self.deserialize_u64(visitor),
            (Some(NEGATIVE), _) | (_, Some(BIG_NEGATIVE)) => {
                let number = self.item::<i128>("`i128`")?;
                match i64::try_from(number) {
                    Ok(small) => visitor.visit_i64(small),
                    Err(_) => visitor.visit_i128(number),
                }
            }
            (_, Some(BIG_UNSIGNED)) => self.deserialize_u128(visitor),
            (Some(BYTES), _) => self.deserialize_bytes(visitor),
            (_, Some(marks::HEAD)) => visitor.visit_borrowed_str(self.marked_text()?),
            (Some(TEXT), _) => self.deserialize_str(visitor),
            (Some(LIST), _) => self.deserialize_seq(visitor),
            (Some(MAP), _) => self.deserialize_map(visitor),
            _ if self.rest.starts_with(SOME) => self.deserialize_option(visitor),
            (_, Some(NULL)) => self.deserialize_unit(visitor),
            (_, Some(F32 | F64)) if reads_decimal(type_name::<V>()) => {
                visitor.visit_f64(self.number()?.for_decimal().ok_or_else(rounded)?)
            }
            (_, Some(F32)) => self.deserialize_f32(visitor),
            (_, Some(F64)) => self.deserialize_f64(visitor),
            _ => self.deserialize_bool(visitor),
        }
    }
}

#[cold]
fn lacks_option(type_name: &str) -> Error {
    Error::new(format_args!(
        "`Some(None)` does not fit `{type_name}`: keep both options, and give a `deserialize_with` its `serialize_with`"
    ))
}

const UNTYPED_LEVELS_MAX: usize = 128;
