//! Values that a store keeps through deploys and rollbacks. They are in CBOR with field names.
//!
//! [`forms`] writes a value so that it reads back, and [`unknown`] keeps the fields that another build has stored.
//! Decode in the scope that the values need, because they may hold addresses. Each error is a reason for people.

mod aliases;
pub mod defaults;
pub mod edits;
pub mod forms;
mod identity;
pub mod losses;
mod outlined;
pub mod unknown;
mod value;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::identity::Place;
pub use self::outlined::{is_within_outline, untyped_fields};
pub use self::value::{Value, ValueError};
use crate::cbor::{self, Form, Ignored};
pub use crate::json::Tree;

/// [`cbor::encode`], unchecked.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Bytes, String> {
    encode_as(value, Form::Compact)
}

/// [`cbor::encode_as`], unchecked.
pub fn encode_as<T: Serialize + ?Sized>(value: &T, form: Form) -> Result<Bytes, String> {
    cbor::encode_as(value, form).map(Bytes::from).map_err(reason)
}

/// [`cbor::decode`], without what the type has ignored.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    Ok(decode_noting(bytes)?.0)
}

/// Like [`decode`], for a reader that cannot [check its numbers](Ignored::check_numbers) afterwards.
pub fn decode_exact<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    cbor::decode_exact(bytes).map_err(reason)
}

/// Like [`decode`], with the fields that the type has ignored.
pub fn decode_noting<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, Ignored), String> {
    cbor::decode(bytes).map_err(reason)
}

#[expect(
    clippy::needless_pass_by_value,
    reason = "it is for `map_err`, where a closure would be compiled for each type"
)]
fn reason(error: cbor::Error) -> String {
    error.to_string()
}
