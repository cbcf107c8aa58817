//! The placement of keys, as one node sees it at one moment.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use netcore::NodeId;
use serde::{Deserialize, Serialize};

/// Maps each key to its owner. It is immutable: a new ring is a new placement.
///
/// Members that are down or about to leave own nothing, so that their keys move.
pub trait Placement: Send + Sync + 'static {
    /// Identifies the placement: nodes with equal ids place every key identically.
    fn id(&self) -> PlacementId;

    /// The member that owns the key; `None` if no member may own any.
    fn owner(&self, name: &str) -> Option<&NodeId>;

    /// Whether this member may own keys.
    fn includes(&self, node: &NodeId) -> bool;
}

/// Identifies a [`Placement`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PlacementId(pub [u8; 32]);

/// The members of a cluster, as one of them sees them at one moment.
#[derive(Clone)]
pub struct Members {
    /// The owner of each key.
    pub placement: Arc<dyn Placement>,
    /// The members that may hold keys: all but those that are down or were never heard from. Among them are members that
    /// own no keys, or are about to leave.
    pub present: BTreeSet<NodeId>,
}

impl Members {
    /// No members, as seen by a node that has not joined a cluster.
    #[must_use]
    pub fn none() -> Self {
        Self { placement: Arc::new(Nowhere), present: BTreeSet::new() }
    }
}

/// Equal if the members and the placement are the same.
impl PartialEq for Members {
    fn eq(&self, other: &Self) -> bool {
        self.placement.id() == other.placement.id() && self.present == other.present
    }
}

impl Eq for Members {}

/// A placement without owners.
struct Nowhere;

impl Placement for Nowhere {
    fn id(&self) -> PlacementId {
        PlacementId([0; 32])
    }

    fn owner(&self, _name: &str) -> Option<&NodeId> {
        None
    }

    fn includes(&self, _node: &NodeId) -> bool {
        false
    }
}

/// Its first bytes in hexadecimal, for operators to compare.
impl fmt::Display for PlacementId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0[..4].iter().try_for_each(|byte| write!(formatter, "{byte:02x}"))
    }
}

impl fmt::Debug for PlacementId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

impl fmt::Debug for Members {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = formatter.debug_struct("Members");
        shown.field("placement", &self.placement.id()).field("present", &self.present).finish()
    }
}
