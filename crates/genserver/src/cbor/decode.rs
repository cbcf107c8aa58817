//! From CBOR to serde.

use std::any::type_name;
use std::convert::Infallible;

use cbor4ii::core::dec::{self, Decode, Reference};
use cbor4ii::core::types::{Array, Bytes, Map};
use serde::de::value::BorrowedStrDeserializer;
use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, Visitor};

use super::{BREAK, Depth, Error, Ignored, NULL, SOME};

/// Decodes a whole value, and reports what its type has ignored.
///
/// # Errors
///
/// The bytes are no `T`, or are nested too deeply.
pub fn decode<T: DeserializeOwned>(cbor: &[u8]) -> Result<(T, Ignored), Error> {
    let mut decoder = Decoder::new(cbor);
    let value = T::deserialize(&mut decoder)?;
    if !decoder.ignored.is_partial {
        decoder.ignored.map_keys = Vec::new();
    }
    decoder.end()?;
    Ok((value, decoder.ignored))
}

/// Decodes a whole value, and reports whether it has a `HashMap` or `HashSet` of several elements. Those have another order each time
/// that they are decoded. A flattened or untagged part is not examined.
///
/// # Errors
///
/// As for [`decode`].
pub fn decode_noting_hash_order<T: DeserializeOwned>(cbor: &[u8]) -> Result<(T, bool), Error> {
    let mut decoder = Decoder { has_hash_order: Some(false), ..Decoder::new(cbor) };
    let value = T::deserialize(&mut decoder)?;
    decoder.end()?;
    Ok((value, decoder.has_hash_order == Some(true)))
}

/// Reads one text after the other.
pub(super) fn texts(cbor: &[u8]) -> impl Iterator<Item = &str> {
    let mut decoder = Decoder::new(cbor);
    std::iter::from_fn(move || decoder.item("a text").ok())
}

struct Decoder<'de> {
    rest: &'de [u8],
    depth: Depth,
    untyped_levels: usize,
    ignored: Ignored,
    /// `None` if nobody asks.
    has_hash_order: Option<bool>,
}

impl<'de> dec::Read<'de> for Decoder<'de> {
    type Error = Infallible;

    #[inline]
    fn fill<'short>(&'short mut self, wanted: usize) -> Result<Reference<'de, 'short>, Infallible> {
        Ok(Reference::Long(&self.rest[..wanted.min(self.rest.len())]))
    }

    #[inline]
    fn advance(&mut self, bytes: usize) {
        self.rest = &self.rest[bytes.min(self.rest.len())..];
    }

    fn step_in(&mut self) -> bool {
        self.depth.enter().is_ok()
    }

    fn step_out(&mut self) {
        self.depth.leave();
    }
}

impl<'de> Decoder<'de> {
    fn new(cbor: &'de [u8]) -> Self {
        Self {
            rest: cbor,
            depth: Depth::new(),
            untyped_levels: 0,
            ignored: Ignored::default(),
            has_hash_order: None,
        }
    }

    fn end(&self) -> Result<(), Error> {
        if self.rest.is_empty() { Ok(()) } else { Err(Error::new("bytes follow the value")) }
    }

