//! Commands for the durable store.

use serde::{Deserialize, Serialize};

use super::growing::growing;

/// The shards of the durable store, as the node sees them.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Shards {}

/// The durable store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct StoreInfo {
    /// Its random id, in hexadecimal.
    pub id: String,
    /// The replication factor.
    pub copies: u32,
    /// All shards, in order.
    pub shards: Vec<ShardInfo>,
    /// The kinds of durable servers that the node runs.
    pub kinds: Vec<String>,
    /// The version of the store on this node.
    pub version: u32,
    /// The nodes that run an earlier release or hold the version, or that are down while it has not risen.
    pub outdated: Vec<String>,
    /// A counter that changes while a replica is being filled.
    pub pages_copied: u64,
    /// How far the node's archive lags behind the shards that it leads; `None` if it has none.
    pub archive_lag_ms: Option<u64>,
}

/// Changes the replication factor. The answer comes when that is committed, and the replicas then move in the background.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct SetReplicationFactor {
    /// 1, 3 or 5.
    pub copies: u8,
}

/// Begins to split a shard, unless it is beyond this depth. [`Shards`] shows the progress.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct SplitShard {
    /// Its number.
    pub shard: u16,
    /// Its depth before the split.
    pub depth: u8,
}

/// Founds the store on a founder without seeds.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct InitStore {}

/// Changes whether the shards split by themselves.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct SetGrowing {
    /// Whether they do.
    pub grows: bool,
}

/// One shard.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct ShardInfo {
    /// Its number.
    pub shard: u16,
    /// The node that leads it now.
    pub leader: Option<String>,
    /// The Raft term of the last known leader.
    pub term: u64,
    /// Whether the leader accepts calls.
    pub is_serving: bool,
    /// Its stored keys.
    pub keys: u64,
    /// Its replicas, ordered by node.
    pub replicas: Vec<ShardReplica>,
    /// It owns one in `2^depth` of all keys.
    pub depth: Option<u8>,
    /// Whether it splits by itself.
    pub grows: bool,
    /// While it splits, what its child has received.
    pub split_bytes: Option<u64>,
    /// Why its split cannot go on now.
    pub split_obstacle: Option<String>,
    /// Whether it was restored for reading only.
    pub is_read_only: bool,
}

/// One replica of a shard.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct ShardReplica {
    /// Its node's id.
    pub id: String,
    /// False for a learner.
    pub is_voter: bool,
    /// How many entries it lags behind the leader; `None` if that is not known.
    pub behind: Option<u64>,
}

/// Reads the stored state of one durable key.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct InspectKey {
    /// The kind.
    pub kind: String,
    /// The key.
    pub key: String,
}

/// Deletes a durable key's failing reminders and its failing message. The answer is their number.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct DiscardFailing {
    /// The kind.
    pub kind: String,
    /// The key.
    pub key: String,
}

/// Retries the failing reminders and messages of a durable key, or of a whole kind, now. The answer is their number.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct RetryFailing {
    /// The kind.
    pub kind: String,
    /// The key. `None` for all keys of the kind.
    pub key: Option<String>,
}

/// Ends the turn that a durable key is running, and rolls it back. The answer is whether it ran one.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct EndTurn {
    /// The kind.
    pub kind: String,
    /// The key.
    pub key: String,
}

/// The stored state and the reminders of a key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct StoredKey {
    /// Its shard.
    pub shard: u16,
    /// The shard's leader.
    pub leader: String,
    /// The type of the state, as `tag@version`; `None` if no state is stored.
    pub state_type: Option<String>,
    /// The state in JSON; `None` if there is none, or if the leader cannot write it.
    pub state: Option<String>,
    /// Its reminders, and then the first of the messages that wait for it.
    pub pending: Vec<PendingInfo>,
    /// The maps and logs in its state.
    pub collections: Vec<CollectionInfo>,
}

/// A `Map` or a `Log` in a state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct CollectionInfo {
    /// Its path in the state, such as `carts.open`.
    pub field: String,
    /// False for a map.
    pub is_log: bool,
    /// Its rows.
    pub len: u64,
    /// The number of a log's oldest entry.
    pub first: u64,
}

/// A reminder, or a message that waits.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct PendingInfo {
    /// The reminder's name; `None` for a message.
    pub reminder: Option<String>,
    /// The tag of the message.
    pub message: String,
    /// When it is due, in milliseconds since 1970; `None` for a message that has not failed.
    pub due_ms: Option<u64>,
    /// Whether it has a schedule.
    pub is_repeating: bool,
    /// How often its turn has failed.
    pub failures: u32,
    /// Why it failed last.
    pub last_error: Option<String>,
    /// Whether it is set aside, and no longer retried. It then has no due time.
    pub is_set_aside: bool,
    /// The message in JSON; `None` if the leader cannot write it.
    pub json: Option<String>,
}

/// The next part of a backup of the durable store.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct BackUpStore {
    /// The cursor from the last answer. `None` starts a backup.
    pub cursor: Option<u64>,
}

/// A part of a backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct BackupPart {
    /// The cursor for the next part; `None` when the backup is complete.
    pub cursor: Option<u64>,
    /// The next bytes of the file.
    pub bytes: Vec<u8>,
    /// The keys in all parts so far.
    pub keys: u64,
    /// The keys of the complete backup.
    pub keys_total: u64,
    /// The reminders in all parts so far.
    pub reminders: u64,
    /// The messages in all parts so far.
    pub messages: u64,
    /// The rows of maps and logs in all parts so far.
    pub rows: u64,
    /// The events of streams in all parts so far.
    pub events: u64,
}

/// Recreates each shard that has permanently lost its quorum.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct RecoverStore {
    /// If false, the shards are only named.
    pub accepts_loss: bool,
}

/// A shard that has lost its quorum.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct LostShard {
    /// Its number.
    pub shard: u16,
    /// The node with its most advanced replica; `None` if none is left.
    pub survivor: Option<String>,
}

growing!(
    Shards,
    StoreInfo,
    ShardInfo,
    ShardReplica,
    InspectKey,
    StoredKey,
    CollectionInfo,
    PendingInfo,
    SetReplicationFactor
);
growing!(SplitShard, SetGrowing, InitStore);
growing!(DiscardFailing, RetryFailing, EndTurn, BackUpStore, BackupPart, RecoverStore, LostShard);
