//! Replies: the check of their types before the handler runs, and their signatures.
//!
//! ```text
//! signed reply   the mark of a value with names, 0xFF, the signature after its length, the value
//! ```
//!
//! No CBOR begins with 0xFF. Only a caller that has sent signatures gets such a reply.

use std::any::TypeId;

use bytes::Bytes;

use super::layout::Layout;
use super::read::Role;
use super::{Mismatch, Signature, compare};
use crate::hash::{hash, mix};
use crate::memo::{self, Memo};
use crate::{body, varint};

/// How a reply must be written for its caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Framing {
    /// Both types are fully known and agree, or the caller knows no signatures.
    Plain,
    /// The reply has the signature of its value.
    Signed,
}

/// Decides whether a caller that expects a type can read all replies of another. Both are given by their signatures.
///
/// # Errors
///
/// Some reply might not fit.
pub fn check_type(written: &[u8], expected: &[u8]) -> Result<Framing, Box<Mismatch>> {
    judge(written, expected, Written::Type)
}

/// Like [`check_type`], for one reply with its signature.
///
/// # Errors
///
/// It might not fit.
pub fn check_value(body: &[u8], signature: &[u8], expected: &[u8]) -> Result<(), Mismatch> {
    thread_local!(static VERDICTS: Memo<Result<Framing, Box<Mismatch>>> = const { Memo::new() });
    if signature == expected || signature.is_empty() || expected.is_empty() {
        return Ok(());
    }
    let written = if body::in_body(body).is_some() { Written::Type } else { Written::Value };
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

/// The bytes that precede a signed reply.
#[must_use]
pub fn head(signature: &[u8]) -> Vec<u8> {
    let mut head = Vec::with_capacity(body::MARK.len() + 1 + varint::size(signature));
    begin_frame(&mut head, signature);
    head
}

fn begin_frame(frame: &mut Vec<u8>, signature: &[u8]) {
    frame.extend_from_slice(body::MARK);
    frame.push(SIGNED);
    varint::put_bytes(frame, signature);
}

/// A reply with its signature, unless that is empty.
#[must_use]
pub fn frame(reply: Bytes, signature: &Signature) -> Bytes {
    if signature.is_empty() {
        return reply;
    }
    let mut framed = Vec::with_capacity(body::MARK.len() + 2 + signature.0.len() + reply.len());
    begin_frame(&mut framed, &signature.0);
    framed.extend_from_slice(&reply);
    framed.into()
}

/// The value of a reply in either framing.
#[must_use]
pub fn bare(reply: &[u8]) -> &[u8] {
    split(reply).map_or(reply, |(_, body)| body)
}

/// The signature and the value of a reply in either framing.
#[must_use]
pub fn unframe(reply: Bytes) -> (Signature, Bytes) {
    match split(&reply) {
        Some((signature, body)) => (Signature::from_bytes(signature), reply.slice_ref(body)),
        None => (Signature::default(), reply),
    }
}

/// The signature and the value of a signed reply. `None` for a bare one.
#[inline]
#[must_use]
pub fn split(reply: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut rest = reply.strip_prefix(body::MARK)?.strip_prefix(&[SIGNED])?;
    Some((varint::take_bytes(&mut rest)?, rest))
}

const SIGNED: u8 = 0xFF;
