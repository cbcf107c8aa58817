//! From CBOR to serde: reads a whole value, and reads it again where one attempt does not decide.

mod buffered;
mod compound;
mod decoder;
mod deserializer;
mod rounding;
mod untagged;

use std::any::type_name;
use std::collections::{BTreeMap, BTreeSet};

use cbor4ii::core::types::{Array, Map};
use serde::de::{Deserialize, DeserializeOwned, IgnoredAny};

use self::buffered::StandIns;
use self::decoder::{Decoder, LIST, MAP, ReadValue, TEXT};
use super::grown::FirstField;
use super::outline::{Outline, Part, Reading};
use super::{BREAK, Error, Form, Ignored, NULL, SOME, unmarked};
use crate::hash::{hash, mix};

/// Decodes a whole value, and reports what its type has ignored.
///
/// # Errors
///
/// The bytes are no `T`, or are nested too deeply.
pub fn decode<T: DeserializeOwned>(cbor: &[u8]) -> Result<(T, Ignored), Error> {
    let mut decoder = Decoder::new(cbor);
    let value = read(&mut decoder, |decoder| T::deserialize(decoder))?;
    Ok((value, decoder.ignored))
}

/// Decodes a whole value. Unlike [`Ignored::check_numbers`], it finds a rounded number without `Serialize`.
///
/// # Errors
///
/// As for [`decode`], and if a flattened, tagged or untagged part would round a number.
pub fn decode_exact<T: DeserializeOwned>(cbor: &[u8]) -> Result<T, Error> {
    read_exact(&mut Decoder::new(cbor))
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
    let mut decoder = Decoder::new(cbor);
    let grown = read(&mut decoder, |decoder| {
        let keys = BTreeMap::<String, IgnoredAny>::deserialize(&mut Decoder::new(decoder.rest));
        T::deserialize(FirstField {
            keys: keys.unwrap_or_default().into_keys().collect(),
            value: Some(decoder),
        })
    });
    match grown.ok().filter(|_| decoder.ignored.fields.is_empty()) {
        Some(value) => Ok((value, Ignored { lacks_fields: true, ..decoder.ignored })),
        None => plain,
    }
}

/// Decodes a whole value, and reports whether it has a `HashMap` or `HashSet` of several elements. Those have another order each time
/// that they are decoded. A flattened or untagged part is not examined.
///
/// # Errors
///
/// As for [`decode`], and if such a part would round a number.
pub fn decode_noting_hash_order<T: DeserializeOwned>(cbor: &[u8]) -> Result<(T, bool), Error> {
    let mut decoder = Decoder { has_hash_order: Some(false), ..Decoder::new(cbor) };
    let value = read_exact(&mut decoder)?;
    Ok((value, decoder.has_hash_order == Some(true)))
}

/// How a `T` reads a value. `None` if it cannot.
#[must_use]
pub fn outline_of<T: DeserializeOwned>(cbor: &[u8]) -> Option<Outline> {
    let mut decoder = Decoder::new(cbor);
    let outlined = read(&mut decoder, |decoder| {
        decoder.outline = Some(Box::new(Outline::new()));
        T::deserialize(decoder)
    });
    outlined.ok()?;
    let mut outline = *decoder.outline?;
    outline.depends_on_form = decoder.was_asked.get();
    Some(outline)
}

/// A field with a value that its struct in the outline lacks. It also reads a value that is too deep to be read without its type.
///
/// # Errors
///
/// The bytes are malformed, or too deep for any type.
pub fn field_beyond<'a>(outline: &Outline, cbor: &'a [u8]) -> Result<Option<&'a str>, Error> {
    field_beyond_part(outline.whole(), &mut Decoder::new(unmarked(cbor)))
}

