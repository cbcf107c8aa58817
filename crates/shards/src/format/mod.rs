//! What is stored and sent: the identity of a store, its rows, and the messages between nodes.

pub mod rows;
mod wire;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub(crate) use self::wire::{
    Answer, Claim, Greeting, Heartbeat, Hosted, Map, ReplicaRequest, Request, Survivor,
};
pub use self::wire::{Leader, Reply, server_name};

/// The number of a shard.
pub type ShardId = u16;

/// What is fixed when a store is founded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreInfo {
    /// Random. A store that is restored from a backup has a new one.
    pub id: u64,
    /// The number of shards.
    pub shards: u16,
    /// The replication factor.
    pub copies: u8,
}

impl StoreInfo {
    /// The shard of a key. Stored data depends on it, so it never changes.
    #[must_use]
    pub fn shard_of(self, key: &str) -> ShardId {
        let hash = xxhash_rust::xxh3::xxh3_64(key.as_bytes());
        ShardId::try_from(hash % u64::from(self.shards.max(1))).expect("a remainder is below its divisor")
    }
}

/// The identity and the age of a node's files. A folder that was restored from a copy is younger than its peers remember.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Folder {
    pub(crate) id: u64,
    pub(crate) commits: u64,
}

/// Encodes a row's value or a message.
///
/// # Panics
///
/// If the value's `Serialize` fails. That of plain data never does.
pub fn encode(value: &impl Serialize) -> Bytes {
    postcard::to_allocvec(value).expect("plain data always encodes").into()
}
