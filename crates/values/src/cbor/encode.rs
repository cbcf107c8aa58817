//! From serde to CBOR.

use std::any::type_name;
use std::cell::Cell;
use std::convert::Infallible;
use std::fmt::{Display, Write as _};
use std::panic::Location;

use cbor4ii::core::enc::{self, Encode};
use cbor4ii::core::types::{Array, Bytes, Map};
use serde::ser::{self, Serialize, Serializer};

use super::marks::{self, Marks, Source};
use super::{BREAK, Depth, Error, Form, NULL, SOME, exact_length, sort_items};
use crate::assumptions::needs_sorting;
use crate::erased::{Encodable, Unsized};

/// Encodes a value in the compact form.
///
/// # Errors
///
/// Its `Serialize` fails, or it is nested too deeply.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, Error> {
    encode_as(value, Form::Compact)
}

/// Encodes a value in either form.
///
/// # Errors
///
/// As for [`encode`].
pub fn encode_as<T: Serialize + ?Sized>(value: &T, form: Form) -> Result<Vec<u8>, Error> {
    unsorted(&Unsized(value), form)
}

pub(crate) fn unsorted(value: &dyn Encodable, form: Form) -> Result<Vec<u8>, Error> {
    Encoder::new(form, false).whole(value)
}

/// Like [`encode_as`], with equal bytes for equal hash maps and hash sets.
///
/// # Errors
///
/// As for [`encode`].
pub fn encode_sorted<T: Serialize + ?Sized>(value: &T, form: Form) -> Result<Vec<u8>, Error> {
    sorted(&Unsized(value), form)
}

pub(crate) fn sorted(value: &dyn Encodable, form: Form) -> Result<Vec<u8>, Error> {
    Encoder::new(form, true).whole(value)
}

/// Like [`sorted`], for a value of about this size.
#[cfg(feature = "stored")]
pub(crate) fn sorted_with_capacity(
    value: &dyn Encodable,
    form: Form,
    bytes: usize,
) -> Result<Vec<u8>, Error> {
    Encoder::with_capacity(form, true, bytes).whole(value)
}

/// Like [`encode_sorted`], for a writer that cannot read the value back. A reader fails rather than take an id for a string.
///
/// # Errors
///
/// As for [`encode`].
pub fn encode_unread<T: Serialize + ?Sized>(value: &T, form: Form) -> Result<Vec<u8>, Error> {
    marked(&Unsized(value), form)
}

pub(super) fn marked(value: &dyn Encodable, form: Form) -> Result<Vec<u8>, Error> {
    let mut first = Encoder { marks: Some(Marks::default()), ..Encoder::new(form, true) };
    let bytes = first.whole(value)?;
    match first.marks.filter(|marks| !marks.is_empty()) {
        None => Ok(bytes),
        marks => Encoder { marks, ..Encoder::new(form, true) }.whole(value),
    }
}

pub(crate) struct Encoder {
    bytes: Vec<u8>,
    depth: Depth,
    form: Form,
    /// The number of bytes when a type last asked for the form.
    asked_at: Cell<Option<usize>>,
    sorts: bool,
    marks: Option<Marks>,
    /// The next text is a copy of a marked one.
    keeps_mark: bool,
    /// Room for the text of a `Display`. Growing a new string for each time would be a quarter of the work.
    displayed: String,
}

/// A list or a map that is being written.
pub(crate) struct Compound<'a> {
    encoder: &'a mut Encoder,
    has_length: bool,
}

impl enc::Write for Encoder {
    type Error = Infallible;

    #[inline]
    fn push(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }
}

impl Encoder {
    fn new(form: Form, sorts: bool) -> Self {
        Self::with_capacity(form, sorts, CAPACITY)
    }

    fn with_capacity(form: Form, sorts: bool, bytes: usize) -> Self {
        Self {
            bytes: Vec::with_capacity(bytes),
            depth: Depth::new(),
            form,
            asked_at: Cell::new(None),
            marks: None,
            keeps_mark: false,
            displayed: String::new(),
            sorts,
        }
    }

