//! The JSON functions of a message type.

use bytes::Bytes;
use netcore::input::quote::shortened;
use serde::Serialize;
use values::body::Purpose;
pub(super) use values::json::canonical;
use values::json::exact::{self, Narrowing};
use values::json::unknown_argument;
use values::signature::shape_of;

use super::arguments;
use super::outside::{JsonFailure, JsonRequest};
use crate::message::Wire;
use crate::remote::body;

/// The functions of one type.
#[derive(Clone, Copy)]
pub(crate) struct Codec {
    /// Reads a message, and gives it encoded; or says why it cannot be read.
    pub(crate) read: fn(&str) -> Result<Bytes, String>,
    /// Describes the type's JSON shape.
    pub(super) shape: fn() -> Option<String>,
}

impl Codec {
    pub(crate) fn of<M: Wire>() -> Self {
        Self { read: read::<M>, shape: || Some(shape_of::<M>()) }
    }
}

fn read<M: Wire>(text: &str) -> Result<Bytes, String> {
    let parse = |text: &str| match M::ARGUMENTS {
        Some(names) => arguments::read::<M>(text, names),
        None => serde_json::from_str(text),
    };
    let message = parse(text).map_err(|error| shortened(&error.to_string()))?;
    let rewrite = |text: &str| serde_json::to_string(&parse(text).ok()?).ok();
    let markers = &text[text.trim_end().len()..];
    let is_from_person = markers.ends_with(JsonRequest::STRICT) && !markers.contains(FROM_PYTHON);
    exact::check(text, if is_from_person { Narrowing::Rejected } else { Narrowing::Allowed }, &rewrite)?;
    if markers.contains(JsonRequest::STRICT)
        && let Some(field) = unknown_argument(text, M::ARGUMENTS.unwrap_or_default(), &rewrite)
    {
        return Err(format!("unknown field `{field}`"));
    }
    body::encode_value(&message, Purpose::Commit, None).map_err(|error| error.to_string())
}

/// A reply in JSON, or why it cannot be written.
pub(crate) fn written<R: Serialize>(reply: &R) -> Result<String, JsonFailure> {
    let unwritable = |error| JsonFailure::Reply { reason: format!("cannot be written in JSON: {error}") };
    serde_json::to_string(reply).map_err(unwritable)
}

/// Begins each marker that the Python package appends. Some of those have [`JsonRequest::STRICT`] in them.
const FROM_PYTHON: &str = "\t\r\t";