    /// `expected` names it in an error.
    #[inline]
    fn item<T: Decode<'de>>(&mut self, expected: &'static str) -> Result<T, Error> {
        T::decode(self).map_err(|_| mismatch(expected))
    }

    /// Skips a prefix, if it is there.
    #[inline]
    fn skip(&mut self, prefix: &[u8]) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    fn major(&self) -> Option<u8> {
        self.rest.first().map(|head| head >> 5)
    }

    #[inline]
    fn inner<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        self.depth.enter()?;
        let value = read(self);
        self.depth.leave();
        value
    }

    /// `fields` are those of a struct.
    fn entries<'a>(
        &'a mut self,
        major: u8,
        fields: Option<&'static [&'static str]>,
    ) -> Result<Entries<'a, 'de>, Error> {
        let left = match self.major() {
            Some(LIST) if major == LIST => Array::len(self).ok(),
            Some(MAP) if major == MAP => Map::len(self).ok(),
            _ => None,
        };
        let left = left.ok_or_else(|| mismatch(if major == LIST { "a list" } else { "a struct or map" }))?;
        Ok(Entries { decoder: self, left, fields, field: None })
    }

    /// A value that came as JSON may have an integer in its place.
    fn float(&mut self) -> Result<f64, Error> {
        match (self.major(), self.rest.first()) {
            (_, Some(&F32)) => self.item::<f32>("a float").map(f64::from),
            (Some(UNSIGNED | NEGATIVE), _) => match self.item::<i64>("a float")? {
                integer if integer.unsigned_abs() <= 1 << f64::MANTISSA_DIGITS => Ok(integer as f64),
                _ => Err(mismatch("a float")),
            },
            _ => self.item("a float"),
        }
    }

    /// Another number fits if it keeps all its decimal digits, as `0.1` in JSON does.
    fn short_float(&mut self) -> Result<f32, Error> {
        if self.rest.first() == Some(&F32) {
            return self.item("`f32`");
        }
        let long = self.float()?;
        let digits = long.to_string();
        digits.parse().ok().filter(|short: &f32| short.to_string() == digits).ok_or_else(|| mismatch("`f32`"))
    }
}

#[cold]
fn mismatch(expected: &str) -> Error {
    Error::new(format_args!("the value does not fit {expected}"))
}

macro_rules! items {
    ($($method:ident($type:ty) => $visit:ident;)*) => {
        $(#[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.$visit(self.item::<$type>(concat!("`", stringify!($type), "`"))?)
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
        deserialize_str(&str) => visit_borrowed_str;
    }

    same! {
        deserialize_char() => deserialize_str;
        deserialize_string() => deserialize_str;
        deserialize_identifier() => deserialize_str;
        deserialize_byte_buf() => deserialize_bytes;
        deserialize_unit_struct(&'static str) => deserialize_unit;
        deserialize_tuple(usize) => deserialize_seq;
        deserialize_tuple_struct(&'static str, usize) => deserialize_seq;
    }

    /// What is built this way is later walked by recursions without a limit of their own. So its depth has a low one.
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.untyped_levels >= UNTYPED_LEVELS_MAX {
            return Err(Error::new("the value is nested too deeply to be read without its type"));
        }
        (self.ignored.is_partial, self.untyped_levels) = (true, self.untyped_levels + 1);
        let value = match (self.major(), self.rest.first().copied()) {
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
            (Some(TEXT), _) => self.deserialize_str(visitor),
            (Some(LIST), _) => self.deserialize_seq(visitor),
            (Some(MAP), _) => self.deserialize_map(visitor),
            _ if self.rest.starts_with(SOME) => self.deserialize_option(visitor),
            (_, Some(NULL)) => self.deserialize_unit(visitor),
            (_, Some(F32)) => self.deserialize_f32(visitor),
            (_, Some(F64)) => self.deserialize_f64(visitor),
            _ => self.deserialize_bool(visitor),
        };
        self.untyped_levels -= 1;
        value
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_f32(self.short_float()?)
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_f64(self.float()?)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_borrowed_bytes(self.item::<Bytes<&[u8]>>("bytes")?.0)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.skip(&[NULL]) {
            return visitor.visit_none();
        }
        self.skip(SOME);
        self.inner(|decoder| visitor.visit_some(decoder))
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.skip(&[NULL]) { visitor.visit_unit() } else { Err(mismatch("`()`")) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.inner(|decoder| visitor.visit_newtype_struct(decoder))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let mut entries = self.entries(LIST, None)?;
        entries.note_order(type_name::<V::Value>());
        let value = visitor.visit_seq(&mut entries)?;
        entries.end().map(|()| value)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let mut entries = self.entries(MAP, None)?;
        entries.note_order(type_name::<V::Value>());
        let value = visitor.visit_map(&mut entries)?;
        entries.end().map(|()| value)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let mut entries = self.entries(MAP, Some(fields))?;
        let value = visitor.visit_map(&mut entries)?;
        entries.end().map(|()| value)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let has_contents = self.skip(&[MAP_OF_ONE]);
        visitor.visit_enum(Variant { name: self.item("an enum")?, decoder: self, has_contents })
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.item::<dec::IgnoredAny>("any type")?;
        visitor.visit_unit()
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// The elements of a list, or the entries of a map or struct.
struct Entries<'a, 'de> {
    decoder: &'a mut Decoder<'de>,
    /// `None` until the break that ends them.
    left: Option<usize>,
    fields: Option<&'static [&'static str]>,
    /// The field whose value comes next.
    field: Option<&'static str>,
}

impl<'de> Entries<'_, 'de> {
    #[inline]
    fn has_next(&mut self) -> bool {
        if self.left.is_none() && self.decoder.skip(&[BREAK]) {
            self.left = Some(0);
        }
        let has_next = self.left != Some(0);
        self.left = self.left.map(|left| left.saturating_sub(1));
        has_next
    }

    /// serde says in no other way than by its name which collection it builds.
    #[inline]
    fn note_order(&mut self, collection: &str) {
        if self.decoder.has_hash_order == Some(false) && self.left.is_none_or(|left| left > 1) {
            let path = collection.split('<').next().unwrap_or_default();
            self.decoder.has_hash_order = Some(path.ends_with("HashMap") || path.ends_with("HashSet"));
        }
    }

    /// A type that reads fewer would take the rest for its neighbours.
    fn end(mut self) -> Result<(), Error> {
        if self.has_next() { Err(Error::new("the value has more elements than its type")) } else { Ok(()) }
    }

    fn name(&mut self, fields: &'static [&'static str]) -> Result<&'de str, Error> {
        let name: &str = self.decoder.item("the name of a field")?;
        self.field = fields.iter().copied().find(|field| *field == name);
        let Decoder { ignored, rest, .. } = &mut *self.decoder;
        if self.field.is_none() && !ignored.fields.contains(name) {
            ignored.fields.insert(name.to_owned());
        }
        if self.field.is_none() && ignored.with_value.is_none() && rest.first() != Some(&NULL) {
            ignored.with_value = Some(name.to_owned());
        }
        Ok(name)
    }
}

impl<'de> de::SeqAccess<'de> for Entries<'_, 'de> {
    type Error = Error;

    #[inline]
    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        if self.has_next() {
            self.decoder.inner(|decoder| seed.deserialize(decoder)).map(Some)
        } else {
            Ok(None)
        }
    }

    fn size_hint(&self) -> Option<usize> {
        self.left.map(|left| left.min(self.decoder.rest.len()))
    }
}

