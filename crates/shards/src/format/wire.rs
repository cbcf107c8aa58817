//! The messages of the system server `$durable`. Later releases may append variants, which this one rejects.
//!
//! A reader ignores the bytes that follow a message. A later release can add a *trailer* there.

use std::fmt;

use bytes::Bytes;
use consensus::{Applied, Membership, Position, ReplicaId, Vote};
use netkernel::{NodeId, Responder, ServerName};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};

use super::rows::Span;
use super::{ArchiveRecord, Doubt, Factor, Folder, Lineage, Shape, ShardId, StoreInfo, encode};
use crate::error::Error;

/// The name of this layer on every node.
#[must_use]
pub fn server_name() -> ServerName {
    ServerName::system("durable").expect("a well-formed name")
}

/// The body of a call. The comments name what [`Reply::Done`] holds.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// For the leader of a shard. The application's operation follows. Any [`Note`]s follow the reply.
    Lead { store: u64, shard: ShardId },
    /// A [`Map`]. The [`Lineage`] follows.
    Map,
    /// A [`Greeting`].
    Hello(Heartbeat),
    /// For the replica of a shard on this node. Only members send it.
    Replica { store: u64, shard: ShardId, request: ReplicaRequest },
    /// A [`Factor`]. For the leader of shard 0, which commits a new replication factor. Only members send it.
    SetFactor { store: u64, copies: u8 },
    /// Nothing. The sender's disk is full, which it repeats every few seconds, or it has room again. Only members send it.
    Room { is_full: bool },
    /// Like `Lead`, with the depth that the sender expects and its stamp.
    LeadAt { store: u64, shard: ShardId, depth: Option<u8>, stamp: u64 },
    /// An `Option` of why the leader does not split its shard from this depth. Only members send it.
    Split { store: u64, shard: ShardId, depth: u8 },
    /// Likewise, for a flag of the shard.
    SetFlag { store: u64, shard: ShardId, flag: Flag, is_set: bool },
    /// An `Option` of why the leader of shard 0 does not commit it. Only members send it.
    RecordArchive(ArchiveRecord),
    /// Nothing. The archive is damaged before the entry `base`, so the leader needs an image from there on.
    RenewImage { store: u64, shard: ShardId, generation: u64, base: u64 },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Flag {
    Grows,
    ReadOnly,
}

/// What a router learns from a reply.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Note {
    Lineage(Lineage),
    Stamp(u64),
}

/// The answer to one attempt of a request. The variants of `E` begin with those of [`Error`].
#[derive(Debug, Serialize, Deserialize)]
pub enum Reply<E> {
    /// The encoded result.
    Done(Bytes),
    /// A retry would fail too.
    Failed(E),
    /// This attempt was not executed. Another may succeed, here or at the leader.
    Retry {
        /// The newest leader that the node knows.
        leader: Option<Leader>,
        /// The error, if no later attempt succeeds.
        cause: E,
    },
}

/// Who leads a shard. The greater of two is the newer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Leader {
    pub(crate) generation: u64,
    pub(crate) term: consensus::Term,
    pub(crate) node: NodeId,
}

/// The leaders that a node knows, by shard.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Map {
    pub(crate) store: StoreInfo,
    pub(crate) leaders: Vec<Option<Leader>>,
}

/// What each node casts to each other twice a second. It replaces Raft's heartbeats for all shards.
///
/// Its [`Trailers`] follow it in every message.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Heartbeat {
    pub(crate) store: Option<StoreInfo>,
    pub(crate) is_stopping: bool,
    pub(crate) kinds: Vec<String>,
    pub(crate) replicas: Vec<Hosted>,
    pub(crate) claims: Vec<Claim>,
    pub(crate) folder: Folder,
    /// The folders of the receiver, as the sender has last seen them.
    pub(crate) folders_seen: Vec<Folder>,
    /// The pages of snapshots that the sender has stored since it opened its files.
    pub(crate) pages_staged: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct HeartbeatTrailer {
    /// The sender's wall clock, in milliseconds since 1970.
    pub(crate) time_ms: u64,
    /// The version of the store that its files are committed to.
    pub(crate) version: u32,
    /// The newest version that its release and its settings allow.
    pub(crate) allowed_version: u32,
    /// The newest that it knows.
    pub(crate) factor: Option<Factor>,
    /// The shards that it leads, and of which no replica lags.
    pub(crate) caught_up: Vec<ShardId>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Splits {
    pub(crate) lineage: Lineage,
    pub(crate) led: Vec<Led>,
    /// The latest known stamp of an entry with data.
    pub(crate) written: u64,
    /// The size of the largest child that fits the sender's disk.
    pub(crate) room_mib: u32,
}

/// The facts that decide who founds a store, and which of two stores serves.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Origin {
    /// The sender is configured as the founder, and is not known to have got its store from another node.
    pub(crate) is_founder: bool,
    /// The founder that its settings name, and the setting.
    pub(crate) named: Option<NamedFounder>,
    /// How many members it waits for before it founds a store.
    pub(crate) founding_members: u64,
    /// Its store is known to come from a backup.
    pub(crate) is_restored: bool,
    /// Its store is known to have no keys.
    pub(crate) is_empty: bool,
    /// The stores whose founders had the sender's store before.
    pub(crate) later_stores: Vec<u64>,
    /// It rejects calls because of another store.
    pub(crate) rejects_calls: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct NamedFounder {
    pub(crate) id: String,
    /// Where an operator changes it.
    pub(crate) setting: String,
}

/// What belongs to a [`Claim`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Led {
    pub(crate) shard: ShardId,
    /// As it is committed.
    pub(crate) shape: Shape,
    pub(crate) grows: bool,
    pub(crate) split: Option<SplitStatus>,
    /// An idle leader keeps its term without a quorum.
    pub(crate) lacks_quorum: bool,
    /// The version of the store in its log.
    pub(crate) version: u32,
    pub(crate) is_read_only: bool,
    /// `None` if the leader has no archive.
    pub(crate) archived: Option<Archived>,
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Archived {
    /// The last entry that is uploaded.
    pub(crate) index: u64,
    /// The id of the newest image.
    pub(crate) image: u64,
}

/// A split that a shard's leader is running, or waits to run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SplitStatus {
    /// What the child has received.
    pub copied_bytes: u64,
    /// Why it cannot begin or go on now. The shard serves meanwhile.
    pub obstacle: Option<String>,
}