    fn whole(&mut self, value: &dyn Encodable) -> Result<Vec<u8>, Error> {
        value.write_cbor(self)?;
        if self.asked_at.get().is_some() && self.form == Form::Readable {
            self.bytes.splice(..0, self.form.mark().iter().copied());
        }
        Ok(std::mem::take(&mut self.bytes))
    }

    #[inline]
    pub(crate) fn value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        if let Some(marks) = &mut self.marks {
            marks.enter(type_name::<T>(), size_of_val(value));
        }
        value.serialize(self)
    }

    #[inline]
    fn text(&mut self, text: &str, source: Source) -> Result<(), Error> {
        let has_asked = self.asked_at.get() == Some(self.bytes.len());
        let is_marked = std::mem::take(&mut self.keeps_mark)
            || self.marks.as_mut().is_some_and(|marks| marks.choose(text, source, has_asked));
        if !is_marked {
            return self.item(&text);
        }
        self.bytes.push(marks::HEAD);
        self.bytes.extend((text.len() as u64).to_be_bytes());
        self.bytes.extend_from_slice(text.as_bytes());
        Ok(())
    }

    fn display(&mut self, value: &dyn Display, source: Source) -> Result<(), Error> {
        let mut text = std::mem::take(&mut self.displayed);
        text.clear();
        text.reserve(DISPLAYED_CAPACITY);
        write!(text, "{value}").map_err(Error::new)?;
        let written = self.text(&text, source);
        self.displayed = text;
        written
    }

    #[inline]
    fn item(&mut self, item: &impl Encode) -> Result<(), Error> {
        item.encode(self).map_err(Error::new)
    }

    #[inline]
    fn inner<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.depth.enter()?;
        self.value(value)?;
        self.depth.leave();
        Ok(())
    }

    fn variant(&mut self, name: &str) -> Result<&mut Self, Error> {
        self.map(Some(1))?.encoder.item(&name).map(|()| self)
    }

    fn list(&mut self, length: Option<usize>) -> Result<Compound<'_>, Error> {
        match length {
            Some(length) => Array::bounded(length, self),
            None => Array::unbounded(self),
        }
        .map_err(Error::new)?;
        Ok(Compound { encoder: self, has_length: length.is_some() })
    }

    fn map(&mut self, length: Option<usize>) -> Result<Compound<'_>, Error> {
        match length {
            Some(length) => Map::bounded(length, self),
            None => Map::unbounded(self),
        }
        .map_err(Error::new)?;
        Ok(Compound { encoder: self, has_length: length.is_some() })
    }

    /// Keeps the contents of a `Some`, which begin at `start`, from being read as a `None`.
    fn mark_some(&mut self, start: usize) {
        if self.bytes[start..].starts_with(&[NULL]) || self.bytes[start..].starts_with(SOME) {
            self.bytes.splice(start..start, SOME.iter().copied());
        }
    }
}

impl Compound<'_> {
    /// Writes all its items, and ends it. `collection` is the name of their type.
    fn fill<T>(
        self,
        collection: &str,
        items: impl Iterator<Item = T>,
        write: impl Fn(&mut Encoder, T) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let (sorts, mut starts) = (self.encoder.sorts && needs_sorting(collection), Vec::new());
        for item in items {
            if sorts {
                starts.push(self.encoder.bytes.len());
            }
            write(self.encoder, item)?;
        }
        sort_items(&mut self.encoder.bytes, &starts);
        ser::SerializeSeq::end(self)
    }
}

macro_rules! items {
    ($($method:ident($type:ty);)*) => {
        $(#[inline]
        fn $method(self, value: $type) -> Result<(), Error> {
            self.item(&value)
        })*
    };
}

impl<'a> Serializer for &'a mut Encoder {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Compound<'a>;
    type SerializeTuple = Compound<'a>;
    type SerializeTupleStruct = Compound<'a>;
    type SerializeTupleVariant = Compound<'a>;
    type SerializeMap = Compound<'a>;
    type SerializeStruct = Compound<'a>;
    type SerializeStructVariant = Compound<'a>;

