//! Keeps Raft and snapshots away from members whose files are below the oldest version that this release serves.
//!
//! Such a member could not read the rows that this release writes, and might lead them later. So it counts as cut off, in both
//! directions, which Raft tolerates like any partition. While the old members of a shard are a quorum they serve it. Once the new
//! ones are, they elect the most advanced among them.

use std::collections::BTreeSet;
use std::sync::Mutex;

use netkernel::NodeId;

use crate::sync::locked;

/// The members that have shown a served version in their current session. Any other waits for its first heartbeat.
pub(crate) struct Fence(Mutex<BTreeSet<NodeId>>);

impl Fence {
    pub(crate) fn new(me: &NodeId) -> Self {
        Self(Mutex::new(BTreeSet::from([me.clone()])))
    }

    pub(crate) fn admits(&self, member: &NodeId) -> bool {
        locked(&self.0).contains(member)
    }

    pub(crate) fn set(&self, member: &NodeId, is_admitted: bool) {
        let mut admitted = locked(&self.0);
        if is_admitted {
            admitted.insert(member.clone());
        } else {
            admitted.remove(member);
        }
    }
}
