//! What the machines of a table send each other.

use netkernel::NodeId;
use serde::{Deserialize, Serialize};

use super::placement::Holding;
use super::ports::Select;
use super::record::{Dots, Record};
use super::siblings::{Clock, CopyId};
use crate::key::Key;

/// From one node's machine to another's. Any may be lost or come late, also after its receiver has started again. None comes twice.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// What do you have of these keys?
    Read {
        /// The number of the request at the node that sends this.
        request: u64,
        /// The holders that this node knows of. One that knows of others refuses.
        holding: Holding,
        /// Which keys.
        what: Select,
        /// Refuse earlier tokens from now on: the key is guarded. 0 for other keys.
        fence: u64,
    },
    /// An answer to `Read`.
    Found {
        /// The number of that request.
        request: u64,
        /// What the copy has.
        page: Page,
    },
    /// Take this in, and store it.
    Store {
        /// The number of the request.
        request: u64,
        /// The holders that this node knows of.
        holding: Holding,
        /// What it has stored.
        page: Page,
    },
    /// It is on disk.
    Stored {
        /// The number of that request.
        request: u64,
    },
    /// Neither will be done: it is not a holder by the same list, has just started, or its disk refuses.
    Refused {
        /// The number of that request.
        request: u64,
    },
    /// These are my copies of partitions that we both hold, or that you are to take over. Sent now and then, and after changes.
    Compare {
        /// One for each partition.
        copies: Vec<Summary>,
    },
    /// What I know of your copies. Answers `Compare` for each copy that has just started, or has to catch up.
    Seen {
        /// One for each.
        copies: Vec<Known>,
    },
    /// Give me what I lack of a partition.
    Pull {
        /// Which.
        partition: u16,
        /// Of the copy that asks.
        life: Life,
        /// What this copy has seen.
        seen: Dots,
        /// The last key of the piece before.
        after: Option<Key>,
    },
    /// An answer to `Pull`.
    Piece {
        /// Of which partition.
        partition: u16,
        /// Of the copy that has asked.
        life: Life,
        /// The holders that this node knows of.
        holding: Holding,
        /// The key that it was asked for the rest after.
        after: Option<Key>,
        /// What it has. `None` if it has no copy.
        piece: Option<Piece>,
    },
    /// I have all that you had of these partitions: when the other holders do, too, you can drop them.
    Taken {
        /// Each with the holders that this node knows of.
        copies: Vec<(u16, Holding)>,
    },
    /// Neither `Read` nor `Store` is done: the key was claimed with a later token.
    Fenced {
        /// The number of that request.
        request: u64,
        /// The latest token.
        token: u64,
    },
}

/// Names the time from when a copy is begun or loaded until it is dropped or its node stops.
///
/// Questions carry it, and answers repeat it. A message may wait at its sender while the receiver starts again. An answer to an
/// earlier life would leave out what the copy had then, and has lost since.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Life(pub(super) u64);

/// Some records of a copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The time at the node that sends this. Times in its records are of the same clock.
    pub(super) now_ms: u64,
    /// What the copy has seen without gaps: the context of each record, also of those that it has not.
    pub(super) clock: Clock,
    /// In order.
    pub(super) records: Vec<(Key, Record)>,
    /// The last key that was looked at, if there are more.
    pub(super) next: Option<Key>,
}

/// What one copy says of itself to be compared with another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    pub(super) partition: u16,
    /// The holders that its node knows of.
    pub(super) holding: Holding,
    pub(super) id: CopyId,
    /// Equal in copies that agree.
    pub(super) hash: u64,
    /// Set if it wants to be told what is known of it.
    pub(super) starting: Option<Life>,
    /// Whether it has not caught up with all holders.
    pub(super) is_behind: bool,
    /// The value that expires last, if the copy has just started.
    pub(super) lasting: Option<Lasting>,
}

/// A value that expires: from the time that it has at two nodes, the clock of one shows to be wrong.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lasting {
    pub(super) key: Key,
    /// The copy that wrote it, and the number of the event.
    pub(super) written: (CopyId, u64),
    /// How long it has still, in milliseconds. Negative if its time is over.
    pub(super) left_ms: i64,
}

/// What another node knows of a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Known {
    pub(super) partition: u16,
    pub(super) id: CopyId,
    /// Of the copy, when it asked.
    pub(super) life: Life,
    /// The number of the latest event that it has seen of the copy; 0 if there is none. `None` if it cannot tell, because its
    /// own copy was lost.
    pub(super) latest: Option<u64>,
    /// Whether the copy's node is a new holder, and has had no other copy.
    pub(super) is_first: bool,
    /// How much more time the copy's [`Lasting`] value has here, in milliseconds. `None` if it is not here, or if this copy
    /// has just started itself.
    pub(super) longer_ms: Option<i64>,
}

/// What a copy lacks of another, up to some key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Piece {
    /// The copy that it is from.
    pub(super) copy: CopyId,
    /// Whether that copy has not caught up with all holders itself.
    pub(super) is_behind: bool,
    /// Nodes that held the partition until lately, and may have what no holder has.
    pub(super) former: Vec<NodeId>,
    /// The time at its node.
    pub(super) now_ms: u64,
    /// All that it has seen.
    pub(super) seen: Dots,
    /// The events in this piece whose values it has.
    pub(super) live: Dots,
    /// The records that the other lacks.
    pub(super) records: Vec<(Key, Record)>,
    /// The last key of this piece, if there are more.
    pub(super) until: Option<Key>,
}
