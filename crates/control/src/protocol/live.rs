//! Long polls: commands that wait for a change.
//!
//! Each is answered when there is a change, or empty at its timeout. A watcher sends its position, so no event is lost
//! between two polls, or while it reconnects.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::growing::growing;
use super::ring::NodeInfo;

/// Returns the ring once it has changed.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Follow {
    /// The last known [`version`](Followed::version), or 0.
    pub seen: u64,
    /// How long to wait for a change, in milliseconds.
    pub wait_ms: u64,
}

/// The data that a client needs to place keys like the members.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Followed {
    /// Identifies this answer among the node's answers. Never 0.
    pub version: u64,
    /// The ring's name; `None` when the node is in none.
    pub ring: Option<String>,
    /// The nodes that are placed on the ring, ordered by id.
    pub nodes: Vec<RingNodeInfo>,
    /// The ring's fingerprint, 64 hexadecimal digits. A ring built from these nodes must have the same one.
    pub fingerprint: String,
    /// The ids of the members that are down or draining.
    pub unavailable: Vec<String>,
}

/// A node on the ring.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct RingNodeInfo {
    /// Its id and address.
    pub node: NodeInfo,
    /// How many points it has.
    pub weight: u32,
    /// The zone it is in, if one was given.
    pub zone: Option<String>,
}

/// Asks for later events.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Watch {
    /// The start position; now, if `None`.
    pub from: Option<Place>,
    /// How long to wait for an event, in milliseconds.
    pub wait_ms: u64,
}

/// A position in the event log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Place {
    /// The node's incarnation. A later incarnation reports all its events.
    pub run: u64,
    /// The number of the next event.
    pub next: u64,
}

/// The events, in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Watched {
    /// The position to continue from.
    pub place: Place,
    /// The number of events that were evicted. The node keeps the last 1,024.
    pub missed: u64,
    /// The events.
    pub events: Vec<WatchedEvent>,
}

/// An event, as the node reports it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct WatchedEvent {
    /// How long ago, in milliseconds. Clocks of two machines are never compared.
    pub age_ms: u64,
    /// Its name, such as `member_up`.
    pub event: String,
    /// The node that the event concerns, if any.
    pub node: Option<String>,
    /// Its other fields, by name.
    pub details: BTreeMap<String, String>,
}

growing!(Follow, Followed, RingNodeInfo, Watch, Place, Watched, WatchedEvent);
