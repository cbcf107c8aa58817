//! Which shards have lost the quorum of their voters for good, and from which replicas they are founded again.
//!
//! The survivors of a parent and its child may be at different stages of their split. A shard exists if any of them proves it. A child
//! of which no complete copy is left takes its rows from an ancestor that has not deleted them yet. A split that
//! no survivor knows is undone: see [`Lineage`].

pub(super) mod refounding;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use consensus::{Log, ReplicaId};
use netkernel::{NodeId, host};

use super::Node;
use super::doubt::is_quorum_damaged;
use super::peers::{Standing, too_old};
use crate::clock;
use crate::error::Error;
use crate::format::{
    Description, Doubt, Lineage, ReplicaRequest, Request, Route, SHARDS_MAX, Shape, Shapes, ShardId,
    SplitStage, StoreInfo, Survivor, Trailer,
};
use crate::sync::locked;

/// A shard that has permanently lost its quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recovery {
    /// Its number.
    pub shard: u16,
    /// The node with the most advanced replica. `None` if no replica is left, so that all keys of the shard are lost.
    pub survivor: Option<NodeId>,
}

/// The replicas of one shard that the members have.
#[derive(Default)]
struct Remains<'a> {
    survivors: BTreeMap<&'a NodeId, Survivor>,
    doubting: BTreeMap<ReplicaId, Doubt>,
    shapes: BTreeMap<ReplicaId, Shapes>,
}

/// A replica whose rows can become those of a recovered shard.
#[derive(Clone, Copy)]
struct Source<'a> {
    shard: ShardId,
    node: &'a NodeId,
    survivor: &'a Survivor,
    shape: Option<Shape>,
}

pub(crate) async fn recover(node: &Node, is_dry_run: bool) -> Result<Vec<Recovery>, Error> {
    let store = node.disk.store().ok_or_else(|| Error::unavailable("this node knows no durable store"))?;
    let (hosts, hosted, mut lineage) = (hosts(node)?, hosted_anywhere(node), claimed_lineage(node, store));
    let mut all = BTreeMap::new();
    for shard in 0..SHARDS_MAX {
        if hosted.contains(&shard) || lineage.map(store).contains(shard) {
            let remains = find_remains(node, store, shard, &hosts).await?;
            remains.add_to(&mut lineage, store, shard);
            all.insert(shard, remains);
        }
    }
    let known = all.values().flat_map(Remains::generations);
    let generation = generation_above(known.chain((0..SHARDS_MAX).map(|shard| lineage.generation_of(shard))));
    let (nothing, mut recoveries) = (Remains::default(), Vec::new());
    // Children come first, because a recovered ancestor deletes their rows.
    for route in Vec::from_iter(lineage.map(store).routes()).into_iter().rev() {
        let remains = all.get(&route.shard).unwrap_or(&nothing);
        let parent = store.parent(route.shard).and_then(|parent| all.get(&parent));
        let is_replaced = most_advanced(&remains.survivors)
            .is_some_and(|(_, best)| best.generation < lineage.generation_of(route.shard));
        if remains.has_quorum() && !is_replaced && !remains.is_stranded(parent) {
            continue;
        }
        let source = choose_source(store, route.shard, &all);
        if !is_dry_run {
            found_again(node, store, (route, generation), remains, source).await?;
        }
        let survivor = source.map(|source| source.node.clone());
        recoveries.insert(0, Recovery { shard: route.shard, survivor });
    }
    Ok(recoveries)
}

/// With the splits that a leader has decided, although their children are not known to be open.
fn claimed_lineage(node: &Node, store: StoreInfo) -> Lineage {
    let (mut lineage, peers) = (node.lineage(), locked(&node.peers));
    for shard in 0..SHARDS_MAX {
        if let Some(((claim, _), led)) = peers.claim(shard).zip(peers.led(shard)) {
            lineage.add(store, (shard, claim.leader.generation), led.shape.settled());
        }
    }
    lineage
}

async fn find_remains<'a>(
    node: &Node,
    store: StoreInfo,
    shard: ShardId,
    hosts: &'a [NodeId],
) -> Result<Remains<'a>, Error> {
    let describe = Request::Replica { store: store.id, shard, request: ReplicaRequest::Describe };
    let mut remains = Remains::default();
    for host in hosts {
        let (survivor, Trailer(doubt), Trailer(shapes)): Description =
            node.ask(host, &describe, WITHIN).await.map_err(|_| silent(host))?;
        let Some(survivor) = survivor else { continue };
        remains.doubting.extend(doubt.flatten().map(|doubt| (survivor.id, doubt)));
        remains.shapes.extend(shapes.flatten().map(|shapes| (survivor.id, shapes)));
        remains.survivors.insert(host, survivor);
    }
    Ok(remains)
}

