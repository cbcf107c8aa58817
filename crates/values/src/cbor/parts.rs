//! Lists the parts of a value, with all that serde reveals of their types.

use std::any::type_name;
use std::fmt::Display;
use std::panic::Location;

use serde::ser::{self, Serialize, Serializer};

use super::numbers::Number;
use super::{Depth, Error};
use crate::hash::{hash, mix};

/// A scalar or a compound in a value. Its hashes hold only within one process.
#[derive(Clone, Copy)]
pub(crate) struct Part {
    /// A hash of the fields and tagged variants that lead to it. All elements of a collection have the same.
    pub(super) place: u64,
    /// A hash of what its `Serialize` has called, without the data. The variants of an untagged enum differ in this.
    pub(super) kind: u64,
    pub(crate) type_name: Name,
    /// The call that has written a text.
    pub(crate) call: Option<&'static Location<'static>>,
    /// With the name of its primitive type.
    pub(crate) number: Option<(Name, Number)>,
}

/// Visits the parts of the compact form. A compound comes after its contents.
pub(crate) fn each<T: Serialize + ?Sized>(value: &T, visit: &mut dyn FnMut(Part)) -> Result<(), Error> {
    let walk = &mut Walk { visit, depth: Depth::new(), is_readable: false };
    value.serialize(Walker { walk, place: 0, step: 0, kind: 0, type_name: type_name::<T>() })
}

/// Like [`each`], for the form that JSON has.
#[cfg(feature = "json")]
pub(crate) fn each_readable<T: Serialize + ?Sized>(
    value: &T,
    visit: &mut dyn FnMut(Part),
) -> Result<(), Error> {
    let walk = &mut Walk { visit, depth: Depth::new(), is_readable: true };
    value.serialize(Walker { walk, place: 0, step: 0, kind: 0, type_name: type_name::<T>() })
}

type Name = &'static str;

struct Walk<'v> {
    visit: &'v mut dyn FnMut(Part),
    depth: Depth,
    is_readable: bool,
}

/// Receives one part.
struct Walker<'a, 'v> {
    walk: &'a mut Walk<'v>,
    place: u64,
    /// From its parent.
    step: u64,
    /// What is known of it so far.
    kind: u64,
    type_name: Name,
}

struct Compound<'a, 'v> {
    walker: Walker<'a, 'v>,
    /// To its next element.
    step: u64,
    /// Whether the names or the number of its elements belong to its kind. A tagged variant has the kind of its enum.
    counts_fields: bool,
}

impl<'a, 'v> Walker<'a, 'v> {
    fn inner<T: Serialize + ?Sized>(&mut self, step: u64, value: &T) -> Result<(), Error> {
        self.walk.depth.enter()?;
        let place = mix(self.place, step);
        value.serialize(Walker { walk: self.walk, place, step, kind: 0, type_name: type_name::<T>() })?;
        self.walk.depth.leave();
        Ok(())
    }

    /// The order of the calls does not count, because a flattened hash map has none.
    #[inline]
    fn note(&mut self, fact: &str) {
        self.kind = self.kind.wrapping_add(hash(fact.as_bytes()));
    }

    #[inline]
    fn end(mut self, fact: &str, number: Option<(Name, Number)>) -> Result<(), Error> {
        self.note(fact);
        (self.walk.visit)(Part {
            place: self.place,
            kind: self.kind,
            type_name: self.type_name,
            call: None,
            number,
        });
        Ok(())
    }

    #[inline]
    fn compound(mut self, name: &str, step: u64, counts_fields: bool) -> Result<Compound<'a, 'v>, Error> {
        self.note(name);
        Ok(Compound { walker: self, step, counts_fields })
    }
}

impl Compound<'_, '_> {
    #[inline]
    fn note(&mut self, field: &str) {
        if self.counts_fields {
            self.walker.note(field);
        }
    }
}

macro_rules! numbers {
    ($($method:ident($type:ty))*) => {
        $(fn $method(self, value: $type) -> Result<(), Error> {
            self.end(stringify!($type), Some((stringify!($type), value.into())))
        })*
    };
}

