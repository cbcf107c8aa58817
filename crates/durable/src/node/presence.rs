//! The one message that a node sends to each other, and what follows from it: founding, elections and deleted replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use netkernel::{CallError, NodeId, PeerEvent, Refusal, host};

use super::Node;
use super::peers::{ROUND, SILENCE, Standing};
use super::placement::{Layout, Present};
use crate::disk::{Broken, Head};
use crate::sync::locked;
use crate::wire::{Claim, Greeting, Hosted, Presence, Reply, Request, ShardId, StoreInfo, encode};

/// Sends this node's presence to the members twice a second, and after each change.
pub(super) async fn run(node: Arc<Node>) {
    loop {
        let members = node.shared.topology.members();
        if node.disk.store().is_none() && node.found_or_join().await.is_err() {
            return;
        }
        if let Some(store) = node.disk.store() {
            node.shared.router.belong_to(store.id);
        }
        node.announce(&members);
        node.update_layout(&members);
        if tokio::time::timeout(ROUND, node.news.notified()).await.is_ok() {
            // The news of several shards travels together.
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
}

/// A closed session reveals a dead leader long before its silence does.
pub(super) async fn follow_sessions(node: Arc<Node>) {
    let mut events = node.shared.net.events();
    loop {
        match events.recv().await {
            Ok(Some(PeerEvent::Down { peer, .. })) => {
                locked(&node.peers).forget(&peer.node.id);
                for shard in node.shards() {
                    let leader = locked(&node.peers).leader(shard.number);
                    if leader.is_some_and(|leader| leader.node == peer.node.id) {
                        shard.lose_leader().await;
                    }
                }
            }
            Ok(Some(PeerEvent::Up { peer })) if peer.role == netkernel::Role::Node => node.news.notify_one(),
            Ok(Some(_)) | Err(_) => {}
            Ok(None) => return,
        }
    }
}

impl Node {
    pub(super) fn presence(&self) -> Presence {
        let shards = self.shards();
        Presence {
            store: self.disk.store(),
            is_stopping: self.is_stopping.load(Ordering::Relaxed),
            kinds: locked(&self.shared.kinds).keys().cloned().collect(),
            replicas: shards.iter().map(|shard| shard.hosted()).collect(),
            claims: shards.iter().filter_map(|shard| shard.claim(&self.shared.me)).collect(),
            folder: self.disk.folder(),
            folders_seen: locked(&self.disk.seen).folders(),
            pages_staged: self.pages_staged.load(Ordering::Relaxed),
        }
    }

    fn announce(self: &Arc<Self>, members: &[NodeId]) {
        locked(&self.disk.seen).retain(members);
        let presence = self.presence();
        let (body, mut peers, mut open) = (encode(&presence), locked(&self.peers), Vec::new());
        peers.retain(members);
        presence.claims.iter().for_each(|claim| peers.claimed(claim.clone()));
        for member in members.iter().filter(|member| **member != self.shared.me) {
            if matches!(peers.standing(member), Some(Standing::Open(_))) {
                open.push(member);
            } else if peers.greeting.insert(member.clone()) {
                self.tasks.spawn(Arc::clone(self).greet(member.clone(), presence.clone()));
            }
        }
        drop(peers);
        for member in open {
            // The next round repeats it.
            let _lost = self.shared.net.try_cast_ahead(member, &self.layer, body.clone());
        }
    }

    /// Asks a member that is not known to have the store open. A cast would be refused there, and count as a dropped message.
    async fn greet(self: Arc<Self>, member: NodeId, presence: Presence) {
        let reply =
            self.shared.net.call(&member, &self.layer, encode(&Request::Hello(presence)), SILENCE).await;
        let greeting = match reply {
            Ok(reply) => Reply::decode(&reply).ok(),
            Err(CallError::Refused(Refusal::NoProc)) => Some(Greeting::Closed { has_files: false }),
            Err(_) => None,
        };
        match greeting {
            Some(Greeting::Open(presence)) => self.hear(&member, presence),
            Some(Greeting::Closed { has_files }) => {
                let mut peers = locked(&self.peers);
                if !matches!(peers.standing(&member), Some(Standing::Open(_))) {
                    peers.heard(&member, Standing::Closed { has_files });
                }
            }
            None => {}
        }
        locked(&self.peers).greeting.remove(&member);
    }

    pub(crate) fn hear(self: &Arc<Self>, from: &NodeId, mut presence: Presence) {
        let folder = self.disk.folder();
        if presence.folders_seen.iter().any(|seen| seen.id == folder.id && seen.commits > folder.commits) {
            // It has forgotten votes and entries that it has acknowledged.
            self.is_restored.store(true, Ordering::Relaxed);
            self.disk.health.fail("the folder was restored from a copy");
            return;
        }
        locked(&self.disk.seen).record(from, presence.folder);
        let (claims, store) = (std::mem::take(&mut presence.claims), self.disk.store());
        let is_same_store = store.is_some() && presence.store == store;
        if is_same_store {
            for shard in self.shards() {
                let hosted = presence.replicas.iter().find(|hosted| hosted.shard == shard.number);
                hosted.into_iter().for_each(|hosted| shard.hear_follower(hosted));
            }
        }
        let mut peers = locked(&self.peers);
        let is_news = match peers.standing(from) {
            Some(Standing::Open(known)) => {
                let ids = |presence: &Presence| {
                    presence.replicas.iter().map(|hosted| hosted.id).collect::<Vec<_>>()
                };
                (known.store, known.is_stopping, ids(known))
                    != (presence.store, presence.is_stopping, ids(&presence))
            }
            _ => true,
        };
        peers.heard(from, Standing::Open(presence));
        drop(peers);
        if is_news {
            self.news.notify_one();
        }
        let is_valid = |claim: &Claim| is_same_store && store.is_some_and(|store| claim.shard < store.shards);
        for claim in claims.into_iter().filter(is_valid) {
            if let Some(shard) = self.shard(claim.shard) {
                shard.hear_leader(&claim);
                if shard.close_if_obsolete(&claim) {
                    self.spawn(Arc::clone(self).delete_closed(shard));
                }
            }
            locked(&self.peers).claimed(claim);
        }
    }

    /// Joins the store that another member has, or founds one.
    async fn found_or_join(self: &Arc<Self>) -> Result<(), Broken> {
        let existing = locked(&self.peers).open().find_map(|(_, presence)| presence.store);
        let (store, heads) = match existing.filter(|store| store.is_valid()) {
            Some(store) => (store, BTreeMap::new()),
            None if self.founding_obstacle().is_none() => {
                let store = StoreInfo {
                    id: host::random(),
                    shards: self.settings.shards,
                    copies: self.settings.copies,
                };
                tracing::info!(shards = store.shards, copies = store.copies, "founding the durable store");
                (
                    store,
                    (0..store.shards)
                        .map(|shard: ShardId| (shard, Head::founding(0, &self.shared.me)))
                        .collect(),
                )
            }
            None => return Ok(()),
        };
        let (_hosting, disk) = (self.hosting.lock().await, Arc::clone(&self.disk));
        for machine in self.disk.health.blocking(move || disk.join(store, heads)).await? {
            self.start_replica(machine).await?;
        }
        Ok(())
    }

    /// Why this node may not found the store now. A founder that has lost its disk must find the old store, not found a second.
    fn founding_obstacle(&self) -> Option<String> {
        if !self.settings.is_founder {
            return Some("start the founder, or name one with `founder`".to_owned());
        }
        if !self.shared.topology.has_met_seeds() {
            return Some(
                "the founder waits until every address to `meet` has answered, and one of them must be another node's"
                    .to_owned(),
            );
        }
        if !self.shared.topology.members().contains(&self.shared.me) {
            return Some("the founder is in no ring".to_owned());
        }
        Some(format!("the founder waits until `{}` has answered that it has no store", self.possible_host()?))
    }

    /// A member that has not answered that it has no store.
    pub(super) fn possible_host(&self) -> Option<NodeId> {
        let (members, peers) = (self.shared.topology.members(), locked(&self.peers));
        members.into_iter().find(|member| match peers.standing(member) {
            Some(Standing::Open(presence)) => presence.store.is_some(),
            Some(Standing::Closed { has_files }) => *has_files,
            None => *member != self.shared.me,
        })
    }

    pub(super) fn founding_waits_for(&self) -> String {
        self.founding_obstacle().unwrap_or_else(|| "it is being founded".to_owned())
    }

    pub(super) fn update_layout(&self, members: &[NodeId]) {
        let Some(store) = self.disk.store() else { return };
        let own_kinds: Vec<String> = locked(&self.shared.kinds).keys().cloned().collect();
        let own_replicas: Vec<Hosted> = self.shards().iter().map(|shard| shard.hosted()).collect();
        let (preferences, peers) = (self.shared.topology.preferences(store.shards), locked(&self.peers));
        let others: Vec<_> =
            peers.open().filter(|(node, peer)| peer.store == Some(store) && members.contains(node)).collect();
        let kinds: BTreeSet<_> = others.iter().flat_map(|(_, peer)| &peer.kinds).chain(&own_kinds).collect();
        let present = |is_stopping, own: &[String], replicas: &[Hosted]| Present {
            is_stopping,
            lacks_kind: own.len() < kinds.len(),
            replicas: replicas.iter().map(|hosted| (hosted.shard, hosted.id)).collect(),
        };
        let own = present(self.is_stopping.load(Ordering::Relaxed), &own_kinds, &own_replicas);
        let mut layout = Layout { preferences, present: BTreeMap::from([(self.shared.me.clone(), own)]) };
        for (node, peer) in &others {
            layout.present.insert((*node).clone(), present(peer.is_stopping, &peer.kinds, &peer.replicas));
        }
        drop(peers);
        if **self.layout.borrow() != layout {
            self.layout.send_replace(Arc::new(layout));
        }
    }
}