/// What follows a [`Heartbeat`]. It ends with the newest known record of the archive.
pub(crate) type Trailers = (HeartbeatTrailer, Splits, Origin, Option<ArchiveRecord>);

/// The answer to [`ReplicaRequest::Describe`].
pub(crate) type Description = (Option<Survivor>, Trailer<Option<Doubt>>, Trailer<Option<Shapes>>);

/// How far a replica has come with its splits.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Shapes {
    pub(crate) applied: Shape,
    /// At the end of its log, where a recovery would continue.
    pub(crate) logged: Shape,
    /// False for a child that lacks some pages of its copy there.
    pub(crate) is_complete: bool,
}

/// Reads a trailer that may be missing, as it is from a node whose store is closed.
pub(crate) struct Trailer<T>(pub(crate) Option<T>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Trailer<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self(T::deserialize(deserializer).ok()))
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Greeting {
    Open(Heartbeat),
    Closed { has_files: bool },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hosted {
    pub(crate) shard: ShardId,
    pub(crate) id: ReplicaId,
    pub(crate) applied: Option<u64>,
}

/// The sender leads a shard.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Claim {
    pub(crate) shard: ShardId,
    pub(crate) leader: Leader,
    /// The newest committed membership, and its index.
    pub(crate) membership: Membership,
    pub(crate) membership_index: u64,
    pub(crate) applied: u64,
    pub(crate) keys: u64,
    pub(crate) is_serving: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ReplicaRequest {
    /// A `consensus::Response`.
    Raft { to: ReplicaId, request: consensus::Request },
    /// The id of a replica, which is created if there is none. Memberships up to `since` do not delete it. A
    /// trailer has the version of the store that the node's files are committed to.
    Host { generation: u64, since: u64 },
    /// Nothing. The rows are page number `page` of a snapshot.
    Stage { to: ReplicaId, transfer: u64, page: u64, rows: Vec<(Bytes, Bytes)> },
    /// The receiver's `Vote`.
    Install { to: ReplicaId, transfer: u64, pages: u64, vote: Vote, applied: Applied },
    /// An `Option` of a [`Survivor`]. Trailers have an `Option` of its [`Doubt`], and one of its [`Shapes`].
    Describe,
    /// Nothing. Founds the shard again from this replica, or empty.
    Refound { from: Option<ReplicaId>, generation: u64 },
    /// An `Option` of the [`RowsHash`] at the audit's marker with this index.
    Hash { to: ReplicaId, index: u64 },
    /// Nothing. A quorum has this hash, so a replica with another one is rebuilt.
    Verdict { to: ReplicaId, agreed: RowsHash },
    /// Like `Refound`, for a shard that has reached at least this depth by a split.
    RefoundAt { from: Option<ReplicaId>, generation: u64, depth: u8 },
    /// An `Option` of a `Page` of pinned rows.
    ReadPinned { pin: u64, span: Span, limit: u32 },
    /// Nothing. Renews a pin, or drops it.
    KeepPinned { pin: u64, keeps: bool },
    /// Nothing. Founds the shard again from this replica of an ancestor, which still has its keys.
    Inherit { ancestor: ShardId, from: ReplicaId, generation: u64, depth: u8 },
    /// The first applied entries of `from..until`, for the archive. None if the log lacks the very first.
    ReadLog { to: ReplicaId, from: u64, until: u64 },
}

/// The hash of a replica's rows, as of one entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RowsHash {
    pub(crate) index: u64,
    pub(crate) hash: u128,
}

/// A replica, as recovery sees it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Survivor {
    pub(crate) id: ReplicaId,
    pub(crate) generation: u64,
    pub(crate) last: Option<Position>,
    pub(crate) membership: Membership,
}

impl<E: From<Error> + Serialize> Reply<E> {
    /// A result.
    pub fn done(value: &impl Serialize) -> Self {
        Self::Done(encode(value))
    }

    /// Asks the caller to retry.
    pub fn retry(reason: impl fmt::Display) -> Self {
        Self::Retry { leader: None, cause: Error::unavailable(reason).into() }
    }

    /// Sends it now. A reply that rests on a shard's rows must pass the [`Gate`](crate::Gate) first.
    pub fn send(&self, responder: Responder) {
        responder.reply(encode(self));
    }
}

/// A reply of the store itself.
pub(crate) type Answer = Reply<Error>;

impl Answer {
    /// What the encoded reply to a single attempt holds.
    pub(crate) fn decode<R: DeserializeOwned>(reply: &[u8]) -> Result<R, Error> {
        let unreadable = |_| Error::unavailable("an answer cannot be read");
        match postcard::from_bytes(reply).map_err(unreadable)? {
            Self::Done(done) => postcard::from_bytes(&done).map_err(unreadable),
            Self::Failed(cause) | Self::Retry { cause, .. } => Err(cause),
        }
    }
}

/// Under which number `wire.lock` keeps the shape of these.
#[expect(dead_code, reason = "read by `cargo xtask wire` from the sources")]
const PROTOCOL: u16 = 1;
