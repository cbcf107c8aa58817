//! Receipts, which make the retries of a call take effect once.
//!
//! A caller has *slots*, and makes one numbered call at a time in each. A shard keeps the last receipt of each slot, so it needs one
//! row for each concurrent call, however many calls there are. NFSv4.1 sessions work the same way (RFC 8881, section 2.10.6).

mod arguments;

use std::time::Duration;

use bytes::Bytes;
use genserver::signature::Signatures;
use genserver::{JsonRequest, Tagged};
use keyed::Key;
use netkernel::{Executed, Responder};
use serde::Serialize;
use shards::{Unread, encode};

use super::{Leader, State};
use crate::books::Cached;
use crate::client::RETRY_TIME_MAX;
use crate::error::Error;
use crate::format::registers::without_names;
use crate::format::rows::turns::{
    Arguments, CallTypes, Origin, Receipt, SlotCall, StoredReceipt, meaning, named_receipt, slot_receipt,
};
use crate::format::rows::{self, Expiring, Write};
use crate::format::signed;
use crate::format::wire::{Call, Decided, Identity, Part};
use crate::kind::IDEMPOTENCY_TTL;
use crate::schedule;

/// Where the receipt of a call is kept.
#[derive(Clone)]
pub(crate) struct RequestId {
    pub(crate) row: Bytes,
    pub(crate) call: u64,
    pub(crate) is_named: bool,
    /// A first attempt that changes nothing needs no receipt. A retry does, or a delayed first attempt could still take effect.
    pub(crate) needs_receipt: bool,
    /// Of a message with an idempotency key that is in JSON, or has a [declared meaning](crate::seams::promises::PromisingKind::meaning_of).
    pub(crate) meaning: Option<Meaning>,
    pub(crate) origin: Origin,
    /// Its caller has sent signatures, and reads signed replies.
    pub(crate) is_signed: bool,
    pub(crate) is_transaction: bool,
    /// Of a signed call with an idempotency key.
    pub(crate) arguments: Option<Arguments>,
    /// Of its idempotency key.
    pub(crate) ttl: Duration,
}

/// Recognises a JSON message however it is written. Two messages are the same if either hash is.
#[derive(Clone, Copy)]
pub(crate) struct Meaning {
    /// Of its canonical text. That is all that a server in another language has.
    value: u64,
    /// Of the server's own message, which several JSON values may stand for.
    message: u64,
}

impl Meaning {
    /// `message` is what the server reads from the call. `None` if the call is not in JSON.
    pub(crate) fn of(call: &Call, message: &Tagged) -> Option<Self> {
        let request: JsonRequest = postcard::from_bytes(&call.message.body).ok()?;
        let value = hash(&(&request.tag, request.version, request.canonical_text()?, call.is_cast));
        Some(Self { value, message: hash(&(message, call.is_cast)) })
    }

    /// For a message whose kind has a hash for it.
    pub(crate) fn declared(call: &Call, of_message: u64) -> Self {
        let hash = hash(&(&call.message.tag, of_message, call.is_cast));
        Self { value: hash, message: hash }
    }

    /// Whether the receipt in `row`, which has the hash `call`, is for a message with this meaning.
    pub(crate) fn is_that_of(self, cached: &Cached<'_>, row: &[u8], call: u64) -> Result<bool, Unread> {
        let stored =
            cached.get::<Expiring<Receipt>>(&meaning(row))?.filter(|stored| stored.value.call == call);
        let hashes =
            stored.and_then(|stored| postcard::from_bytes::<(u64, u64)>(&stored.value.reply.ok()?).ok());
        Ok(hashes.is_some_and(|(value, message)| value == self.value || message == self.message))
    }
}

fn hash(value: &impl Serialize) -> u64 {
    xxhash_rust::xxh3::xxh3_64(&encode(value))
}

/// The reply to a call. Without a responder it is only recorded.
pub(crate) struct Answer {
    pub(crate) request: RequestId,
    pub(crate) responder: Option<Responder>,
    pub(crate) reply: Result<Bytes, Error>,
}

