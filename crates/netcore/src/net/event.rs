//! Changes of peers' sessions, as the layers above see them.

use std::fmt;
use std::sync::Arc;

use crate::net::Peer;
use crate::node::{Address, Incarnation, NodeId};

/// A change of a peer's session.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum PeerEvent {
    /// A session with the node is up.
    Up {
        /// The peer.
        peer: Arc<Peer>,
    },
    /// The node has no session any more. Everything it sent has been dispatched.
    Down {
        /// The peer.
        peer: Arc<Peer>,
        /// The reason.
        reason: DownReason,
    },
    /// A live node was rejected because another live node has the same id. It is emitted at most every ten seconds for
    /// each id.
    Duplicate {
        /// The id both use.
        id: NodeId,
        /// The incarnation of the node that was rejected.
        refused: Incarnation,
    },
    /// A peer rejected this node because another live node has this node's id.
    RefusedAsDuplicate {
        /// The peer's address.
        address: Address,
        /// The incarnation of the instance that is already known there.
        incumbent: Incarnation,
    },
    /// Queued messages for a node were dropped since the last such event.
    Dropped {
        /// The node.
        id: NodeId,
        /// The number of dropped messages.
        messages: u64,
    },
    /// A connection attempt failed: no node answered, a different node did, or the node refused. The log gives the cause. The
    /// attempt will be retried.
    Unreachable {
        /// The node.
        id: NodeId,
        /// The attempt, counted from 1 since the link was last up for a while.
        attempt: u32,
        /// Whether the host refused the connection.
        refused: bool,
    },
}

/// Why a session ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum DownReason {
    /// The peer closed the session gracefully, because it is shutting down or no longer needs it.
    Closed,
    /// This node closed it.
    Disconnected,
    /// The connection broke, or the peer closed it abruptly.
    LinkLost,
    /// Nothing was heard for too long.
    Silent,
    /// The peer did not read for too long.
    Stalled,
    /// The peer violated the protocol.
    Protocol,
    /// A newer instance of the node took its place.
    Restarted,
    /// The peer shares no cookie with this node any more, because the last one was retired.
    KeyRetired,
}

impl fmt::Display for DownReason {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Closed => "closed by the peer",
            Self::Disconnected => "closed by this node",
            Self::LinkLost => "connection lost",
            Self::Silent => "silent for too long",
            Self::Stalled => "did not read for too long",
            Self::Protocol => "broke the protocol",
            Self::Restarted => "restarted",
            Self::KeyRetired => "its key was retired",
        })
    }
}
