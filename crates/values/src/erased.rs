//! Values and types behind `dyn`. Only serde's calls are compiled for each type of a program, and the rules around them once.
//!
//! A trait object brings the code of all its methods. So each trait has only those that all its users need.

use std::any::type_name;
use std::mem::discriminant;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::body::compact::{self, Written};
use crate::body::decimals::{self, Remainder};
use crate::cbor::parts::{self, Part};
use crate::cbor::{Decoder, Differ, Encoder, Error};
use crate::signature::{Layout, record};

/// A value that can be written in CBOR.
pub(crate) trait Encodable {
    fn write_cbor(&self, encoder: &mut Encoder) -> Result<(), Error>;
}

/// A value whose parts can be listed too.
pub(crate) trait Inspectable: Encodable {
    fn name_of_type(&self) -> &'static str;

    fn each_part(&self, visit: &mut dyn FnMut(Part)) -> Result<(), Error>;
}

/// A message or a reply.
pub(crate) trait Sendable: Inspectable {
    fn append_compact(&self, bytes: &mut Vec<u8>, sorts: bool) -> Result<Written, Error>;

    fn layout(&self) -> Result<Layout<'static>, Error>;
}

/// A reference that can become a trait object, even if it is one to a `str` or a slice.
pub(crate) struct Unsized<'a, T: ?Sized>(pub(crate) &'a T);

impl<T: Serialize> Encodable for T {
    #[inline]
    fn write_cbor(&self, encoder: &mut Encoder) -> Result<(), Error> {
        encoder.value(self)
    }
}

impl<T: Serialize + ?Sized> Encodable for Unsized<'_, T> {
    #[inline]
    fn write_cbor(&self, encoder: &mut Encoder) -> Result<(), Error> {
        encoder.value(self.0)
    }
}

impl<T: Serialize> Inspectable for T {
    fn name_of_type(&self) -> &'static str {
        type_name::<T>()
    }

    fn each_part(&self, visit: &mut dyn FnMut(Part)) -> Result<(), Error> {
        parts::each(self, visit)
    }
}

impl<T: Serialize + ?Sized> Inspectable for Unsized<'_, T> {
    fn name_of_type(&self) -> &'static str {
        type_name::<T>()
    }

    fn each_part(&self, visit: &mut dyn FnMut(Part)) -> Result<(), Error> {
        parts::each(self.0, visit)
    }
}

impl<T: Serialize> Sendable for T {
    fn append_compact(&self, bytes: &mut Vec<u8>, sorts: bool) -> Result<Written, Error> {
        compact::append(bytes, self, sorts)
    }

    fn layout(&self) -> Result<Layout<'static>, Error> {
        record::layout_of(self)
    }
}

/// Receives a value that is read from CBOR. It is an `Option` of the value's type.
pub(crate) trait Target {
    fn target_type(&self) -> &'static str;

    fn read_cbor(&mut self, decoder: &mut Decoder<'_>, attempt: Attempt) -> Result<(), Error>;
}

/// What becomes of a value that was read.
#[derive(Clone, Copy)]
pub(crate) enum Attempt {
    /// It replaces the one in its target.
    Kept,
    /// It is dropped.
    Trial,
}

/// A target for a message or a reply.
pub(crate) trait BodySlot: Target {
    fn read_postcard(&mut self, bytes: &[u8]) -> Result<Remainder, crate::body::PostcardError>;

    fn sendable(&self) -> &dyn Sendable;

    /// Calls `read` once, with an empty slot of the same type.
    fn with_another(&self, read: &mut dyn FnMut(&mut dyn BodySlot));
}

impl<T: DeserializeOwned> Target for Option<T> {
    fn target_type(&self) -> &'static str {
        type_name::<T>()
    }

    fn read_cbor(&mut self, decoder: &mut Decoder<'_>, attempt: Attempt) -> Result<(), Error> {
        let value = T::deserialize(decoder)?;
        if let Attempt::Kept = attempt {
            *self = Some(value);
        }
        Ok(())
    }
}

impl<T: Serialize + DeserializeOwned> BodySlot for Option<T> {
    fn read_postcard(&mut self, bytes: &[u8]) -> Result<Remainder, crate::body::PostcardError> {
        let (value, remainder) = decimals::take(bytes)?;
        *self = Some(value);
        Ok(remainder)
    }

    fn sendable(&self) -> &dyn Sendable {
        contents::<T>(self)
    }

    fn with_another(&self, read: &mut dyn FnMut(&mut dyn BodySlot)) {
        read(&mut None::<T>);
    }
}

fn contents<T>(slot: &Option<T>) -> &T {
    let Some(value) = slot else { unreachable!("{FILLED}") };
    value
}

/// A value that was written, and the copy that is read back.
pub(crate) struct Pair<'a, T> {
    written: &'a T,
    copy: Option<T>,
    differ: Differ<T>,
}

/// A [`Pair`] of any type.
pub(crate) trait AnyPair {
    fn written(&self) -> &dyn Inspectable;

    fn copy(&mut self) -> &mut dyn Target;

    /// The value of the copy.
    fn read(&self) -> &dyn Inspectable;

    /// Whether the two are different variants of an enum.
    fn has_other_discriminant(&self) -> bool;

    /// What its [`Differ`] says.
    fn differs(&self) -> bool;
}

/// A [`Pair`] of messages or replies.
pub(crate) trait BodyPair: AnyPair {
    fn body_copy(&mut self) -> &mut dyn BodySlot;

    fn drop_copy(&mut self);
}

impl<'a, T> Pair<'a, T> {
    pub(crate) fn new(written: &'a T, differ: Differ<T>) -> Self {
        Self { written, copy: None, differ }
    }
}

impl<T: Serialize + DeserializeOwned> AnyPair for Pair<'_, T> {
    fn written(&self) -> &dyn Inspectable {
        self.written
    }

    fn copy(&mut self) -> &mut dyn Target {
        &mut self.copy
    }

    fn read(&self) -> &dyn Inspectable {
        contents::<T>(&self.copy)
    }

    fn has_other_discriminant(&self) -> bool {
        discriminant(self.written) != discriminant(contents(&self.copy))
    }

    fn differs(&self) -> bool {
        (self.differ)(self.written, contents(&self.copy))
    }
}

impl<T: Serialize + DeserializeOwned> BodyPair for Pair<'_, T> {
    fn body_copy(&mut self) -> &mut dyn BodySlot {
        &mut self.copy
    }

    fn drop_copy(&mut self) {
        self.copy = None;
    }
}

/// A [`Differ`] that knows nothing.
pub(crate) fn never_differs<T>(_: &T, _: &T) -> bool {
    false
}

/// The value of a target that was read without an error.
pub(crate) fn filled<T>(target: Option<T>) -> T {
    let Some(value) = target else { unreachable!("{FILLED}") };
    value
}

/// Why a target has a value.
const FILLED: &str = "a value was read";
