//! Finds the numbers of a value that JSON or JavaScript would change, for a sibling's field `exact`.

use alloc::format;
use alloc::string::{String, ToString};
use core::mem;

use serde::{Serialize, Serializer, ser};
use serde_json::{Error, Map, Result, Value};

use super::SAFE_INTEGER_MAX;
use super::parts::as_key;

/// Returns those numbers as strings, under the keys and indexes that `serde_json` gives them. `None` if there are none.
pub(super) fn record<T: Serialize + ?Sized>(value: &T) -> Result<Option<Value>> {
    value.serialize(Recorder)
}

struct Recorder;

macro_rules! unchanged {
    ($($method:ident($($argument:ty),*)),*) => {$(
        fn $method(self, $(_: $argument),*) -> Result<Self::Ok> {
            Ok(None)
        }
    )*};
}

impl Serializer for Recorder {
    type Ok = Option<Value>;
    type Error = Error;
    type SerializeSeq = Children;
    type SerializeTuple = Children;
    type SerializeTupleStruct = Children;
    type SerializeTupleVariant = Children;
    type SerializeMap = Children;
    type SerializeStruct = Children;
    type SerializeStructVariant = Children;

    unchanged! {
        serialize_i8(i8), serialize_i16(i16), serialize_i32(i32),
        serialize_u8(u8), serialize_u16(u16), serialize_u32(u32),
        serialize_bool(bool), serialize_char(char), serialize_str(&str), serialize_bytes(&[u8]),
        serialize_none(), serialize_unit(), serialize_unit_struct(&str), serialize_unit_variant(&str, u32, &str)
    }

    fn serialize_i64(self, number: i64) -> Result<Self::Ok> {
        self.serialize_i128(number.into())
    }

    fn serialize_u64(self, number: u64) -> Result<Self::Ok> {
        self.serialize_u128(number.into())
    }

    fn serialize_i128(self, number: i128) -> Result<Self::Ok> {
        Ok((number.unsigned_abs() > SAFE_INTEGER_MAX.into()).then(|| number.to_string().into()))
    }

    fn serialize_u128(self, number: u128) -> Result<Self::Ok> {
        Ok((number > SAFE_INTEGER_MAX.into()).then(|| number.to_string().into()))
    }

    fn serialize_f32(self, number: f32) -> Result<Self::Ok> {
        Ok((!has_fraction(number.into())).then(|| format!("{number:e}").into()))
    }

    fn serialize_f64(self, number: f64) -> Result<Self::Ok> {
        Ok((!has_fraction(number)).then(|| format!("{number:e}").into()))
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<Self::Ok> {
        record(value)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &str, value: &T) -> Result<Self::Ok> {
        record(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        _: u32,
        variant: &str,
        value: &T,
    ) -> Result<Self::Ok> {
        Ok(record(value)?.map(|found| Value::from_iter([(variant, found)])))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Children> {
        Ok(Children::default())
    }

    fn serialize_tuple(self, _: usize) -> Result<Children> {
        Ok(Children::default())
    }

    fn serialize_tuple_struct(self, _: &str, _: usize) -> Result<Children> {
        Ok(Children::default())
    }

    fn serialize_tuple_variant(self, _: &str, _: u32, variant: &'static str, _: usize) -> Result<Children> {
        Ok(Children { variant: Some(variant), ..Children::default() })
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Children> {
        Ok(Children::default())
    }

    fn serialize_struct(self, _: &str, _: usize) -> Result<Children> {
        Ok(Children::default())
    }

    fn serialize_struct_variant(self, _: &str, _: u32, variant: &'static str, _: usize) -> Result<Children> {
        Ok(Children { variant: Some(variant), ..Children::default() })
    }
}

/// Only such a float is certain to come back as the same float.
fn has_fraction(number: f64) -> bool {
    number.is_finite() && number % 1.0 != 0.0
}

/// The numbers found so far in an array or an object.
#[derive(Default)]
struct Children {
    found: Map<String, Value>,
    /// The enum variant under which JSON nests the children.
    variant: Option<&'static str>,
    next_index: usize,
    next_key: String,
}

impl Children {
    fn element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        if let Some(found) = record(value)? {
            self.found.insert(self.next_index.to_string(), found);
        }
        self.next_index += 1;
        Ok(())
    }

    fn field<T: Serialize + ?Sized>(&mut self, key: &str, value: &T) -> Result<()> {
        if let Some(found) = record(value)? {
            self.found.insert(key.into(), found);
        }
        Ok(())
    }

    fn finish(self) -> Option<Value> {
        match self.variant {
            _ if self.found.is_empty() => None,
            Some(variant) => Some(Value::from_iter([(variant, self.found)])),
            None => Some(self.found.into()),
        }
    }
}

macro_rules! compound {
    ($($kind:ident::$method:ident($($key:ident)?) => $add:ident),*) => {$(
        impl ser::$kind for Children {
            type Ok = Option<Value>;
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, $($key: &str,)? value: &T) -> Result<()> {
                self.$add($($key,)? value)
            }

            fn end(self) -> Result<Self::Ok> {
                Ok(self.finish())
            }
        }
    )*};
}

compound! {
    SerializeSeq::serialize_element() => element,
    SerializeTuple::serialize_element() => element,
    SerializeTupleStruct::serialize_field() => element,
    SerializeTupleVariant::serialize_field() => element,
    SerializeStruct::serialize_field(key) => field,
    SerializeStructVariant::serialize_field(key) => field
}

impl ser::SerializeMap for Children {
    type Ok = Option<Value>;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        self.next_key = as_key(key)?;
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        let key = mem::take(&mut self.next_key);
        self.field(&key, value)
    }

    fn end(self) -> Result<Self::Ok> {
        Ok(self.finish())
    }
}
