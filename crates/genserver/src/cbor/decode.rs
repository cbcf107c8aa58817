//! From CBOR to serde.

mod buffered;
mod compound;

use std::alloc::Layout;
use std::any::type_name;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::convert::Infallible;

use cbor4ii::core::dec::{self, Decode, Reference};
use cbor4ii::core::types::{Array, Bytes, Map};
use serde::de::{Deserialize, DeserializeOwned, Deserializer, IgnoredAny, Visitor};

use self::buffered::StandIns;
pub(super) use self::buffered::{note_error, note_unexpected};
use self::compound::{Entries, Variant};
use super::grown::FirstField;
use super::numbers::Number;
use super::outline::{Outline, Reading, Step};
use super::{Depth, Error, Form, Ignored, NULL, SOME, marks, unmarked};

/// Decodes a whole value, and reports what its type has ignored.
///
/// # Errors
///
/// The bytes are no `T`, or are nested too deeply.
pub fn decode<T: DeserializeOwned>(cbor: &[u8]) -> Result<(T, Ignored), Error> {
    read(cbor, None, |decoder| T::deserialize(decoder)).map(|(value, decoder)| (value, decoder.ignored))
}

/// Like [`decode`], and also reads the value of a newtype as the first field of a struct whose other fields have defaults.
///
/// # Errors
///
/// As for [`decode`].
pub fn decode_grown<T: DeserializeOwned>(cbor: &[u8]) -> Result<(T, Ignored), Error> {
    let plain = decode(cbor);
    // A struct whose fields all have defaults ignores the entries of a map.
    let is_map = Decoder::new(unmarked(cbor)).major() == Some(MAP);
    if plain.as_ref().is_ok_and(|(_, ignored)| ignored.fields.is_empty() || !is_map) {
        return plain;
    }
    let grown = read(cbor, None, |decoder| {
        let keys = BTreeMap::<String, IgnoredAny>::deserialize(&mut Decoder::new(decoder.rest));
        T::deserialize(FirstField {
            keys: keys.unwrap_or_default().into_keys().collect(),
            value: Some(decoder),
        })
    });
    match grown.ok().filter(|(_, decoder)| decoder.ignored.fields.is_empty()) {
        Some((value, decoder)) => Ok((value, Ignored { lacks_fields: true, ..decoder.ignored })),
        None => plain,
    }
}

/// Decodes a whole value, and reports whether it has a `HashMap` or `HashSet` of several elements. Those have another order each time
/// that they are decoded. A flattened or untagged part is not examined.
///
/// # Errors
///
/// As for [`decode`].
pub fn decode_noting_hash_order<T: DeserializeOwned>(cbor: &[u8]) -> Result<(T, bool), Error> {
    let (value, decoder) = read(cbor, Some(false), |decoder| T::deserialize(decoder))?;
    Ok((value, decoder.has_hash_order == Some(true)))
}

/// How a `T` reads a value. `None` if it cannot.
#[must_use]
pub fn outline_of<T: DeserializeOwned>(cbor: &[u8]) -> Option<Outline> {
    let outlined = read(cbor, None, |decoder| {
        decoder.outline = Some(Box::new(Outline::new()));
        T::deserialize(decoder)
    });
    let (_, decoder) = outlined.ok()?;
    let mut outline = *decoder.outline?;
    outline.depends_on_form = decoder.was_asked.get();
    Some(outline)
}

/// A value from JSON has no mark. So one that does not fit the compact form is also tried in the readable one.
fn read<'de, T>(
    cbor: &'de [u8],
    has_hash_order: Option<bool>,
    deserialize: fn(&mut Decoder<'de>) -> Result<T, Error>,
) -> Result<(T, Decoder<'de>), Error> {
    let attempt = |form, stand_ins| {
        let mut decoder = Decoder { has_hash_order, stand_ins, ..Decoder::new(unmarked(cbor)) };
        decoder.ignored.form = form;
        (deserialize(&mut decoder).and_then(|value| decoder.end().map(|()| value)), decoder)
    };
    let (mut result, mut decoder) = attempt(Form::of(cbor), StandIns::default());
    if result.is_err() && decoder.ignored.form == Form::Compact && decoder.was_asked.get() {
        let (again, further) = attempt(Form::Readable, StandIns::default());
        if again.is_ok() || further.rest.len() < decoder.rest.len() {
            (result, decoder) = (again, further);
        }
    }
    let Ignored { may_differ, ref marked, form, .. } = decoder.ignored;
    if result.is_ok() && may_differ && (decoder.has_bytes_like_text || !marked.is_empty()) {
        return buffered::settle((result, decoder), &|stand_ins| attempt(form, stand_ins));
    }
    result.map(|value| (value, decoder))
}

