//! The JSON functions of a message type.

use bytes::Bytes;
use serde::Serialize;

use super::arguments;
pub(super) use super::canonical::canonical;
use super::outside::JsonFailure;
use super::shape::shape_of;
use crate::message::Wire;
use crate::remote::body;

/// The functions of one type.
#[derive(Clone, Copy)]
pub(crate) struct Codec {
    /// Reads a message, and gives it encoded; or says why it cannot be read.
    pub(super) read: fn(&str) -> Result<Bytes, String>,
    /// Describes the type's JSON shape.
    pub(super) shape: fn() -> Option<String>,
}

impl Codec {
    pub(crate) fn of<M: Wire>() -> Self {
        Self { read: read::<M>, shape: || Some(shape_of::<M>()) }
    }
}

fn read<M: Wire>(text: &str) -> Result<Bytes, String> {
    let message: M = match M::ARGUMENTS {
        Some(names) => arguments::read(text, names),
        None => serde_json::from_str(text),
    }
    .map_err(|error| error.to_string())?;
    let sound = body::check_whole(M::TAG, &message);
    sound.and_then(|()| body::encode_reply(&message)).map_err(|error| error.to_string())
}

/// A reply in JSON, or why it cannot be written.
pub(crate) fn written<R: Serialize>(reply: &R) -> Result<String, JsonFailure> {
    let unwritable = |error| JsonFailure::Reply { reason: format!("cannot be written in JSON: {error}") };
    serde_json::to_string(reply).map_err(unwritable)
}
