//! The errors of the durable store, and their effect on the state.

use std::fmt;

use genserver::{CallError, JsonError};
use keyed::{Key, KeyError};
use netkernel::{Executed, NodeId};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use values::cbor::BYTES_HINT;

use crate::version::Version;

/// Why a request to the durable store failed. [`executed`](Self::executed) says whether it may have taken effect.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Error {
    /// No leader accepted the request before its deadline, or the [disks are full](Self::is_disk_full). It did not take effect.
    #[error("not executed: {reason}")]
    Unavailable {
        /// Why the last attempt failed.
        reason: String,
    },
    /// An attempt got no answer, so the request may still take effect, once. Retry it with its idempotency key.
    #[error("the outcome is unknown: {reason}")]
    Unknown {
        /// Why the last attempt failed.
        reason: String,
    },
    /// Too many requests wait for the key or its shard, or the turn sends a message or event for which there is no room. Nothing changed.
    #[error("not executed: the key, its shard, or a key that it sends to is overloaded")]
    Overloaded,
    /// The key or the message is malformed, or the server has no route for the message, or its types do not fit.
    /// Or a durable handler awaits a request that would change something. Nothing changed.
    #[error("not executed: {reason}")]
    Invalid {
        /// The reason.
        reason: String,
    },
    /// The key's leader does not run this kind of server. Nothing changed.
    #[error(
        "not executed: node `{node}` leads the key and has no durable kind `{kind}`; spawn it on every node"
    )]
    UnknownKind {
        /// The kind.
        kind: String,
        /// The leader.
        node: NodeId,
    },
    /// The handler panicked, returned [`Outcome::Fail`](genserver::Outcome::Fail) or was ended. Its turn was rolled back.
    #[error("the turn was rolled back: {reason}")]
    RolledBack {
        /// The handler's error, or the panic's message.
        reason: String,
    },
    /// The message, or all that its turn wrote, is over the limit. Nothing changed.
    #[error("nothing was stored: {bytes} bytes are over the limit of {max} for one turn{BYTES_HINT}")]
    TooLarge {
        /// The size.
        bytes: usize,
        /// The limit.
        max: usize,
    },
    /// The stored value has a type or version that this program cannot read. It is unchanged.
    #[error("the stored `{tag}` version {version} cannot be read by this program, and is unchanged")]
    UnreadableState {
        /// The tag of the stored value.
        tag: String,
        /// Its version.
        version: u16,
    },
    /// Another message has taken effect under this idempotency key. It may be the same request in another encoding: once
    /// in JSON and once not, or from a build with other fields. Nothing changed now.
    #[error("a different message has already taken effect under this idempotency key")]
    IdempotencyKeyReused,
    /// The register does not have the expected version. Nothing changed.
    #[error("not executed: the register has changed; read it again")]
    Conflict {
        /// Its current version.
        current: Version,
    },
    /// The turn was committed, and its handler dropped the `ReplyTo` or has not answered yet.
    #[error("the call was handled and has no reply")]
    NoReply,
    /// The turn was committed, and its reply cannot be encoded or decoded.
    #[error("the call was executed, but its reply cannot be read")]
    UnreadableReply,
    /// The key's running turn waits for this call, so it could never be answered. Nothing changed.
    #[error("not executed: `{key}` waits for this call, so it would wait for itself; use `send`")]
    Cycle {
        /// The key, with its kind.
        key: String,
    },
    /// A follower or reader cannot go on where it was: entries were dropped, or their log was replaced.
    #[error("there is a gap: the entries go on at number {first}")]
    Gap {
        /// The number of the oldest entry that is kept. For a stream it counts the events of one shard.
        first: u64,
    },
    /// A shard has not built or checked the index yet. Or its leader runs a build without it, or with another type of key.
    #[error(
        "the index `{index}` of `{kind}` is still being built, or a leader does not have it, or has another type of key"
    )]
    IndexIncomplete {
        /// The kind.
        kind: String,
        /// The index.
        index: String,
    },
    /// A deletion has made all its passes, and keys or messages are still left. It has deleted the keys that it found.
    #[error(
        "keys that begin with `{prefix}` keep coming back, or messages wait for them: stop what writes to them, retry or discard failing messages, and delete them again"
    )]
    NotErased {
        /// The prefix, without the kind.
        prefix: String,
    },
    /// The turn was committed, and its reply does not fit the caller's type. The reply was deferred, or another build has stored it.
    #[error("the call was executed, but its reply does not fit this build: {reason}")]
    ReplyMismatch {
        /// Both signatures, and how they differ.
        reason: String,
    },
    /// A migration has read all keys, and some do not fit the current type. They are unchanged, and the others are converted.
    #[error("{keys} of the keys cannot be converted, such as {reason}")]
    NotMigrated {
        /// How many.
        keys: u64,
        /// One of them, and what does not fit.
        reason: String,
    },
    /// The key is absent, and the message is not that of a constructor. Nothing changed.
    #[error("not executed: `{key}` does not exist")]
    NotFound {
        /// The key, with its kind.
        key: String,
    },
    /// The message is that of a constructor, and the key has a state. Nothing changed.
    #[error("not executed: `{key}` already exists")]
    AlreadyExists {
        /// The key, with its kind.
        key: String,
    },
}

