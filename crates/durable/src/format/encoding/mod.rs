//! How the user's values are stored: in CBOR with field names, so that a program can change its types.
//!
//! States and messages are [`Tagged`]. Release 0.1.2 stored their bodies in postcard, and so does this one below version 2 of the
//! store, and for a value that does not work with names. A suffix of the tag marks a body in CBOR. Rows and events are always in CBOR.

pub(crate) mod ordered;
pub(crate) mod unknown;
mod value;

use bytes::Bytes;
use genserver::cbor::{self, Ignored};
use genserver::{System, Tagged, Wire};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) use self::value::Tree;
pub use self::value::{Value, ValueError};
use crate::error::Error;

/// A value in CBOR, as a state or message of this type.
pub(crate) fn named(tag: &str, version: u16, body: Bytes) -> Tagged {
    Tagged { tag: [tag, NAMED].concat(), version, body }
}

pub(crate) fn is_named(stored: &Tagged) -> bool {
    stored.tag.ends_with(NAMED)
}

/// The tag of a stored value's type.
pub(crate) fn tag_of(stored: &Tagged) -> &str {
    stored.tag.strip_suffix(NAMED).unwrap_or(&stored.tag)
}

/// A stored state or message without its type. `None` if it is in postcard.
pub(crate) fn tree_of(stored: &Tagged) -> Option<Tree> {
    is_named(stored).then(|| decode(&stored.body).ok())?
}

/// A state or message in postcard, whose encoder has no limit on depth of its own.
pub(crate) fn compact<T: Wire>(system: &System, value: &T) -> Result<Tagged, String> {
    encode(value)?;
    Tagged::encode(system, value).map_err(|error| error.to_string())
}

pub(crate) fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Bytes, String> {
    cbor::encode(value).map(Bytes::from).map_err(|error| error.to_string())
}

/// Call it in the scope of a system, because values may hold addresses.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    decode_noting(bytes).map(|(value, _)| value)
}

/// Like [`decode`], with the fields that the type has ignored.
pub(crate) fn decode_noting<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, Ignored), String> {
    cbor::decode(bytes).map_err(|error| error.to_string())
}

/// Checks that a type reads all fields that it has just written.
pub(crate) fn check_whole(ignored: &Ignored) -> Result<(), String> {
    ignored
        .fields
        .first()
        .map_or(Ok(()), |name| Err(format!("its type writes the field `{name}`, and does not read it")))
}

/// The error for a row or event that is no `T`.
pub(crate) fn unreadable<T>() -> Error {
    Error::UnreadableState { tag: std::any::type_name::<T>().to_owned(), version: 1 }
}

/// No tag of a program has it.
const NAMED: &str = "\0cbor";
