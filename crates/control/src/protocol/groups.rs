//! The command that lists groups.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::growing::growing;

/// All groups of gen_servers that the node knows.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ListGroups {}

/// The distribution of a group's members over the nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct GroupInfo {
    /// The group's name.
    pub name: String,
    /// The number of its members on each node, by node id.
    pub members: BTreeMap<String, u64>,
}

growing!(ListGroups, GroupInfo);

impl GroupInfo {
    /// A group, with the number of its members on each node.
    #[must_use]
    pub fn new(name: String, members: BTreeMap<String, u64>) -> Self {
        Self { name, members }
    }
}
