//! The user's values, as runs store and send them.

use std::fmt;

use bytes::Bytes;
use durable::Value;
use genserver::System;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use values::cbor::{self, Form};
use values::json::exact::{self, Narrowing};
use values::stored::Tree;

use crate::format::error::Error;
use crate::format::failure::Failure;
use crate::format::outline::Outline;
use crate::format::tree;

/// An input, result or signal, with its field names. It is displayed as JSON.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Payload(Bytes);

/// What a function returns, or what an operation returns to it.
pub(crate) type Recorded = Result<Payload, Failure>;

impl Payload {
    /// In the compact form.
    pub(crate) fn of<T: Serialize + ?Sized>(value: &T) -> Result<Self, Error> {
        Self::in_form(value, Form::Compact)
    }

    /// In that form, unless only the compact one is within the limit.
    pub(crate) fn in_form<T: Serialize + ?Sized>(value: &T, form: Form) -> Result<Self, Error> {
        let payload = Self::unlimited(value, form)?;
        match payload.check() {
            Err(_) if payload.form() == Form::Readable => Self::of(value),
            checked => checked.map(|()| payload),
        }
    }

    /// Like [`in_form`](Self::in_form), in the other form if only that one reads back.
    pub(crate) fn read_back<T: Serialize + DeserializeOwned>(
        value: &T,
        form: Form,
        system: &System,
    ) -> Result<Self, Error> {
        Self::read_back_within(value, (form, BYTES_MAX), system)
    }

    /// Like [`read_back`](Self::read_back), with another limit.
    pub(crate) fn read_back_within<T: Serialize + DeserializeOwned>(
        value: &T,
        (form, bytes_max): (Form, usize),
        system: &System,
    ) -> Result<Self, Error> {
        let write = |form| system.scope(|| values::stored::forms::write(value, form));
        // What its type rejects is recorded too. Its step has had its effect, and a deploy can repair the type.
        let payload = match write(form).or_else(|_| write(Form::Readable)).map(Self) {
            Ok(payload) => payload,
            Err(_) => {
                let payload = Self::in_form(value, form).or_else(|_| Self::unlimited(value, form))?;
                system.scope(|| cbor::check_variants_in(value, &payload.0)).map_err(Error::invalid)?;
                payload
            }
        };
        match payload.len() {
            bytes if bytes > bytes_max => Err(Error::TooLarge { bytes, max: bytes_max }),
            _ => Ok(payload),
        }
    }

    /// This value as a `T`, with the fields of `old` that a `T` does not have.
    pub(crate) fn replacing<T: Serialize + DeserializeOwned>(
        &self,
        old: &Self,
        form: Form,
        system: &System,
    ) -> Result<Self, Error> {
        let value: T = self.decode_in(system)?;
        let payload = Self(
            system.scope(|| values::stored::forms::replace(&old.0, &value, form)).map_err(Error::invalid)?,
        );
        payload.check().map(|()| payload)
    }

    pub(crate) fn unlimited<T: Serialize + ?Sized>(value: &T, form: Form) -> Result<Self, Error> {
        cbor::encode_unread(value, form).map(|bytes| Self(bytes.into())).map_err(Error::invalid)
    }

