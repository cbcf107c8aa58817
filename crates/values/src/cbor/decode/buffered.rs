//! Keeps a `String` variant from taking bytes, or a [marked](crate::cbor::marks) text.
//!
//! A [trial](refusals) with a stand-in, which no string accepts, shows whether a string comes first.

use std::collections::BTreeSet;

use cbor4ii::core::types::Bytes;
use serde::de::Visitor;
use serde::de::value::SeqDeserializer;

use super::decoder::{BYTES, Decoder, F32, F64, NEGATIVE, TEXT, UNSIGNED};
use super::untagged::Occurrence;
use crate::cbor::numbers::is_long_decimal;
use crate::cbor::refusals::{self, BINARY};
use crate::cbor::{Error, marks};
use crate::erased::{Attempt, Target};

/// What the buffer gets in place of the stored items.
#[derive(Clone, Default)]
pub(super) struct StandIns {
    bytes: ForBytes,
    text: Option<(String, ForText)>,
}

/// For the bytes that are valid UTF-8.
#[derive(Clone, Default)]
enum ForBytes {
    #[default]
    Themselves,
    Spoiled,
    /// As in JSON, for those that are in this set when they are spoiled.
    Lists(BTreeSet<Vec<u8>>),
}

#[derive(Clone, Copy)]
enum ForText {
    Binary,
    Nonsense,
}

/// Repeats the reading of `cbor` if `decoder` has given bytes to a string, and fails if a string has taken a marked text.
#[cold]
pub(super) fn settle<'de>(
    decoder: &mut Decoder<'de>,
    cbor: &'de [u8],
    target: &mut dyn Target,
) -> Result<(), Error> {
    let (form, type_name) = (decoder.ignored.form, target.target_type());
    let trial = |target: &mut dyn Target, stand_ins| {
        let mut decoder = Decoder { stand_ins, ..Decoder::new(cbor) };
        refusals::watch(|| decoder.whole(form, target, Attempt::Trial).is_ok())
    };
    let mut bytes = ForBytes::Themselves;
    if decoder.has_bytes_like_text {
        let (fits, refusals) = trial(target, StandIns { bytes: ForBytes::Spoiled, text: None });
        if fits && !refusals.by_strings.is_empty() {
            bytes = ForBytes::Lists(refusals.by_strings);
            *decoder = decoder.again(cbor, StandIns { bytes: bytes.clone(), text: None });
            decoder.whole(form, target, Attempt::Kept).map_err(|_| Error::other_variant(type_name))?;
        }
    }
    let is_taken = |text: &String| {
        let mut with = |stand_in: Option<ForText>| {
            let text = stand_in.map(|stand_in| (text.clone(), stand_in));
            trial(target, StandIns { bytes: bytes.clone(), text })
        };
        let (fits, refusals) = with(Some(ForText::Binary));
        if !refusals.by_strings.contains(BINARY) || !(fits || refusals.has_later_variant) {
            return false;
        }
        // A variant that parses the text may come before the string, or may read a `String` itself.
        let (fits, refusals) = with(Some(ForText::Nonsense));
        fits && refusals.count == with(None).1.count
    };
    let is_misread = decoder.ignored.marked.iter().take(MARKED_MAX).any(is_taken);
    if is_misread { Err(Error::other_variant(type_name)) } else { Ok(()) }
}

impl<'de> Decoder<'de> {
    #[inline]
    pub(super) fn may_have_misread_text(&self) -> bool {
        self.ignored.may_differ && (self.has_bytes_like_text || !self.ignored.marked.is_empty())
    }

    /// Reads an item into serde's buffer. A tagged or flattened part does that for each field, and an untagged enum for itself.
    pub(super) fn buffer<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value, Error> {
        self.ignored.may_differ = true;
        let Some(holder) = self.holder.take() else { return self.buffer_item(visitor) };
        let bytes_to_end = self.rest.len();
        let value = self.buffer_item(visitor)?;
        self.ignored.has_untagged = true;
        self.untagged.push(Occurrence { holder, bytes_to_end, bytes: bytes_to_end - self.rest.len() });
        refusals::begin_enum();
        Ok(value)
    }

    fn buffer_item<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value, Error> {
        let start = self.rest;
        match (self.major(), self.rest.first().copied()) {
            (Some(BYTES), _) => self.buffer_bytes(visitor),
            (Some(TEXT), Some(marks::HEAD)) => match (self.marked_text()?, &self.stand_ins.text) {
                (text, Some((tried, ForText::Binary))) if text == tried => visitor.visit_bytes(BINARY),
                (text, Some((tried, ForText::Nonsense))) if text == tried => visitor.visit_str("?"),
                (text, _) => visitor.visit_borrowed_str(text),
            },
            (Some(TEXT), _) => {
                let text: &str = self.item("`&str`")?;
                if is_long_decimal(text) {
                    self.ignored.long_decimals.push(text.to_owned());
                    self.suspect(start);
                }
                visitor.visit_borrowed_str(text)
            }
            (Some(UNSIGNED | NEGATIVE), _) | (_, Some(F32 | F64)) => {
                let number = self.number()?;
                if !number.is_small() {
                    self.ignored.buffered_numbers.insert(number);
                    self.suspect(start);
                }
                self.rest = start;
                self.untyped(visitor)
            }
            _ => self.untyped(visitor),
        }
    }

    fn suspect(&mut self, start: &[u8]) {
        if let Some(suspects) = &mut self.suspects {
            suspects.push(start.len());
        }
    }

    fn buffer_bytes<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value, Error> {
        let bytes = self.item::<Bytes<&[u8]>>("bytes")?.0;
        if str::from_utf8(bytes).is_err() {
            return visitor.visit_borrowed_bytes(bytes);
        }
        self.has_bytes_like_text = true;
        // The length stays, because an id checks it.
        let spoiled = || [&[0xFF], bytes.get(1..).unwrap_or_default()].concat();
        match &self.stand_ins.bytes {
            ForBytes::Spoiled => visitor.visit_byte_buf(spoiled()),
            ForBytes::Lists(taken) if taken.contains(&spoiled()) => {
                visitor.visit_seq(SeqDeserializer::new(bytes.iter().copied()))
            }
            _ => visitor.visit_borrowed_bytes(bytes),
        }
    }
}

/// Each takes up to three trials. A writer marks one text for each variant of its types.
const MARKED_MAX: usize = 64;
