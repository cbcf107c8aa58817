//! A cluster whose members are a list, for programs without gossip.

use std::fmt;
use std::sync::Arc;

use netkernel::{Address, Incarnation, Kernel, Net, NodeId};

use crate::clock;
use crate::error::OpenError;
use crate::router::Members;
use crate::settings::{Preferences, Topology};

/// A [`Topology`] from a list of members, which must be the same on all of them. Leaders and replicas are spread evenly.
#[derive(Clone)]
pub struct FixedMembers {
    kernel: Kernel,
    me: NodeId,
    ids: Arc<[NodeId]>,
}

impl FixedMembers {
    /// Has the kernel keep a session with every other member. Call it before [`Kernel::serve`].
    ///
    /// It also raises the kernel's incarnation to the time of day, so that the members can tell a restart from a reconnection.
    ///
    /// # Errors
    ///
    /// [`OpenError::Settings`] if the list lacks this node, or has an id twice.
    pub fn connect(kernel: &Kernel, members: &[(NodeId, Address)]) -> Result<Self, OpenError> {
        let me = kernel.local().id;
        let ids: Arc<[NodeId]> = members.iter().map(|(id, _)| id.clone()).collect();
        for id in ids.iter().chain([&me]) {
            let count = ids.iter().filter(|other| *other == id).count();
            if count != 1 {
                let reason = format!("`{id}` is in the list of members {count} times: expected once");
                return Err(OpenError::Settings { reason });
            }
        }
        kernel.set_incarnation(Incarnation(clock::own_ms()));
        for (id, address) in members.iter().filter(|(id, _)| *id != me) {
            kernel.connect(id, address);
        }
        Ok(Self { kernel: kernel.clone(), me, ids })
    }

    /// Whether this node is the first of the list, which makes it a suitable [founder](crate::Settings::founder).
    #[must_use]
    pub fn is_first(&self) -> bool {
        self.ids[0] == self.me
    }
}

impl Topology for FixedMembers {
    fn members(&self) -> Vec<NodeId> {
        self.ids.to_vec()
    }

    fn preferences(&self, shards: u16) -> Preferences {
        let rotated = |shard| self.ids.iter().cycle().skip(shard).take(self.ids.len()).cloned().collect();
        Arc::new((0..usize::from(shards)).map(rotated).collect())
    }

    fn has_met_seeds(&self) -> bool {
        true
    }
}

impl Members for FixedMembers {
    /// Every other attempt asks this node, which knows the leaders while its store is open.
    fn member(&self, nth: usize) -> Option<NodeId> {
        let member = if nth.is_multiple_of(2) { &self.me } else { &self.ids[nth / 2 % self.ids.len()] };
        Some(member.clone())
    }

    fn is_connected(&self, node: &NodeId) -> bool {
        *node == self.me || self.kernel.is_connected(node)
    }

    fn reach(&self, _node: &NodeId) {}
}

impl fmt::Debug for FixedMembers {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("FixedMembers").field(&self.ids).finish()
    }
}