    /// As release 0.1.4 has written `value`, if that differs from this encoding of it.
    pub(crate) fn without_marks<T: Serialize + ?Sized>(&self, value: &T) -> Option<Self> {
        let plain = cbor::encode_sorted(value, self.form()).ok()?;
        (plain.len() != self.len()).then(|| Self(plain.into()))
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn form(&self) -> Form {
        Form::of(&self.0)
    }

    /// The path of a field that a `T` would ignore.
    pub(crate) fn field_unknown_to<T: Serialize + DeserializeOwned>(
        &self,
        system: &System,
    ) -> Option<String> {
        values::json::unknown_field(&self.to_string(), &|json| Self::rewritten::<T>(json, system))
    }

    /// Fails unless it is a `T` with all its digits.
    pub(crate) fn check_exact<T: Serialize + DeserializeOwned>(&self, system: &System) -> Result<(), Error> {
        if self.is_same_as(&Self::unlimited(&self.decode_in::<T>(system)?, self.form())?) {
            return Ok(());
        }
        let rewrite = |json: &str| Self::rewritten::<T>(json, system);
        exact::check(&self.to_string(), Narrowing::Rejected, &rewrite)
            .map_err(|reason| Error::Unreadable { reason })
    }

    /// Reads it as a `T` that has all its digits and fields.
    pub(crate) fn decode_whole<T: Serialize + DeserializeOwned>(&self, system: &System) -> Result<T, Error> {
        let value = self.decode_in(system)?;
        if self.is_same_as(&Self::unlimited(&value, self.form())?) {
            return Ok(value);
        }
        self.check_exact::<T>(system)?;
        match self.field_unknown_to::<T>(system) {
            Some(field) => Err(Error::Unreadable { reason: format!("unknown field `{field}`") }),
            None => Ok(value),
        }
    }

    /// It may miss two spellings of one value. For a large one it knows more of them, because the exact comparison takes much memory.
    fn is_same_as(&self, other: &Self) -> bool {
        self == other
            || (self.is_large()
                && matches!([self, other].map(Self::decode::<Outline>), [Ok(one), Ok(other)] if one == other))
    }

    /// Whether it is stored in parts.
    pub(crate) fn is_large(&self) -> bool {
        self.len() > BYTES_MAX
    }

    /// Of its bytes.
    pub(crate) fn checksum(&self, seed: u64) -> u64 {
        xxhash_rust::xxh3::xxh3_64_with_seed(&self.0, seed)
    }

    fn rewritten<T: Serialize + DeserializeOwned>(json: &str, system: &System) -> Option<String> {
        let value: T = Self::of(&Value::parse_exact(json).ok()?).ok()?.decode_in(system).ok()?;
        Some(Self::unlimited(&value, Form::Readable).ok()?.to_string())
    }

    pub(crate) fn unit() -> Self {
        Self::of(&()).expect("it is null")
    }

    pub(crate) fn check(&self) -> Result<(), Error> {
        match self.len() {
            0..=BYTES_MAX => Ok(()),
            bytes => Err(Error::TooLarge { bytes, max: BYTES_MAX }),
        }
    }

    /// From parts that [`part`](Self::part) has returned.
    pub(crate) fn of_parts(parts: &[Bytes]) -> Self {
        Self(parts.concat().into())
    }

    /// One of the parts in which a large value is stored or sent. `None` beyond its end.
    pub(crate) fn part(&self, nth: usize) -> Option<Bytes> {
        self.0.chunks(PART_BYTES).nth(nth).map(|part| self.0.slice_ref(part))
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Reads it as a `T`, or as a [`Value`] without its type.
    ///
    /// # Errors
    ///
    /// [`Error::Unreadable`]
    pub fn decode<T: DeserializeOwned>(&self) -> Result<T, Error> {
        cbor::decode_exact(&self.0).map_err(|error| Error::Unreadable { reason: error.to_string() })
    }

    /// Like [`decode`](Self::decode), for a value that may hold addresses.
    pub(crate) fn decode_in<T: DeserializeOwned>(&self, system: &System) -> Result<T, Error> {
        system.scope(|| self.decode())
    }

    /// Whether `whole` is this value with further fields.
    pub(crate) fn is_part_of(&self, whole: &Self) -> bool {
        tree::is_part(&self.tree(), &whole.tree())
    }

    /// The same for equal values, whatever the order of their fields and map entries. It is stored, so it must not change.
    pub(crate) fn digest(&self) -> u64 {
        tree::hash(&self.tree(), 0)
    }

    pub(super) fn tree(&self) -> Tree {
        // Only a faulty caller stores bytes that are no value.
        tree::normal(self.decode().unwrap_or_else(|_| Tree::Bytes(self.0.to_vec())))
    }
}

impl fmt::Display for Payload {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.decode::<Value>() {
            Ok(value) => value.fmt(formatter),
            // Only a faulty caller stores such bytes.
            Err(_) => write!(formatter, "{:?}", &self.0[..]),
        }
    }
}

impl fmt::Debug for Payload {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

/// A quarter of what a turn may write, which also holds the run's state and its unread signals.
pub(crate) const BYTES_MAX: usize = 256 << 10;
/// The result of a step, and the input or result of a task, is stored over several turns.
pub(crate) const STEP_BYTES_MAX: usize = 16 << 20;
pub(crate) const PART_BYTES: usize = BYTES_MAX;
