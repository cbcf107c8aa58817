//! The terms of the leaders that have answered a reader of a log, a stream or a feed.
//!
//! | key | value |
//! |---|---|
//! | `t` id of the term | the generation of the shard in that term |
//!
//! A reader keeps the id of its last answer, as a consumer of Kafka keeps the leader's epoch (KIP-320). A store that was put back
//! from a copy lacks the terms since then, so it tells such a reader from one that is only behind. Numbers alone would not, because
//! that store gives them out again. A cursor may have any age, so the rows stay.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::format::rows::Row;

/// Random, and short because a cursor has one for each shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TermId(pub(crate) u32);

pub(crate) fn term(TermId(id): TermId) -> Bytes {
    [Row::Term.prefix(), &id.to_be_bytes()].concat().into()
}

/// Decodes the answer to a reader, and the term that may follow it.
pub(crate) fn with_term<T: DeserializeOwned>(reply: &[u8]) -> Result<(T, Option<TermId>), Error> {
    let (answer, trailer) = postcard::take_from_bytes(reply).map_err(|_| Error::UnreadableReply)?;
    Ok((answer, postcard::from_bytes(trailer).unwrap_or_default()))
}

/// Under which number `wire.lock` keeps the shape of these.
#[expect(dead_code, reason = "read by `cargo xtask wire` from the sources")]
const FORMAT: u32 = 1;
