//! Executes the commands that only read.

use std::collections::BTreeMap;

use gossip::{Member, Status};
use hashring::HashRing;
use netkernel::NodeId;

use crate::node::commands::Run;
use crate::node::{Operated, REPLICAS, liveness, member};
use crate::protocol::failure::Failure;
use crate::protocol::node::{Info, NodeReport, Ping, ServerInfo, Servers};
use crate::protocol::ring::{
    Get, Has, Inspect, InspectedMember, Inspection, MemberInfo, Members, NodeInfo, Nodes, Owner, Weight,
    Weights, info,
};

impl Run for Inspect {
    async fn run(self, node: &Operated) -> Result<Inspection, Failure> {
        let (view, links) = (node.gossip.view(), node.links());
        let ring = view.ring();
        let members = view.members();
        let points = if self.points { points(ring, members) } else { Vec::new() };
        let inspected = members.iter().map(|member| InspectedMember {
            node: info(&member.id, &member.address),
            weight: member.weight,
            ownership: ownership(ring, member),
            connected: node.connected(&links, &member.id),
            joining: member.status == Status::Joining,
            liveness: liveness(member),
        });
        Ok(Inspection {
            ring: view.ring_name().map(ToString::to_string),
            default_weight: hashring::WEIGHT_DEFAULT,
            replicas: REPLICAS,
            members: inspected.collect(),
            points,
            fingerprint: ring.fingerprint().to_string(),
        })
    }
}

impl Run for Nodes {
    async fn run(self, node: &Operated) -> Result<Vec<NodeInfo>, Failure> {
        let view = node.gossip.view();
        Ok(view.members().iter().map(|member| info(&member.id, &member.address)).collect())
    }
}

impl Run for Get {
    async fn run(self, node: &Operated) -> Result<NodeInfo, Failure> {
        let view = node.gossip.view();
        let member = member(&view, &self.id)?;
        Ok(info(&member.id, &member.address))
    }
}

impl Run for Has {
    async fn run(self, node: &Operated) -> Result<bool, Failure> {
        Ok(member(&node.gossip.view(), &self.id).is_ok())
    }
}

impl Run for Weight {
    async fn run(self, node: &Operated) -> Result<u32, Failure> {
        Ok(member(&node.gossip.view(), &self.id)?.weight)
    }
}

impl Run for Weights {
    async fn run(self, node: &Operated) -> Result<BTreeMap<String, u32>, Failure> {
        let view = node.gossip.view();
        Ok(view.members().iter().map(|member| (member.id.to_string(), member.weight)).collect())
    }
}

impl Run for Ping {
    async fn run(self, _node: &Operated) -> Result<String, Failure> {
        Ok("pong".to_owned())
    }
}

impl Run for Members {
    async fn run(self, node: &Operated) -> Result<Vec<MemberInfo>, Failure> {
        Ok(node.members(&node.measured_links().await))
    }
}

impl Run for Owner {
    async fn run(self, node: &Operated) -> Result<Vec<NodeInfo>, Failure> {
        let view = node.view()?;
        let replicas = usize::try_from(self.replicas).unwrap_or(usize::MAX);
        let owners = view.ring().replicas(&self.key, replicas);
        Ok(owners.map(|owner| info(&owner.id, &owner.address)).collect())
    }
}

impl Run for Servers {
    async fn run(self, node: &Operated) -> Result<Vec<ServerInfo>, Failure> {
        let servers = node.servers.servers().into_iter().map(|server| ServerInfo {
            name: server.pid.name().map_or_else(|| server.pid.to_string(), ToString::to_string),
            mailbox: server.mailbox_messages as u64,
            handled: server.handled,
            uptime_ms: u64::try_from(server.uptime.as_millis()).unwrap_or(u64::MAX),
        });
        Ok(servers.collect())
    }
}

impl Run for Info {
    async fn run(self, node: &Operated) -> Result<NodeReport, Failure> {
        Ok(node.report(&node.measured_links().await))
    }
}

/// Every point with the index of its member among `members`, which are ordered by id.
fn points(ring: &HashRing<gossip::RingMember>, members: &[Member]) -> Vec<(u64, u32)> {
    let index = |id: &NodeId| members.binary_search_by(|member| member.id.cmp(id)).ok();
    let points = ring.points();
    points.filter_map(|at| Some((at.token.get(), u32::try_from(index(&at.node.id)?).ok()?))).collect()
}

fn ownership(ring: &HashRing<gossip::RingMember>, member: &Member) -> f64 {
    let owner = gossip::RingMember { id: member.id.clone(), address: member.address.clone() };
    ring.ownership(&owner).map_or(0.0, hashring::Fraction::as_f64)
}
