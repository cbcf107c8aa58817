//! Receipts, which make the retries of a call take effect once.
//!
//! A caller has *slots*, and makes one numbered call at a time in each. A shard keeps the last receipt of each slot, so it needs one
//! row for each concurrent call, however many calls there are. NFSv4.1 sessions work the same way (RFC 8881, section 2.10.6).

use std::time::Duration;

use bytes::Bytes;
use genserver::{JsonRequest, Tagged};
use keyed::Key;
use netkernel::{Executed, Responder};
use serde::Serialize;
use shards::{Unread, encode};

use crate::client::RETRY_TIME_MAX;
use crate::error::Error;
use crate::format::registers::without_names;
use crate::format::rows::turns::{Origin, Receipt, SlotCall, meaning, named_receipt, slot_receipt};
use crate::format::rows::{self, Expiring, Write};
use crate::format::wire::{Call, Identity, Part};
use crate::leader::{Cached, State};
use crate::schedule;

/// Where the receipt of a call is kept.
#[derive(Clone)]
pub(crate) struct RequestId {
    pub(crate) row: Bytes,
    pub(crate) call: u64,
    pub(crate) is_named: bool,
    /// A first attempt that changes nothing needs no receipt. A retry does, or a delayed first attempt could still take effect.
    pub(crate) needs_receipt: bool,
    /// Of a message in JSON with an idempotency key.
    pub(super) meaning: Option<Meaning>,
    pub(super) origin: Origin,
}

/// Recognises a JSON message however it is written. Two messages are the same if either hash is.
#[derive(Clone, Copy)]
pub(super) struct Meaning {
    /// Of its canonical text. That is all that a server in another language has.
    value: u64,
    /// Of the server's own message, which several JSON values may stand for.
    message: u64,
}

impl Meaning {
    /// `message` is what the server reads from the call. `None` if the call is not in JSON.
    pub(super) fn of(call: &Call, message: &Tagged) -> Option<Self> {
        let request: JsonRequest = postcard::from_bytes(&call.message.body).ok()?;
        let value = hash(&(&request.tag, request.version, request.canonical_text()?, call.is_cast));
        Some(Self { value, message: hash(&(message, call.is_cast)) })
    }

    /// Whether the receipt in `row`, which has the hash `call`, is for a message with this meaning.
    pub(super) fn is_that_of(self, cached: &Cached<'_>, row: &[u8], call: u64) -> Result<bool, Unread> {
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
    pub(super) fn of(call: &Call) -> Self {
        let hashed = || hash(&(without_names(&call.message).as_ref().unwrap_or(&call.message), call.is_cast));
        let request = Self::new(&call.key, &call.identity, hashed);
        request.expect("the call is no part of a transaction")
    }

    /// `last` is its last key. Messages in JSON count as the same however they are written.
    pub(crate) fn of_transaction(last: &Key, identity: &Identity, parts: &[Part]) -> Option<Self> {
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
        Self::new(last, identity, || hash(&Vec::from_iter(parts.iter().map(canonical))))
    }

    fn new(key: &Key, identity: &Identity, hash: impl FnOnce() -> u64) -> Option<Self> {
        let (row, call, is_named, needs_receipt) = match identity {
            Identity::Slot { slot, number, is_retry } => (slot_receipt(*slot), *number, false, *is_retry),
            Identity::Named(name) => (named_receipt(key, name), hash(), true, true),
            Identity::Part { .. } => return None,
        };
        Some(Self { row, call, is_named, needs_receipt, meaning: None, origin: Origin::Unknown })
    }

    /// A call with an idempotency key, as if it had none.
    pub(super) fn in_slot(SlotCall { slot, number }: SlotCall) -> Self {
        let row = slot_receipt(slot);
        Self {
            row,
            call: number,
            is_named: false,
            needs_receipt: true,
            meaning: None,
            origin: Origin::Unknown,
        }
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.row == other.row && self.call == other.call
    }

    /// The answer to this call, if the receipt in its row forbids a turn.
    pub(crate) fn replay(&self, receipt: Receipt) -> Option<Result<Bytes, Error>> {
        if receipt.call == self.call {
            Some(receipt.reply)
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

pub(crate) fn write_receipt(
    state: &State,
    answer: &Answer,
    LastCall(old): LastCall,
    writes: &mut Vec<Write>,
) {
    let Answer { request, reply, .. } = answer;
    // The caller has abandoned a slow call, and its slot has a later receipt. That one refuses the retries of both.
    let is_superseded = !request.is_named && old.is_some_and(|old| old > request.call);
    if is_superseded || reply.as_ref().is_err_and(|error| error.executed() == Executed::No) {
        return;
    }
    // Twice as long as a caller may retry.
    let life = if request.is_named { IDEMPOTENCY_KEY_LIFE } else { 2 * RETRY_TIME_MAX.millis() };
    let expires_ms = state.gate.time_ms() + schedule::milliseconds(life);
    let mut write = |row: Bytes, is_new: bool, reply, origin| {
        writes.extend(is_new.then(|| (rows::expiry(expires_ms, &row), Some(Bytes::new()))));
        let value = Receipt { call: request.call, reply };
        let receipt = Expiring { expires_ms: Some(expires_ms), value };
        let stored = match origin {
            Origin::Unknown => encode(&receipt),
            origin => encode(&(receipt, origin)),
        };
        writes.push((row, Some(stored)));
    };
    write(request.row.clone(), old.is_none(), reply.clone(), request.origin);
    if let Some(Meaning { value, message }) = request.meaning {
        write(meaning(&request.row), old.is_none(), Ok(encode(&(value, message))), Origin::Unknown);
    }
}

const IDEMPOTENCY_KEY_LIFE: Duration = Duration::from_secs(24 * 3_600);

#[cfg(test)]
mod stored;

#[cfg(test)]
mod tests {
    use super::*;

    fn attempt(number: u64, is_retry: bool) -> RequestId {
        let message = Tagged { tag: "m".to_owned(), version: 1, body: Bytes::new() };
        let identity = Identity::Slot { slot: (1, 2), number, is_retry };
        RequestId::of(&Call { key: Key::new("a", "b").unwrap(), message, is_cast: false, identity })
    }

    #[test]
    fn a_receipt_answers_its_call_rejects_earlier_ones_and_admits_later_ones() {
        let receipt = || Receipt { call: 5, reply: Ok(Bytes::from_static(b"reply")) };
        assert_eq!(attempt(5, true).replay(receipt()), Some(receipt().reply));
        assert!(matches!(attempt(4, false).replay(receipt()), Some(Err(Error::Unavailable { .. }))));
        assert_eq!(attempt(6, false).replay(receipt()), None);
    }

    #[test]
    fn only_a_retry_needs_a_receipt_when_it_changes_nothing() {
        assert_eq!([false, true].map(|is_retry| attempt(1, is_retry).needs_receipt), [false, true]);
    }
}