async fn found_again(
    node: &Node,
    store: StoreInfo,
    (Route { shard, depth, .. }, generation): (Route, u64),
    remains: &Remains<'_>,
    source: Option<Source<'_>>,
) -> Result<(), Error> {
    let request = |request| Request::Replica { store: store.id, shard, request };
    if let Some(Source { shard: ancestor, node: member, survivor, .. }) =
        source.filter(|source| source.shard != shard)
    {
        let inherit = ReplicaRequest::Inherit { ancestor, from: survivor.id, generation, depth };
        return node.ask(member, &request(inherit), COPIED_WITHIN).await;
    }
    let (member, from) = most_advanced(&remains.survivors)
        .map_or((&node.context.me, None), |(member, best)| (member, Some(best.id)));
    let refound = match depth > store.depth() {
        true => ReplicaRequest::RefoundAt { from, generation, depth },
        false => ReplicaRequest::Refound { from, generation },
    };
    node.ask(member, &request(refound), WITHIN).await
}

fn hosted_anywhere(node: &Node) -> BTreeSet<ShardId> {
    let own = Vec::from_iter(node.shards().iter().map(|shard| shard.number));
    let peers = locked(&node.peers);
    peers.open().flat_map(|(_, peer)| &peer.replicas).map(|hosted| hosted.shard).chain(own).collect()
}

/// The members that may have replicas. Recovery must hear all of them, because a silent one may hold the newest writes.
pub(super) fn hosts(node: &Node) -> Result<Vec<NodeId>, Error> {
    let (members, peers, mut hosts) = (node.context.topology.members(), locked(&node.peers), Vec::new());
    for member in members {
        match peers.standing(&member) {
            _ if member == node.context.me => hosts.push(member),
            Some(Standing::Open(heartbeat)) if heartbeat.store == node.disk.store() => hosts.push(member),
            Some(Standing::Open(_) | Standing::Closed { has_files: false }) => {}
            // It answers only if its files are damaged.
            Some(Standing::Closed { has_files: true }) => hosts.push(member),
            None if peers.old().contains(&member) => return Err(Error::unavailable(too_old(&member))),
            None => return Err(silent(&member)),
        }
    }
    Ok(hosts)
}

pub(super) fn survivor(node: &Node, number: ShardId) -> Option<Survivor> {
    let shard = node.shard(number)?;
    let (last, membership) = (shard.machine.log.state().last, shard.replica.status().membership);
    Some(Survivor { id: shard.replica.id(), generation: shard.generation, last, membership })
}

impl Remains<'_> {
    fn has_quorum(&self) -> bool {
        has_quorum(&self.survivors, &self.doubting)
    }

    /// Adds the shards that its replicas prove.
    fn add_to(&self, lineage: &mut Lineage, store: StoreInfo, shard: ShardId) {
        for survivor in self.survivors.values().filter(|survivor| survivor.last.is_some()) {
            let Some(Shapes { applied, logged, .. }) = self.shapes.get(&survivor.id) else { continue };
            let replica = (shard, survivor.generation);
            lineage.add(store, replica, applied.settled());
            // A child tries to open only after its parent has committed the split.
            if logged.stage != SplitStage::Closed {
                lineage.add(store, replica, Shape::whole(store.birth(shard).depth));
            }
        }
        // Without a quorum, all entries of the most advanced replica will count as committed.
        if let Some(Source { survivor, shape: Some(shape), .. }) =
            self.source(shard).filter(|_| !self.has_quorum())
        {
            lineage.add(store, (shard, survivor.generation), shape.settled());
        }
    }

    /// Those of its replicas, and of the children that they have begun.
    fn generations(&self) -> impl Iterator<Item = u64> {
        let attempts = self.shapes.values().map(|shapes| shapes.logged.attempt);
        self.survivors.values().map(|survivor| survivor.generation).chain(attempts)
    }

    /// Whether it is a closed child that may wait in vain for its parent's decision, although the split has happened.
    fn is_stranded(&self, parent: Option<&Self>) -> bool {
        let Some((best, shapes)) = self.most_advanced_shapes() else { return false };
        match parent.filter(|parent| parent.has_quorum()).and_then(Self::most_advanced_shapes) {
            Some((_, parent)) => {
                shapes.logged.stage == SplitStage::Closed && parent.logged.attempt != best.generation
            }
            None => {
                let current =
                    self.survivors.values().filter(|survivor| survivor.generation == best.generation);
                let mut shapes = current.filter_map(|survivor| self.shapes.get(&survivor.id));
                shapes.all(|shapes| shapes.applied.stage == SplitStage::Closed)
            }
        }
    }

    fn most_advanced_shapes(&self) -> Option<(&Survivor, &Shapes)> {
        let (_, best) = most_advanced(&self.survivors)?;
        Some((best, self.shapes.get(&best.id)?))
    }

    /// The most advanced replica, unless it is empty or half copied.
    fn source(&self, shard: ShardId) -> Option<Source<'_>> {
        let (node, survivor) = most_advanced(&self.survivors)?;
        let shapes = self.shapes.get(&survivor.id);
        let source = Source { shard, node, survivor, shape: shapes.map(|shapes| shapes.logged) };
        (survivor.last.is_some() && shapes.is_none_or(|shapes| shapes.is_complete)).then_some(source)
    }
}

