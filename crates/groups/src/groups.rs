//! The public handle of a node's groups.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use genserver::{Addr, Broadcast, CastFailure, GenServer, LocalAddr, System, Wire};
use netcore::{CallError, Dispatch, NameError, NodeId, ServerName};
use thiserror::Error;
use tokio_util::sync::DropGuard;

use crate::driver;
use crate::inbox::Inbox;
use crate::proto::ListFull;
use crate::shared::Shared;
use crate::subscription::{Subscription, is_subscriber};
use crate::watch::Watch;
use crate::wire::Reply;

/// A handle to the groups known to a node. Clones share the same state.
///
/// It publishes the local members to every connected node. Route incoming messages for [`server_name`](crate::server_name) to
/// its [dispatcher](Self::dispatch).
#[derive(Clone)]
pub struct Groups(Arc<Handle>);

/// State shared by the clones. Dropping the last clone stops the tasks.
struct Handle {
    shared: Arc<Shared>,
    _stop: DropGuard,
}

/// The reason why a server could not join a group.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum JoinError {
    /// The group name is invalid.
    #[error("invalid group name")]
    Name(#[from] NameError),
    /// The server has exited, or runs on another node.
    #[error("the server does not run on this node")]
    Ended,
    /// This node's member list would exceed 3 MiB, which is about 140,000 members with ten-byte group names.
    #[error("this node has reached its limit of group members")]
    Full,
}

/// The result of a broadcast with [`Groups::abcast`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Delivery {
    /// The number of members whose mailbox accepted the message.
    pub members: usize,
    /// The number of members with a full mailbox or without a route for the message, and of servers whose type it does not fit.
    pub missed: usize,
    /// The nodes that have members and did not answer, with the reason.
    pub failed: Vec<(NodeId, CallError)>,
}

/// A group and its distribution over the nodes, from [`Groups::list`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupInfo {
    /// The group's name.
    pub name: String,
    /// The number of members on each node that has any.
    pub members: BTreeMap<NodeId, usize>,
}

impl Groups {
    /// Starts the group layer for a system's servers and its connected nodes.
    ///
    /// # Panics
    ///
    /// Panics outside a tokio runtime.
    #[must_use]
    pub fn new(system: System) -> Self {
        let shared = Arc::new(Shared::new(system));
        if let Some(net) = shared.system.net() {
            shared.run(driver::run(Arc::clone(&shared), Arc::clone(net), net.events()));
        }
        let stop = shared.stop.clone().drop_guard();
        Self(Arc::new(Handle { shared, _stop: stop }))
    }

    /// Returns the dispatcher for incoming messages to [`server_name`](crate::server_name).
    #[must_use]
    pub fn dispatch(&self) -> Arc<dyn Dispatch> {
        Arc::new(Inbox(Arc::downgrade(&self.0.shared)))
    }

    /// Adds a local server to a group until it leaves or exits. Joining twice has no effect.
    ///
    /// # Errors
    ///
    /// [`JoinError`]
    pub fn join<S: GenServer>(&self, group: &str, server: &LocalAddr<S>) -> Result<(), JoinError> {
        let group = ServerName::new(group)?;
        let shared = &self.0.shared;
        if shared.system.instance::<S>(server.pid()).is_none() {
            return Err(JoinError::Ended);
        }
        let number = server.pid().number();
        let is_new = shared.change(|machine| {
            let is_new = !machine.knows(number);
            match machine.join(&group, number) {
                Ok(joined) => (Ok(is_new), joined.into_iter().collect()),
                Err(ListFull) => (Err(JoinError::Full), Vec::new()),
            }
        })?;
        if is_new {
            let (server, shared) = (server.clone(), Arc::clone(shared));
            self.0.shared.run(async move {
                server.ended().await;
                shared.change(|machine| ((), machine.ended(number)));
            });
        }
        Ok(())
    }