/// What a type asks for when it reads a value in the compact form, until its first error.
#[derive(Default)]
pub(super) struct Expected {
    /// The types of the integers and booleans.
    pub(super) integers: Vec<&'static str>,
    /// A struct has its fields in another order than the value.
    pub(super) has_other_order: bool,
}

pub(super) fn expected<T: DeserializeOwned>(cbor: &[u8]) -> Expected {
    let mut decoder = Decoder { expected: Some(Expected::default()), ..Decoder::new(cbor) };
    drop(T::deserialize(&mut decoder));
    decoder.expected.unwrap_or_default()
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
    /// A type has asked for the form.
    was_asked: Cell<bool>,
    /// The key of a map is being read, which JSON can write only as a text.
    is_in_key: bool,
    /// `None` if nobody asks.
    expected: Option<Expected>,
    stand_ins: StandIns,
    /// serde's buffer has got bytes that a string would accept.
    has_bytes_like_text: bool,
    /// `None` if nobody asks.
    outline: Option<Box<Outline>>,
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
            was_asked: Cell::new(false),
            is_in_key: false,
            expected: None,
            stand_ins: StandIns::default(),
            has_bytes_like_text: false,
            outline: None,
        }
    }

    fn end(&mut self) -> Result<(), Error> {
        if !self.ignored.is_partial {
            self.ignored.map_keys = Vec::new();
        }
        if self.rest.is_empty() { Ok(()) } else { Err(Error::new("bytes follow the value")) }
    }

    /// `expected` names it in an error.
    #[inline]
    fn item<T: Decode<'de>>(&mut self, expected: &'static str) -> Result<T, Error> {
        T::decode(self).map_err(|_| mismatch(expected))
    }

    #[inline]
    fn scalar<T: Decode<'de> + std::str::FromStr + ToString>(
        &mut self,
        expected: &'static str,
    ) -> Result<T, Error> {
        if let Some(Expected { integers, .. }) = &mut self.expected {
            integers.push(expected);
        }
        if self.is_in_key && self.major() == Some(TEXT) {
            // Otherwise "7" and "007" would become one key.
            let text = self.item::<&str>(expected)?;
            return text
                .parse()
                .ok()
                .filter(|key: &T| key.to_string() == text)
                .ok_or_else(|| mismatch(expected));
        }
        self.item(expected)
    }

    /// serde_json's `RawValue` writes itself as a struct with its text, and a tool gives the value itself.
    fn raw_json<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value, Error> {
        #[cfg(feature = "cbor")]
        if self
            .rest
            .split_first()
            .is_none_or(|(head, rest)| *head != MAP_OF_ONE || texts(rest).next() != Some(RAW_JSON))
        {
            let text = serde_json::Value::deserialize(self)?.to_string();
            return visitor.visit_map(serde::de::value::MapDeserializer::new([(RAW_JSON, text)].into_iter()));
        }
        self.deserialize_map(visitor)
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

    #[inline]
    fn note(&mut self, note: impl FnOnce(&mut Outline)) {
        // Only a rare reading has an outline. Its code must not keep the decoder from being inlined.
        #[cold]
        #[inline(never)]
        fn apply(outline: &mut Outline, note: impl FnOnce(&mut Outline)) {
            note(outline);
        }
        if let Some(outline) = &mut self.outline {
            apply(outline, note);
        }
    }

    /// Like [`inner`](Self::inner), for a part that has its own place in the outline.
    #[inline]
    fn child<T>(
        &mut self,
        step: Step<'_>,
        read: impl FnOnce(&mut Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.depth.enter()?;
        self.note(|outline| outline.enter(step, size_of::<T>()));
        let value = read(self);
        self.note(Outline::leave);
        self.depth.leave();
        value
    }

    /// `of_struct` has the name and the fields of a struct.
    fn entries<'a>(
        &'a mut self,
        major: u8,
        of_struct: Option<(&'static str, &'static [&'static str])>,
    ) -> Result<Entries<'a, 'de>, Error> {
        let left = match self.major() {
            Some(LIST) if major == LIST => Array::len(self).ok(),
            Some(MAP) if major == MAP => Map::len(self).ok(),
            _ => None,
        };
        let left = left.ok_or_else(|| mismatch(if major == LIST { "a list" } else { "a struct or map" }))?;
        Ok(Entries::new(self, left, of_struct))
    }

    /// A value that came as JSON may have an integer in the place of a float.
    fn number(&mut self) -> Result<Number, Error> {
        match (self.major(), self.rest.first()) {
            (_, Some(&F32)) => self.item::<f32>("a float").map(Number::from),
            (Some(UNSIGNED | NEGATIVE), _) => self.item::<i128>("a float").map(Number::from),
            _ => self.item::<f64>("a float").map(Number::from),
        }
    }

    fn marked_text(&mut self) -> Result<&'de str, Error> {
        let text: &str = self.item("`&str`")?;
        self.ignored.marked.insert(text.to_owned());
        Ok(text)
    }

    /// Reads an item as the type that it has in CBOR.
    fn untyped<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value, Error> {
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
            (_, Some(F32)) => self.deserialize_f32(visitor),
            (_, Some(F64)) => self.deserialize_f64(visitor),
            _ => self.deserialize_bool(visitor),
        }
    }
}

