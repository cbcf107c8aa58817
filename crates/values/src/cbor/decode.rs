//! From CBOR to serde: reads a whole value, and reads it again where one attempt does not decide.

mod buffered;
mod compound;
mod decoder;
mod deserializer;
mod excerpt;
mod rounding;
mod untagged;

use std::any::type_name;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use cbor4ii::core::types::{Array, Map};
use serde::de::{Deserialize, DeserializeOwned, IgnoredAny};

use self::buffered::StandIns;
pub(crate) use self::decoder::Decoder;
use self::decoder::{LIST, MAP, TEXT};
use super::grown::FirstField;
use super::outline::{Outline, Part, Reading};
use super::{BREAK, Error, Form, Ignored, NULL, SOME, unmarked};
use crate::erased::{Attempt, Target, filled};
use crate::hash::{hash, mix};

/// Decodes a whole value, and reports what its type has ignored.
///
/// # Errors
///
/// The bytes are no `T`, or are nested too deeply.
pub fn decode<T: DeserializeOwned>(cbor: &[u8]) -> Result<(T, Ignored), Error> {
    let mut value = None;
    let ignored = decode_into(cbor, &mut value)?;
    Ok((filled(value), ignored))
}

pub(crate) fn decode_into(cbor: &[u8], target: &mut dyn Target) -> Result<Ignored, Error> {
    let mut decoder = Decoder::new(cbor);
    read(&mut decoder, target)?;
    Ok(decoder.ignored)
}

/// Decodes a whole value. Unlike [`Ignored::check_numbers`], it finds a rounded number without `Serialize`.
///
/// # Errors
///
/// As for [`decode`], and if a flattened, tagged or untagged part would round a number.
pub fn decode_exact<T: DeserializeOwned>(cbor: &[u8]) -> Result<T, Error> {
    let mut value = None;
    read_exact(cbor, &mut value)?;
    Ok(filled(value))
}

/// Like [`decode`], and also reads the value of a newtype as the first field of a struct whose other fields have defaults.
///
/// # Errors
///
/// As for [`decode`].
pub fn decode_grown<T: DeserializeOwned>(cbor: &[u8]) -> Result<(T, Ignored), Error> {
    let (mut plain, mut grown) = (None, Grown(None));
    let (ignored, is_grown) = read_grown(cbor, &mut plain, &mut grown)?;
    Ok((filled(if is_grown { grown.0 } else { plain }), ignored))
}

/// Also returns whether the value is in `grown`.
fn read_grown(cbor: &[u8], plain: &mut dyn Target, grown: &mut dyn Target) -> Result<(Ignored, bool), Error> {
    let plain = decode_into(cbor, plain).map(|ignored| (ignored, false));
    // A struct whose fields all have defaults ignores the entries of a map.
    let is_map = Decoder::new(unmarked(cbor)).major() == Some(MAP);
    if plain.as_ref().is_ok_and(|(ignored, _)| ignored.fields.is_empty() || !is_map) {
        return plain;
    }
    match decode_into(cbor, grown) {
        Ok(ignored) if ignored.fields.is_empty() => Ok((Ignored { lacks_fields: true, ..ignored }, true)),
        _ => plain,
    }
}

/// Receives a struct whose first field is the whole value.
struct Grown<T>(Option<T>);

impl<T: DeserializeOwned> Target for Grown<T> {
    fn target_type(&self) -> &'static str {
        type_name::<T>()
    }

    fn read_cbor(&mut self, decoder: &mut Decoder<'_>, attempt: Attempt) -> Result<(), Error> {
        let value = T::deserialize(FirstField { keys: text_keys(decoder.rest), value: Some(decoder) })?;
        if let Attempt::Kept = attempt {
            self.0 = Some(value);
        }
        Ok(())
    }
}

fn text_keys(cbor: &[u8]) -> Vec<String> {
    let keys = BTreeMap::<String, IgnoredAny>::deserialize(&mut Decoder::new(cbor));
    keys.unwrap_or_default().into_keys().collect()
}

