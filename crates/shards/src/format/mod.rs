//! What is stored and sent: the identity of a store, its rows, and the messages between nodes.

pub mod rows;
mod wire;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub(crate) use self::wire::{
    Answer, Claim, Greeting, Heartbeat, HeartbeatTrailer, Hosted, Map, ReplicaRequest, Request, RowsHash,
    Survivor, Trailer,
};
pub use self::wire::{Leader, Reply, server_name};

/// The number of a shard.
pub type ShardId = u16;

/// The newest version of the store that this release knows. Release 0.1.2 has version 1, and 0.1.3 has version 2.
pub const VERSION: u32 = 3;

/// What is fixed when a store is founded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreInfo {
    /// Random. A store that is restored from a backup has a new one.
    pub id: u64,
    /// The number of shards.
    pub shards: u16,
    /// The replication factor that it was founded with. An operator may have changed it since.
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

/// A replication factor that an operator has set. The greater of two is the newer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Factor {
    pub(crate) serial: u64,
    pub(crate) copies: u8,
}

/// Why a replica may have lost the last record of its journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Doubt {
    /// The log of version 1 cannot tell the two apart.
    TornOrDamaged,
    /// No power loss explains it.
    Damaged,
}

/// Encodes a row's value or a message.
///
/// # Panics
///
/// If the value's `Serialize` fails. That of plain data never does.
pub fn encode(value: &impl Serialize) -> Bytes {
    // Measuring first costs less than a buffer that grows.
    let bytes = postcard::serialize_with_flavor(value, postcard::ser_flavors::Size::default());
    let mut encoded = vec![0; bytes.expect("plain data always encodes")];
    postcard::to_slice(value, &mut encoded).expect("it encodes as it was measured");
    encoded.into()
}