impl<'de> de::MapAccess<'de> for Entries<'_, 'de> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        match (self.has_next(), self.fields) {
            (false, _) => Ok(None),
            (true, Some(fields)) => {
                seed.deserialize(BorrowedStrDeserializer::new(self.name(fields)?)).map(Some)
            }
            (true, None) => self.decoder.inner(|decoder| {
                let (is_text, before) = (decoder.major() == Some(TEXT), decoder.rest);
                let key = seed.deserialize(&mut *decoder)?;
                if is_text {
                    decoder.ignored.map_keys.extend_from_slice(&before[..before.len() - decoder.rest.len()]);
                }
                Ok(Some(key))
            }),
        }
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        let field = self.field;
        self.decoder
            .inner(|decoder| seed.deserialize(decoder))
            .map_err(|error| field.into_iter().fold(error, Error::within))
    }

    fn size_hint(&self) -> Option<usize> {
        self.left.map(|left| left.min(self.decoder.rest.len()))
    }
}

struct Variant<'a, 'de> {
    name: &'de str,
    decoder: &'a mut Decoder<'de>,
    has_contents: bool,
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
        self.contents(true)?.inner(|decoder| seed.deserialize(decoder))
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.contents(true)?.deserialize_seq(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.contents(true)?.deserialize_struct("", fields, visitor)
    }
}

/// The major types, and the first bytes of other items.
const UNSIGNED: u8 = 0;
const NEGATIVE: u8 = 1;
const BYTES: u8 = 2;
const TEXT: u8 = 3;
const LIST: u8 = 4;
const MAP: u8 = 5;
const MAP_OF_ONE: u8 = 0xA1;
const BIG_UNSIGNED: u8 = 0xC2;
const BIG_NEGATIVE: u8 = 0xC3;
const F32: u8 = 0xFA;
const F64: u8 = 0xFB;

const UNTYPED_LEVELS_MAX: usize = 128;