impl Error {
    /// Its name in metrics.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            _ if self.is_disk_full() => "disk_full",
            Self::Unavailable { .. } | Self::IndexIncomplete { .. } => "unavailable",
            Self::Unknown { .. } => "unknown",
            Self::Overloaded => "overloaded",
            Self::RolledBack { .. } => "rolled_back",
            Self::Conflict { .. } => "conflict",
            Self::NoReply => "no_reply",
            Self::Cycle { .. } => "cycle",
            Self::NotFound { .. } => "not_found",
            Self::AlreadyExists { .. } => "already_exists",
            Self::UnreadableState { .. } | Self::UnreadableReply | Self::ReplyMismatch { .. } => "unreadable",
            _ => "invalid",
        }
    }

    /// Whether the request may have taken effect.
    #[must_use]
    pub fn executed(&self) -> Executed {
        match self {
            Self::Unknown { .. }
            | Self::NoReply
            | Self::IdempotencyKeyReused
            | Self::NotErased { .. }
            | Self::NotMigrated { .. } => Executed::Maybe,
            Self::UnreadableReply | Self::ReplyMismatch { .. } => Executed::Yes,
            _ => Executed::No,
        }
    }

    /// Whether the request was rejected because it adds data and its shard's disks are nearly full. Reads and deletes still work.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::Unavailable { reason } if reason.starts_with(DISK_FULL))
    }

    pub(crate) fn disk_full() -> Self {
        Self::unavailable(format_args!("{DISK_FULL}: delete data, or enlarge the volumes"))
    }

    pub(crate) fn read_only() -> Self {
        Self::invalid("the store was restored for reading only, until `clusterluck durable writable`")
    }

    /// A handler awaits a request that would change `target`.
    pub(crate) fn awaited_change(target: impl fmt::Display) -> Self {
        Self::Invalid {
            reason: format!(
                "a durable handler awaits this request, which would change `{target}` even if the handler's turn is rolled back: \
                 write `cx.send(&key, message)`, `REGISTER.set(cx, …)`, `run.start_from(cx, …)` or `run.send_from(cx, …)` \
                 (in Python, `turn.send` or `turn.set_register`), or change both keys in one transaction, outside the handler"
            ),
        }
    }

    pub(crate) fn invalid(reason: impl fmt::Display) -> Self {
        Self::Invalid { reason: netkernel::input::quote::shortened(&reason.to_string()) }
    }

    pub(crate) fn rolled_back(reason: impl fmt::Display) -> Self {
        Self::RolledBack { reason: reason.to_string() }
    }

    /// The caller of a transaction has to merge its value with that of this register, and retry. Its text is part of the protocol.
    pub(crate) fn unmerged(key: &str) -> Self {
        Self::rolled_back(format_args!("{UNMERGED}{key}"))
    }

    /// The key of an [`unmerged`](Self::unmerged).
    pub(crate) fn unmerged_key(&self) -> Option<&str> {
        if let Self::RolledBack { reason } = self { reason.strip_prefix(UNMERGED) } else { None }
    }

    /// Its text is part of the protocol, and stored answers have it.
    pub(crate) fn withdrawn() -> Self {
        Self::unavailable("the call was withdrawn before it began")
    }

    pub(crate) fn timed_out_waiting() -> Self {
        Self::unavailable("the call timed out while waiting for its key")
    }

    pub(crate) fn unavailable(reason: impl fmt::Display) -> Self {
        Self::Unavailable { reason: reason.to_string() }
    }
}

