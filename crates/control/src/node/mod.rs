//! The node, as its control commands see it, and the state that they keep on it.

pub(crate) mod caller;
pub(crate) mod commands;
pub(crate) mod cookies;
mod description;
pub(crate) mod events;
pub(crate) mod journal;
pub(crate) mod last_health;
pub(crate) mod layer;
pub(crate) mod stored_weight;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use genserver::System;
use gossip::{Gossip, Member, Status, View};
use netkernel::host::Tasks;
use netkernel::{Kernel, Net, NodeId, PeerStatus, Role};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::cookies::Keys;
use self::journal::Journal;
use self::last_health::LastHealth;
use self::layer::Layer;
use self::stored_weight::StoredWeight;
use crate::protocol::failure::Failure;
use crate::protocol::node::{LinkInfo, NodeReport};
use crate::protocol::ring::{MemberInfo, info};
use crate::protocol::status::{NodeStatus, Remaining};

/// The node that commands operate on.
pub(crate) struct Operated {
    pub(crate) kernel: Kernel,
    pub(crate) gossip: Gossip,
    pub(crate) servers: System,
    pub(crate) layers: Vec<Arc<dyn Layer>>,
    pub(crate) release: &'static str,
    pub(crate) keys: Keys,
    pub(crate) started: Instant,
    pub(crate) journal: Arc<Journal>,
    pub(crate) tasks: Tasks,
    /// The node is shutting down.
    pub(crate) stop: CancellationToken,
    /// Its program has yet to open some of its data.
    pub(crate) is_starting: AtomicBool,
    /// The node has been ready before, while other members were present.
    pub(crate) has_caught_up: AtomicBool,
    /// It then also had every dataset open that other members had.
    pub(crate) has_every_dataset: AtomicBool,
    pub(crate) last_health: LastHealth,
    /// Held by the running drain.
    pub(crate) draining: tokio::sync::Mutex<()>,
    pub(crate) stored_weight: StoredWeight,
}

impl Operated {
    /// The reports of all layers.
    pub(crate) async fn status(&self) -> NodeStatus {
        let mut status = NodeStatus::default();
        for layer in &self.layers {
            layer.status(&mut status).await;
        }
        let is_draining = self.draining.try_lock().is_err();
        if is_draining {
            status.remaining = self.remaining();
        }
        status.is_leaving = is_draining || self.gossip.view().ring_name().is_none();
        status
    }

    /// The data that all layers have yet to hand over.
    pub(crate) fn remaining(&self) -> Vec<Remaining> {
        self.layers.iter().flat_map(|layer| layer.remaining()).collect()
    }

    /// The ring, if the node is in one.
    pub(crate) fn view(&self) -> Result<Arc<View>, Failure> {
        let view = self.gossip.view();
        if view.ring_name().is_none() { Err(Failure::NotInRing) } else { Ok(view) }
    }

    /// The links of the mesh by id, without those of operators.
    pub(crate) fn links(&self) -> BTreeMap<NodeId, PeerStatus> {
        let peers = self.kernel.peers().into_iter().filter(|peer| peer.role != Some(Role::Control));
        peers.map(|peer| (peer.id.clone(), peer)).collect()
    }

    /// The links, after pinging each peer. A busy link does not measure its round trip otherwise.
    pub(crate) async fn measured_links(&self) -> BTreeMap<NodeId, PeerStatus> {
        let mut pings = JoinSet::new();
        for peer in self.links().into_values().filter(|peer| peer.connected).take(PINGS_MAX) {
            let kernel = self.kernel.clone();
            pings.spawn(async move { kernel.ping(&peer.id, PING_WITHIN).await });
        }
        // A link that does not answer in time keeps its previous measurement.
        while pings.join_next().await.is_some() {}
        self.links()
    }

    pub(crate) fn connected(&self, links: &BTreeMap<NodeId, PeerStatus>, id: &NodeId) -> bool {
        *id == self.kernel.local().id || links.get(id).is_some_and(|link| link.connected)
    }

    /// The node itself, with these links.
    pub(crate) fn report(&self, links: &BTreeMap<NodeId, PeerStatus>) -> NodeReport {
        let (local, view) = (self.kernel.local(), self.gossip.view());
        NodeReport {
            node: info(&local.id, &local.address),
            incarnation: local.incarnation.0,
            release: self.release.to_owned(),
            ring: view.ring_name().map(ToString::to_string),
            members: view.members().len() as u64,
            uptime_ms: u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX),
            links: links.values().map(link).collect(),
        }
    }

    /// The members as this node sees them over these links.
    pub(crate) fn members(&self, links: &BTreeMap<NodeId, PeerStatus>) -> Vec<MemberInfo> {
        let view = self.gossip.view();
        let known = view.members().iter().map(|member| MemberInfo {
            node: info(&member.id, &member.address),
            status: status(member.status).to_owned(),
            connected: self.connected(links, &member.id),
            incarnation: member.incarnation.0,
            weight: member.weight,
            zone: member.zone.as_ref().map(ToString::to_string),
            version: member.protocols.map_or(0, |protocols| u16::from(protocols.newest)),
            round_trip_us: links.get(&member.id).and_then(|link| link.round_trip).map(micros),
            tags: member.tags.as_ref().clone(),
            liveness: liveness(member),
        });
        known.collect()
    }
}

/// A member's liveness in one word. It is unknown until the member has been heard from.
pub(crate) fn liveness(member: &Member) -> String {
    match member.status {
        Status::Joining => "unknown".to_owned(),
        _ => member.liveness.to_string(),
    }
}

fn link(status: &PeerStatus) -> LinkInfo {
    LinkInfo {
        id: status.id.to_string(),
        connected: status.connected,
        round_trip_us: status.round_trip.map(micros),
        queued_messages: status.queued_messages as u64,
        queued_bytes: status.queued_bytes as u64,
        sent: status.traffic.messages_sent,
        received: status.traffic.messages_received,
        dropped: status.traffic.messages_dropped,
        sessions: status.traffic.sessions,
        role: status.role.map(|role| role.to_string()),
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

fn status(status: Status) -> &'static str {
    match status {
        Status::Joining => "joining",
        Status::Draining => "draining",
        _ => "member",
    }
}

pub(crate) fn member<'a>(view: &'a View, id: &str) -> Result<&'a Member, Failure> {
    let unknown = || Failure::UnknownNode { id: id.to_owned() };
    let known = NodeId::new(id).map_err(|_| unknown())?;
    view.member(&known).ok_or_else(unknown)
}

/// The nodes that a call by key tries: the owner and two more.
pub(crate) const REPLICAS: u32 = 3;
/// The limit on round trips measured for one command. A longer table is too long to read.
const PINGS_MAX: usize = 256;
/// Far longer than a healthy link takes, but not a noticeable wait.
const PING_WITHIN: Duration = Duration::from_millis(300);
