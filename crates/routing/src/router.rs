//! Routes each message to its layer, and authorises its sender.

use std::sync::Arc;
use std::task::Waker;

use bytes::Bytes;
use control::server::{Layer, Server};
use gossip::Gossip;
use netkernel::{Accepted, Dispatch, NodeId, Peer, Refusal, Responder, Role, ServerName};
use tokio::time::Instant;

use crate::down_members::DownMembers;
use crate::newcomers::Newcomers;
use crate::relay::Relay;

/// Dispatches a node's incoming messages to its layers.
pub struct Router {
    /// This node.
    pub local: NodeId,
    /// It decides which senders are members.
    pub gossip: Gossip,
    /// The gen_servers of the program.
    pub servers: Arc<dyn Dispatch>,
    /// The receivers of messages for system servers.
    pub layers: Vec<Arc<dyn Layer>>,
    /// The receiver of operators' commands.
    pub control: Server,
    /// The senders that may be about to become members.
    pub newcomers: Newcomers,
    /// The members to which calls fail early.
    pub away: Arc<DownMembers>,
    /// The receiver of relayed messages.
    pub relay: Arc<Relay>,
}

/// Whether a peer may send messages to servers.
enum Admission {
    Admitted,
    /// It may become a member before this deadline.
    Unknown(Instant),
    Refused(Refusal),
}

impl Router {
    /// The receiver of a server's messages, if it may be called from outside.
    fn receiver(&self, server: &ServerName) -> Option<Arc<dyn Dispatch>> {
        match server.is_system() {
            true => self.layers.iter().find_map(|layer| layer.dispatch(server)),
            false => Some(Arc::clone(&self.servers)),
        }
    }

    /// To any other sender this node looks like one that cannot relay.
    fn is_for_relay(&self, from: &Peer, server: &ServerName) -> bool {
        self.relay.serves(server) && matches!(self.admit(from), Admission::Admitted)
    }

    /// Gossip frames always pass: gossip judges their header. Everything else is for members of the same ring, for clients,
    /// and for this node itself, in a ring or not.
    fn admit(&self, from: &Peer) -> Admission {
        match from.role {
            Role::Client => Admission::Admitted,
            Role::Node if from.node.id == self.local => Admission::Admitted,
            Role::Node if self.gossip.view().member(&from.node.id).is_some() => Admission::Admitted,
            Role::Node => match self.newcomers.expected_until(&from.node.id) {
                Some(until) => Admission::Unknown(until),
                None => Admission::Refused(Refusal::ForeignRing),
            },
            _ => Admission::Refused(Refusal::NotAllowed),
        }
    }
}

impl Dispatch for Router {
    fn cast(&self, from: &Arc<Peer>, server: &ServerName, body: Bytes) -> Result<(), Refusal> {
        if *server == gossip::server_name() {
            return self.gossip.deliver(from, body);
        }
        if self.is_for_relay(from, server) {
            return self.relay.serve_cast(self, from, &body);
        }
        let layer = self.receiver(server).ok_or(Refusal::NoProc)?;
        match self.admit(from) {
            Admission::Admitted => layer.cast(from, server, body),
            // The kernel retries it.
            Admission::Unknown(_) => Err(Refusal::Overloaded),
            Admission::Refused(refusal) => Err(refusal),
        }
    }

    fn casts(&self, from: &Arc<Peer>, server: &ServerName, bodies: &[Bytes]) -> Accepted {
        if server.is_system() || !matches!(self.admit(from), Admission::Admitted) {
            return Accepted::of_each(server, bodies, |body| self.cast(from, server, body));
        }
        self.servers.casts(from, server, bodies)
    }

    fn wake_with_room(&self, server: &ServerName, next: &Bytes, waker: &Waker) {
        if !server.is_system() {
            self.servers.wake_with_room(server, next, waker);
        }
    }

    fn is_down(&self, node: &NodeId) -> bool {
        self.away.is_down(node)
    }

    fn call(&self, from: &Arc<Peer>, server: &ServerName, body: Bytes, responder: Responder) {
        if server.is_control() {
            return self.control.call(&from.node.id, body, responder);
        }
        if self.is_for_relay(from, server) {
            return self.relay.serve_call(self, from, &body, responder);
        }
        let Some(layer) = self.receiver(server) else { return responder.refuse(Refusal::NoProc) };
        match self.admit(from) {
            Admission::Admitted => layer.call(from, server, body, responder),
            Admission::Unknown(until) => {
                let from = Arc::clone(from);
                self.newcomers.call(layer, (from, until), (server.clone(), body), responder);
            }
            Admission::Refused(refusal) => responder.refuse(refusal),
        }
    }
}
