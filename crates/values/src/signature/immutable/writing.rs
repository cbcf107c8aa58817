//! Whether a value's `Serialize` is derived at every depth, so that it writes only the fields that the probe has seen.
//!
//! Generated code has the location of its name in `#[derive(…)]`. So `Serialize` is derived if it calls from the line of the derived
//! `Deserialize`. The column must differ, because all code of a user's macro has one location.

use std::any::type_name;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::panic::Location;

use serde::ser::{self, Serialize, Serializer};

use super::{Known, Name, Role};
use crate::cbor::Error;

pub(super) fn is_derived<T: Serialize>(value: &T, known: &Known) -> bool {
    Walk { known, roles: RefCell::default() }.visit(value).is_ok()
}

struct Walk<'a> {
    known: &'a Known,
    /// By the address and length of the type's name.
    roles: RefCell<BTreeMap<(usize, usize), Option<Role>>>,
}

impl Walk<'_> {
    fn visit<T: Serialize + ?Sized>(&self, value: &T) -> Result<(), Error> {
        match self.role(type_name::<T>()) {
            Some(Role::Leaf) => Ok(()),
            Some(role) => value.serialize(Part { walk: self, role }),
            None => require(false),
        }
    }

    fn role(&self, name: Name) -> Option<Role> {
        let key = (name.as_ptr().addr(), name.len());
        *self.roles.borrow_mut().entry(key).or_insert_with(|| self.known.role(name.trim_start_matches('&')))
    }
}

/// The serializer of one container, struct or enum.
#[derive(Clone, Copy)]
struct Part<'a> {
    walk: &'a Walk<'a>,
    role: Role,
}

impl Part<'_> {
    /// The start of a struct or a variant.
    #[track_caller]
    fn begin(self) -> Result<Self, Error> {
        let caller = Location::caller();
        let is_derived = match self.role {
            Role::Derived(origin) => origin.is_some_and(|origin| {
                (origin.file(), origin.line()) == (caller.file(), caller.line())
                    && origin.column() != caller.column()
            }),
            Role::Leaf | Role::Container => true,
        };
        require(is_derived).map(|()| self)
    }

    fn container(self) -> Result<Self, Error> {
        require(self.role == Role::Container).map(|()| self)
    }

    #[track_caller]
    fn variant(self, name: Name) -> Result<Self, Error> {
        require(!self.walk.known.doubted_variants.contains(name))?;
        self.begin()
    }

    /// A field that is left out may have a doubted variant. serde does not report those of a tuple struct or a tuple variant.
    fn may_omit_field(self) -> Result<Self, Error> {
        require(self.walk.known.doubted_variants.is_empty()).map(|()| self)
    }
}

fn require(holds: bool) -> Result<(), Error> {
    if holds { Ok(()) } else { Err(ser::Error::custom("it may have a lock")) }
}

macro_rules! scalars {
    ($($method:ident($type:ty))*) => {
        $(fn $method(self, _: $type) -> Result<(), Error> {
            require(false)
        })*
    };
}

impl Serializer for Part<'_> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeMap = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    // The types that are scalars are leaves, so this `Serialize` is not derived.
    scalars! {
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8]) serialize_f32(f32) serialize_f64(f64)
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64)
    }

    fn serialize_unit(self) -> Result<(), Error> {
        require(false)
    }

    fn serialize_none(self) -> Result<(), Error> {
        self.container().map(drop)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        self.container()?.walk.visit(value)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self, Error> {
        self.container()
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, Error> {
        self.container()
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Self, Error> {
        self.container()
    }

    fn serialize_unit_struct(self, _: Name) -> Result<(), Error> {
        require(matches!(self.role, Role::Derived(None) | Role::Container))
    }

    #[track_caller]
    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Result<(), Error> {
        self.begin()?.walk.visit(value)
    }

    #[track_caller]
    fn serialize_tuple_struct(self, _: Name, _: usize) -> Result<Self, Error> {
        self.begin()?.may_omit_field()
    }

    #[track_caller]
    fn serialize_struct(self, _: Name, _: usize) -> Result<Self, Error> {
        self.begin()
    }

    #[track_caller]
    fn serialize_unit_variant(self, _: Name, _: u32, name: Name) -> Result<(), Error> {
        self.variant(name).map(drop)
    }

    #[track_caller]
    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: Name,
        _: u32,
        name: Name,
        value: &T,
    ) -> Result<(), Error> {
        self.variant(name)?.walk.visit(value)
    }

    #[track_caller]
    fn serialize_tuple_variant(self, _: Name, _: u32, name: Name, _: usize) -> Result<Self, Error> {
        self.variant(name)?.may_omit_field()
    }

    #[track_caller]
    fn serialize_struct_variant(self, _: Name, _: u32, name: Name, _: usize) -> Result<Self, Error> {
        self.variant(name)
    }
}

macro_rules! compounds {
    ($($compound:ident { $($method:ident($($name:ty)?))* $(; $skip:ident)? })*) => {
        $(impl ser::$compound for Part<'_> {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? value: &T) -> Result<(), Error> {
                self.walk.visit(value)
            })*

            $(fn $skip(&mut self, _: Name) -> Result<(), Error> {
                self.may_omit_field().map(drop)
            })?

            fn end(self) -> Result<(), Error> {
                Ok(())
            }
        })*
    };
}

compounds! {
    SerializeSeq { serialize_element() }
    SerializeTuple { serialize_element() }
    SerializeMap { serialize_key() serialize_value() }
    SerializeTupleStruct { serialize_field() }
    SerializeTupleVariant { serialize_field() }
    SerializeStruct { serialize_field(Name); skip_field }
    SerializeStructVariant { serialize_field(Name); skip_field }
}