    items! {
        serialize_bool(bool);
        serialize_i8(i8);
        serialize_i16(i16);
        serialize_i32(i32);
        serialize_i64(i64);
        serialize_i128(i128);
        serialize_u8(u8);
        serialize_u16(u16);
        serialize_u32(u32);
        serialize_u64(u64);
        serialize_u128(u128);
        serialize_f32(f32);
        serialize_f64(f64);
    }

    #[inline]
    #[track_caller]
    fn serialize_str(self, value: &str) -> Result<(), Error> {
        self.text(value, Source::Call(Location::caller()))
    }

    fn collect_str<T: Display + ?Sized>(self, value: &T) -> Result<(), Error> {
        self.display(&value, Source::Display(type_name::<T>()))
    }

    fn serialize_char(self, value: char) -> Result<(), Error> {
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }

    fn serialize_bytes(self, value: &[u8]) -> Result<(), Error> {
        self.item(&Bytes(value))
    }

    fn serialize_none(self) -> Result<(), Error> {
        self.bytes.push(NULL);
        Ok(())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        let start = self.bytes.len();
        self.inner(value).map(|()| self.mark_some(start))
    }

    fn serialize_unit(self) -> Result<(), Error> {
        self.serialize_none()
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<(), Error> {
        self.serialize_none()
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Result<(), Error> {
        self.serialize_str(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        self.keeps_mark = name == marks::MARKED;
        self.inner(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        self.variant(variant)?.inner(value)
    }

    fn serialize_seq(self, length: Option<usize>) -> Result<Compound<'a>, Error> {
        self.list(length)
    }

    fn serialize_tuple(self, length: usize) -> Result<Compound<'a>, Error> {
        self.list(Some(length))
    }

    fn serialize_tuple_struct(self, _: &'static str, length: usize) -> Result<Compound<'a>, Error> {
        self.list(Some(length))
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        length: usize,
    ) -> Result<Compound<'a>, Error> {
        self.variant(variant)?.list(Some(length))
    }

    fn serialize_map(self, length: Option<usize>) -> Result<Compound<'a>, Error> {
        self.map(length)
    }

    fn serialize_struct(self, _: &'static str, length: usize) -> Result<Compound<'a>, Error> {
        self.map(Some(length))
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        length: usize,
    ) -> Result<Compound<'a>, Error> {
        self.variant(variant)?.map(Some(length))
    }

    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, items: I) -> Result<(), Error> {
        let items = items.into_iter();
        self.list(exact_length(&items))?.fill(type_name::<I>(), items, |encoder, item| encoder.inner(&item))
    }

    fn collect_map<K: Serialize, V: Serialize, I: IntoIterator<Item = (K, V)>>(
        self,
        entries: I,
    ) -> Result<(), Error> {
        let entries = entries.into_iter();
        self.map(exact_length(&entries))?.fill(type_name::<I>(), entries, |encoder, (key, value)| {
            encoder.inner(&key)?;
            encoder.inner(&value)
        })
    }

    fn is_human_readable(&self) -> bool {
        self.asked_at.set(Some(self.bytes.len()));
        self.form == Form::Readable
    }
}

macro_rules! compounds {
    ($($compound:ident: $($method:ident($($name:ident)?)),*;)*) => {
        $(impl ser::$compound for Compound<'_> {
            type Ok = ();
            type Error = Error;

            $(#[inline]
            fn $method<T: Serialize + ?Sized>(&mut self, $($name: &'static str,)? value: &T) -> Result<(), Error> {
                $(self.encoder.item(&$name)?;)?
                self.encoder.inner(value)
            })*

            fn end(self) -> Result<(), Error> {
                self.encoder.bytes.extend((!self.has_length).then_some(BREAK));
                Ok(())
            }
        })*
    };
}

compounds! {
    SerializeSeq: serialize_element();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeMap: serialize_key(), serialize_value();
    SerializeStruct: serialize_field(name);
    SerializeStructVariant: serialize_field(name);
}

/// Enough for most values, which then need one allocation.
const CAPACITY: usize = 128;
/// Enough for a time or an address.
const DISPLAYED_CAPACITY: usize = 64;
