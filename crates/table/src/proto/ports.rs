//! The inputs and outputs of the machine.

use std::time::Duration;

use bytes::Bytes;
use netcore::{Executed, NodeId};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::messages::Message;
use super::pages::change;
use super::placement::Placement;
use super::siblings::Clock;
use super::signed;
use crate::key::Key;

/// An input of the machine. `R` identifies the caller of a request.
#[derive(Debug)]
pub enum Input<R> {
    /// The ring has changed. A machine rejects requests until it has a placement.
    Place(Placement),
    /// A request for this node to coordinate.
    Request(Request, R),
    /// Another node's machine of this table has [sent](Action::Send) this.
    Message {
        /// The sender.
        from: NodeId,
        /// The message.
        message: Message,
    },
    /// A session with a node has begun. The two run anti-entropy.
    Reachable(NodeId),
    /// The session with a node has ended. Requests do not wait for that node.
    Unreachable(NodeId),
    /// The outcome of the last [`Action::Commit`]. If that is unknown, load the store into a new machine instead.
    Committed(Result<(), NotStored>),
    /// The [deadline](super::Machine::deadline) has passed.
    Tick,
}

/// An output of the machine. Execute actions in order.
#[derive(Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "an action is executed at once, and most are messages: a box would be one more allocation for each"
)]
pub enum Action<R> {
    /// Send a message to this table's machine on another node. It may be lost, and must not be duplicated.
    Send {
        /// The receiver.
        to: NodeId,
        /// At most about 4 MiB.
        message: Message,
    },
    /// Answer a client.
    Reply(R, Result<Answer, Failure>),
    /// Store a batch, and report the outcome as [`Input::Committed`]. One batch is in flight at a time.
    Commit(Batch),
    /// Log this for the operator.
    Notice(Notice),
}

/// Changes that are stored atomically. A store maps a partition and a key to bytes.
///
/// The entry with the empty key is the replica's metadata. [`change`](super::change) decodes the others.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Batch {
    /// Partitions of which every entry is removed, before the entries below are stored.
    pub dropped: Vec<u16>,
    /// Partition, key and value. Without a value the entry is removed.
    pub entries: Vec<(u16, Bytes, Option<Bytes>)>,
}

impl Batch {
    /// Whether it stores any value. Otherwise it only removes, or updates metadata.
    pub(crate) fn adds_values(&self) -> bool {
        let is_removal =
            |key, record| change(key, record, Duration::ZERO).is_some_and(|entry| entry.values.is_empty());
        self.entries
            .iter()
            .any(|(_, key, record)| !key.is_empty() && record.is_some() && !is_removal(key, record.as_ref()))
    }
}

/// The store has rejected a batch, and has stored none of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the batch is not stored")]
pub struct NotStored;

/// A client's request. Any replica of its partition can coordinate it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Read values.
    Read {
        /// The keys to read.
        what: Select,
        /// The consistency level.
        copies: Copies,
    },
    /// Store a value.
    Set {
        /// The key.
        key: Key,
        /// At most [`VALUE_BYTES_MAX`](super::VALUE_BYTES_MAX).
        value: Bytes,
        /// The TTL, if any.
        expires_in: Option<Duration>,
        /// The values that it replaces. With `None` the coordinator reads them first, at the same consistency level.
        replaces: Option<Context>,
        /// How many replicas must have it on disk.
        copies: Copies,
    },
    /// Remove values.
    Remove {
        /// The keys. One page is removed, and [`Answer::Done`] says where to continue. Claimed keys are skipped.
        what: Select,
        /// The values that it removes, if `what` is one key. With `None` the coordinator reads them first.
        replaces: Option<Context>,
        /// How many replicas must have the removal on disk.
        copies: Copies,
    },
    /// Guard a key with a fencing token, and read it. Writes with a lower token or without one are rejected from then on,
    /// and the key has at most one value. The answer is [`Answer::Claimed`].
    ///
    /// That holds whenever quorum reads see every write.
    Claim {
        /// The key.
        key: Key,
        /// At least 1. Each holder of the lock has a higher one than the holder before.
        token: u64,
    },
    /// Write or remove a claimed key. After [`Failure::Unsure`] the caller must claim it again.
    Put {
        /// The key.
        key: Key,
        /// The token that it was claimed with.
        token: u64,
        /// One more than [`Claimed::count`], and one more with each further write.
        count: u64,
        /// The value. `None` removes it.
        value: Option<Bytes>,
    },
}

