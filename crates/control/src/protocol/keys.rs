//! Commands that rotate the cookie.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::growing::growing;

/// The cookies that the node accepts.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ListKeys {}

/// Accepts an additional cookie.
#[derive(Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct AddKey {
    /// The cookie, as 64 hexadecimal digits.
    pub cookie: String,
}

/// Uses this key for outgoing connections from now on.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct UseKey {
    /// The name of the key.
    pub name: String,
}

/// Stops accepting a cookie.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct RetireKey {
    /// The name of the key.
    pub name: String,
    /// Retires it even if peers have no other key. Their sessions end.
    pub force: bool,
    /// A dry run, which retires nothing. The answer comes as soon as the key is unused, or after a second.
    pub asks: bool,
}

/// The keys of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct KeysInfo {
    /// The keys, starting with the primary, which the node uses for outgoing connections.
    pub keys: Vec<KeyInfo>,
    /// Whether they survive a restart of the node.
    pub kept: bool,
}

/// A node's key, and the peers that retiring it would disconnect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct KeyInfo {
    /// Its name, eight hexadecimal digits.
    pub name: String,
    /// The ids of connected nodes that hold no other key of this node.
    pub needed_by: Vec<String>,
    /// The number of connected clients that hold no other key.
    pub clients: u64,
}

growing!(ListKeys, AddKey, UseKey, RetireKey, KeysInfo, KeyInfo);

impl fmt::Debug for AddKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("AddKey").finish_non_exhaustive()
    }
}
