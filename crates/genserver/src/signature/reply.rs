//! Replies: the check of their types before the handler runs, and their signatures.
//!
//! ```text
//! signed reply   the mark of a value with names, 0xFF, the signature after its length, the value
//! ```
//!
//! No CBOR begins with 0xFF. Only a caller that has sent signatures gets such a reply.

use std::any::TypeId;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::layout::Layout;
use super::read::{self, Role, Unread};
use super::{Mismatch, OfType, Signature, compare, of_body, of_type_name};
use crate::cbor::Error;
use crate::memo::{self, Memo};
use crate::message::Request;
use crate::remote::compact::{hash, mix};
use crate::remote::{body, plain, value};
use crate::system::System;

/// How a reply must be written for its caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Framing {
    /// Both types are fully known and agree, or the caller knows no signatures.
    Plain,
    Signed,
}

/// Decides whether a caller that expects this signature can read the replies to an `M`.
#[inline]
pub(crate) fn check_type<M: Request>(expected: &[u8]) -> Result<Framing, Box<Mismatch>> {
    thread_local!(static VERDICTS: Memo<Result<Framing, Box<Mismatch>>> = const { Memo::new() });
    if expected.is_empty() {
        return Ok(Framing::Plain);
    }
    memo::get_or_insert(&VERDICTS, (TypeId::of::<M>(), hash(expected)), || {
        judge(&of_reply::<M>()(), expected, Written::Type)
    })
}

/// The same for one reply.
pub(crate) fn check_value(body: &[u8], signature: &[u8], expected: &[u8]) -> Result<(), Mismatch> {
    thread_local!(static VERDICTS: Memo<Result<Framing, Box<Mismatch>>> = const { Memo::new() });
    if signature == expected || signature.is_empty() || expected.is_empty() {
        return Ok(());
    }
    let written = if value::in_body(body).is_some() { Written::Type } else { Written::Value };
    let key = mix(mix(written as u64, hash(signature)), hash(expected));
    let verdict =
        memo::get_or_insert(&VERDICTS, (TypeId::of::<()>(), key), || judge(signature, expected, written));
    verdict.map(drop).map_err(|mismatch| *mismatch)
}

/// What a signature describes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Written {
    /// Its appended variants may never be sent.
    Type,
    Value,
}

#[cold]
fn judge(signature: &[u8], expected: &[u8], what: Written) -> Result<Framing, Box<Mismatch>> {
    let written = Layout::from_bytes(signature).unwrap_or_default();
    let read = Layout::from_bytes(expected).unwrap_or_default();
    if let Some(agreement) = compare::by_position(&written, &read)
        && (what == Written::Type || agreement.appended.is_none())
    {
        let is_certain =
            !agreement.is_reader_unknown && !agreement.is_writer_unknown && agreement.appended.is_none();
        return Ok(if is_certain { Framing::Plain } else { Framing::Signed });
    }
    // With `rename(serialize = …)` a value has other names than its type. Only the caller can tell that from a change.
    if what == Written::Value && compare::differ_only_in_names(&written, &read) {
        return Ok(Framing::Signed);
    }
    let objections = compare::by_names(&written, &read);
    let appended = objections.appended.filter(|_| what == Written::Value);
    match objections.swapped.or(objections.unfit).or(objections.renamed).or(appended) {
        Some(reason) => Err(Box::new(Mismatch::new(signature, expected, reason, Role::Reply))),
        None => Ok(Framing::Signed),
    }
}

pub(crate) fn of_reply<M: Request>() -> OfType {
    M::read_back().map_or(of_type_name::<M::Reply> as OfType, |read_back| read_back.signature)
}

pub(crate) fn encode<M>(reply: &M::Reply, system: &System, framing: Framing) -> Result<Bytes, Error>
where
    M: Request<Reply: Serialize>,
{
    body::written(|body| {
        let shape = match M::read_back() {
            Some(read_back) => (read_back.append)(body, reply, read_back.differ, system)?,
            None => value::append_unread(body, reply)?,
        };
        if framing == Framing::Signed {
            let signature = of_body(reply, body, shape, of_reply::<M>())?;
            let mut frame = Vec::with_capacity(value::MARK.len() + 1 + plain::size(&signature));
            begin_frame(&mut frame, &signature);
            body::insert(body, 0, &frame);
        }
        Ok(())
    })
}

fn begin_frame(frame: &mut Vec<u8>, signature: &[u8]) {
    frame.extend_from_slice(value::MARK);
    frame.push(SIGNED);
    plain::put_bytes(frame, signature);
}

/// A reply with its signature, unless that is empty.
#[must_use]
pub fn frame(reply: Bytes, signature: &Signature) -> Bytes {
    if signature.is_empty() {
        return reply;
    }
    let mut framed = Vec::with_capacity(value::MARK.len() + 2 + signature.0.len() + reply.len());
    begin_frame(&mut framed, &signature.0);
    framed.extend_from_slice(&reply);
    framed.into()
}

/// The value of a reply in either framing.
#[must_use]
pub fn bare(reply: &[u8]) -> &[u8] {
    split(reply).map_or(reply, |(_, body)| body)
}

/// Reads a reply in either framing.
pub(crate) fn decode<R>(system: &System, reply: &[u8]) -> Result<R, Unread>
where
    R: Serialize + DeserializeOwned + 'static,
{
    let (signature, body) = split(reply).unwrap_or((&[], reply));
    system.scope(|| read::value(body, signature, Role::Reply))
}

/// The signature and the value of a reply in either framing.
#[must_use]
pub fn unframe(reply: Bytes) -> (Signature, Bytes) {
    match split(&reply) {
        Some((signature, body)) => (Signature::from_bytes(signature), reply.slice_ref(body)),
        None => (Signature::default(), reply),
    }
}

#[inline]
fn split(reply: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut rest = reply.strip_prefix(value::MARK)?.strip_prefix(&[SIGNED])?;
    Some((plain::take_bytes(&mut rest)?, rest))
}

const SIGNED: u8 = 0xFF;
