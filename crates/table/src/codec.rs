//! Converts values between their type, their stored encoding and JSON.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use genserver::signature::Signature;
use genserver::{System, Wire};
use serde::de::{Error as _, IgnoredAny};
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use serde_json::value::RawValue;
use thiserror::Error;

use crate::proto::signed;

/// Encodes and decodes the values of a table. The encoding begins with the version of the type.
pub(crate) struct Codec<T> {
    write: Box<Write<T>>,
    read: Box<Read<T>>,
}

type Write<T> = dyn Fn(&T) -> Result<Bytes, String> + Send + Sync;
type Read<T> = dyn Fn(&[u8]) -> Result<T, String> + Send + Sync;

/// Reads the values of one version, each by its signature.
pub(crate) type Reader<T> = fn(&System, &[u8], &[u8]) -> Result<T, String>;

/// A reader of values of an earlier type.
pub(crate) fn upgrading<Old: Wire + Into<T>, T>(
    system: &System,
    value: &[u8],
    signature: &[u8],
) -> Result<T, String> {
    let signature = match (signature, values::body::in_body(value)) {
        // Only a signed value is searched for the unknown fields of its flattened and tagged parts.
        ([], Some(_)) => Signature::of_type::<Old>(),
        _ => Signature::from_bytes(signature),
    };
    system.decode_signed::<Old>(value, &signature).map(Into::into).map_err(|mismatch| mismatch.to_string())
}

impl<T: Wire> Codec<T> {
    pub(crate) fn new(system: &System, mut readers: BTreeMap<u16, Reader<T>>) -> Self {
        readers.insert(T::VERSION, upgrading::<T, T>);
        let (writing, reading) = (system.clone(), system.clone());
        let write = move |value: &T| {
            let (value, signature) = writing
                .encode_stored_signed(value)
                .map_err(|error| format!("`{}` cannot be encoded: {error}", T::TAG))?;
            let mut written = postcard::to_vec(&T::VERSION).expect("a number");
            written.extend_from_slice(&value);
            Ok(signed::join(written.into(), if is_fixed::<T>() { &[] } else { signature.as_bytes() }))
        };
        let read = move |written: &[u8]| {
            let (written, signature) = signed::split(written);
            let (version, value) =
                postcard::take_from_bytes::<u16>(written).map_err(|_| "it has no version".to_owned())?;
            let reader = readers.get(&version);
            let reader = reader.ok_or_else(|| format!("it has version {version} of `{}`", T::TAG))?;
            reader(&reading, value, signature)
        };
        Self { write: Box::new(write), read: Box::new(read) }
    }
}

impl<T> Codec<T> {
    pub(crate) fn write(&self, value: &T) -> Result<Bytes, String> {
        (self.write)(value)
    }

    pub(crate) fn read(&self, written: &[u8]) -> Result<T, String> {
        (self.read)(written)
    }
}

impl Codec<Json> {
    /// Reads and writes the same values in JSON.
    pub(crate) fn in_json<T: Wire>(typed: Codec<T>) -> Self {
        let typed = Arc::new(typed);
        let writing = Arc::clone(&typed);
        let write = move |json: &Json| {
            let value: T = serde_json::from_str(&json.0).map_err(|error| error.to_string())?;
            writing.write(&value)
        };
        let read = move |written: &[u8]| {
            let value = typed.read(written)?;
            values::json::to_string(&value).map(Json).map_err(|error| error.to_string())
        };
        Self { write: Box::new(write), read: Box::new(read) }
    }
}

/// A JSON value. Operators see every table as JSON, and `clusterluck start` stores this type. Numbers keep all their digits.
///
/// ```
/// use table::Json;
///
/// let visits: Json = r#"{"ada": 3}"#.parse()?;
/// assert_eq!(visits.as_str(), r#"{"ada":3}"#);
/// assert!("{ada".parse::<Json>().is_err());
/// # Ok::<(), table::NotJson>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Json(String);

/// A text is not valid JSON.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("invalid JSON: {0}")]
pub struct NotJson(String);

impl Json {
    /// The compact text, without whitespace between tokens.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// A JSON string.
    #[must_use]
    pub fn text(text: &str) -> Self {
        Self(Value::from(text).to_string())
    }
}

impl Wire for Json {
    const TAG: &'static str = "json";
}

impl FromStr for Json {
    type Err = NotJson;

    fn from_str(text: &str) -> Result<Self, NotJson> {
        let IgnoredAny = serde_json::from_str(text).map_err(|error| NotJson(error.to_string()))?;
        Ok(Self(compact(text)))
    }
}

impl fmt::Display for Json {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

/// Serialises as the value itself in JSON, and as a string in other formats.
impl Serialize for Json {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            RawValue::from_string(self.0.clone()).map_err(S::Error::custom)?.serialize(serializer)
        } else {
            self.0.serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            Ok(Self(compact(Box::<RawValue>::deserialize(deserializer)?.get())))
        } else {
            String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
        }
    }
}

/// Removes the whitespace between the tokens of a JSON text.
fn compact(json: &str) -> String {
    let (mut is_text, mut is_escaped) = (false, false);
    let is_kept = |letter: &char| {
        let is_kept = is_text || !letter.is_ascii_whitespace();
        is_text ^= *letter == '"' && !is_escaped;
        is_escaped = *letter == '\\' && !is_escaped;
        is_kept
    };
    json.chars().filter(is_kept).collect()
}

/// Whether the table's tag names the whole type. A program's own `Unit` has the tag of `()`.
fn is_fixed<T: Wire>() -> bool {
    match T::TAG {
        "unit" => size_of::<T>() == 0,
        tag => ["bool", "i64", "u64", "f64", "string", "bytes", "json"].contains(&tag),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_keeps_its_digits_and_texts() {
        let json: Json =
            r#" { "a \" b" : [ 123456789012345678901234567890, 1.10, "c  d\\" , 1 ] } "#.parse().unwrap();
        assert_eq!(json.as_str(), r#"{"a \" b":[123456789012345678901234567890,1.10,"c  d\\",1]}"#);
        let written = serde_json::to_string(&json).unwrap();
        assert_eq!(serde_json::from_str::<Json>(&written).unwrap(), json);
    }
}
