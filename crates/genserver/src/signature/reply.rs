//! Writes and reads the replies of a message type, [with a signature](values::signature::reply) if its caller needs one.

use std::any::TypeId;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use values::cbor::Error;
use values::hash::hash;
use values::memo::{self, Memo};
use values::signature::read::{self, Role, Unread};
use values::signature::reply::{self, Framing};
use values::signature::{Mismatch, OfType, of_body, of_type_name};

use crate::message::Request;
use crate::remote::body;
use crate::system::System;

/// Decides whether a caller that expects this signature can read the replies to an `M`.
#[inline]
pub(crate) fn check_type<M: Request>(expected: &[u8]) -> Result<Framing, Box<Mismatch>> {
    verdict(TypeId::of::<M>(), of_reply::<M>, expected)
}

#[inline]
fn verdict(message: TypeId, of_reply: fn() -> OfType, expected: &[u8]) -> Result<Framing, Box<Mismatch>> {
    thread_local!(static VERDICTS: Memo<Result<Framing, Box<Mismatch>>> = const { Memo::new() });
    if expected.is_empty() {
        return Ok(Framing::Plain);
    }
    memo::get_or_insert(&VERDICTS, (message, hash(expected)), || reply::check_type(&of_reply()(), expected))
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
            None => values::body::append_unread(body, reply)?,
        };
        if framing == Framing::Signed {
            let signature = of_body(reply, body, shape, of_reply::<M>())?;
            body::insert(body, 0, &reply::head(&signature));
        }
        Ok(())
    })
}

/// Reads a reply in either framing.
pub(crate) fn decode<R>(system: &System, reply: &[u8]) -> Result<R, Unread>
where
    R: Serialize + DeserializeOwned + 'static,
{
    let (signature, body) = reply::split(reply).unwrap_or((&[], reply));
    system.scope(|| read::value(body, signature, Role::Reply))
}