/// The clock keeps generations apart even if no replica is left to remember the last one. The margin is for splits that nobody knows.
fn generation_above(known: impl Iterator<Item = u64>) -> u64 {
    known.fold(clock::own_ms() << 16, u64::max) + (1 << 16) + host::random() % (1 << 16)
}

/// The replica with the newest rows of a shard's keys. `None` if none has all of them.
fn choose_source<'a>(
    store: StoreInfo,
    shard: ShardId,
    all: &'a BTreeMap<ShardId, Remains<'_>>,
) -> Option<Source<'a>> {
    let own = all.get(&shard).and_then(|remains| remains.source(shard));
    let inherited = ancestor_with_keys(store, shard, all);
    let is_abandoned = |own: &Source<'_>| {
        let attempt = inherited.and_then(|ancestor| ancestor.shape).map(|shape| shape.attempt);
        own.shape.is_some_and(|shape| shape.stage == SplitStage::Closed)
            && Some(own.survivor.generation) < attempt
    };
    own.filter(|own| !is_abandoned(own)).or(inherited)
}

/// The nearest ancestor with a replica, if that has not begun to delete the shard's keys.
fn ancestor_with_keys<'a>(
    store: StoreInfo,
    mut child: ShardId,
    all: &'a BTreeMap<ShardId, Remains<'_>>,
) -> Option<Source<'a>> {
    loop {
        let parent = store.parent(child)?;
        if let Some(source) = all.get(&parent).and_then(|remains| remains.source(parent)) {
            return source.shape?.has_keys_of(store, child).then_some(source);
        }
        child = parent;
    }
}

impl Shape {
    /// Whether a parent with this shape has not begun to delete the rows of a child.
    fn has_keys_of(self, store: StoreInfo, child: ShardId) -> bool {
        let birth = store.birth(child).depth;
        self.depth < birth || (self.depth, self.stage) == (birth, SplitStage::Decided)
    }
}

fn silent(member: &NodeId) -> Error {
    Error::unavailable(format_args!(
        "`{member}` may have replicas and does not answer: start it with the store open, or remove it if it is gone"
    ))
}

fn most_advanced<'a>(survivors: &'a BTreeMap<&NodeId, Survivor>) -> Option<(&'a NodeId, &'a Survivor)> {
    let survivors = survivors.iter().map(|(node, survivor)| (*node, survivor));
    survivors.max_by_key(|(_, survivor)| (survivor.last.is_some(), survivor.generation, survivor.last))
}

/// Whether the survivors can elect a leader by the membership of the most advanced one. A replica in doubt needs all other voters.
pub(crate) fn has_quorum(
    survivors: &BTreeMap<&NodeId, Survivor>,
    doubting: &BTreeMap<ReplicaId, Doubt>,
) -> bool {
    let Some((_, best)) = most_advanced(survivors) else { return false };
    let survives = |id: &ReplicaId| survivors.values().any(|survivor| survivor.id == *id);
    let is_damaged = |id: &ReplicaId| doubting.get(id) == Some(&Doubt::Damaged);
    let can_recover =
        best.membership.voter_ids().iter().all(survives) && !is_quorum_damaged(&best.membership, is_damaged);
    let votes = |id: &&ReplicaId| survives(id) && (can_recover || !doubting.contains_key(id));
    let voters = &best.membership.voters;
    best.last.is_some() && voters.iter().all(|voters| voters.iter().filter(votes).count() > voters.len() / 2)
}

const WITHIN: Duration = Duration::from_secs(10);
/// For a shard of several GiB.
const COPIED_WITHIN: Duration = Duration::from_secs(600);

#[cfg(test)]
mod tests;
