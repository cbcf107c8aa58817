//! Commands for keyed servers.

use serde::{Deserialize, Serialize};

use super::growing::growing;
use super::ring::{NodeInfo, info};

/// The kinds of keyed servers that the node runs.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Kinds {}

/// A node's statistics for one kind.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct KindInfo {
    /// Its name.
    pub name: String,
    /// Keys that the node serves.
    pub keys: u64,
    /// Keys that wait for the members to agree, or for their state to arrive.
    pub waiting: u64,
    /// Keys moving to or from the node.
    pub moving: u64,
    /// Messages in the mailboxes of the servers that run.
    pub mailbox: u64,
    /// Messages that these have handled.
    pub handled: u64,
    /// How long the node has run the kind, in milliseconds.
    pub uptime_ms: u64,
}

/// Which members serve a key.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Active {
    /// The key.
    pub key: Vec<u8>,
}

/// A member that serves a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct ActiveKey {
    /// The kind of the server.
    pub kind: String,
    /// The member that runs it.
    pub node: NodeInfo,
}

/// The state of a keyed server in JSON. The answer is `None` unless the key is active or idle on the queried node.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct KeyState {
    /// The kind of the server.
    pub kind: String,
    /// The key.
    pub key: String,
}

growing!(Kinds, KindInfo, Active, ActiveKey, KeyState);

impl ActiveKey {
    /// A server of this kind runs on this member.
    #[must_use]
    pub fn new(kind: String, member: &gossip::Member) -> Self {
        Self { kind, node: info(&member.id, &member.address) }
    }
}
