//! The store's own messages to a key. They are sent and stored as a program's are.

use bytes::Bytes;
use genserver::signature::Signatures;
use genserver::{Tagged, Wire};
use keyed::Key;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::format::refusals::Refusals;

/// A call that no handler gets. It deletes the key's failing reminders and its failing message, and returns their number.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Discard;

impl Wire for Discard {
    const TAG: &'static str = "clusterluck.durable.discard";
}

/// A call that no handler gets. It deletes the key, and returns whether that had a state.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Delete;

impl Wire for Delete {
    const TAG: &'static str = "clusterluck.durable.delete";
}

/// A call that no handler gets. It is one step of replacing the key's state and collections, and returns its `staging`.
/// An import's leader appends `true` if it must fail as [`Error::Conflict`] where the key has a state.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct PutBack {
    /// What the first step has returned. The collections get the ids that follow this number.
    pub(crate) staging: Option<u64>,
    /// The ids that the collections have in `state`, in ascending order.
    pub(crate) ids: Vec<u64>,
    /// Some of their rows: the id, the ordered key and the value.
    pub(crate) rows: Vec<(u64, Bytes, Bytes)>,
    /// In the last step.
    pub(crate) state: Option<Tagged>,
}

impl PutBack {
    /// In one step. Each row repeats the key.
    pub(crate) const ROWS_MAX: usize = 1_024;
}

impl Wire for PutBack {
    const TAG: &'static str = "clusterluck.durable.put-back";
}

/// A call in a key's inbox. Its turn commits with a message to `from`, which is an [`Answered`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Ask {
    pub(crate) message: Tagged,
    pub(crate) refusals: Refusals,
    pub(crate) declared: Option<String>,
    pub(crate) trace: Bytes,
    pub(crate) from: Key,
    pub(crate) ticket: u64,
}

/// Follows an [`Ask`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct AskTrailer {
    pub(crate) signatures: Signatures,
    /// Always true in a new message. Without it, a leader of 0.1.6 may leave the answer unsigned.
    pub(crate) stores_signatures: bool,
}

impl Wire for Ask {
    const TAG: &'static str = "clusterluck.durable.ask";
}

/// A message that no handler gets. It withdraws an [`Ask`] that has not begun, and has no answer of its own.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Withdraw {
    pub(crate) from: Key,
    pub(crate) ticket: u64,
    /// It is delivered in place of the call.
    pub(crate) replaces_call: bool,
}

impl Wire for Withdraw {
    const TAG: &'static str = "clusterluck.durable.withdraw";
}

/// The outcome of a call that a turn has sent. After an error or a refusal it has not taken effect, and never will.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answered {
    /// The number that the sender has chosen.
    pub ticket: u64,
    pub(crate) reply: Result<Bytes, Error>,
}

impl Answered {
    /// Whether the call has ended with an error, and so without an effect.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.reply.is_err()
    }

    /// Whether the call has had no turn. Its sender has withdrawn it, or the store has, after an outage or a change of leader.
    #[must_use]
    pub fn is_withdrawn(&self) -> bool {
        self.reply.as_ref().is_err_and(|error| *error == Error::withdrawn())
    }
}

impl Wire for Answered {
    const TAG: &'static str = "clusterluck.durable.answered";
}

/// A message of this crate, as it is stored.
pub(crate) fn tagged<M: Wire>(message: &M) -> Tagged {
    Tagged { tag: M::TAG.to_owned(), version: M::VERSION, body: shards::encode(message) }
}

/// Reverses [`tagged`]. `None` for a message of another type.
pub(crate) fn untagged<M: Wire>(message: &Tagged) -> Option<M> {
    message.is::<M>().then(|| postcard::from_bytes(&message.body).ok())?
}

/// Under which number `wire.lock` keeps the shape of these.
#[expect(dead_code, reason = "read by `cargo xtask wire` from the sources")]
const PROTOCOL: u16 = 1;
