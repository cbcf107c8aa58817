//! The position in a value, what was noticed up to it, and the items of CBOR.

use std::any::type_name;
use std::cell::Cell;
use std::convert::Infallible;

use cbor4ii::core::dec::{self, Decode, Reference};
use cbor4ii::core::types::{Array, Map};

use super::Expected;
use super::buffered::StandIns;
use super::compound::Entries;
use super::untagged::Occurrence;
use crate::assumptions::is_buffer;
use crate::cbor::numbers::Number;
use crate::cbor::outline::{Outline, Step};
use crate::cbor::{Depth, Error, Form, Ignored, refusals};

pub(super) struct Decoder<'de> {
    pub(super) rest: &'de [u8],
    pub(super) depth: Depth,
    pub(super) untyped_levels: usize,
    pub(super) ignored: Ignored,
    /// `None` if nobody asks.
    pub(super) has_hash_order: Option<bool>,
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

pub(super) type ReadValue<T> = fn(&mut Decoder<'_>) -> Result<T, Error>;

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
            has_hash_order: None,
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

    /// Reads all that is left as one value.
    pub(super) fn whole<T>(&mut self, form: Form, deserialize: ReadValue<T>) -> Result<T, Error> {
        let errors = refusals::total();
        self.ignored.form = form;
        self.begin::<T>();
        let value = deserialize(self)?;
        self.ignored.has_recovered = refusals::total() != errors;
        self.end().map(|()| value)
    }

    /// The next item is read as a `T`.
    #[inline]
    pub(super) fn begin<T>(&mut self) {
        self.holder = (!is_buffer::<T>()).then(type_name::<T>);
    }

    fn end(&mut self) -> Result<(), Error> {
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

    #[inline]
    pub(super) fn inner<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        self.depth.enter()?;
        let value = read(self);
        self.depth.leave();
        value
    }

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

    /// Like [`inner`](Self::inner), for a part that has its own place in the outline.
    #[inline]
    pub(super) fn child<T>(
        &mut self,
        step: Step<'_>,
        read: impl FnOnce(&mut Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.depth.enter()?;
        self.begin::<T>();
        self.note(|outline| outline.enter(step, size_of::<T>()));
        let value = read(self);
        self.note(Outline::leave);
        self.depth.leave();
        value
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
