//! Signatures: how a build notices that another build has another type for a message.
//!
//! postcard has no names or types, so a `u32` would be read as half its value in an `i64`. A [`Signature`] therefore travels beside
//! each value. The reader takes the bytes as they are if its type agrees, and otherwise reads them by their names, or rejects them
//! with a [`Mismatch`].
//!
//! Calls and casts do this by themselves. This module is for a higher layer that stores or moves messages.
//! The crate `clusterluck-values` has the rules.

pub(crate) mod reply;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use values::body::{Purpose, Scope, append, in_body};
use values::cbor;
use values::signature::read::{self, Cause, Role};
pub use values::signature::{Mismatch, Signature};
use values::signature::{of_body, of_type};

use crate::error::CallError;
use crate::json::{JsonCast, JsonRequest};
use crate::message::Wire;
use crate::remote::body;
use crate::system::System;

/// What a caller says about its types.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signatures {
    /// Of the message that it sends.
    pub message: Signature,
    /// Of the [type](Signature::of_type) of the reply that it expects. Empty for a cast.
    pub reply: Signature,
}

/// When the reply of a [staged call](crate::Stepped::stage_signed_call) gets a signature.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SignReply {
    /// It may be stored, and read by another build.
    Always,
    /// Only this caller reads it, so it is bare if their types agree.
    IfNeeded,
}

impl Scope for System {
    fn enter(&self, decode: &mut dyn FnMut()) {
        self.scope(decode);
    }
}

impl System {
    /// Like `encode_call`, with the message's signature.
    #[doc(hidden)]
    pub fn encode_call_signed<M: Wire>(&self, message: &M) -> Result<(Bytes, Signature), cbor::Error> {
        self.encode_signed(message, Purpose::Commit)
    }

    /// Like `encode_stored`, with the value's signature.
    #[doc(hidden)]
    pub fn encode_stored_signed<M: Wire>(&self, value: &M) -> Result<(Bytes, Signature), cbor::Error> {
        self.encode_signed(value, Purpose::Store)
    }

    fn encode_signed<M: Wire>(&self, value: &M, purpose: Purpose) -> Result<(Bytes, Signature), cbor::Error> {
        let mut signature = Signature::default();
        let body = body::written(|body| {
            let shape = append(body, value, M::__differs_from, purpose, Some(self))?;
            if is_signed(M::TAG) {
                signature = Signature::from_bytes(&of_body(value, body, shape, of_type::<M>)?);
            }
            Ok(())
        })?;
        Ok((body, signature))
    }

    /// Decodes a value that may have been written as another type. A field that `T` would drop is an error, unless it is null.
    #[doc(hidden)]
    pub fn decode_signed<T>(&self, body: &[u8], signature: &Signature) -> Result<T, Mismatch>
    where
        T: Serialize + DeserializeOwned + 'static,
    {
        self.scope(|| read::value(body, signature.as_bytes(), Role::Message))
            .map_err(|unread| *unread.mismatch)
    }

    /// Like `decode_signed`, but further fields are dropped, unless one may have been renamed.
    #[doc(hidden)]
    pub fn decode_signed_reply<T>(&self, body: &[u8], signature: &Signature) -> Result<T, Mismatch>
    where
        T: Serialize + DeserializeOwned + 'static,
    {
        self.scope(|| read::value(body, signature.as_bytes(), Role::Reply)).map_err(|unread| *unread.mismatch)
    }
}

/// Converts a message to this build's `M`. It keeps its bytes if it has that type already.
pub(crate) fn adapt<M: Wire>(
    system: &System,
    body: &Bytes,
    signature: &[u8],
) -> Result<(Bytes, Signature), CallError> {
    let undecodable = || CallError::Decode { tag: M::TAG.to_owned(), version: M::VERSION };
    let message = match system.scope(|| read::value::<M>(body, signature, Role::Message)) {
        Ok(message) => message,
        Err(unread) if unread.cause == Cause::Value => return Err(undecodable()),
        Err(unread) => {
            return Err(CallError::Mismatch {
                tag: M::TAG.to_owned(),
                version: M::VERSION,
                mismatch: unread.mismatch,
            });
        }
    };
    if in_body(body).is_none() && read::is_agreed::<M>(signature) {
        return Ok((body.clone(), Signature::from_bytes(signature)));
    }
    system.encode_call_signed(&message).map_err(|_| undecodable())
}

/// JSON has its own names.
#[inline]
pub(crate) fn is_signed(tag: &str) -> bool {
    tag != JsonRequest::TAG && tag != JsonCast::TAG
}
