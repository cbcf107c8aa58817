//! Commands that read or change the ring's members, and their answers.

use std::collections::BTreeMap;

use netkernel::{Address, NodeId};
use serde::{Deserialize, Serialize};

use super::growing::growing;

/// A node's id and address.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct NodeInfo {
    /// Its id.
    pub id: String,
    /// Its advertised host.
    pub host: String,
    /// Its advertised port.
    pub port: u16,
}

/// The queried node has applied a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Done {
    /// Whether every reachable member has acknowledged it. `None` if the command did not wait for that.
    pub propagated: Option<bool>,
}

/// The whole ring.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Inspect {
    /// Whether to list every point.
    pub points: bool,
}

/// A description of a ring.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Inspection {
    /// The ring's name; `None` when the node is in none.
    pub ring: Option<String>,
    /// The weight of a node that was given none.
    pub default_weight: u32,
    /// How many nodes a call by key tries, including the owner. Each table has a [replication factor](crate::TableInfo) of its own.
    pub replicas: u32,
    /// The members with their part of the ring, ordered by id.
    pub members: Vec<InspectedMember>,
    /// Every point in ascending order with the index of its member; empty unless asked for.
    pub points: Vec<(u64, u32)>,
    /// The ring's fingerprint, 64 hexadecimal digits: equal on nodes that place keys identically.
    pub fingerprint: String,
}

/// A member and its part of the ring.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct InspectedMember {
    /// The member.
    pub node: NodeInfo,
    /// How many points it has.
    pub weight: u32,
    /// The fraction of all keys that it owns, from 0 to 1.
    pub ownership: f64,
    /// Whether it is the queried node, or has a session with that node.
    pub connected: bool,
    /// Whether it was inserted but has not been heard from, so that it has no points yet.
    pub joining: bool,
    /// `alive`, `suspect` or `down`, as the queried node sees it; `unknown` until it is first heard from.
    pub liveness: String,
}

/// Every member's address.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Nodes {}

/// One member's address.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Get {
    /// The member's id.
    pub id: String,
}

/// Whether a member is at an address. The node resolves host names, as for [`Meet`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct IsAt {
    /// The member's id, and the address to check.
    pub node: NodeInfo,
}

/// Whether a node is a member.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Has {
    /// The node's id.
    pub id: String,
}

/// One member's weight.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Weight {
    /// The member's id.
    pub id: String,
}

/// Every member's weight.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Weights {}

/// Joins a ring; the node must be in none.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Join {
    /// The ring's name.
    pub ring: String,
    /// How long to wait until every reachable member has acknowledged the change, in milliseconds.
    pub wait_ms: Option<u64>,
}

/// Meets another node: the two merge their membership.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Meet {
    /// The expected id of the node. Empty accepts any id.
    pub id: String,
    /// Its host.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// How long to wait until every reachable member has acknowledged the change, in milliseconds.
    pub wait_ms: Option<u64>,
}

/// Adds members.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Insert {
    /// The nodes to add.
    pub nodes: Vec<NodeInfo>,
    /// Their weight; the default if `None`.
    pub weight: Option<u32>,
    /// Skips the queue of operations.
    pub force: bool,
    /// How long to wait until every reachable member has acknowledged the change, in milliseconds.
    pub wait_ms: Option<u64>,
}

/// Changes a member's weight.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Update {
    /// The member's id.
    pub id: String,
    /// The new weight; the default if `None`.
    pub weight: Option<u32>,
    /// Accepted for compatibility with the node.js library. An update never queues, so it has no effect.
    pub force: bool,
    /// How long to wait until every reachable member has acknowledged the change, in milliseconds.
    pub wait_ms: Option<u64>,
}

/// Removes members.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Remove {
    /// Their ids.
    pub ids: Vec<String>,
    /// Removes even the last replica of some data, or a quorum. It also skips the queue of operations.
    pub force: bool,
    /// How long to wait until every reachable member has acknowledged the change, in milliseconds.
    pub wait_ms: Option<u64>,
}

/// Lists every member with its details.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Members {}

/// The details of a member.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct MemberInfo {
    /// Its id and address.
    pub node: NodeInfo,
    /// `joining`, `member` or `draining`.
    pub status: String,
    /// Whether it is the queried node, or has a session with that node.
    pub connected: bool,
    /// Identifies the node's run.
    pub incarnation: u64,
    /// How many points it has.
    pub weight: u32,
    /// The zone it is in, if one was given.
    pub zone: Option<String>,
    /// Its protocol version.
    pub version: u16,
    /// The last round trip measured, in microseconds.
    pub round_trip_us: Option<u64>,
    /// Its operator-defined tags.
    pub tags: BTreeMap<String, String>,
    /// `alive`, `suspect` or `down`, as the queried node sees it; `unknown` until it is first heard from.
    pub liveness: String,
}

/// Finds a key's replicas.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Owner {
    /// The key.
    pub key: Vec<u8>,
    /// How many nodes to list, the owner first.
    pub replicas: u32,
}

growing!(
    NodeInfo,
    Done,
    Inspect,
    Inspection,
    InspectedMember,
    Nodes,
    Get,
    IsAt,
    Has,
    Weight,
    Weights,
    Join,
    Meet,
    Insert,
    Update,
    Remove,
    Members,
    MemberInfo,
    Owner
);

pub(crate) fn info(id: &NodeId, address: &Address) -> NodeInfo {
    NodeInfo { id: id.to_string(), host: address.host().to_owned(), port: address.port() }
}
