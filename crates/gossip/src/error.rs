//! One error enum per operation. Each states what happened to the state.

use std::time::Duration;

use netcore::{Address, NodeId};
use thiserror::Error;

use crate::proto::ImageError;
use crate::ring_name::RingName;
use crate::store::StoreError;

/// Errors that are common to all operations.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Unavailable {
    /// The state could not be stored, so the change was rolled back, and nothing was published.
    ///
    /// A store may write the change, fail, and then reject the rollback too. `reason` then says so. The rollback is retried
    /// every second, and only a restart before it succeeds can find the change.
    #[error("the state could not be stored, nothing was published: {reason}")]
    NotStored {
        /// The store's error message.
        reason: String,
    },
    /// This node was removed from its ring while the change was being stored. Nothing was published.
    #[error("this node was removed from the ring, nothing was published")]
    Evicted,
    /// Too many operations are pending. Nothing changed.
    #[error("too many operations are queued")]
    Busy,
    /// Gossip has stopped on this node. Nothing changed, unless gossip was aborted during the operation, which is like a crash.
    #[error("gossip has stopped on this node")]
    Stopped,
    /// Gossip was shut down while a leave waited for acknowledgements. The leave is stored, and members may have received it.
    #[error("gossip has stopped on this node after the change was stored, but before it was acknowledged")]
    Interrupted,
}

/// The reason why a meet failed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum MeetError {
    /// This node is in no ring: join one first.
    #[error("this node is in no ring")]
    NotInRing,
    /// No node was reachable at the address. Nothing changed.
    #[error("cannot reach {address}: {reason}")]
    Unreachable {
        /// The address tried.
        address: Address,
        /// The error of the last attempt.
        reason: String,
    },
    /// A different node answered at the address. Nothing changed.
    #[error("the node at {address} is `{found}`: give that id, or the address of the intended node")]
    OtherNode {
        /// The address tried.
        address: Address,
        /// The node that answered.
        found: NodeId,
    },
    /// The node there did not answer. It may have merged this node's state.
    #[error("no answer from {address} before the deadline")]
    NoAnswer {
        /// The address tried.
        address: Address,
    },
    /// The node there is in another ring. Nothing changed.
    #[error("the node at {address} is in ring `{ring}`")]
    ForeignRing {
        /// The address tried.
        address: Address,
        /// Its ring.
        ring: RingName,
    },
    /// The node there is in no ring. Nothing changed.
    #[error("the node at {address} is in no ring")]
    PeerNotInRing {
        /// The address tried.
        address: Address,
    },
    /// The peer has a different layout seed. Nothing changed.
    #[error("the node at {address} is configured with another ring layout")]
    ConfigMismatch {
        /// The address tried.
        address: Address,
    },
    /// The peer reported that this node was removed. This node is now in no ring.
    #[error("this node was removed from the ring")]
    Evicted,
    /// See [`Unavailable`].
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// No seed was reached yet. The node runs alone in its ring, and keeps retrying.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("no other node was reached within {within:?}: {reason}")]
#[non_exhaustive]
pub struct NotJoined {
    /// The timeout.
    pub within: Duration,
    /// The result for each address, and the suggested fix.
    pub reason: String,
    /// The seeds whose last lookup failed, or whose first has not finished.
    pub unresolved: Vec<Address>,
}

