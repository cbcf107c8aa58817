//! Signatures: how a build notices that another build has another type for a message.
//!
//! postcard has no names or types, so a `u32` would be read as half its value in an `i64`. A [`Signature`] therefore travels beside
//! each value. The reader takes the bytes as they are if its type agrees, and otherwise reads them by their names, or rejects them
//! with a [`Mismatch`].
//!
//! Calls and casts do this by themselves. The rest of this module is for a higher layer that stores or moves values.
//! `docs/design.md` of this crate has the rules and their reasons.

mod compare;
mod layout;
mod lost;
mod probe;
pub(crate) mod read;
mod record;
pub(crate) mod reply;
mod small;
mod trace;
mod transcode;
mod untagged;

use std::any::TypeId;
use std::fmt;
use std::rc::Rc;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use self::layout::Layout;
use self::read::{Cause, Role};
#[doc(hidden)]
pub use self::reply::{bare, frame, unframe};
use self::small::SmallBytes;
use crate::cbor;
use crate::error::CallError;
use crate::json::{JsonCast, JsonRequest};
use crate::memo::{self, Memo};
use crate::message::Wire;
use crate::remote::body;
use crate::remote::value::{self, Purpose};
use crate::system::System;

/// The structure of a value or a type: its scalars, and the names of its fields and variants. It has no data, and no names of types.
///
/// The default is empty. It stands for a value of release 0.1.4 or earlier, which is read unchecked.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signature(SmallBytes);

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

/// A value does not fit the type of its reader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error(
    "the {} is written as `{written}` and read as `{expected}`: {reason}; use the same type in both builds, or a new version",
    if *is_reply { "reply" } else { "value" }
)]
#[non_exhaustive]
pub struct Mismatch {
    /// The writer's signature, such as `{cents: i64}`. Unknown parts are `_`.
    pub written: String,
    /// The reader's signature.
    pub expected: String,
    /// What does not fit.
    pub reason: String,
    /// Whether it is about the reply of a call.
    pub is_reply: bool,
}

impl Signature {
    /// What a `T` reads, as far as that can be known without a value.
    #[must_use]
    pub fn of_type<T: DeserializeOwned + 'static>() -> Self {
        Self::from_bytes(&of_type::<T>())
    }

    /// Copies the result of [`as_bytes`](Self::as_bytes), without validating it.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Self {
        Self(SmallBytes::new(bytes))
    }

    /// Its encoding, which all later releases read.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Whether it says nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The value `body`, which has this signature, with its names.
    #[doc(hidden)]
    #[must_use]
    pub fn to_cbor(&self, body: &[u8]) -> Option<Vec<u8>> {
        match value::in_body(body) {
            Some(named) => Some(named.to_vec()),
            None => transcode::to_cbor(&Layout::from_bytes(&self.0)?, body).ok(),
        }
    }

    /// Whether a reader of `expected` gets the right value from the bare postcard, as far as its type is known.
    #[doc(hidden)]
    #[must_use]
    pub fn has_layout_of(&self, expected: &Self) -> bool {
        let agreement =
            || compare::by_position(&Layout::from_bytes(&self.0)?, &Layout::from_bytes(&expected.0)?);
        self == expected || agreement().is_some_and(|agreement| agreement.appended.is_none())
    }
}

impl fmt::Display for Signature {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&text(&self.0))
    }
}

impl fmt::Debug for Signature {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Signature({self})")
    }
}

impl Mismatch {
    fn new(written: &[u8], expected: &[u8], reason: String, role: Role) -> Self {
        Self { written: text(written), expected: text(expected), reason, is_reply: role == Role::Reply }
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
            let shape = value::append(body, value, M::__differs_from, purpose, Some(self))?;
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
        self.scope(|| read::value(body, &signature.0, Role::Message)).map_err(|unread| *unread.mismatch)
    }

    /// Like `decode_signed`, but further fields are dropped, unless one may have been renamed.
    #[doc(hidden)]
    pub fn decode_signed_reply<T>(&self, body: &[u8], signature: &Signature) -> Result<T, Mismatch>
    where
        T: Serialize + DeserializeOwned + 'static,
    {
        self.scope(|| read::value(body, &signature.0, Role::Reply)).map_err(|unread| *unread.mismatch)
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
    if value::in_body(body).is_none() && read::is_agreed::<M>(signature) {
        return Ok((body.clone(), Signature::from_bytes(signature)));
    }
    system.encode_call_signed(&message).map_err(|_| undecodable())
}

/// Returns the encoded signature of a type.
pub(crate) type OfType = fn() -> Rc<[u8]>;

/// JSON has its own names.
#[inline]
pub(crate) fn is_signed(tag: &str) -> bool {
    tag != JsonRequest::TAG && tag != JsonCast::TAG
}

pub(crate) fn of_type<T: DeserializeOwned + 'static>() -> Rc<[u8]> {
    thread_local!(static TRACED: Memo<Rc<[u8]>> = const { Memo::new() });
    memo::get_or_insert(&TRACED, (TypeId::of::<T>(), 0), || trace::layout_of::<T>().to_bytes().into())
}

/// For a type that may not be `Deserialize`.
pub(crate) fn of_type_name<T: 'static>() -> Rc<[u8]> {
    thread_local!(static PARSED: Memo<Rc<[u8]>> = const { Memo::new() });
    memo::get_or_insert(&PARSED, (TypeId::of::<T>(), 0), || {
        trace::layout_of_name(std::any::type_name::<T>()).to_bytes().into()
    })
}

/// The signature of a value that was encoded as `body`. A body with names needs only that of its type.
#[inline]
pub(crate) fn of_body<T: Serialize + 'static>(
    value: &T,
    body: &[u8],
    shape: u64,
    of_type: OfType,
) -> Result<Rc<[u8]>, cbor::Error> {
    thread_local!(static RECORDED: Memo<Rc<[u8]>> = const { Memo::new() });
    if value::in_body(body).is_some() {
        return Ok(of_type());
    }
    let key = (TypeId::of::<T>(), shape);
    if let Some(signature) = memo::get(&RECORDED, key) {
        return Ok(signature);
    }
    let signature: Rc<[u8]> = record::layout_of(value)?.to_bytes().into();
    memo::insert(&RECORDED, key, Rc::clone(&signature));
    Ok(signature)
}

fn text(signature: &[u8]) -> String {
    Layout::from_bytes(signature).unwrap_or_default().text()
}

#[cfg(test)]
mod tests;
