//! Finds messages that do not survive their own encoding, in debug builds.
//!
//! Bodies have no field names, so every field must be present and its type known. Some serde attributes break that. After
//! `skip_serializing_if`, the next field is read in place of the missing one. Untagged, internally tagged and flattened types
//! cannot be read at all.

use std::panic::catch_unwind;

use serde::de::DeserializeOwned;
use serde::ser::{
    Error, Serialize, SerializeMap, SerializeSeq, SerializeStruct, SerializeStructVariant, SerializeTuple,
    SerializeTupleStruct, SerializeTupleVariant, Serializer,
};

/// Why a value does not survive.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Fault {
    #[error("`skip_serializing_if` omitted field `{0}`, so the next field would be decoded in its place")]
    Skipped(&'static str),
    #[error(
        "a part of it is flattened, untagged or internally tagged, which requires a self-describing format"
    )]
    Untagged,
    #[error("it does not decode from its own encoding")]
    Unlike,
    /// Its own error, or more of it than is looked at: nothing is known to be wrong with its shape.
    #[error("no fault was found in its shape")]
    Unknown,
}

/// Whether a value that was written as `written` is read again whole.
pub(crate) fn check<T: Serialize + DeserializeOwned>(value: &T, written: &[u8]) -> Result<(), Fault> {
    check_written(value)?;
    if written.len() > READ_BYTES_MAX {
        return Ok(());
    }
    // A panic in deserialisation is left to the receiver.
    match catch_unwind(|| postcard::take_from_bytes::<T>(written).map(|(_, rest)| rest.is_empty())) {
        Err(_) | Ok(Ok(true) | Err(postcard::Error::SerdeDeCustom)) => Ok(()),
        Ok(Err(postcard::Error::WontImplement)) => Err(Fault::Untagged),
        Ok(_) => Err(Fault::Unlike),
    }
}

/// Whether all of a value is written.
pub(crate) fn check_written<T: Serialize + ?Sized>(value: &T) -> Result<(), Fault> {
    match value.serialize(&mut Walk { values_left: VALUES_MAX }) {
        Err(Fault::Unknown) => Ok(()),
        checked => checked,
    }
}

/// Goes through a value as postcard would, and writes nothing.
struct Walk {
    values_left: u32,
}

impl Walk {
    fn value(&mut self) -> Result<(), Fault> {
        self.values_left = self.values_left.checked_sub(1).ok_or(Fault::Unknown)?;
        Ok(())
    }
}

impl Error for Fault {
    fn custom<T: std::fmt::Display>(_: T) -> Self {
        Self::Unknown
    }
}

macro_rules! plain {
    ($($method:ident($($of:ty),*))*) => { $(
        fn $method(self, $(_: $of),*) -> Result<(), Fault> {
            self.value()
        }
    )* };
}

macro_rules! compound {
    ($($method:ident($($of:ty),*))*) => { $(
        fn $method(self, $(_: $of),*) -> Result<Self, Fault> {
            Ok(self)
        }
    )* };
}

impl Serializer for &mut Walk {
    type Ok = ();
    type Error = Fault;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    plain! {
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_f32(f32) serialize_f64(f64)
        serialize_none() serialize_unit() serialize_unit_struct(&'static str)
        serialize_unit_variant(&'static str, u32, &'static str)
    }

    compound! {
        serialize_tuple(usize)
        serialize_tuple_struct(&'static str, usize)
        serialize_tuple_variant(&'static str, u32, &'static str, usize)
        serialize_struct(&'static str, usize)
        serialize_struct_variant(&'static str, u32, &'static str, usize)
    }

    fn serialize_seq(self, length: Option<usize>) -> Result<Self, Fault> {
        length.map(|_| self).ok_or(Fault::Untagged)
    }

    fn serialize_map(self, length: Option<usize>) -> Result<Self, Fault> {
        length.map(|_| self).ok_or(Fault::Untagged)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Fault> {
        value.serialize(self)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<(), Fault> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        value: &T,
    ) -> Result<(), Fault> {
        value.serialize(self)
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

macro_rules! elements {
    ($($compound:ident $($method:ident)+,)*) => { $(
        impl $compound for &mut Walk {
            type Ok = ();
            type Error = Fault;

            $(fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Fault> {
                value.serialize(&mut **self)
            })+

            fn end(self) -> Result<(), Fault> {
                Ok(())
            }
        }
    )* };
}

elements! {
    SerializeSeq serialize_element,
    SerializeTuple serialize_element,
    SerializeTupleStruct serialize_field,
    SerializeTupleVariant serialize_field,
    SerializeMap serialize_key serialize_value,
}

macro_rules! fields {
    ($($compound:ident)*) => { $(
        impl $compound for &mut Walk {
            type Ok = ();
            type Error = Fault;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, _: &'static str, value: &T) -> Result<(), Fault> {
                value.serialize(&mut **self)
            }

            fn skip_field(&mut self, name: &'static str) -> Result<(), Fault> {
                Err(Fault::Skipped(name))
            }

            fn end(self) -> Result<(), Fault> {
                Ok(())
            }
        }
    )* };
}

fields! { SerializeStruct SerializeStructVariant }

/// Larger messages are not read again: their kind is found out by a smaller one.
const READ_BYTES_MAX: usize = 64 << 10;
/// As many values are looked at. A list of more of them has elements like the first.
const VALUES_MAX: u32 = 10_000;

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Serialize};

    use super::*;

    #[derive(Default, Serialize, Deserialize)]
    struct Skips {
        #[serde(skip_serializing_if = "Option::is_none")]
        note: Option<u8>,
        amount: u8,
    }

    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        Number(u8),
    }

    #[derive(Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Tagged {
        Number { of: u8 },
    }

    #[derive(Serialize, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        rest: BTreeMap<String, u8>,
    }

    #[derive(Serialize, Deserialize)]
    struct SkipsUnnamed(#[serde(skip_serializing_if = "Option::is_none")] Option<u8>, u8);

    #[derive(Serialize, Deserialize)]
    struct Sound {
        #[serde(skip)]
        _cache: u8,
        map: BTreeMap<String, Option<(u8, f64)>>,
        list: Vec<Result<(), char>>,
    }

    fn checked<T: Serialize + DeserializeOwned>(value: &T) -> Result<(), Fault> {
        check(value, &postcard::to_allocvec(value).unwrap_or_default())
    }

    #[test]
    fn what_is_read_as_something_else_is_found() {
        assert_eq!(checked(&vec![Skips::default()]), Err(Fault::Skipped("note")));
        assert_eq!(checked(&Skips { note: Some(1), amount: 2 }), Ok(()));
        assert_eq!(checked(&Untagged::Number(1)), Err(Fault::Untagged));
        assert_eq!(checked(&Tagged::Number { of: 1 }), Err(Fault::Untagged));
        assert_eq!(checked(&Flat { rest: BTreeMap::new() }), Err(Fault::Untagged));
        assert_eq!(checked(&SkipsUnnamed(None, 1)), Err(Fault::Unlike));
    }

    #[test]
    fn sound_messages_pass_and_large_ones_cost_no_more() {
        let map = BTreeMap::from([("a".to_owned(), Some((1, 0.5))), ("b".to_owned(), None)]);
        assert_eq!(checked(&Sound { _cache: 1, map, list: vec![Ok(()), Err('x')] }), Ok(()));
        assert_eq!(checked(&vec![7_u8; 1 << 20]), Ok(()));
    }
}
