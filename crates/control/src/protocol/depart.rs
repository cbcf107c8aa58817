//! The command that drains a node and leaves the ring.

use serde::{Deserialize, Serialize};

use super::growing::growing;
use super::risk::Risk;

/// Leaves the ring. Without `force`, the node leaves only when all its data is handed over.
/// Its [status](crate::NodeStatus::remaining) shows the progress.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Depart {
    /// Leave at once, even if data is lost.
    pub force: bool,
}

/// The node has left the ring.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct Departed {
    /// The risks of a forced leave.
    pub risks: Vec<Risk>,
}

growing!(Depart, Departed);