impl Request {
    /// The partition of its keys.
    #[must_use]
    pub fn partition(&self) -> u16 {
        match self {
            Self::Read { what, .. } | Self::Remove { what, .. } => what.partition(),
            Self::Set { key, .. } | Self::Claim { key, .. } | Self::Put { key, .. } => key.partition(),
        }
    }

    /// The keys that it reads.
    pub(crate) fn what(&self) -> Select {
        match self {
            Self::Read { what, .. } | Self::Remove { what, .. } => what.clone(),
            Self::Set { key, .. } | Self::Claim { key, .. } | Self::Put { key, .. } => {
                Select::Key(key.clone())
            }
        }
    }

    /// The key and its causal context, for a write that need not read first.
    pub(super) fn take_replaced(&mut self) -> Option<(Key, Context)> {
        match self {
            Self::Set { key, replaces, .. } | Self::Remove { what: Select::Key(key), replaces, .. } => {
                replaces.take().map(|read| (key.clone(), read))
            }
            Self::Read { .. } | Self::Remove { .. } | Self::Claim { .. } | Self::Put { .. } => None,
        }
    }

    /// Its consistency level.
    pub(crate) fn copies(&self) -> Copies {
        match self {
            Self::Read { copies, .. } | Self::Set { copies, .. } | Self::Remove { copies, .. } => *copies,
            Self::Claim { .. } | Self::Put { .. } => Copies::Majority,
        }
    }

    /// How many bytes it stores.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Set { value, .. } | Self::Put { value: Some(value), .. } => signed::split(value).0.len(),
            Self::Read { .. } | Self::Remove { .. } | Self::Claim { .. } | Self::Put { value: None, .. } => 0,
        }
    }
}

/// Which part of a write a coordinator executes.
///
/// Most writes first read what they replace. If a delayed request did that after its caller had given up, it would replace later
/// writes. So a remote caller asks for the two parts separately, and the second part carries what the first has read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Stage {
    /// All of the request.
    #[default]
    Whole,
    /// Only the read. A `Read` is answered with the keys and contexts that a write would replace, without values. A `Claim` does
    /// not write back.
    Prepare,
    /// A `Remove` of exactly what `Prepare` has found.
    Remove(Found),
    /// Like `Prepare`, but a `Read` of a claimed key fails with its token.
    Token,
}

/// A selection of keys within one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Select {
    /// One key.
    Key(Key),
    /// A row and its fields.
    Row {
        /// The row, or the last key of the previous page.
        from: Key,
        /// Whether `from` itself is excluded.
        is_next: bool,
    },
    /// A partition.
    Partition {
        /// The partition's number.
        partition: u16,
        /// The last key of the previous page.
        after: Option<Key>,
    },
}

impl Select {
    /// The partition of these keys.
    #[must_use]
    pub fn partition(&self) -> u16 {
        match self {
            Self::Key(key) | Self::Row { from: key, .. } => key.partition(),
            Self::Partition { partition, .. } => *partition,
        }
    }
}

/// The consistency level: how many replicas must take part in a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Copies {
    /// One replica. A read may be stale, and a write is lost with that replica's disk.
    One,
    /// A quorum: more than half of the replicas.
    #[default]
    Majority,
    /// All replicas. Requests fail while one is down.
    All,
}

impl Copies {
    /// The number of replicas that it requires of a replica set with this size.
    #[must_use]
    pub fn of(self, replicas: usize) -> usize {
        match self {
            Self::One => 1,
            Self::Majority => replicas / 2 + 1,
            Self::All => replicas,
        }
    }
}

/// The causal context of a read. A write with it replaces exactly the values that were read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Context(pub(super) Clock);