fn field_beyond_part<'a>(
    part: Option<Part<'_>>,
    decoder: &mut Decoder<'a>,
) -> Result<Option<&'a str>, Error> {
    let major = decoder.major();
    let (part, length) = match (part.filter(|part| part.reading() != Reading::Untyped), major) {
        (Some(part), Some(LIST)) => (part, Array::len(decoder)),
        (Some(part), Some(MAP)) => (part, Map::len(decoder)),
        _ => return IgnoredAny::deserialize(decoder).map(|_| None),
    };
    let length = length.map_err(|_| Error::new("a length is malformed"))?;
    for position in 0..length.unwrap_or(usize::MAX) {
        if length.is_none() && decoder.skip(&[BREAK]) {
            break;
        }
        let inner = if major == Some(LIST) {
            part.element(position)
        } else {
            let name = texts(decoder.rest).next().unwrap_or_default();
            IgnoredAny::deserialize(&mut *decoder)?;
            let inner = part.entry(name);
            if inner.is_none() && part.reading() == Reading::Struct && !decoder.rest.starts_with(&[NULL]) {
                return Ok(Some(name));
            }
            inner
        };
        if let Some(name) = decoder.inner(|decoder| field_beyond_part(inner, decoder))? {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

fn read_exact<T: DeserializeOwned>(decoder: &mut Decoder<'_>) -> Result<T, Error> {
    let cbor = unmarked(decoder.rest);
    let deserialize: ReadValue<T> = |decoder| {
        decoder.suspects = Some(Vec::new());
        T::deserialize(decoder)
    };
    let value = read(decoder, deserialize)?;
    let Some(suspects) = decoder.suspects.take().filter(|suspects| !suspects.is_empty()) else {
        return Ok(value);
    };
    let trial = |bytes: &[u8]| {
        let mut again = Decoder { stand_ins: decoder.stand_ins.clone(), ..Decoder::new(bytes) };
        let fits = again.whole(decoder.ignored.form, deserialize).is_ok();
        (fits, bytes.len() - again.rest.len())
    };
    let mut search = rounding::Search {
        cbor,
        suspects: suspects.into_iter().map(|bytes_to_end| cbor.len() - bytes_to_end).collect(),
        has_recovered: decoder.ignored.has_recovered,
        read: &trial,
        spent_bytes: 0,
    };
    let of_type = mix(hash(type_name::<T>().as_bytes()), decoder.ignored.form as u64);
    if search.finds_rounded(of_type) { Err(Error::rounded(type_name::<T>())) } else { Ok(value) }
}

/// Leaves `decoder` with what the last attempt has noticed.
#[inline]
fn read<T>(decoder: &mut Decoder<'_>, deserialize: ReadValue<T>) -> Result<T, Error> {
    let form = Form::of(decoder.rest);
    let cbor = unmarked(decoder.rest);
    decoder.rest = cbor;
    match decoder.whole(form, deserialize) {
        Ok(value) if !decoder.may_have_misread_text() && decoder.untagged.is_empty() => Ok(value),
        first => reconsider(first, decoder, cbor, deserialize),
    }
}

#[inline(never)]
fn reconsider<'de, T>(
    mut result: Result<T, Error>,
    decoder: &mut Decoder<'de>,
    cbor: &'de [u8],
    deserialize: ReadValue<T>,
) -> Result<T, Error> {
    let has_hash_order = decoder.has_hash_order.map(|_| false);
    let attempt = |form, stand_ins| {
        let mut decoder = Decoder { has_hash_order, stand_ins, ..Decoder::new(cbor) };
        (decoder.whole(form, deserialize), decoder)
    };
    // A value from JSON has no mark. So one that does not fit the compact form is also tried in the readable one.
    if result.is_err() && decoder.ignored.form == Form::Compact && decoder.was_asked.get() {
        let (again, further) = attempt(Form::Readable, StandIns::default());
        if again.is_ok() || further.rest.len() < decoder.rest.len() {
            (result, *decoder) = (again, further);
        }
    }
    let form = decoder.ignored.form;
    let mut value = result?;
    if decoder.may_have_misread_text() {
        value = buffered::settle(value, decoder, &|stand_ins| attempt(form, stand_ins))?;
    }
    let trial = |bytes: &[u8]| drop(Decoder::new(bytes).whole(form, deserialize));
    decoder.ignored.twins = untagged::check(type_name::<T>(), cbor, &decoder.untagged, &trial)?;
    Ok(value)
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

/// The texts of a value, at any depth.
pub(super) fn nested_texts(cbor: &[u8]) -> BTreeSet<&str> {
    let mut decoder = Decoder::new(unmarked(cbor));
    let mut texts = BTreeSet::new();
    loop {
        let has_read = match decoder.major() {
            Some(TEXT) => decoder.item("a text").map(|text| texts.insert(text)).is_ok(),
            Some(LIST) => Array::len(&mut decoder).is_ok(),
            Some(MAP) => Map::len(&mut decoder).is_ok(),
            Some(_) => {
                decoder.skip(&[BREAK]) || decoder.skip(SOME) || IgnoredAny::deserialize(&mut decoder).is_ok()
            }
            None => false,
        };
        if !has_read {
            return texts;
        }
    }
}
