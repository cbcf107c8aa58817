//! Whether a value's `Serialize` writes only what its `Deserialize` reads.
//!
//! A derived `Serialize` passes each field by a reference into the value. A hand-written one that computes a field, perhaps from a
//! lock that is never read back, passes a reference to its own stack frame.

use std::any::type_name;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::hint::black_box;
use std::ptr;

use serde::ser::{self, Serialize, Serializer};

use super::{Known, Name, Role};
use crate::cbor::Error;

pub(super) fn is_as_derived<T: Serialize>(value: &T, known: &Known) -> bool {
    let first_frame = 0_u8;
    let walk = Walk { known, roles: RefCell::default(), first_frame: ptr::from_ref(&first_frame).addr() };
    // The call is opaque, so all that `Serialize` computes is in later frames.
    black_box(&(|| walk.visit(value)) as &dyn Fn() -> Result<(), Error>)().is_ok()
}

struct Walk<'a> {
    known: &'a Known,
    /// By the address and length of the type's name.
    roles: RefCell<BTreeMap<(usize, usize), Option<Role>>>,
    first_frame: usize,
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

    #[inline(never)]
    fn is_computed(&self, address: usize) -> bool {
        let marker = 0_u8;
        let last_frame = black_box(ptr::from_ref(&marker)).addr();
        (self.first_frame.min(last_frame)..self.first_frame.max(last_frame)).contains(&address)
    }
}

/// The serializer of one container, struct or enum.
#[derive(Clone, Copy)]
struct Part<'a> {
    walk: &'a Walk<'a>,
    role: Role,
}

impl Part<'_> {
    fn field<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        require(self.role == Role::Container || !self.walk.is_computed(ptr::from_ref(value).addr()))?;
        self.walk.visit(value)
    }

    fn container(self) -> Result<Self, Error> {
        require(self.role == Role::Container).map(|()| self)
    }

    fn variant(self, name: Name) -> Result<Self, Error> {
        require(!self.walk.known.doubted_variants.contains(name)).map(|()| self)
    }

    /// A field that is left out may have a doubted variant.
    fn skipped_field(self) -> Result<(), Error> {
        require(self.walk.known.doubted_variants.is_empty())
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

    // The types that are scalars are leaves, so this one was computed.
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
        self.container()?.field(value)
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
        Ok(())
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Result<(), Error> {
        self.field(value)
    }

    fn serialize_tuple_struct(self, _: Name, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_struct(self, _: Name, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_unit_variant(self, _: Name, _: u32, name: Name) -> Result<(), Error> {
        self.variant(name).map(drop)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: Name,
        _: u32,
        name: Name,
        value: &T,
    ) -> Result<(), Error> {
        self.variant(name)?.field(value)
    }

    fn serialize_tuple_variant(self, _: Name, _: u32, name: Name, _: usize) -> Result<Self, Error> {
        self.variant(name)
    }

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
                self.field(value)
            })*

            $(fn $skip(&mut self, _: Name) -> Result<(), Error> {
                self.skipped_field()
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
