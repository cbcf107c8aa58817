//! The JSON functions of a message type.

use bytes::Bytes;
use netcore::input::quote::shortened;
use serde::Serialize;
use values::body::Purpose;
use values::json::Reading;
pub(super) use values::json::canonical;
use values::json::exact::Narrowing;
use values::signature::{Structure, shape_of};

use super::arguments::{self, Target};
use super::outside::{JsonFailure, JsonRequest};
use crate::message::Wire;
use crate::remote::body;

/// The functions of one type.
#[derive(Clone, Copy)]
pub(crate) struct Codec {
    /// Reads a message, and gives it encoded; or says why it cannot be read.
    pub(crate) read: fn(&str) -> Result<Bytes, String>,
    /// Like `read`, without encoding the message.
    #[cfg(feature = "schema")]
    pub(crate) check: fn(&str) -> Result<(), String>,
    /// Describes the type's JSON shape.
    pub(super) shape: fn() -> Option<String>,
    /// The same for a tool.
    pub(crate) structure: fn() -> Structure,
    /// The offsets of the strings that it wants as integers.
    #[cfg(feature = "schema")]
    pub(crate) quoted_integers: fn(&str) -> Vec<usize>,
}

impl Codec {
    pub(crate) fn of<M: Wire>() -> Self {
        Self {
            read: read::<M>,
            #[cfg(feature = "schema")]
            check: check::<M>,
            shape: || Some(shape_of::<M>()),
            structure: Structure::of::<M>,
            #[cfg(feature = "schema")]
            quoted_integers: |text| {
                arguments::quoted_integers(text, M::ARGUMENTS, values::json::quoted_integers::<M>)
            },
        }
    }
}

fn read<M: Wire>(text: &str) -> Result<Bytes, String> {
    let mut message = None;
    read_exact(text, M::ARGUMENTS, &mut message, rewrite::<M>)?;
    let Some(message) = &message else { unreachable!("it was read") };
    match body::encode_value::<M>(message, Purpose::Commit, None) {
        Ok(body) => Ok(body),
        Err(error) => Err(error.to_string()),
    }
}

#[cfg(feature = "schema")]
fn check<M: Wire>(text: &str) -> Result<(), String> {
    read_exact(text, M::ARGUMENTS, &mut None::<M>, rewrite::<M>)
}

/// `rewrite` reads a text as the message's type, and writes it again.
fn read_exact(
    text: &str,
    names: Option<&[&str]>,
    message: &mut dyn Target,
    rewrite: fn(&str) -> Option<String>,
) -> Result<(), String> {
    arguments::read(text, names, message).map_err(|error| shortened(&error.to_string()))?;
    let markers = &text[text.trim_end().len()..];
    let is_from_person = markers.ends_with(JsonRequest::STRICT) && !markers.contains(FROM_PYTHON);
    let narrowing = if is_from_person { Narrowing::Rejected } else { Narrowing::Allowed };
    let reading =
        Reading { text, arguments: names.unwrap_or_default(), write: &|| message.write(), rewrite: &rewrite };
    match markers.contains(JsonRequest::STRICT) {
        true => reading.check_whole(narrowing),
        false => reading.check_exact(narrowing),
    }
}

fn rewrite<M: Wire>(text: &str) -> Option<String> {
    let mut message = None::<M>;
    arguments::read(text, M::ARGUMENTS, &mut message).ok()?;
    message.write()
}

/// A reply in JSON, or why it cannot be written.
pub(crate) fn written<R: Serialize>(reply: &R) -> Result<String, JsonFailure> {
    or_unwritable(values::json::to_string(reply))
}

/// A state for a person to read, who should see it even if it has a NaN.
pub(super) fn shown<S: Serialize>(state: &S) -> Result<String, JsonFailure> {
    or_unwritable(values::json::shown(state))
}

fn or_unwritable(written: serde_json::Result<String>) -> Result<String, JsonFailure> {
    written.map_err(|error| JsonFailure::Reply { reason: format!("cannot be written in JSON: {error}") })
}

/// Begins each marker that the Python package appends. Some of those have [`JsonRequest::STRICT`] in them.
const FROM_PYTHON: &str = "\t\r\t";