#[cold]
fn mismatch(expected: &str) -> Error {
    Error::new(format_args!("the value does not fit {expected}"))
}

#[cold]
fn lacks_option(type_name: &str) -> Error {
    Error::new(format_args!(
        "`Some(None)` does not fit `{type_name}`: keep both options, and give a `deserialize_with` its `serialize_with`"
    ))
}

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
        visitor.visit_borrowed_str(self.item("`&str`")?)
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
        self.note(|outline| outline.read_as(Reading::Tuple));
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.ignored.lacks_fields |= Array::len(&mut Decoder::new(self.rest)).ok() != Some(Some(length));
        self.note(|outline| outline.read_struct(Reading::Tuple, &[], Some(Layout::new::<V::Value>())));
        self.deserialize_seq(visitor)
    }

    /// What is built this way is later walked by recursions without a limit of their own. So its depth has a low one.
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.untyped_levels >= UNTYPED_LEVELS_MAX {
            return Err(Error::new("the value is nested too deeply to be read without its type"));
        }
        (self.ignored.is_partial, self.untyped_levels) = (true, self.untyped_levels + 1);
        self.note(|outline| outline.read_as(Reading::Untyped));
        let value =
            if buffered::is_buffer::<V::Value>() { self.buffer(visitor) } else { self.untyped(visitor) };
        self.untyped_levels -= 1;
        value
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_f32(self.number()?.to_f32().ok_or_else(|| mismatch("`f32`"))?)
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_f64(self.number()?.to_f64().ok_or_else(|| mismatch("a float"))?)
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
        let value = self.inner(|decoder| visitor.visit_some(decoder));
        value.map_err(|error| if holds_none { lacks_option(type_name::<V::Value>()) } else { error })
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
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        // A variant has no name, and the size of its enum.
        self.note(|outline| {
            outline.read_struct(Reading::Struct, fields, (!name.is_empty()).then(Layout::new::<V::Value>));
        });
        let mut entries = self.entries(MAP, Some((name, fields)))?;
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
        let name = self.item("an enum")?;
        self.note(|outline| {
            if type_name::<V>().contains("AdjacentlyTagged") {
                outline.untype_parent();
            }
            outline.read_as(Reading::Enum);
            outline.enter(Step::Name(name), 0);
        });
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

const RAW_JSON: &str = "$serde_json::private::RawValue";

const UNTYPED_LEVELS_MAX: usize = 128;
