//! What the caller of a transaction, its home and its other shards send each other.

use bytes::Bytes;
use genserver::{Pid, Tagged};
use keyed::Key;
use serde::{Deserialize, Serialize};
use shards::ShardId;

use crate::format::refusals::Refusals;
use crate::format::registers;

/// One call of a transaction.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Part {
    pub(crate) key: Key,
    pub(crate) message: Tagged,
    pub(crate) is_cast: bool,
    pub(crate) refusals: Refusals,
}

impl Part {
    /// As journals hash it, which must never change.
    pub(crate) fn without_keep(self) -> Self {
        Self { message: registers::without_keep(&self.message).unwrap_or(self.message), ..self }
    }

    /// For a transaction with no room for names.
    pub(crate) fn with_keep_only(&self) -> Self {
        match registers::with_keep_only(&self.message) {
            Some(message) => Self { key: self.key.clone(), message, ..*self },
            None => self.without_names(),
        }
    }

    /// As receipts hash it.
    pub(crate) fn without_names(&self) -> Self {
        let message = registers::without_names(&self.message).unwrap_or_else(|| self.message.clone());
        Self { key: self.key.clone(), message, ..*self }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Decided {
    /// The replies, in the order of the calls.
    Committed(Vec<Bytes>),
    Refused {
        position: u16,
        reply: Bytes,
    },
}

/// One try of a transaction, by one leader of its home.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Attempt {
    /// Random.
    pub(crate) id: u64,
    pub(crate) home: ShardId,
    /// Of the home.
    pub(crate) generation: u64,
}

/// The reply to a call that is [part of a transaction](super::Identity::Part).
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Ran {
    /// With the key's server, which later handlers must not call.
    Locked(Bytes, Pid),
    Refused(Bytes),
    /// This attempt cannot commit. The key may be locked.
    Again,
    /// Like `Again`, after the first request got no answer.
    Unknown,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Fate {
    Running,
    Committed,
    Aborted,
    /// The home was recovered by force, and has no decision.
    Lost,
}

/// Under which number `wire.lock` keeps the shape of these.
#[expect(dead_code, reason = "read by `cargo xtask wire` from the sources")]
const PROTOCOL: u16 = 1;