impl RequestId {
    pub(crate) fn of(call: &Call, signatures: &Signatures) -> Self {
        let hashed = || hash(&(without_names(&call.message).as_ref().unwrap_or(&call.message), call.is_cast));
        let request = Self::new(&call.key, &call.identity, hashed);
        let request = request.expect("the call is no part of a transaction");
        let is_signed = signed::is_signed(signatures);
        let arguments = (is_signed && request.is_named).then(|| {
            Arguments::new(false).and((&call.key, call.is_cast), &call.message, &signatures.message)
        });
        Self { is_signed, arguments, ..request }
    }

    /// `last` is its last key. Messages in JSON count as the same however they are written.
    pub(crate) fn of_transaction(
        last: &Key,
        identity: &Identity,
        parts: &[Part],
        signatures: &[Signatures],
    ) -> Option<Self> {
        let canonical = |part: &Part| {
            let json = part
                .message
                .is::<JsonRequest>()
                .then(|| postcard::from_bytes::<JsonRequest>(&part.message.body).ok());
            match json
                .flatten()
                .and_then(|request| Some((request.canonical_text()?, request.tag, request.version)))
            {
                Some(request) => hash(&(&part.key, request, part.is_cast)),
                None => hash(&part.without_names()),
            }
        };
        let request = Self::new(last, identity, || hash(&Vec::from_iter(parts.iter().map(canonical))))?;
        let is_signed = signatures.iter().any(signed::is_signed);
        let arguments = (is_signed && request.is_named).then(|| {
            parts.iter().zip(signatures).fold(Arguments::new(true), |earlier, (part, signatures)| {
                earlier.and((&part.key, part.is_cast), &part.message, &signatures.message)
            })
        });
        Some(Self { is_signed, is_transaction: true, arguments, ..request })
    }

    fn new(key: &Key, identity: &Identity, hash: impl FnOnce() -> u64) -> Option<Self> {
        let (row, call, is_named, needs_receipt) = match identity {
            Identity::Slot { slot, number, is_retry } => (slot_receipt(*slot), *number, false, *is_retry),
            Identity::Named(name) => (named_receipt(key, name), hash(), true, true),
            Identity::Part { .. } => return None,
        };
        Some(Self {
            row,
            call,
            is_named,
            needs_receipt,
            meaning: None,
            origin: Origin::Unknown,
            is_signed: false,
            is_transaction: false,
            arguments: None,
            ttl: IDEMPOTENCY_TTL,
        })
    }

    /// A call with an idempotency key, as if it had none.
    pub(crate) fn in_slot(SlotCall { slot, number }: SlotCall) -> Self {
        let row = slot_receipt(slot);
        Self {
            row,
            call: number,
            is_named: false,
            needs_receipt: true,
            meaning: None,
            origin: Origin::Unknown,
            is_signed: false,
            is_transaction: false,
            arguments: None,
            ttl: IDEMPOTENCY_TTL,
        }
    }