/// The reason why an insert failed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum InsertError {
    /// This node is in no ring: join one first.
    #[error("this node is in no ring")]
    NotInRing,
    /// The node is already a member. Use `force` to overwrite its record.
    #[error("`{id}` is a member already: update it, or remove it first")]
    AlreadyMember {
        /// The node.
        id: NodeId,
    },
    /// The weight is over the limit of the ring.
    #[error("weight {weight} is over the limit of {}", hashring::WEIGHT_MAX)]
    WeightTooLarge {
        /// The requested weight.
        weight: u32,
    },
    /// The total weight would exceed the ring's point limit.
    #[error("the ring would have {points} points, more than {}", hashring::POINTS_MAX)]
    TooManyPoints {
        /// The resulting number of points.
        points: u64,
    },
    /// The ring would have more members than this node is configured to insert.
    #[error("the ring would have more than {max} members")]
    TooManyMembers {
        /// The limit.
        max: usize,
    },
    /// See [`Unavailable`].
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// The reason why an update failed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum UpdateError {
    /// This node is in no ring: join one first.
    #[error("this node is in no ring")]
    NotInRing,
    /// No member has this id.
    #[error("`{id}` is not a member")]
    UnknownMember {
        /// The id.
        id: NodeId,
    },
    /// The weight is over the limit of the ring.
    #[error("weight {weight} is over the limit of {}", hashring::WEIGHT_MAX)]
    WeightTooLarge {
        /// The requested weight.
        weight: u32,
    },
    /// The total weight would exceed the ring's point limit.
    #[error("the ring would have {points} points, more than {}", hashring::POINTS_MAX)]
    TooManyPoints {
        /// The resulting number of points.
        points: u64,
    },
    /// See [`Unavailable`].
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// The reason why a removal failed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RemoveError {
    /// This node is in no ring: join one first.
    #[error("this node is in no ring")]
    NotInRing,
    /// No member has this id.
    #[error("`{id}` is not a member")]
    UnknownMember {
        /// The id.
        id: NodeId,
    },
    /// A node cannot remove itself. Use `leave`.
    #[error("`{id}` is this node itself: use leave")]
    Myself {
        /// The id.
        id: NodeId,
    },
    /// See [`Unavailable`].
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// Why the node did not leave.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum LeaveError {
    /// This node is in no ring.
    #[error("this node is in no ring")]
    NotInRing,
    /// Too few members acknowledged the leave in time. It was rolled back, and this node is still a member.
    #[error("only {acknowledged} of {needed} members acknowledged in time: still a member")]
    NotAcknowledged {
        /// The number of acknowledgements received.
        acknowledged: usize,
        /// The number required: three, or all other members if there are fewer.
        needed: usize,
    },
    /// Other members did not take over this node's keyed servers in time. Only layers above gossip report this.
    #[error("other members did not take over {keys} of this node's keys in time: still a member")]
    NotHandedOver {
        /// The number of remaining keys.
        keys: usize,
    },
    /// See [`Unavailable`].
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    /// Other members have not taken over this node's replicas in time. Only layers above gossip report this.
    #[error("still a member: the hand-over did not finish in time{}", left(remaining))]
    NotDrained {
        /// The remaining data, such as ``44 partitions of table `people` ``.
        remaining: Vec<String>,
    },
    /// Leaving now would lose data or a quorum. Only layers above gossip report this.
    #[error("still a member: {}", reasons.join(". "))]
    Blocked {
        /// Each reason, with the suggested fix.
        reasons: Vec<String>,
    },
}

fn left(remaining: &[String]) -> String {
    if remaining.is_empty() { String::new() } else { format!(", with {} left", remaining.join(", ")) }
}

/// Why the node did not join.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum JoinError {
    /// This node is in a ring: leave it first.
    #[error("this node is in ring `{ring}` already: leave it first")]
    AlreadyIn {
        /// That ring.
        ring: RingName,
    },
    /// See [`Unavailable`].
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// Why this node's own record was not rewritten.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum AnnounceError {
    /// This node is in no ring: join one first.
    #[error("this node is in no ring")]
    NotInRing,
    /// The tags exceed their total size limit.
    #[error("tags of {bytes} bytes are over the limit of {max}")]
    TagsTooLarge {
        /// The total size of their keys and values.
        bytes: usize,
        /// The limit.
        max: usize,
    },
    /// See [`Unavailable`].
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// The reason why a change's propagation could not be confirmed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum PropagationError {
    /// Too few members acknowledged the change by the deadline. It continues to propagate.
    #[error("{acknowledged} of {needed} members acknowledged before the deadline")]
    Deadline {
        /// The number of acknowledgements received.
        acknowledged: usize,
        /// The number required.
        needed: usize,
    },
    /// The operation is too old, and is no longer tracked.
    #[error("the operation is no longer tracked")]
    Forgotten,
    /// This node is in no ring any more.
    #[error("this node is in no ring")]
    NotInRing,
    /// See [`Unavailable`].
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// The reason why gossip did not start. Nothing was sent.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StartError {
    /// The state could not be read, or a first write of it failed.
    #[error("the stored state cannot be used")]
    Store(#[from] StoreError),
    /// The stored bytes are intact, but this version cannot decode them.
    #[error("the stored state cannot be used")]
    Image(#[from] ImageError),
    /// The stored state is another node's.
    #[error("the stored state belongs to node `{stored}`, but this node is `{local}`")]
    OtherNode {
        /// The node that owns the state.
        stored: NodeId,
        /// This node.
        local: NodeId,
    },
    /// The stored state belongs to a different ring from the configured one: leave that ring first, or start without
    /// naming a ring.
    #[error("the stored state belongs to ring `{stored}`, but the configured ring is `{configured}`")]
    OtherRing {
        /// The ring of the state.
        stored: RingName,
        /// The configured ring.
        configured: RingName,
    },
    /// The operating system's random number generator failed.
    #[error("the system's random number generator failed: {reason}")]
    Randomness {
        /// The error message.
        reason: String,
    },
}
