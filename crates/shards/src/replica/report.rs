//! The store as one node sees it, for readiness and operators.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use netkernel::NodeId;

use super::peers::Peers;
use super::placement::{Layout, Placement};
use super::shard::Shard;
use super::{Node, configuration, founding, heartbeat, rivals};
use crate::format::{Route, StoreInfo};
use crate::status::{Part, Problem, ReplicaStatus, ShardStatus, Status};
use crate::sync::locked;

pub(crate) fn members_with(node: &Node, kind: &str) -> Vec<NodeId> {
    let has_kind = |kinds: &[String]| kinds.iter().any(|known| known == kind);
    let this = has_kind(&node.context.application.kinds()).then_some(&node.context.me);
    let peers = locked(&node.peers);
    let others = peers.open().filter(|(_, peer)| has_kind(&peer.kinds)).map(|(member, _)| member);
    BTreeSet::from_iter(others.chain(this)).into_iter().cloned().collect()
}

pub(crate) fn status(node: &Node) -> Status {
    let old = Vec::from_iter(locked(&node.peers).old().iter().cloned());
    let mut problems = Vec::from_iter((!old.is_empty()).then_some(Problem::OldMembers { nodes: old }));
    let Some(map) = node.map() else {
        problems.extend(founding::problems(node));
        return Status { problems, ..Status::default() };
    };
    let store = map.store();
    let mut status =
        Status { store: Some(store.id), version: node.disk.version(), problems, ..Status::default() };
    status.problems.extend(node.clock.error_ms().map(|ahead_ms| Problem::WrongClock { ahead_ms }));
    status.problems.extend(node.disk.pressure().is_stalled.then_some(Problem::StalledDisk));
    status.problems.extend(node.audits.problem());
    status.problems.extend(rivals::problems(node));
    // A node that has just joined the store must not seem to have nothing to wait for.
    heartbeat::update_layout(node, &node.context.topology.members());
    let (layout, kinds) = (node.layout.borrow().clone(), node.context.application.kinds());
    let local: Vec<_> = map.routes().map(|route| (route, node.shard(route.shard))).collect();
    let peers = locked(&node.peers);
    let shard = |(route, local): &(Route, Option<_>)| {
        shard_status(node, (store, *route), local.as_deref(), &peers, &layout)
    };
    status.shards = local.iter().map(shard).collect();
    (status.copies, status.outdated) = (layout.copies(store), configuration::outdated(node, store, &peers));
    let doubted =
        local.iter().filter(|(_, local)| local.as_ref().is_some_and(|local| local.replica.is_in_doubt()));
    let shards: Vec<_> = doubted.map(|(route, _)| route.shard).collect();
    status.problems.extend((!shards.is_empty()).then_some(Problem::InDoubt { shards }));
    let same = Vec::from_iter(peers.open().filter(|(_, peer)| peer.store.is_none_or(|other| other == store)));
    let own_pages = node.pages_staged.load(Ordering::Relaxed);
    status.pages_copied = same.iter().map(|(_, peer)| peer.pages_staged).fold(own_pages, u64::wrapping_add);
    let is_missing = |kind: &&String| !kind.contains('/') && !kinds.contains(kind);
    let missing: BTreeSet<_> = same.iter().flat_map(|(_, peer)| &peer.kinds).filter(is_missing).collect();
    status.problems.extend(missing.into_iter().map(|kind| Problem::MissingKind { kind: kind.clone() }));
    status
}

fn shard_status(
    node: &Node,
    (store, Route { shard, depth, .. }): (StoreInfo, Route),
    local: Option<&Shard>,
    peers: &Peers,
    layout: &Layout,
) -> ShardStatus {
    let (me, last) = (&node.context.me, peers.claim(shard));
    let led = peers.led(shard);
    let has_quorum = led.is_none_or(|led| !led.lacks_quorum);
    let current = last.filter(|(_, is_current)| *is_current && has_quorum).map(|(claim, _)| claim);
    let own = local.map(|local| local.replica.status().membership).filter(|own| !own.nodes.is_empty());
    let known =
        current.map(|claim| &claim.membership).or(own.as_ref()).or(last.map(|(claim, _)| &claim.membership));
    let membership = &known.cloned().unwrap_or_default();
    let hosted = |member| if member == me { local.map(Shard::hosted) } else { peers.hosted(member, shard) };
    let replicas: Vec<_> = (membership.nodes.iter())
        .map(|(id, member)| {
            let applied = hosted(member).filter(|hosted| hosted.id == *id).and_then(|hosted| hosted.applied);
            let behind = current.zip(applied).map(|(claim, applied)| claim.applied.saturating_sub(applied));
            ReplicaStatus { node: member.clone(), is_voter: membership.is_voter(*id), behind }
        })
        .collect();
    let is_voter = local.is_some_and(|local| membership.is_voter(local.replica.id()));
    let lags = replicas
        .iter()
        .any(|replica| replica.node == *me && replica.behind.is_none_or(|behind| behind > BEHIND_MAX));
    let is_wanted = Placement { layout, shard, copies: layout.copies(store).into(), membership }
        .wanted()
        .any(|member| member == me);
    let here = match (is_voter, is_wanted) {
        (true, _) if local.is_some_and(|local| local.replica.is_in_doubt()) => Part::CatchingUp,
        (true, _) if current.is_some() && (lags || membership.is_joint()) => Part::CatchingUp,
        (true, _) => Part::Voter,
        (false, true) => Part::CatchingUp,
        (false, false) if own.is_some() => Part::Leaving,
        (false, false) => Part::None,
    };
    ShardStatus {
        shard,
        depth,
        grows: led.is_some_and(|led| led.grows),
        is_read_only: led.is_some_and(|led| led.is_read_only),
        split: current.and(led).and_then(|led| led.split.clone()),
        leader: current.map(|claim| claim.leader.node.clone()),
        term: last.map_or(0, |(claim, _)| claim.leader.term.number),
        is_serving: current.is_some_and(|claim| claim.is_serving),
        keys: last.map_or(0, |(claim, _)| claim.keys),
        replicas,
        here,
    }
}

/// A follower applies an entry a moment after its leader.
const BEHIND_MAX: u64 = 64;