    /// Gives its idempotency key the longest TTL among the kinds of these keys.
    pub(crate) fn with_ttl_of<'a>(
        mut self,
        leader: &Leader,
        keys: impl IntoIterator<Item = &'a Key>,
    ) -> Self {
        if self.is_named {
            let ttl = |key: &Key| {
                leader.node.kind(key.kind()).map_or(IDEMPOTENCY_TTL, |kind| kind.options().idempotency_ttl)
            };
            self.ttl = keys.into_iter().map(ttl).max().unwrap_or(IDEMPOTENCY_TTL);
        }
        self
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.row == other.row && self.repeats(other.call, other.arguments)
    }

    /// Whether it is the call with this number or hash. Without signatures only the bytes of their messages can be compared.
    fn repeats(&self, call: u64, arguments: Option<Arguments>) -> bool {
        match self.arguments.zip(arguments) {
            Some((own, other)) => own.are_same(other, self.call == call),
            None => self.call == call,
        }
    }

    /// A stored reply with its signatures again.
    pub(crate) fn sign(&self, reply: Bytes, types: Option<CallTypes>) -> Bytes {
        let Some(types) = types else { return reply };
        let mut signatures = types.replies.into_iter();
        self.map_replies(reply, |reply| signed::frame(reply, &signatures.next().unwrap_or_default()))
    }

    /// A reply as it is stored. A caller without signatures may repeat an idempotency key, so the signatures are kept apart there.
    fn to_stored(&self, reply: Result<Bytes, Error>) -> (Result<Bytes, Error>, Option<CallTypes>) {
        if !self.is_named || !self.is_signed {
            return (reply, None);
        }
        let mut replies = Vec::new();
        let take_signature = |reply| {
            let (signature, bare) = signed::unframe(reply);
            replies.push(signature);
            bare
        };
        let bare = reply.map(|reply| self.map_replies(reply, take_signature));
        (bare, self.arguments.map(|arguments| CallTypes { arguments, replies }))
    }

    /// Converts the reply of a call, or each reply of a transaction.
    fn map_replies(&self, reply: Bytes, mut convert: impl FnMut(Bytes) -> Bytes) -> Bytes {
        if !self.is_transaction {
            return convert(reply);
        }
        match postcard::from_bytes(&reply) {
            Ok(Decided::Committed(replies)) => {
                encode(&Decided::Committed(replies.into_iter().map(convert).collect()))
            }
            Ok(Decided::Refused { position, reply }) => {
                encode(&Decided::Refused { position, reply: convert(reply) })
            }
            // Its caller reports that.
            Err(_) => reply,
        }
    }

    /// The answer to this call, if the receipt in its row forbids a turn.
    pub(crate) fn replay(&self, stored: StoredReceipt) -> Option<Result<Bytes, Error>> {
        let StoredReceipt { receipt, types, .. } = stored;
        if self.repeats(receipt.call, types.as_ref().map(|types| types.arguments)) {
            Some(receipt.reply.map(|reply| self.sign(reply, types.filter(|_| self.is_signed))))
        } else if self.is_named {
            Some(Err(Error::IdempotencyKeyReused))
        } else {
            (receipt.call > self.call).then(|| Err(Error::unavailable("the caller has abandoned this call")))
        }
    }
}

/// The call whose receipt a row has. Other keys write the rows of slots too, so use it under the lock that has read it.
#[derive(Clone, Copy)]
pub(crate) struct LastCall(Option<u64>);

impl LastCall {
    pub(crate) fn read(cached: &Cached<'_>, row: &[u8]) -> Result<Self, Unread> {
        Ok(Self(cached.get::<Expiring<u64>>(row)?.map(|receipt| receipt.value)))
    }
}

/// Returns what signatures add to the receipt of a call. That does not count towards the limit of a turn.
pub(crate) fn write_receipt(
    state: &State,
    answer: &Answer,
    LastCall(old): LastCall,
    writes: &mut Vec<Write>,
) -> usize {
    let Answer { request, reply, .. } = answer;
    // The caller has abandoned a slow call, and its slot has a later receipt. That one refuses the retries of both.
    let is_superseded = !request.is_named && old.is_some_and(|old| old > request.call);
    if is_superseded || reply.as_ref().is_err_and(|error| error.executed() == Executed::No) {
        return 0;
    }
    // Twice as long as a caller may retry.
    let life = if request.is_named { request.ttl } else { 2 * RETRY_TIME_MAX.millis() };
    let expires_ms = state.gate.time_ms() + schedule::milliseconds(life);
    let mut write = |row: Bytes, is_new: bool, reply, trailer: &[u8]| {
        writes.extend(is_new.then(|| (rows::expiry(expires_ms, &row), Some(Bytes::new()))));
        let value = Receipt { call: request.call, reply };
        let receipt = Expiring { expires_ms: Some(expires_ms), value };
        let stored = match trailer {
            [] => encode(&receipt),
            _ => [&encode(&receipt)[..], trailer].concat().into(),
        };
        writes.push((row, Some(stored)));
    };
    let (reply, types) = request.to_stored(reply.clone());
    let trailer = match (request.origin, types) {
        (Origin::Unknown, None) => Bytes::new(),
        (origin, None) => encode(&origin),
        (origin, Some(types)) => encode(&(origin, types)),
    };
    let in_reply = reply.as_ref().map_or(0, |reply| reply.len() - signed::bare(reply).len());
    write(request.row.clone(), old.is_none(), reply, &trailer);
    if let Some(Meaning { value, message }) = request.meaning {
        write(meaning(&request.row), old.is_none(), Ok(encode(&(value, message))), &[]);
    }
    in_reply + trailer.len()
}

#[cfg(test)]
mod tests;
