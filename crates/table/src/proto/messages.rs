//! The messages between the machines of a table.

use netcore::NodeId;
use serde::{Deserialize, Serialize};

use super::placement::Holding;
use super::ports::Select;
use super::record::{Dots, Record};
use super::siblings::{Clock, CopyId};
use crate::key::Key;

/// A message between two machines. It may be lost or delayed, even past a restart of its receiver, but is never duplicated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// A coordinator reads some keys.
    Read {
        /// The request's number at the coordinator.
        request: u64,
        /// The sender's replica set. A receiver with another one rejects the request.
        holding: Holding,
        /// The keys to read.
        what: Select,
        /// The token of a claim, which fences off lower ones. 0 for a plain read.
        fence: u64,
    },
    /// An answer to `Read`.
    Found {
        /// The number of that request.
        request: u64,
        /// The replica's records.
        page: Page,
    },
    /// A coordinator replicates a write.
    Store {
        /// The number of the request.
        request: u64,
        /// The sender's replica set.
        holding: Holding,
        /// The records to merge.
        page: Page,
    },
    /// The acknowledgement of a `Store`.
    Stored {
        /// The number of that request.
        request: u64,
    },
    /// The rejection of a `Read` or `Store`: the replica has another replica set, has just started, or has a full disk.
    Refused {
        /// The number of that request.
        request: u64,
    },
    /// Anti-entropy: summaries of the replicas that both nodes have, or that the sender is handing off. It is sent
    /// periodically and after ring changes.
    Compare {
        /// One summary for each partition.
        copies: Vec<Summary>,
    },
    /// The answer to `Compare`, for each replica that has just started or is syncing.
    Seen {
        /// One entry for each such replica.
        copies: Vec<Known>,
    },
    /// A request for the records that the sender lacks.
    Pull {
        /// The partition.
        partition: u16,
        /// The life of the replica that pulls.
        life: Life,
        /// The events that this replica has seen.
        seen: Dots,
        /// The last key of the previous piece.
        after: Option<Key>,
    },
    /// An answer to `Pull`.
    Piece {
        /// The partition.
        partition: u16,
        /// The life of the replica that has pulled.
        life: Life,
        /// The sender's replica set.
        holding: Holding,
        /// `after` of the `Pull`.
        after: Option<Key>,
        /// `None` if the sender has no replica.
        piece: Option<Piece>,
    },
    /// The acknowledgement of a hand-off. The receiver drops its replica when all new replicas have sent this.
    Taken {
        /// Each partition, with the sender's replica set.
        copies: Vec<(u16, Holding)>,
    },
    /// The rejection of a `Read` or `Store`, because the key was claimed with a higher token.
    Fenced {
        /// The number of that request.
        request: u64,
        /// The latest token.
        token: u64,
    },
}

/// Identifies one lifetime of a replica in memory: from its creation or loading until it is dropped or its node stops.
///
/// Requests carry it, and answers repeat it. A delayed answer to an earlier life would omit records that the replica has
/// lost since.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Life(pub(super) u64);

/// Some records of a replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The sender's time. The expiry times in the records are by the same clock.
    pub(super) now_ms: u64,
    /// The events that the replica has seen without gaps. They are the context of every key, also of keys without a record.
    pub(super) clock: Clock,
    /// Sorted by key.
    pub(super) records: Vec<(Key, Record)>,
    /// The last key that was scanned, if there are more.
    pub(super) next: Option<Key>,
}

/// The summary of a replica, for anti-entropy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    pub(super) partition: u16,
    /// The replica set, by the sender's view.
    pub(super) holding: Holding,
    pub(super) id: CopyId,
    /// Equal in replicas that agree.
    pub(super) hash: u64,
    /// Set if the sender asks for the receiver's view of this replica.
    pub(super) starting: Option<Life>,
    /// Whether it has not synced with all replicas.
    pub(super) is_behind: bool,
    /// The value that expires last, if the replica has just started.
    pub(super) lasting: Option<TtlProbe>,
}

/// A value with a TTL. Comparing its remaining TTL on two nodes detects a wrong clock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TtlProbe {
    pub(super) key: Key,
    /// The replica that wrote it, and the number of the event.
    pub(super) written: (CopyId, u64),
    /// The remaining TTL in milliseconds. Negative if it has expired.
    pub(super) left_ms: i64,
}

/// A peer's view of a replica that has restarted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Known {
    pub(super) partition: u16,
    pub(super) id: CopyId,
    /// The replica's life when it asked.
    pub(super) life: Life,
    /// The number of the latest event that it has seen of the replica; 0 if there is none. `None` if it cannot tell, because its
    /// own replica was lost.
    pub(super) latest: Option<u64>,
    /// Whether the replica's node is a new replica, and has had no other replica.
    pub(super) is_first: bool,
    /// How much longer the TTL of the replica's [`TtlProbe`] value is here, in milliseconds. `None` if the value is missing, or
    /// if this replica has just started itself.
    pub(super) longer_ms: Option<i64>,
}

/// The records of one replica that another lacks, up to some key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Piece {
    /// The source replica.
    pub(super) copy: CopyId,
    /// Whether that replica has not synced with all replicas itself.
    pub(super) is_behind: bool,
    /// The replica set in which it served reads immediately before the current one, or only itself if it no longer knows that set.
    pub(super) former: Vec<NodeId>,
    /// The source's time.
    pub(super) now_ms: u64,
    /// All events that the source has seen.
    pub(super) seen: Dots,
    /// The events in this piece whose values it has.
    pub(super) live: Dots,
    /// The records that the receiver lacks.
    pub(super) records: Vec<(Key, Record)>,
    /// The last key of this piece, if there are more.
    pub(super) until: Option<Key>,
}
