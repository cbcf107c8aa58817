//! A whole node: gossip on the mesh of `netkernel`.

mod builder;
mod route;
mod short_lived;

use std::sync::Arc;
use std::time::Duration;

use netcore::{Address, Net, NodeId};
use netkernel::{Kernel, Stopped};
use tokio::time::Instant;

pub use self::builder::{NodeBuilder, NodeError};
use crate::{AnnounceError, Gossip, LeaveError, MemberEvents, NotJoined, Operation, View};

/// A node that finds the others through its seeds, and shares its tags with them.
///
/// Clones share the node, and so do clones of its [`Gossip`]. Dropping the last one stops the node and frees its port, in the
/// background. The members see that as a crash: use [`shutdown`](Self::shutdown).
///
/// See the [crate's front page](crate) for an example.
#[derive(Debug, Clone)]
#[must_use = "dropping it stops the node"]
pub struct Node {
    kernel: Kernel,
    gossip: Gossip,
    is_short_lived: bool,
}

impl Node {
    /// Returns a builder for a node with this id, which must be unique among the running nodes.
    pub fn builder(id: impl Into<String>) -> NodeBuilder {
        NodeBuilder::new(id.into())
    }

    /// This node's id.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.kernel.local().id
    }

    /// The address that this node advertises.
    #[must_use]
    pub fn address(&self) -> Address {
        self.kernel.local().address
    }

    /// The members and the ring, as this node sees them now.
    #[must_use]
    pub fn view(&self) -> Arc<View> {
        self.gossip.view()
    }

    /// Subscribes to the current members and their changes. [`Gossip::events`] has the protocol's other events.
    #[must_use]
    pub fn events(&self) -> MemberEvents {
        self.gossip.member_events()
    }

    /// Waits until this node has met another through its seeds. See [`Gossip::joined`].
    ///
    /// # Errors
    ///
    /// [`NotJoined`] gives the cause. The node keeps retrying.
    pub async fn joined(&self, within: Duration) -> Result<(), NotJoined> {
        self.gossip.joined(within).await
    }

    /// Sets one tag, and keeps the others. See [`Gossip::set_tag`].
    ///
    /// # Errors
    ///
    /// [`AnnounceError`]; the tags are unchanged.
    pub async fn set_tag(
        &self,
        key: impl Into<String>,
        value: impl Into<String>,
    ) -> Result<Operation, AnnounceError> {
        self.gossip.set_tag(key, value).await
    }

    /// Removes one tag, if it is set.
    ///
    /// # Errors
    ///
    /// [`AnnounceError`]; the tags are unchanged.
    pub async fn remove_tag(&self, key: impl Into<String>) -> Result<Operation, AnnounceError> {
        self.gossip.remove_tag(key).await
    }

    /// Sets or clears the draining flag. A draining member is not [up](crate::Member::is_up), so callers skip it.
    ///
    /// # Errors
    ///
    /// [`AnnounceError`]; the flag is unchanged.
    pub async fn set_draining(&self, draining: bool) -> Result<Operation, AnnounceError> {
        self.gossip.set_draining(draining).await
    }

    /// The full membership API.
    pub fn gossip(&self) -> &Gossip {
        &self.gossip
    }

    /// Notifies the members, stops all tasks and frees the port, all within `within`.
    ///
    /// A [short-lived](NodeBuilder::short_lived) node leaves the ring, and answers for another second, for members that are
    /// leaving too. If the members do not acknowledge the leave, the result is [`Stopped::Forced`], and they remove it like a
    /// crashed node. Any other node stays a member, and is down until it restarts.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the node may have left without stopping. Call this again, or drop the node.
    pub async fn shutdown(&self, within: Duration) -> Stopped {
        let begun = Instant::now();
        let remaining = || within.saturating_sub(begun.elapsed());
        let has_company = self.view().members().len() > 1;
        let is_graceful = !self.is_short_lived || self.leave(within / 2).await;
        if self.is_short_lived && is_graceful && has_company {
            tokio::time::sleep(LINGER.min(remaining() / 2)).await;
        }
        let gossip = self.gossip.shutdown(remaining() / 2).await;
        let mesh = self.kernel.shutdown(remaining()).await;
        if is_graceful && gossip.is_ok() { mesh } else { Stopped::Forced }
    }

    /// Returns whether this node is out of its ring.
    async fn leave(&self, within: Duration) -> bool {
        let leaving = async {
            match self.gossip.leave(false).await {
                // Another task's leave may be waiting for its acknowledgements.
                Err(LeaveError::NotInRing) => {
                    self.gossip.watch().until(|view| view.ring_name().is_none()).await;
                    None
                }
                left => left.err().map(|error| error.to_string()),
            }
        };
        let reason =
            tokio::time::timeout(within, leaving).await.unwrap_or_else(|late| Some(late.to_string()));
        let has_left = self.view().ring_name().is_none();
        if !has_left {
            tracing::warn!(reason, "stopping without having left: the members will remove this node");
        }
        has_left
    }
}

/// How long a node answers after it has left. A member that leaves at the same time may have missed that, and be waiting for this
/// node's acknowledgement. This lets it reconnect and ask again.
const LINGER: Duration = Duration::from_secs(1);