/// How a `T` reads a value. `None` if it cannot.
#[must_use]
pub fn outline_of<T: DeserializeOwned>(cbor: &[u8]) -> Option<Outline> {
    read_outline(cbor, &mut None::<T>)
}

fn read_outline(cbor: &[u8], target: &mut dyn Target) -> Option<Outline> {
    let mut decoder = Decoder { outline: Some(Box::new(Outline::new())), ..Decoder::new(cbor) };
    read(&mut decoder, target).ok()?;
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
        decoder.depth.enter()?;
        if let Some(name) = field_beyond_part(inner, decoder)? {
            return Ok(Some(name));
        }
        decoder.depth.leave();
    }
    Ok(None)
}

fn read_exact(cbor: &[u8], target: &mut dyn Target) -> Result<(), Error> {
    let mut decoder = Decoder { suspects: Some(Vec::new()), ..Decoder::new(cbor) };
    read(&mut decoder, target)?;
    let Some(suspects) = decoder.suspects.take().filter(|suspects| !suspects.is_empty()) else {
        return Ok(());
    };
    let (cbor, type_name, target) = (unmarked(cbor), target.target_type(), RefCell::new(target));
    let trial = |bytes: &[u8]| {
        let mut again = Decoder { stand_ins: decoder.stand_ins.clone(), ..Decoder::new(bytes) };
        let fits = again.whole(decoder.ignored.form, *target.borrow_mut(), Attempt::Trial).is_ok();
        (fits, bytes.len() - again.rest.len())
    };
    let suspects = Vec::from_iter(suspects.into_iter().map(|bytes_to_end| cbor.len() - bytes_to_end));
    let reader = rounding::Type {
        place: mix(hash(type_name.as_bytes()), decoder.ignored.form as u64),
        has_recovered: decoder.ignored.has_recovered,
        read: &trial,
    };
    if reader.rounds_any(cbor, &suspects) { Err(Error::rounded(type_name)) } else { Ok(()) }
}

/// Leaves `decoder` with what the last attempt has noticed.
fn read(decoder: &mut Decoder<'_>, target: &mut dyn Target) -> Result<(), Error> {
    let (form, cbor) = (Form::of(decoder.rest), unmarked(decoder.rest));
    decoder.rest = cbor;
    let mut result = decoder.whole(form, target, Attempt::Kept);
    // A value from JSON has no mark. So one that does not fit the compact form is also tried in the readable one.
    if result.is_err() && form == Form::Compact && decoder.was_asked.get() {
        let mut further = decoder.again(cbor, StandIns::default());
        let again = further.whole(Form::Readable, target, Attempt::Kept);
        if again.is_ok() || further.rest.len() < decoder.rest.len() {
            (result, *decoder) = (again, further);
        }
    }
    result?;
    if decoder.may_have_misread_text() {
        buffered::settle(decoder, cbor, target)?;
    }
    if !decoder.untagged.is_empty() {
        let (form, type_name, target) = (decoder.ignored.form, target.target_type(), RefCell::new(target));
        let trial =
            |bytes: &[u8]| drop(Decoder::new(bytes).whole(form, *target.borrow_mut(), Attempt::Trial));
        decoder.ignored.twins = untagged::check(type_name, cbor, &decoder.untagged, &trial)?;
    }
    Ok(())
}

/// What a type asks for when it reads a value in the compact form, until its first error.
#[derive(Default)]
pub(super) struct Expected {
    /// The types of the integers and booleans.
    pub(super) integers: Vec<&'static str>,
    /// A struct has its fields in another order than the value.
    pub(super) has_other_order: bool,
}

pub(super) fn expected(cbor: &[u8], target: &mut dyn Target) -> Expected {
    let mut decoder = Decoder { expected: Some(Expected::default()), ..Decoder::new(cbor) };
    drop(target.read_cbor(&mut decoder, Attempt::Trial));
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
