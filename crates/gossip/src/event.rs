//! Membership events for the application.

use std::sync::Arc;

use hashring::HashRing;
use netcore::{Address, Incarnation, NodeId};

use crate::message::{FrameError, InviteRefusal};
use crate::proto::Standing;
use crate::ring_name::RingName;
use crate::view::{Member, RingMember};

/// A change of the ring, or of this node's membership.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Event {
    /// The ring changed. The diff of the two rings lists the moved keys.
    RingChanged {
        /// The ring before.
        old: HashRing<RingMember>,
        /// The ring now.
        new: HashRing<RingMember>,
        /// The cause of the change.
        cause: Cause,
    },
    /// A member was heard from: for the first time, after a restart, or after it was down.
    MemberUp {
        /// The member.
        id: NodeId,
        /// Its address.
        address: Address,
        /// Its current incarnation.
        incarnation: Incarnation,
    },
    /// A member does not answer. It still counts as up, and has some seconds to refute that.
    Suspect {
        /// The member.
        id: NodeId,
    },
    /// A member that was suspected is alive.
    Trusted {
        /// The member.
        id: NodeId,
    },
    /// A member is down. It keeps its place on the ring unless the [removal policy](crate::Builder::removal) removes it.
    /// Callers skip it.
    Down {
        /// The member.
        id: NodeId,
    },
    /// This node sees at least half of the pre-outage ring as down. It still accepts changes, so an application that must not
    /// do so has to stop itself.
    MinorityPartition {
        /// The number of members that are not down, including this node.
        reachable: usize,
        /// How many members there were.
        members: usize,
    },
    /// A majority of the ring is reachable again.
    MajorityReachable {
        /// The number of members that are not down, including this node.
        reachable: usize,
        /// How many members there were when the outage began; none if it is over.
        members: usize,
    },
    /// A member left. [`MemberEvent::Left`](crate::MemberEvent::Left) has its last tags.
    Left {
        /// The member that left.
        id: NodeId,
    },
    /// A member was removed.
    Removed {
        /// The removed member.
        id: NodeId,
        /// The node that removed it.
        by: NodeId,
    },
    /// This node was removed: it is in no ring now.
    Evicted {
        /// The ring it was in.
        ring: RingName,
    },
    /// A member is stopping gracefully, and stays a member.
    Goodbye {
        /// The member.
        id: NodeId,
    },
    /// Concurrent writes describe a node differently. Every node chooses the same one. The others stay until a later write
    /// replaces them all.
    Conflict {
        /// The node.
        id: NodeId,
        /// The concurrent versions, with their writers.
        siblings: Vec<(NodeId, Standing)>,
        /// The index of the winning sibling.
        chosen: usize,
    },
    /// An inserted node refused the invitation, and its record was removed.
    InviteRefused {
        /// The node.
        id: NodeId,
        /// The reason for the refusal.
        reason: InviteRefusal,
    },
    /// A node of another ring, or of none, sent a frame. Nothing was exchanged.
    ForeignRing {
        /// The sender.
        id: NodeId,
        /// Its ring.
        ring: Option<RingName>,
    },
    /// A node with a different layout seed sent a frame. Nothing was exchanged.
    ConfigMismatch {
        /// The sender.
        id: NodeId,
    },
    /// Two live nodes have the same id. If it is this node's id, this node stops gossiping.
    DuplicateId {
        /// The id.
        id: NodeId,
    },
    /// A writer's clock is far ahead. Its writes win against concurrent ones. Nothing is lost.
    Skew {
        /// The writer.
        id: NodeId,
        /// How far its clock is ahead of this node's, in milliseconds.
        ahead_ms: u64,
    },
    /// Every other member has confirmed that it has the same roster as this node.
    Converged {
        /// How many members agree, including this node.
        members: usize,
    },
    /// A node sent an invalid or oversized frame, which was dropped.
    BadFrame {
        /// The sender.
        id: NodeId,
        /// The error.
        error: FrameError,
    },
    /// The state could not be stored. Changes from other nodes stay in memory and are stored later. This node's own write
    /// failed.
    NotStored {
        /// The store's error message.
        reason: String,
    },
    /// Concurrent operations exceeded the ring's point limit. Every node scales the weights down to
    /// [`POINTS_MAX`](hashring::POINTS_MAX) in the same way.
    RingCrowded {
        /// The total requested points.
        points: u64,
    },
    /// The roster has more nodes than a ring can hold, so the ring is unchanged.
    RingRefused {
        /// The ring's error.
        error: hashring::RingError,
    },
    /// A member's tags, status, weight, zone or address changed. Its liveness has events of its own.
    Changed {
        /// The member before.
        old: Arc<Member>,
        /// The member now.
        new: Arc<Member>,
    },
}

/// The cause of a ring change.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// An operation on this node.
    Local,
    /// A message from another node.
    Peer(NodeId),
}
