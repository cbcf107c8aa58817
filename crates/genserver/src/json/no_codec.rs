//! The replacement for `codec.rs` without the feature `json`.

use bytes::Bytes;
use serde::Serialize;
use values::signature::Structure;

use super::outside::JsonFailure;
use crate::message::Wire;

#[derive(Clone, Copy)]
pub(crate) struct Codec {
    pub(super) read: fn(&str) -> Result<Bytes, String>,
    pub(super) shape: fn() -> Option<String>,
    pub(super) structure: fn() -> Structure,
}

impl Codec {
    #[expect(clippy::extra_unused_type_parameters, reason = "`codec.rs` needs it")]
    pub(crate) fn of<M: Wire>() -> Self {
        Self { read: |_| Err(MISSING.to_owned()), shape: || None, structure: || Structure::Any }
    }
}

pub(crate) fn written<R: Serialize>(_: &R) -> Result<String, JsonFailure> {
    Err(JsonFailure::Reply { reason: format!("cannot be written: {MISSING}") })
}

pub(super) fn shown<S: Serialize>(state: &S) -> Result<String, JsonFailure> {
    written(state)
}

pub(super) fn canonical(_: &str) -> Option<String> {
    None
}

const MISSING: &str = "the node's program was built without the feature `json`";
