//! The state and statistics of a peer's link.

use std::fmt;
use std::time::Duration;

use crate::key_name::KeyName;
use crate::net::Peer;
use crate::node::{Address, Incarnation, NodeId, Role};

/// The status of one peer's link.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct PeerStatus {
    /// The peer's id.
    pub id: NodeId,
    /// Its dial address, or else its advertised address, if it has either.
    pub address: Option<Address>,
    /// Its role, once a session was established.
    pub role: Option<Role>,
    /// Its incarnation, while a session is up.
    pub incarnation: Option<Incarnation>,
    /// The link's state.
    pub state: PeerState,
    /// Whether a session is up: the state is [`PeerState::Connected`].
    pub connected: bool,
    /// The error of the last connection attempt, or `None` once connected.
    pub last_failure: Option<String>,
    /// 1 if a session exists, is opening or is closing; else 0.
    pub sessions: usize,
    /// The last round trip measured, by [`Net::ping`](crate::Net::ping) or a heartbeat. None until the
    /// first is answered.
    pub round_trip: Option<Duration>,
    /// Messages waiting to be written.
    pub queued_messages: usize,
    /// Bytes waiting to be written.
    pub queued_bytes: usize,
    /// Control frames waiting to be written.
    pub queued_control: usize,
    /// The queued small messages.
    pub queued_normal: Queued,
    /// The queued messages over 16 KiB.
    pub queued_bulk: Queued,
    /// Casts sent or queued that the peer's servers have not accepted yet, which is the credit in use.
    pub casts_unacknowledged: Queued,
    /// Casts of the peer that are held here because their servers' mailboxes are full.
    pub casts_held: Queued,
    /// Calls made to the peer that have not ended.
    pub calls_pending: usize,
    /// Calls of the peer that are being executed here.
    pub calls_executing: usize,
    /// Messages and bytes over this link since it was created.
    pub traffic: Traffic,
    /// This node's cookies that the peer also has, primary first. The session ends when the last of them is retired. The list
    /// is empty without a session, or if `Noise` does not secure it.
    pub keys: Vec<KeyName>,
}

impl PeerStatus {
    /// A peer in this state, with nothing else known and all counts zero. Assign the fields that your [`Net`](crate::Net) tracks.
    #[must_use]
    pub fn new(id: NodeId, state: PeerState) -> Self {
        Self {
            id,
            address: None,
            role: None,
            incarnation: None,
            state,
            connected: state == PeerState::Connected,
            last_failure: None,
            sessions: usize::from(matches!(state, PeerState::Connected | PeerState::Changing)),
            round_trip: None,
            queued_messages: 0,
            queued_bytes: 0,
            queued_control: 0,
            queued_normal: Queued::default(),
            queued_bulk: Queued::default(),
            casts_unacknowledged: Queued::default(),
            casts_held: Queued::default(),
            calls_pending: 0,
            calls_executing: 0,
            traffic: Traffic::default(),
            keys: Vec::new(),
        }
    }

    /// A peer whose session is up, with its address, role and incarnation. `gossip` and `genserver` need no more.
    #[must_use]
    pub fn connected(peer: &Peer) -> Self {
        Self {
            address: Some(peer.node.address.clone()),
            role: Some(peer.role),
            incarnation: Some(peer.node.incarnation),
            ..Self::new(peer.node.id.clone(), PeerState::Connected)
        }
    }
}

/// The state of a peer's link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum PeerState {
    /// A session carries messages.
    Connected,
    /// A session is opening or closing, and carries no messages.
    Changing,
    /// A session is wanted but missing. The peer is being dialed, or will be after a backoff.
    Away,
    /// No session exists or is wanted. The link is about to be removed.
    Unwanted,
}

impl fmt::Display for PeerState {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Connected => "connected",
            Self::Changing => "changing",
            Self::Away => "away",
            Self::Unwanted => "unwanted",
        })
    }
}

/// A number of messages, and their size.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Queued {
    /// Messages.
    pub messages: usize,
    /// Bytes, including the overhead of queued messages.
    pub bytes: usize,
}

impl Queued {
    /// A queue with this number of messages, and this total size in bytes.
    #[must_use]
    pub fn new(messages: usize, bytes: usize) -> Self {
        Self { messages, bytes }
    }
}

/// Counts of messages that this node dropped, by reason.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Dropped {
    /// Dropped for newer ones while there was no session (`OfflinePolicy::DropOldest`).
    pub queue_full: u64,
    /// Messages that waited too long for a session, and cancelled calls.
    pub expired: u64,
    /// Replies whose session was lost.
    pub link_lost: u64,
    /// Messages whose link was closed, by a disconnect or by this node's shutdown.
    pub closed: u64,
    /// Replies that exceeded a limit. Their callers were notified.
    pub replies: u64,
    /// Queued casts that exceeded the size limit of the peer that connected.
    pub too_large: u64,
    /// Answers to a flooding peer that did not fit in the queue. They do not count as messages.
    pub control_frames: u64,
}

impl Dropped {
    /// The total, excluding control frames.
    #[must_use]
    pub fn messages(&self) -> u64 {
        self.queue_full + self.expired + self.link_lost + self.closed + self.replies + self.too_large
    }
}

/// The counters of one link, since it was created.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Traffic {
    /// Casts, calls and replies written.
    pub messages_sent: u64,
    /// Casts, calls and replies received.
    pub messages_received: u64,
    /// Bytes written, headers and tags included.
    pub bytes_sent: u64,
    /// Bytes read, headers and tags included.
    pub bytes_received: u64,
    /// Casts that a full or missing local mailbox rejected.
    pub casts_refused: u64,
    /// Casts that the peer reported as rejected.
    pub casts_refused_by_peer: u64,
    /// Unconfirmed casts of broken sessions. This is an upper bound on the casts lost in transit.
    pub casts_unconfirmed: u64,
    /// Messages dropped locally before they were fully sent.
    pub messages_dropped: u64,
    /// The same, by reason.
    pub dropped: Dropped,
    /// Sessions established.
    pub sessions: u64,
    /// The number of reconnections.
    pub reconnects: u64,
}