    /// Removes a local server from a group. Returns `false` if it was not a member.
    pub fn leave<S: GenServer>(&self, group: &str, server: &LocalAddr<S>) -> bool {
        let Ok(group) = ServerName::new(group) else { return false };
        self.0.shared.change(|machine| {
            let left = machine.leave(&group, server.pid().number());
            (left.is_some(), left.into_iter().collect())
        })
    }

    /// Returns the members known to this node, local ones first. The server type `S` is not checked.
    #[must_use]
    pub fn members<S: GenServer>(&self, group: &str) -> Vec<Addr<S>> {
        let Ok(group) = ServerName::new(group) else { return Vec::new() };
        let members = self.0.shared.state().machine.members(&group);
        let servers = members.iter().filter(|member| !is_subscriber(member.server));
        servers.map(|member| self.0.shared.addr(member)).collect()
    }

    /// Casts a message to all members of a group, regardless of their types. It is sent once per node, which delivers it
    /// locally.
    ///
    /// A member with a full mailbox misses the message and is counted, so that it cannot block the others. Messages arrive in
    /// order if the sender awaits each one.
    ///
    /// # Errors
    ///
    /// Returns [`CastFailure::Encode`] without sending anything. Failures on individual nodes are reported in the [`Delivery`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, some nodes may already have received the message.
    pub async fn abcast<M: Wire + Sync>(&self, group: &str, message: &M) -> Result<Delivery, CastFailure> {
        let message = self.0.shared.system.scope(|| Broadcast::new(message))?;
        let Ok(group) = ServerName::new(group) else { return Ok(Delivery::default()) };
        Ok(self.0.shared.publish(group, message).await)
    }

    /// Receives the messages of type `M` that are sent to a group, in a task instead of a server.
    ///
    /// Other nodes learn of it within a round trip. A subscription counts as a member in a [`Delivery`] and in
    /// [`list`](Self::list). It has no address, so [`members`](Self::members) and [`watch`](Self::watch) omit it.
    ///
    /// # Errors
    ///
    /// [`JoinError`]
    pub fn subscribe<M: Wire>(&self, group: &str) -> Result<Subscription<M>, JoinError> {
        Subscription::new(&self.0.shared, &ServerName::new(group)?)
    }

    /// Watches servers join and leave a group. The current members are reported first.
    #[must_use]
    pub fn watch<S: GenServer>(&self, group: &str) -> Watch<S> {
        Watch::new(Arc::clone(&self.0.shared), ServerName::new(group).ok())
    }

    /// Returns all non-empty groups known to this node, sorted by name.
    #[must_use]
    pub fn list(&self) -> Vec<GroupInfo> {
        let (groups, here) = (self.0.shared.state().machine.groups(), self.0.shared.system.node());
        let info = |(name, members): (ServerName, BTreeMap<Option<NodeId>, usize>)| GroupInfo {
            name: name.to_string(),
            members: members
                .into_iter()
                .map(|(node, members)| (node.unwrap_or_else(|| here.clone()), members))
                .collect(),
        };
        groups.into_iter().map(info).collect()
    }

    /// Returns the number of local memberships. A server counts once for each of its groups.
    #[must_use]
    pub fn members_here(&self) -> usize {
        self.0.shared.state().machine.counts().here
    }

    /// Returns the number of memberships on this node and all connected nodes.
    #[must_use]
    pub fn members_everywhere(&self) -> usize {
        self.0.shared.state().machine.counts().everywhere
    }

    /// Stops this layer's tasks. Other nodes receive no further updates.
    pub async fn shutdown(&self) {
        self.0.shared.stop.cancel();
        self.0.shared.tasks.close();
        self.0.shared.tasks.wait().await;
    }
}

impl Delivery {
    pub(crate) fn add(&mut self, reply: &Reply) {
        if let Reply::Reached { members, missed } = reply {
            self.members += usize::try_from(*members).unwrap_or(usize::MAX);
            self.missed += usize::try_from(*missed).unwrap_or(usize::MAX);
        }
    }
}

impl fmt::Debug for Groups {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = self.0.shared.state().machine.counts();
        formatter.debug_struct("Groups").field("members", &counts).finish_non_exhaustive()
    }
}