impl From<shards::Error> for Error {
    fn from(error: shards::Error) -> Self {
        match error {
            shards::Error::Unavailable { reason } => Self::Unavailable { reason },
            shards::Error::Unknown { reason } => Self::Unknown { reason },
        }
    }
}

impl From<KeyError> for Error {
    fn from(error: KeyError) -> Self {
        Self::invalid(error)
    }
}

impl From<JsonError> for Error {
    fn from(error: JsonError) -> Self {
        Self::invalid(error)
    }
}

/// Classifies what a server's handler answered in place of a reply.
pub(crate) fn unanswered(error: CallError) -> Error {
    match error.executed() {
        Executed::No => Error::invalid(error),
        Executed::Maybe => Error::NoReply,
        Executed::Yes if matches!(error, CallError::Ambiguous { .. }) => Error::rolled_back(error),
        Executed::Yes => Error::UnreadableReply,
    }
}

/// Why a kind of durable servers cannot be spawned, or a stream cannot be declared.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum SpawnError {
    /// The name is malformed.
    #[error("`{kind}` cannot name a kind: expected 1 to 64 bytes without `/` that do not begin with `$`")]
    Name {
        /// The name.
        kind: String,
    },
    /// This node already runs a kind of that name.
    #[error("the durable kind `{kind}` is already spawned on this node")]
    AlreadySpawned {
        /// The name.
        kind: String,
    },
    /// The name of an index, a stream or a consumer is malformed or taken.
    #[error(
        "the index, stream or consumer `{name}` is declared twice, or its name is not 1 to 64 bytes without `/`"
    )]
    Declaration {
        /// The name.
        name: String,
    },
    /// A stream or a feed has too many consumers.
    #[error(
        "a stream or feed has {count} consumers, and the limit is {max}: let one consumer pass its batches on, or use outside readers"
    )]
    TooManyConsumers {
        /// Their number.
        count: usize,
        /// The limit.
        max: usize,
    },
    /// A route converts the `Result` of a handler into another type, so its `Err` could not roll the turn back.
    #[error(
        "the upgrade of `{tag}` version {version} in `{kind}` hides an `Err`, which would then commit: give that message a handler of its own"
    )]
    HiddenErr {
        /// The kind.
        kind: String,
        /// The tag of the old message.
        tag: String,
        /// Its version.
        version: u16,
    },
    /// The type of a kind has a constructor, and the kind is given a first state too.
    #[error(
        "the type `{tag}` has a constructor, so its keys have no first state: declare its kind with `server` or `Kind::default()`"
    )]
    FirstState {
        /// The tag of the type.
        tag: String,
    },
    /// A workflow declares a schedule whose key or input is invalid.
    #[error("the schedule `{key}` is invalid: {reason}")]
    Schedule {
        /// Its key.
        key: String,
        /// The reason.
        reason: String,
    },
    /// A workflow has an index of its view and no initial view, so its lists would lack the runs that are queued or fail early.
    #[error(
        "the index `{index}` would lack the runs of `{flow}` that have set no view: \
         write `workflow::Kind::new(function).initial_view(VIEW, |key, input| …)`, and declare that with `workflow_with`"
    )]
    NoInitialView {
        /// The kind of workflows.
        flow: String,
        /// The name of its first index.
        index: String,
    },
}

impl SpawnError {
    /// Checks the names of a kind's indexes, of streams, or of a stream's consumers.
    pub(crate) fn check_names<'a>(names: impl IntoIterator<Item = &'a str>) -> Result<(), Self> {
        let mut seen = std::collections::BTreeSet::new();
        let wrong = names.into_iter().find(|name| Key::new(name, "any").is_err() || !seen.insert(*name));
        wrong.map_or(Ok(()), |name| Err(Self::Declaration { name: name.to_owned() }))
    }
}

/// Part of the protocol: callers recognise the error by this text.
const DISK_FULL: &str = "the disks of the shard are full";

const UNMERGED: &str = "the writer has to merge its value with that of the register ";
