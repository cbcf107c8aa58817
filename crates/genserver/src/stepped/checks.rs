//! The checks of a message before it is staged. They do not depend on the type of its server.

use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use values::signature::Structure;

use super::Tagged;
use crate::error::CallError;
use crate::json::{JsonError, JsonRequest};
use crate::remote::body;
use crate::routes::Messages;
use crate::signature::{self, Signature};
use crate::system::System;

/// Its methods are those of [`Stepped`](super::Stepped) with the same names.
pub(super) struct Checks<'a> {
    pub(super) system: &'a System,
    pub(super) messages: &'a Messages,
    /// The server's name in errors.
    pub(super) role: &'a dyn Display,
}

impl Checks<'_> {
    pub(super) fn check_cast(&self, message: &Tagged) -> Result<Tagged, JsonError> {
        let message = self.translate(message, true)?.unwrap_or_else(|| message.clone());
        let cast = self.messages.cast(&message.tag, message.version).ok_or_else(|| unsupported(&message))?;
        let read = || self.system.scope(|| (cast.is_readable)(&message.body));
        match catch_unwind(AssertUnwindSafe(read)) {
            Ok(true) => Ok(message),
            _ => Err(undecodable(&message)),
        }
    }

    pub(super) fn check_signed_cast(
        &self,
        message: &Tagged,
        signature: &Signature,
    ) -> Result<(Tagged, Signature), JsonError> {
        let signature = if signature::is_signed(&message.tag) { signature.as_bytes() } else { &[] };
        let message = self.translate(message, true)?.unwrap_or_else(|| message.clone());
        let cast = self.messages.cast(&message.tag, message.version).ok_or_else(|| unsupported(&message))?;
        let adapt = || (cast.adapt)(self.system, &message.body, signature);
        let (body, signature) =
            catch_unwind(AssertUnwindSafe(adapt)).map_err(|_| undecodable(&message))??;
        Ok((Tagged { body, ..message }, signature))
    }

    pub(super) fn describe(&self, tag: &str) -> Result<(Structure, bool), JsonError> {
        self.system.describe_among(self.messages.taken(), &|| self.role.to_string(), tag)
    }

    pub(super) fn translate(&self, message: &Tagged, is_cast: bool) -> Result<Option<Tagged>, JsonError> {
        if !message.is::<JsonRequest>() {
            return Ok(None);
        }
        let request = body::decode_here::<JsonRequest>(&message.body).map_err(|_| undecodable(message))?;
        let label = || self.role.to_string();
        let read = || self.system.read_json_among(self.messages.taken(), &label, request.borrowed(), is_cast);
        let read = catch_unwind(AssertUnwindSafe(read)).map_err(|_| undecodable(message))??;
        let body = Bytes::copy_from_slice(&read.body);
        Ok(Some(Tagged { tag: read.tag.to_owned(), version: read.version, body }))
    }
}

pub(super) fn unsupported(message: &Tagged) -> JsonError {
    CallError::Unsupported { tag: message.tag.clone(), version: message.version }.into()
}

fn undecodable(message: &Tagged) -> JsonError {
    CallError::Decode { tag: message.tag.clone(), version: message.version }.into()
}
