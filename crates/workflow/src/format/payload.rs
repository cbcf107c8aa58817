//! The user's values, as runs store and send them.

use std::cell::LazyCell;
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

    /// Its JSON with `null` for NaN and the infinities. Journals below version 6 of the store hash that text.
    pub(crate) fn lossy_json(&self) -> String {
        self.decode::<Value>().map_or_else(|_| self.to_string(), Value::into_lossy_json)
    }

    /// The path of a field that a `T` would ignore.
    pub(crate) fn field_unknown_to<T: Serialize + DeserializeOwned>(
        &self,
        system: &System,
    ) -> Option<String> {
        values::json::unknown_field(&self.lossy_json(), &|json| Self::rewritten::<T>(json, system))
    }

    /// Fails unless it is a `T` with all its digits.
    pub(crate) fn check_exact<T: Serialize + DeserializeOwned>(&self, system: &System) -> Result<(), Error> {
        let value: T = self.decode_in(system)?;
        if self.is_written_by(&|form| Self::unlimited(&value, form))? {
            return Ok(());
        }
        check_digits(&self.lossy_json(), &|json| Self::rewritten::<T>(json, system))
    }

    /// Reads it as a `T` that has all its digits and fields.
    pub(crate) fn decode_whole<T: Serialize + DeserializeOwned>(&self, system: &System) -> Result<T, Error> {
        let value = self.decode_in(system)?;
        if !self.is_written_by(&|form| Self::unlimited(&value, form))? {
            check_digits_and_fields(&self.lossy_json(), &|json| Self::rewritten::<T>(json, system))?;
        }
        Ok(value)
    }

    /// Whether the value that was read from it is written as it is, and so has lost nothing.
    fn is_written_by(&self, write: &dyn Fn(Form) -> Result<Self, Error>) -> Result<bool, Error> {
        // A value from JSON has its ids as texts, but lacks the mark of the readable form.
        let is_from_json = || {
            write(Form::Readable)
                .is_ok_and(|own| own.form() == Form::Readable && cbor::same_value(&self.0, &own.0))
        };
        Ok(self.is_same_as(&write(self.form())?) || (self.form() == Form::Compact && is_from_json()))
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
        Some(Self::unlimited(&value, Form::Readable).ok()?.lossy_json())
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

/// Reads a JSON text as a type, and writes it again.
type Rewrite<'a> = dyn Fn(&str) -> Option<String> + 'a;

fn check_digits(text: &str, rewrite: &Rewrite<'_>) -> Result<(), Error> {
    exact::check(text, Narrowing::Rejected, rewrite).map_err(|reason| Error::Unreadable { reason })
}

fn check_digits_and_fields(text: &str, rewrite: &Rewrite<'_>) -> Result<(), Error> {
    let written = LazyCell::new(|| rewrite(text));
    let rewrite = |trial: &str| if trial == text { (*written).clone() } else { rewrite(trial) };
    check_digits(text, &rewrite)?;
    match values::json::unknown_field(text, &rewrite) {
        Some(field) => Err(Error::Unreadable { reason: format!("unknown field `{field}`") }),
        None => Ok(()),
    }
}

/// A quarter of what a turn may write, which also holds the run's state and its unread signals.
pub(crate) const BYTES_MAX: usize = 256 << 10;
/// The result of a step, and the input or result of a task, is stored over several turns.
pub(crate) const STEP_BYTES_MAX: usize = 16 << 20;
pub(crate) const PART_BYTES: usize = BYTES_MAX;

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::net::IpAddr;

    use super::*;

    #[derive(Serialize, Deserialize)]
    struct Login {
        from: IpAddr,
        score: f32,
    }

    fn of_json(json: &str) -> Option<Payload> {
        Payload::of(&Value::parse_exact(json).ok()?).ok()
    }

    fn rewrite(json: &str) -> Option<String> {
        Some(
            Payload::unlimited(&of_json(json)?.decode::<Vec<Login>>().ok()?, Form::Readable)
                .ok()?
                .to_string(),
        )
    }

    #[test]
    fn only_json_that_passes_the_checks_of_its_text_is_accepted_without_them() {
        let is_accepted = |logins: &dyn Fn(Form) -> Result<Payload, Error>| {
            let unmarked = logins(Form::Readable).unwrap().0.slice(Form::Readable.mark().len()..);
            let payload = Payload(unmarked);
            let read: Vec<Login> = payload.decode().unwrap();
            let is_written = payload.is_written_by(&|form| Payload::unlimited(&read, form)).unwrap();
            (is_written, check_digits_and_fields(&payload.to_string(), &rewrite).is_ok())
        };
        #[derive(Serialize)]
        struct Further {
            from: IpAddr,
            score: f32,
            note: Option<u8>,
        }
        let from = IpAddr::from([10, 0, 0, 1]);
        let further = |note| move |form| Payload::unlimited(&[Further { from, score: 0.5, note }], form);
        assert_eq!(
            is_accepted(&|form| Payload::unlimited(&[Login { from, score: 0.5 }], form)),
            (true, true)
        );
        assert_eq!(is_accepted(&further(None)), (false, true));
        assert_eq!(is_accepted(&further(Some(1))), (false, false));
    }

    #[test]
    fn both_checks_share_one_rewrite_of_the_text_and_keep_their_verdicts() {
        for rest in [r#""score":0.5"#, r#""score":0.5,"score":1"#, r#""score":1,"note":2"#] {
            let text = format!(r#"[{{"from":"10.0.0.1",{rest}}}]"#);
            let rewrites = Cell::new(0);
            let counting = |json: &str| {
                rewrites.update(|count| count + usize::from(json == text));
                rewrite(json)
            };
            let passes = check_digits(&text, &rewrite).is_ok()
                && values::json::unknown_field(&text, &rewrite).is_none();
            assert_eq!(check_digits_and_fields(&text, &counting).is_ok(), passes, "{text}");
            assert_eq!((passes, rewrites.get()), (rest.ends_with("0.5"), 1), "{text}");
        }
    }
}