/// The result of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The result of a [`Request::Read`].
    Found(Found),
    /// The required number of replicas have the write on disk.
    Done {
        /// The last key that was removed, if there are more.
        next: Option<Key>,
    },
    /// The result of a [`Request::Claim`].
    Claimed(Claimed),
}

/// The state of a key when it was claimed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claimed {
    /// The value, if there is one.
    pub value: Option<Bytes>,
    /// The base for the `count` of each [`Request::Put`].
    pub count: u64,
}

/// A page of keys, in order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Found {
    /// The keys that have values. A request for a single key always returns it.
    pub entries: Vec<Entry>,
    /// The last key that was scanned, if there are more.
    pub next: Option<Key>,
}

/// A key with its concurrent values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The key.
    pub key: Key,
    /// None if the key does not exist, and several after concurrent writes. Their order is the same on every node.
    pub values: Vec<Timed>,
    /// The context for a write that replaces these values.
    pub context: Context,
}

impl Entry {
    /// The size of its key and values.
    pub(crate) fn bytes(&self) -> usize {
        self.key.as_bytes().len() + self.values.iter().map(|timed| timed.value.len()).sum::<usize>()
    }
}

/// A value and its TTL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timed {
    /// The value.
    pub value: Bytes,
    /// The remaining TTL, if any.
    pub expires_in: Option<Duration>,
}

/// Why a request has failed. Only [`Unsure`](Self::Unsure) may have changed anything.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Failure {
    /// This node is not a replica of the partition. Retry at one that is.
    #[error("it is not a replica of the key")]
    NotHolder,
    /// This node has just started, and has yet to verify its replica. Retry, here or at another replica.
    #[error("it has just started")]
    Starting,
    /// Too many writes are waiting for the disk.
    #[error("too many writes are waiting for its disk")]
    Busy,
    /// The value exceeds the limit, alone or together with the concurrent values that it does not replace.
    #[error(
        "values of {bytes} bytes under one key: expected at most {}{}",
        super::VALUE_BYTES_MAX,
        values::cbor::BYTES_HINT
    )]
    TooLarge {
        /// The size of all values that the key would have.
        bytes: usize,
    },
    /// The coordinator's disk is full or has failed.
    #[error("its disk is full or has failed")]
    NotStored,
    /// Too few replicas were reachable.
    #[error("only {reached} of the {wanted} required replicas answered")]
    Unreached {
        /// How many answered.
        reached: usize,
        /// How many were required.
        wanted: usize,
    },
    /// Too few replicas have acknowledged the write. It may still take effect.
    #[error("only {stored} of the {wanted} required replicas acknowledged the write")]
    Unsure {
        /// How many have acknowledged it.
        stored: usize,
        /// How many were required.
        wanted: usize,
    },
    /// The key was claimed with a higher token, or the write has no token.
    #[error("the key was claimed with token {token}")]
    Fenced {
        /// The latest token.
        token: u64,
    },
    /// A key with several values cannot be claimed: merge them first.
    #[error("the key has {values} concurrent values, merge them before it is claimed")]
    Concurrent {
        /// The number of values.
        values: usize,
    },
}

impl Failure {
    /// Whether the request may have changed anything.
    #[must_use]
    pub fn executed(&self) -> Executed {
        if matches!(self, Self::Unsure { .. }) { Executed::Maybe } else { Executed::No }
    }
}

/// An event for the operator's log.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Notice {
    /// A replica on disk was damaged. The node syncs it from the others.
    Damaged {
        /// The replica's partition.
        partition: u16,
    },
    /// The disk was restored to an older state: peers have later writes of this replica. It syncs from them.
    Restored {
        /// The replica's partition.
        partition: u16,
    },
    /// The node's clock was changed while it was down. Values keep the TTL that the other replicas know.
    ClockChanged {
        /// How far it is ahead, in milliseconds. Negative if it is behind.
        ahead_ms: i64,
    },
    /// A peer's message was malformed, and was dropped.
    Malformed {
        /// The peer.
        from: NodeId,
    },
}
