//! The messages of the system server `$durable`. Later releases may append variants, which this one rejects.

use std::fmt;

use bytes::Bytes;
use consensus::{Applied, Membership, Position, ReplicaId, Vote};
use genserver::{Tagged, Wire};
use keyed::Key;
use netkernel::{NodeId, Responder, ServerName};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::Error;

/// The name of this layer on every node.
#[must_use]
pub fn server_name() -> ServerName {
    ServerName::system("durable").expect("a well-formed name")
}

/// The number of a shard.
pub(crate) type ShardId = u16;

/// What is fixed when a store is founded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoreInfo {
    pub(crate) id: u64,
    pub(crate) shards: u16,
    pub(crate) copies: u8,
}

impl StoreInfo {
    pub(crate) fn is_valid(self) -> bool {
        crate::settings::Settings::default().shards(self.shards).copies(self.copies).check().is_ok()
    }

    /// The shard of a key. Stored data depends on it, so it never changes.
    pub(crate) fn shard_of(self, key: &Key) -> ShardId {
        let hash = xxhash_rust::xxh3::xxh3_64(key.as_str().as_bytes());
        ShardId::try_from(hash % u64::from(self.shards.max(1))).expect("a remainder is below its divisor")
    }
}

/// The body of a call. The comments name what [`Reply::Done`] holds.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// For the leader of a shard.
    Lead { store: u64, shard: ShardId, operation: Operation },
    /// A [`Map`].
    Map,
    /// A [`Greeting`].
    Hello(Presence),
    /// For the replica of a shard on this node. Only members send it.
    Replica { store: u64, shard: ShardId, request: ReplicaRequest },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Reply {
    Done(Bytes),
    /// A retry would fail too.
    Failed(Error),
    /// This attempt was not executed. Another may succeed, here or at the leader.
    Retry {
        leader: Option<Leader>,
        cause: Error,
    },
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Operation {
    /// The handler's reply.
    Call(Call),
    /// Nothing. The messages are in the order of their numbers.
    Deliver { source: ShardId, generation: u64, messages: Vec<(u64, Letter)> },
    /// A [`Page`] of the keys that begin with `prefix` and are not below `from`, with or without their states.
    Scan { prefix: String, from: Bytes, limit: u32, with_states: bool },
    /// [`Changes`] of the registers that begin with `prefix`. Without a cursor it only returns one.
    Changes { prefix: String, cursor: Option<Cursor> },
    /// An [`Inspected`](crate::Inspected).
    Inspect(Key),
    /// A step of the backup with this id. All but `Read` return the leader's generation.
    Backup(u64, BackupStep),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Call {
    pub(crate) key: Key,
    pub(crate) message: Tagged,
    /// The message is only stored, and is handled later.
    pub(crate) is_cast: bool,
    pub(crate) identity: Identity,
}

/// A call that no handler gets. It deletes the key's failing reminders and its failing message, and returns their number.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Discard;

impl Wire for Discard {
    const TAG: &'static str = "clusterluck.durable.discard";
}

/// How a leader recognises the retries of a call.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Identity {
    /// A caller makes one call at a time in each of its slots, and numbers them.
    Slot { slot: (u64, u64), number: u64, is_retry: bool },
    /// An idempotency key.
    Named(String),
}

/// A message from one durable server to another.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Letter {
    pub(crate) to: Key,
    pub(crate) message: Tagged,
}

/// Rows in the order of their keys.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Page {
    pub(crate) rows: Vec<(Bytes, Bytes)>,
    /// Where to continue. A page may be empty and still have a successor.
    pub(crate) next: Option<Bytes>,
}

/// A place in the changes that one leader has committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cursor {
    pub(crate) feed: u64,
    pub(crate) next: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Changes {
    pub(crate) cursor: Cursor,
    /// Changes between the request's cursor and these are not known.
    pub(crate) has_gap: bool,
    pub(crate) rows: Vec<(Bytes, Option<Bytes>)>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum BackupStep {
    /// Refuse the messages of other shards.
    Pause,
    /// Take a snapshot.
    Open,
    /// Accept messages again. It fails if the pause was interrupted.
    Resume,
    /// A [`Page`] of the snapshot, from the first key up to the second.
    Read(Bytes, Bytes),
    Close,
}

/// Who leads a shard. The greater of two is the newer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Leader {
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
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Presence {
    pub(crate) store: Option<StoreInfo>,
    pub(crate) is_stopping: bool,
    pub(crate) kinds: Vec<String>,
    pub(crate) replicas: Vec<Hosted>,
    pub(crate) claims: Vec<Claim>,
    pub(crate) folder: Folder,
    /// The folders of the other nodes, as the sender has last seen them.
    pub(crate) folders_seen: Vec<Folder>,
    /// The pages of snapshots that the sender has stored since it opened its files.
    pub(crate) pages_staged: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Greeting {
    Open(Presence),
    Closed { has_files: bool },
}

/// The identity and the age of a node's files. A folder that was restored from a copy is younger than its peers remember.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Folder {
    pub(crate) id: u64,
    pub(crate) commits: u64,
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
    /// The id of a replica, which is created if there is none. Memberships up to `since` do not delete it.
    Host { generation: u64, since: u64 },
    /// Nothing. The rows are page number `page` of a snapshot.
    Stage { to: ReplicaId, transfer: u64, page: u64, rows: Vec<(Bytes, Bytes)> },
    /// The receiver's `Vote`.
    Install { to: ReplicaId, transfer: u64, pages: u64, vote: Vote, applied: Applied },
    /// An `Option` of a [`Survivor`].
    Describe,
    /// Nothing. Founds the shard again from this replica, or empty.
    Refound { from: Option<ReplicaId>, generation: u64 },
}

/// A replica, as recovery sees it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Survivor {
    pub(crate) id: ReplicaId,
    pub(crate) generation: u64,
    pub(crate) last: Option<Position>,
    pub(crate) membership: Membership,
}

pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    postcard::to_allocvec(value).expect("plain data always encodes").into()
}

impl Reply {
    pub(crate) fn done(value: &impl Serialize) -> Self {
        Self::Done(encode(value))
    }

    pub(crate) fn retry(reason: impl fmt::Display) -> Self {
        Self::Retry { leader: None, cause: Error::unavailable(reason) }
    }

    /// What the encoded reply to a single attempt holds.
    pub(crate) fn decode<R: DeserializeOwned>(reply: &[u8]) -> Result<R, Error> {
        match postcard::from_bytes(reply).map_err(|_| Error::unavailable("an answer cannot be read"))? {
            Self::Done(done) => {
                postcard::from_bytes(&done).map_err(|_| Error::unavailable("an answer cannot be read"))
            }
            Self::Failed(cause) | Self::Retry { cause, .. } => Err(cause),
        }
    }

    pub(crate) fn send(&self, responder: Responder) {
        responder.reply(encode(self));
    }
}

impl From<Result<Bytes, Error>> for Reply {
    fn from(result: Result<Bytes, Error>) -> Self {
        match result {
            Ok(reply) => Self::Done(reply),
            // A node may lead a shard a moment before its program spawns the kind.
            Err(cause @ Error::UnknownKind { .. }) => Self::Retry { leader: None, cause },
            Err(error) => Self::Failed(error),
        }
    }
}

/// The most that one turn writes, and that one page holds beyond its last row.
pub(crate) const TURN_BYTES_MAX: usize = 1 << 20;

/// Under which number `wire.lock` keeps the shape of these.
#[expect(dead_code, reason = "read by `cargo xtask wire` from the sources")]
const PROTOCOL: u16 = 1;