impl<'a, 'v> Serializer for Walker<'a, 'v> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Compound<'a, 'v>;
    type SerializeTuple = Compound<'a, 'v>;
    type SerializeTupleStruct = Compound<'a, 'v>;
    type SerializeTupleVariant = Compound<'a, 'v>;
    type SerializeMap = Compound<'a, 'v>;
    type SerializeStruct = Compound<'a, 'v>;
    type SerializeStructVariant = Compound<'a, 'v>;

    numbers! {
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_bool(bool) serialize_f32(f32) serialize_f64(f64)
    }

    fn serialize_char(self, _: char) -> Result<(), Error> {
        self.end("char", None)
    }

    /// Only the caller tells a `String` from a `Decimal`.
    #[track_caller]
    fn serialize_str(mut self, _: &str) -> Result<(), Error> {
        let call = Location::caller();
        self.note(call.file());
        (self.walk.visit)(Part {
            place: self.place,
            kind: self.kind,
            type_name: self.type_name,
            call: Some(call),
            number: None,
        });
        Ok(())
    }

    #[track_caller]
    fn serialize_bytes(mut self, _: &[u8]) -> Result<(), Error> {
        self.note(Location::caller().file());
        self.end("bytes", None)
    }

    fn collect_str<T: Display + ?Sized>(self, _: &T) -> Result<(), Error> {
        self.end(type_name::<T>(), None)
    }

    fn serialize_none(self) -> Result<(), Error> {
        let kind = if self.step == SOME { "Some(None)" } else { "Option" };
        self.end(kind, None)
    }

    fn serialize_some<T: Serialize + ?Sized>(mut self, value: &T) -> Result<(), Error> {
        self.inner(SOME, value)?;
        self.end("Option", None)
    }

    fn serialize_unit(self) -> Result<(), Error> {
        self.end("()", None)
    }

    fn serialize_unit_struct(self, name: Name) -> Result<(), Error> {
        self.end(name, None)
    }

    fn serialize_unit_variant(self, name: Name, _: u32, _: Name) -> Result<(), Error> {
        self.compound(name, ELEMENT, false).and_then(ser::SerializeSeq::end)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(mut self, name: Name, value: &T) -> Result<(), Error> {
        if name == super::marks::MARKED {
            return value.serialize(self);
        }
        self.inner(ELEMENT, value)?;
        self.end(name, None)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        mut self,
        name: Name,
        index: u32,
        variant: Name,
        value: &T,
    ) -> Result<(), Error> {
        self.inner(hash(variant.as_bytes()), value)?;
        self.serialize_unit_variant(name, index, variant)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Compound<'a, 'v>, Error> {
        self.compound("list", ELEMENT, false)
    }

    fn serialize_tuple(self, _: usize) -> Result<Compound<'a, 'v>, Error> {
        self.compound("tuple", ELEMENT, true)
    }

    fn serialize_tuple_struct(self, name: Name, _: usize) -> Result<Compound<'a, 'v>, Error> {
        self.compound(name, ELEMENT, true)
    }

    fn serialize_tuple_variant(
        self,
        name: Name,
        _: u32,
        variant: Name,
        _: usize,
    ) -> Result<Compound<'a, 'v>, Error> {
        self.compound(name, hash(variant.as_bytes()), false)
    }

    /// A struct with a flattened field is a map without a length.
    fn serialize_map(self, length: Option<usize>) -> Result<Compound<'a, 'v>, Error> {
        self.compound("map", ELEMENT, length.is_none())
    }

    fn serialize_struct(self, name: Name, _: usize) -> Result<Compound<'a, 'v>, Error> {
        self.compound(name, ELEMENT, true)
    }

    fn serialize_struct_variant(
        self,
        name: Name,
        _: u32,
        variant: Name,
        _: usize,
    ) -> Result<Compound<'a, 'v>, Error> {
        self.compound(name, hash(variant.as_bytes()), false)
    }

    /// The name of its type tells one empty collection from another.
    fn collect_seq<I: IntoIterator<Item: Serialize>>(mut self, items: I) -> Result<(), Error> {
        for item in items {
            self.inner(ELEMENT, &item)?;
        }
        self.end(type_name::<I>(), None)
    }

    fn collect_map<K: Serialize, V: Serialize, I: IntoIterator<Item = (K, V)>>(
        self,
        entries: I,
    ) -> Result<(), Error> {
        self.collect_seq(entries)
    }

    fn is_human_readable(&self) -> bool {
        self.walk.is_readable
    }
}

impl ser::SerializeSeq for Compound<'_, '_> {
    type Ok = ();
    type Error = Error;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.walker.inner(ELEMENT, value)
    }

    fn end(self) -> Result<(), Error> {
        self.walker.end("compound", None)
    }
}

impl ser::SerializeMap for Compound<'_, '_> {
    type Ok = ();
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        if self.counts_fields {
            self.step = hash(&super::encode(key)?);
            self.walker.kind = self.walker.kind.wrapping_add(self.step);
        }
        self.walker.inner(KEY, key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.walker.inner(self.step, value)
    }

    fn end(self) -> Result<(), Error> {
        ser::SerializeSeq::end(self)
    }
}

macro_rules! tuples {
    ($($compound:ident: $method:ident;)*) => {
        $(impl ser::$compound for Compound<'_, '_> {
            type Ok = ();
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
                self.note("element");
                self.step = self.step.wrapping_add(1);
                self.walker.inner(self.step, value)
            }

            fn end(self) -> Result<(), Error> {
                ser::SerializeSeq::end(self)
            }
        })*
    };
}

tuples! {
    SerializeTuple: serialize_element;
    SerializeTupleStruct: serialize_field;
    SerializeTupleVariant: serialize_field;
}

macro_rules! structs {
    ($($compound:ident)*) => {
        $(impl ser::$compound for Compound<'_, '_> {
            type Ok = ();
            type Error = Error;

            #[inline(always)]
            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: Name, value: &T) -> Result<(), Error> {
                self.note(name);
                self.walker.inner(self.step ^ hash(name.as_bytes()), value)
            }

            fn skip_field(&mut self, name: Name) -> Result<(), Error> {
                self.note(name);
                Ok(())
            }

            fn end(self) -> Result<(), Error> {
                ser::SerializeSeq::end(self)
            }
        })*
    };
}

structs!(SerializeStruct SerializeStructVariant);

/// The steps that have no name. The elements of a tuple follow the last.
const SOME: u64 = 1;
const KEY: u64 = 2;
const ELEMENT: u64 = 3;
