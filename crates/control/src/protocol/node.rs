//! Commands that ask a node about itself, and their answers.

use serde::{Deserialize, Serialize};

use super::growing::growing;
use super::ring::NodeInfo;

/// Whether the node answers.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Ping {}

/// Whether the node is ready for traffic.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Ready {}

/// A node's readiness.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Readiness {
    /// The obstacle and its fix; `None` if the node is ready.
    pub obstacle: Option<String>,
}

/// The gen_servers on the node.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Servers {}

/// The details of a gen_server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ServerInfo {
    /// Its name.
    pub name: String,
    /// Messages in its mailbox.
    pub mailbox: u64,
    /// Messages it has handled.
    pub handled: u64,
    /// How long it has run, in milliseconds.
    pub uptime_ms: u64,
}

/// The node itself.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Info {}

/// A node's report on itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct NodeReport {
    /// Its id and address.
    pub node: NodeInfo,
    /// Identifies this run of the node.
    pub incarnation: u64,
    /// Its release of clusterluck.
    pub release: String,
    /// The name of its ring, if it is in one.
    pub ring: Option<String>,
    /// How many members the ring has.
    pub members: u64,
    /// How long it has run, in milliseconds.
    pub uptime_ms: u64,
    /// Its links, ordered by the peer's id.
    pub links: Vec<LinkInfo>,
}

/// One link of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct LinkInfo {
    /// The peer's id.
    pub id: String,
    /// Whether a session is up.
    pub connected: bool,
    /// The last round trip measured, in microseconds.
    pub round_trip_us: Option<u64>,
    /// Messages waiting to be sent.
    pub queued_messages: u64,
    /// Bytes waiting to be sent.
    pub queued_bytes: u64,
    /// Messages sent.
    pub sent: u64,
    /// Messages received.
    pub received: u64,
    /// Messages dropped.
    pub dropped: u64,
    /// Sessions established.
    pub sessions: u64,
    /// The peer's declared role: `node` or `client`; unknown before its first session.
    pub role: Option<String>,
}

/// The node's metrics.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Metrics {}

growing!(Ping, Ready, Readiness, Servers, ServerInfo, Info, NodeReport, LinkInfo, Metrics);
