//! Founding a shard again after the quorum of its voters is lost for good.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use consensus::{Log, Payload, ReplicaId};
use netkernel::{NodeId, host};

use super::Node;
use super::doubt::is_quorum_damaged;
use super::peers::Standing;
use crate::clock;
use crate::disk::{Broken, Head};
use crate::error::Error;
use crate::format::rows::{self, Counters, Write};
use crate::format::{
    DEPTH_MAX, Description, Doubt, ReplicaRequest, Request, Route, SHARDS_MAX, Shape, ShardId, ShardMap,
    SplitStage, Survivor, Trailer, encode,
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

impl Node {
    pub(crate) async fn recover(&self, is_dry_run: bool) -> Result<Vec<Recovery>, Error> {
        let mut map = self.map().ok_or_else(|| Error::unavailable("this node knows no durable store"))?;
        let (store, hosts, mut recoveries, mut found) = (map.store(), self.hosts()?, Vec::new(), Vec::new());
        // The survivors of a parent may have missed its split. So any open replica shows that its shard exists.
        let hosted = self.hosted_anywhere();
        for shard in 0..SHARDS_MAX {
            if !map.contains(shard) && !hosted.contains(&shard) {
                continue;
            }
            let (mut survivors, mut doubting) = (BTreeMap::new(), BTreeMap::new());
            let describe = Request::Replica { store: store.id, shard, request: ReplicaRequest::Describe };
            for host in &hosts {
                let (survivor, Trailer(doubt), Trailer(shape)): Description =
                    self.ask(host, &describe, WITHIN).await.map_err(|_| silent(host))?;
                shape.flatten().into_iter().for_each(|shape| shape.add_to(&mut map, shard));
                doubting.extend(survivor.as_ref().map(|survivor| survivor.id).zip(doubt.flatten()));
                survivors.extend(survivor.map(|survivor| (host, survivor)));
            }
            found.push((shard, survivors, doubting));
        }
        for Route { shard, depth, .. } in map.routes() {
            let known = found.iter().position(|(number, ..)| *number == shard);
            let (_, survivors, doubting) = known.map(|at| found.swap_remove(at)).unwrap_or_default();
            if has_quorum(&survivors, &doubting) {
                continue;
            }
            let best = most_advanced(&survivors);
            if !is_dry_run {
                // The clock keeps generations apart even if no replica is left to remember the last one.
                let known = survivors.values().map(|survivor| survivor.generation).max().unwrap_or(0);
                let generation = known.max(clock::own_ms() << 16) + 1 + host::random() % (1 << 16);
                let (node, from) =
                    best.map_or((&self.context.me, None), |(node, best)| (node, Some(best.id)));
                let request = match depth > store.depth() {
                    true => ReplicaRequest::RefoundAt { from, generation, depth },
                    false => ReplicaRequest::Refound { from, generation },
                };
                self.ask::<()>(node, &Request::Replica { store: store.id, shard, request }, WITHIN).await?;
            }
            let survivor = best.filter(|(_, best)| best.last.is_some()).map(|(node, _)| node.clone());
            recoveries.push(Recovery { shard, survivor });
        }
        Ok(recoveries)
    }

    fn hosted_anywhere(&self) -> BTreeSet<ShardId> {
        let own = Vec::from_iter(self.shards().iter().map(|shard| shard.number));
        let peers = locked(&self.peers);
        peers.open().flat_map(|(_, peer)| &peer.replicas).map(|hosted| hosted.shard).chain(own).collect()
    }

    /// The members that may have replicas. Recovery must hear all of them, because a silent one may hold the newest writes.
    fn hosts(&self) -> Result<Vec<NodeId>, Error> {
        let (members, peers, mut hosts) = (self.context.topology.members(), locked(&self.peers), Vec::new());
        for member in members {
            match peers.standing(&member) {
                _ if member == self.context.me => hosts.push(member),
                Some(Standing::Open(heartbeat)) if heartbeat.store == self.disk.store() => hosts.push(member),
                Some(Standing::Open(_) | Standing::Closed { has_files: false }) => {}
                // It answers only if its files are damaged.
                Some(Standing::Closed { has_files: true }) => hosts.push(member),
                None => return Err(silent(&member)),
            }
        }
        Ok(hosts)
    }

    pub(super) fn survivor(&self, number: ShardId) -> Option<Survivor> {
        let shard = self.shard(number)?;
        let (last, membership) = (shard.machine.log.state().last, shard.replica.status().membership);
        Some(Survivor { id: shard.replica.id(), generation: shard.generation, last, membership })
    }

    /// Makes this node the only voter of a new generation. False if its replica is not the one that recovery has seen.
    ///
    /// The shard has at least `depth` afterwards, because the keys beyond that have other owners.
    pub(super) async fn refound(
        self: &Arc<Self>,
        number: ShardId,
        from: Option<ReplicaId>,
        (generation, depth): (u64, u8),
    ) -> Result<bool, Broken> {
        let _hosting = self.hosting.lock().await;
        let (shard, health, disk) = (self.shard(number), &self.disk.health, Arc::clone(&self.disk));
        let store = self.disk.store().expect("the request has named it");
        if shard.as_ref().map(|shard| shard.replica.id()) != from || depth > DEPTH_MAX {
            return Ok(false);
        }
        tracing::warn!(shard = number, "recovering a durable shard by force; its last writes may be lost");
        let head = Head::founding(generation, &self.context.me);
        let Some(shard) = shard else {
            let mut rows = Vec::from_iter(Shape::initial(store, number).recovered(depth));
            let grew = locked(&self.peers).led(number).is_some_and(|led| led.grows);
            rows.extend(grew.then(|| (rows::GROWS, Some(bytes::Bytes::new()))));
            self.start_replica(health.blocking(move || disk.create(number, head, &rows)).await?).await?;
            return Ok(true);
        };
        self.retire(&shard).await?;
        // Also the entries that it did not know to be committed: the lost voters may have acknowledged them.
        let (rows, applied) = (&shard.machine.rows, shard.machine.rows.applied_index());
        for entry in
            shard.machine.log.recent().into_iter().filter(|entry| Some(entry.position.index) > applied)
        {
            if let Payload::Command(command) = entry.payload {
                rows.overwrite(health.decode::<Vec<Write>>(&command)?);
            }
        }
        let counters = rows.read(|view| view.get(&rows::COUNTERS))?;
        let counters: Counters =
            counters.map(|counters| health.decode(&counters)).transpose()?.unwrap_or_default();
        // The numbers of lost writes are not given out again.
        let counters = Counters { next_number: counters.next_number.saturating_add(1 << 32), ..counters };
        rows.overwrite(vec![(rows::COUNTERS, Some(encode(&counters))), (rows::REPLICATED, None)]);
        rows.overwrite(Vec::from_iter(shard.shape()?.recovered(depth)));
        self.start_replica(health.blocking(move || disk.refound(number, head)).await?).await?;
        Ok(true)
    }
}

impl Shape {
    /// Adds the shards that a replica with this shape proves, including a child that has yet to open.
    pub(crate) fn add_to(self, map: &mut ShardMap, shard: ShardId) {
        if self.stage != SplitStage::Closed {
            map.add(shard, self.depth);
        }
    }

    /// The write that makes a survivor an open shard of at least this depth, if it is none.
    fn recovered(self, depth: u8) -> Option<Write> {
        let has_foreign_rows = self.has_foreign_rows || depth > self.depth;
        let recovered =
            Self { depth: depth.max(self.depth), stage: SplitStage::Whole, has_foreign_rows, ..self };
        (depth > self.depth || self.stage == SplitStage::Closed).then(|| recovered.write())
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

#[cfg(test)]
mod tests;
