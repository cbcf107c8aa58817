//! The position in a value, what was noticed up to it, and the items of CBOR.

use std::alloc::Layout;
use std::cell::Cell;
use std::convert::Infallible;

use cbor4ii::core::dec::{self, Decode, Reference};
use cbor4ii::core::types::{Array, Map};
use serde::de;

use super::Expected;
use super::buffered::StandIns;
use super::compound::Entries;
use super::untagged::Occurrence;
use crate::assumptions::{is_buffer, reads_adjacent_tag};
use crate::cbor::numbers::{Number, is_long_decimal};
use crate::cbor::outline::{Outline, Reading, Step};
use crate::cbor::{Depth, Error, Form, Ignored, refusals};
use crate::erased::{Attempt, Target};

pub(crate) struct Decoder<'de> {
    pub(super) rest: &'de [u8],
    pub(super) depth: Depth,
    pub(super) untyped_levels: usize,
    pub(super) ignored: Ignored,
    /// A type has asked for the form.
    pub(super) was_asked: Cell<bool>,
    /// The key of a map is being read, which JSON can write only as a text.
    pub(super) is_in_key: bool,
    /// `None` if nobody asks.
    pub(super) expected: Option<Expected>,
    pub(super) stand_ins: StandIns,
    /// serde's buffer has got bytes that a string would accept.
    pub(super) has_bytes_like_text: bool,
    /// `None` if nobody asks.
    pub(super) outline: Option<Box<Outline>>,
    /// The type of the part that was entered last, unless that is serde's buffer.
    pub(super) holder: Option<&'static str>,
    pub(super) untagged: Vec<Occurrence>,
    /// The items in serde's buffer that some reader would round, each by the bytes from its start to the end. `None` if nobody asks.
    pub(super) suspects: Option<Vec<usize>>,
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
    #[inline]
    pub(super) fn new(cbor: &'de [u8]) -> Self {
        Self {
            rest: cbor,
            depth: Depth::new(),
            untyped_levels: 0,
            ignored: Ignored::default(),
            was_asked: Cell::new(false),
            is_in_key: false,
            expected: None,
            stand_ins: StandIns::default(),
            has_bytes_like_text: false,
            outline: None,
            holder: None,
            untagged: Vec::new(),
            suspects: None,
        }
    }

    /// A decoder for another attempt, which notes the same things.
    pub(super) fn again(&self, cbor: &'de [u8], stand_ins: StandIns) -> Self {
        Self {
            outline: self.outline.as_ref().map(|_| Box::new(Outline::new())),
            suspects: self.suspects.as_ref().map(|_| Vec::new()),
            stand_ins,
            ..Self::new(cbor)
        }
    }

    /// Reads all that is left as one value.
    pub(super) fn whole(
        &mut self,
        form: Form,
        target: &mut dyn Target,
        attempt: Attempt,
    ) -> Result<(), Error> {
        let errors = refusals::total();
        self.ignored.form = form;
        self.holder = holder(target.target_type());
        target.read_cbor(self, attempt)?;
        self.ignored.has_recovered = refusals::total() != errors;
        self.end()
    }

    fn end(&mut self) -> Result<(), Error> {
        self.ignored.has_map_keys |= !self.ignored.map_keys.is_empty();
        if !self.ignored.is_partial {
            self.ignored.map_keys = Vec::new();
        }
        if self.rest.is_empty() { Ok(()) } else { Err(Error::new("bytes follow the value")) }
    }

    /// `expected` names it in an error.
    #[inline]
    pub(super) fn item<T: Decode<'de>>(&mut self, expected: &'static str) -> Result<T, Error> {
        T::decode(self).map_err(|_| mismatch(expected))
    }

    #[inline]
    pub(super) fn scalar<T: Decode<'de> + std::str::FromStr + ToString>(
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

    /// Skips a prefix, if it is there.
    #[inline]
    pub(super) fn skip(&mut self, prefix: &[u8]) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    pub(super) fn major(&self) -> Option<u8> {
        self.rest.first().map(|head| head >> 5)
    }

    /// Call it only from functions that are not generic, because each closure is compiled with three functions.
    #[inline]
    pub(super) fn note(&mut self, note: impl FnOnce(&mut Outline)) {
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

    #[inline]
    pub(super) fn note_reading(&mut self, reading: Reading) {
        self.note(|outline| outline.read_as(reading));
    }

    #[inline]
    pub(super) fn note_struct(&mut self, reading: Reading, fields: &[&'static str], layout: Option<Layout>) {
        self.note(|outline| outline.read_struct(reading, fields, layout));
    }

    #[inline]
    pub(super) fn note_variant(&mut self, name: &str, visitor: &str) {
        self.note(|outline| {
            if reads_adjacent_tag(visitor) {
                outline.untype_parent();
            }
            outline.read_as(Reading::Enum);
            outline.enter(Step::Name(name), 0);
        });
    }

    /// Begins a part that has its own place in the outline. Its type is that [`holder`], of this size.
    #[inline]
    pub(super) fn enter_child(
        &mut self,
        step: Step<'_>,
        holder: Option<&'static str>,
        bytes: usize,
    ) -> Result<(), Error> {
        self.depth.enter()?;
        self.holder = holder;
        self.note(|outline| outline.enter(step, bytes));
        Ok(())
    }

    #[inline]
    pub(super) fn leave_child(&mut self) {
        self.note(Outline::leave);
        self.depth.leave();
    }

    /// The entries of a list or a map, for a visitor that makes a `collection` of them.
    #[inline]
    pub(super) fn collection<'a>(
        &'a mut self,
        major: u8,
        visitor: &dyn de::Expected,
    ) -> Result<Entries<'a, 'de>, Error> {
        self.entries(major, None).inspect_err(|_| refusals::note_reader(visitor))
    }

    /// A text for a visitor.
    #[inline]
    pub(super) fn text(&mut self, visitor: &dyn de::Expected, is_decimal: bool) -> Result<&'de str, Error> {
        let text = self.item("`&str`").inspect_err(|_| refusals::note_reader(visitor))?;
        if is_decimal && is_long_decimal(text) { Err(rounded()) } else { Ok(text) }
    }

    /// `of_struct` has the name and the fields of a struct.
    pub(super) fn entries<'a>(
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
    pub(super) fn number(&mut self) -> Result<Number, Error> {
        match (self.major(), self.rest.first()) {
            (_, Some(&F32)) => self.item::<f32>("a float").map(Number::from),
            (Some(UNSIGNED | NEGATIVE), _) => self.item::<i128>("a float").map(Number::from),
            _ => self.item::<f64>("a float").map(Number::from),
        }
    }

    pub(super) fn marked_text(&mut self) -> Result<&'de str, Error> {
        let text: &str = self.item("`&str`")?;
        self.ignored.marked.insert(text.to_owned());
        Ok(text)
    }
}

#[cold]
pub(super) fn mismatch(expected: &str) -> Error {
    Error::new(format_args!("the value does not fit {expected}"))
}

/// The name of the type that the next item is read as, unless that is serde's buffer. Call it where the name is a constant.
#[inline]
pub(super) fn holder(type_name: &'static str) -> Option<&'static str> {
    (!is_buffer(type_name)).then_some(type_name)
}

pub(super) fn rounded() -> Error {
    mismatch("a `Decimal`, and would be rounded")
}

/// The major types, and the first bytes of other items.
pub(super) const UNSIGNED: u8 = 0;
pub(super) const NEGATIVE: u8 = 1;
pub(super) const BYTES: u8 = 2;
pub(super) const TEXT: u8 = 3;
pub(super) const LIST: u8 = 4;
pub(super) const MAP: u8 = 5;
pub(super) const MAP_OF_ONE: u8 = 0xA1;
pub(super) const BIG_UNSIGNED: u8 = 0xC2;
pub(super) const BIG_NEGATIVE: u8 = 0xC3;
pub(super) const F32: u8 = 0xFA;
pub(super) const F64: u8 = 0xFB;
