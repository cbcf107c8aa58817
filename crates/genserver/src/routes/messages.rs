//! What is known of a server's messages without the server's type.

use std::collections::BTreeMap;

use bytes::Bytes;
use values::signature::read::Unread;

use super::TAG_BYTES_MAX;
use crate::cbor::Transcoder;
use crate::error::{CallError, StartError};
use crate::json::{Codec, Taken};
use crate::signature::Signature;
use crate::system::System;

/// By tag and version.
#[derive(Default)]
pub(crate) struct Messages {
    known: BTreeMap<Name, Message>,
    fault: Option<Name>,
    /// An old message whose handler returns a `Result`, and whose own reply is none.
    pub(super) hiding_err: Option<Name>,
}

/// A tag and a version.
pub(super) type Name = (&'static str, u16);

struct Message {
    call: Option<CallType>,
    cast: Option<CastType>,
    json: Codec,
}

#[derive(Clone, Copy)]
pub(crate) struct CallType {
    /// Among the calls of its [`Routes`](super::Routes).
    pub(super) position: usize,
    pub(crate) reply: ReplyType,
}

/// What is known of a call's reply before its handler runs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReplyType {
    pub(crate) is_result: bool,
    pub(crate) signature: values::signature::OfType,
}

#[derive(Clone, Copy)]
pub(crate) struct CastType {
    /// Among the casts of its [`Routes`](super::Routes).
    pub(super) position: usize,
    pub(crate) is_readable: fn(&[u8]) -> bool,
    pub(crate) check_type: TypeCheck,
    pub(crate) adapt: Adapter,
    /// Its operation in the statistics.
    pub(crate) name: &'static str,
    pub(crate) transcoder: Transcoder,
}

/// Both take a message and its signature.
type TypeCheck = fn(&[u8], &[u8]) -> Result<(), Unread>;
type Adapter = fn(&System, &Bytes, &[u8]) -> Result<(Bytes, Signature), CallError>;

impl Messages {
    pub(super) fn add(&mut self, name: Name, json: Codec, call: Option<CallType>, cast: Option<CastType>) {
        let known = self.known.entry(name).or_insert(Message { call: None, cast: None, json });
        let twice = (known.call.is_some() && call.is_some()) || (known.cast.is_some() && cast.is_some());
        if twice || name.0.is_empty() || name.0.len() > TAG_BYTES_MAX {
            self.fault = Some(name);
        }
        known.call = known.call.or(call);
        known.cast = known.cast.or(cast);
    }

    /// Fails if a message was added twice, or has an invalid tag.
    pub(super) fn check(&self) -> Result<(), StartError> {
        self.fault.map_or(Ok(()), |(tag, version)| Err(StartError::Route { tag, version }))
    }

    #[inline]
    pub(crate) fn call(&self, tag: &str, version: u16) -> Option<CallType> {
        self.known.get(&(tag, version))?.call
    }

    #[inline]
    pub(crate) fn cast(&self, tag: &str, version: u16) -> Option<CastType> {
        self.known.get(&(tag, version))?.cast
    }

    /// What is taken, by tag and version.
    pub(crate) fn taken(&self) -> Vec<Taken> {
        let taken = |(&(tag, version), Message { call, cast, json }): (&Name, &Message)| Taken {
            tag,
            version,
            call: call.is_some(),
            cast: cast.is_some(),
            codec: *json,
        };
        self.known.iter().map(taken).collect()
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &Name> {
        self.known.keys()
    }
}
