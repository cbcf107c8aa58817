//! The one message that a node sends to each other, and what follows from it: elections and deleted replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use netkernel::{CallError, NodeId, PeerEvent, Refusal};

use super::Node;
use super::peers::{ROUND, SILENCE, Standing};
use super::placement::{Layout, Present};
use crate::clock;
use crate::format::{
    Answer, Claim, Greeting, Heartbeat, HeartbeatTrailer, Hosted, Origin, Request, SHARDS_MAX, ShardId,
    Splits, Trailer, Trailers, encode,
};
use crate::sync::locked;

/// Sends this node's heartbeat to the members twice a second, and after each change.
pub(super) async fn run(node: Arc<Node>) {
    loop {
        let members = node.context.topology.members();
        if node.disk.store().is_none() && node.found_or_join().await.is_err() {
            return;
        }
        if let Some(store) = node.disk.store() {
            node.context.router.belong_to(store);
        }
        if node.follow_shapes().and_then(|()| node.follow_configuration()).is_err() {
            return;
        }
        node.review_rivals(&members);
        node.update_layout(&members);
        node.announce(&members);
        if tokio::time::timeout(ROUND, node.news.notified()).await.is_ok() {
            // The news of several shards travels together.
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
}

/// A closed session reveals a dead leader long before its silence does.
pub(super) async fn follow_sessions(node: Arc<Node>) {
    let mut events = node.context.net.events();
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
    /// To the others, a node whose disk has stalled is stopping: it keeps its replicas, and gets no leadership and no new ones.
    fn declines_leadership(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed) || self.disk.pressure().is_stalled
    }

    /// Release 0.1.2 would report the versions as missing kinds.
    fn kinds(&self) -> Vec<String> {
        let application = &self.context.application;
        let versions = (self.disk.version() > 1).then(|| application.kind_versions());
        application.kinds().into_iter().chain(versions.into_iter().flatten()).collect()
    }

    /// It lacks the folders of its receiver.
    pub(super) fn heartbeat(&self) -> (Heartbeat, HeartbeatTrailer, Splits, Origin) {
        let shards = self.shards();
        let heartbeat = Heartbeat {
            store: self.disk.store(),
            is_stopping: self.declines_leadership(),
            kinds: self.kinds(),
            replicas: shards.iter().map(|shard| shard.hosted()).collect(),
            claims: shards.iter().filter_map(|shard| shard.claim(&self.context.me)).collect(),
            folder: self.disk.folder(),
            folders_seen: Vec::new(),
            pages_staged: self.pages_staged.load(Ordering::Relaxed),
        };
        let trailer = HeartbeatTrailer {
            time_ms: clock::own_ms(),
            version: self.disk.version(),
            allowed_version: self.allowed_version(),
            factor: *locked(&self.factor),
            caught_up: shards
                .iter()
                .filter(|shard| shard.has_no_laggard())
                .map(|shard| shard.number)
                .collect(),
        };
        let splits = Splits {
            lineage: self.lineage(),
            led: shards.iter().filter_map(|shard| shard.led(self)).collect(),
            written: self.stamps().written(),
            room_mib: u32::try_from(self.disk.room.usage().replica_room_bytes() >> 20).unwrap_or(u32::MAX),
        };
        (heartbeat, trailer, splits, self.origin())
    }

    fn announce(self: &Arc<Self>, members: &[NodeId]) {
        locked(&self.disk.seen).retain(members);
        self.clock.retain(members);
        let (mut heartbeat, trailer, splits, origin) = self.heartbeat();
        let archive = self.archive_record();
        let mut peers = locked(&self.peers);
        peers.retain(members);
        heartbeat.claims.iter().for_each(|claim| peers.claimed(claim.clone(), &splits.led));
        let others = members.iter().filter(|member| **member != self.context.me);
        let (open, mut unknown): (Vec<_>, Vec<_>) =
            others.partition(|member| matches!(peers.standing(member), Some(Standing::Open(_))));
        unknown.retain(|member| peers.greeting.insert((*member).clone()));
        drop(peers);
        self.reshaped.notify_waiters();
        for member in unknown {
            heartbeat.folders_seen = locked(&self.disk.seen).folders(member);
            let hello = encode(&(Request::Hello(heartbeat.clone()), &trailer, &splits, &origin, archive));
            self.tasks.spawn(Arc::clone(self).greet(member.clone(), hello));
        }
        for member in open {
            heartbeat.folders_seen = locked(&self.disk.seen).folders(member);
            let body = encode(&(&heartbeat, &trailer, &splits, &origin, archive));
            // The next round repeats it.
            let _lost = self.context.net.try_cast_ahead(member, &self.layer, body);
        }
    }

    /// Asks a member that is not known to have the store open. A cast would be refused there, and count as a dropped message.
    async fn greet(self: Arc<Self>, member: NodeId, hello: Bytes) {
        let greeting = match self.context.net.call(&member, &self.layer, hello, SILENCE).await {
            Ok(reply) => Answer::decode(&reply).ok(),
            Err(CallError::Refused(Refusal::NoProc)) => {
                Some((Greeting::Closed { has_files: false }, Trailer(None)))
            }
            Err(_) => None,
        };
        match greeting {
            Some((Greeting::Open(heartbeat), Trailer(trailer))) => self.hear(&member, heartbeat, trailer),
            Some((Greeting::Closed { has_files }, _)) => {
                let mut peers = locked(&self.peers);
                if !matches!(peers.standing(&member), Some(Standing::Open(_))) {
                    peers.heard(&member, Standing::Closed { has_files }, None);
                }
            }
            None => {}
        }
        locked(&self.peers).greeting.remove(&member);
    }

    pub(crate) fn hear(
        self: &Arc<Self>,
        from: &NodeId,
        mut heartbeat: Heartbeat,
        trailers: Option<Trailers>,
    ) {
        let (trailer, splits, origin, archive) = match trailers {
            Some((trailer, Trailer(splits), Trailer(origin), Trailer(archive))) => {
                (Some(trailer), splits, origin, archive.flatten())
            }
            None => (None, None, None, None),
        };
        let names_own_folders = splits.is_some();
        let room_mib = splits.as_ref().map(|splits| splits.room_mib);
        let Splits { lineage, led, written, .. } = splits.unwrap_or_default();
        trailer.iter().for_each(|trailer| self.clock.heard(from, trailer.time_ms));
        let folder = self.disk.folder();
        if heartbeat.folders_seen.iter().any(|seen| seen.id == folder.id && seen.commits > folder.commits) {
            // It has forgotten votes and entries that it has acknowledged.
            self.is_restored.store(true, Ordering::Relaxed);
            self.disk.health.fail("the folder was restored from a copy");
            return;
        }
        if !names_own_folders {
            heartbeat.folders_seen.clear();
        }
        self.hear_store(from, &heartbeat, origin.as_ref());
        let (claims, store) = (std::mem::take(&mut heartbeat.claims), self.disk.store());
        let is_same_store = store.is_some() && heartbeat.store == store;
        // A recorded folder shows that its node has had this store.
        if is_same_store || store.is_none() {
            locked(&self.disk.seen).record(from, heartbeat.folder);
        }
        if is_same_store {
            self.learn_lineage(&lineage);
            self.learn_archive(archive);
            self.stamps().hear_written(written);
            self.learn_factor(trailer.as_ref().and_then(|trailer| trailer.factor));
            for shard in self.shards() {
                let hosted = heartbeat.replicas.iter().find(|hosted| hosted.shard == shard.number);
                hosted.into_iter().for_each(|hosted| shard.hear_follower(hosted));
            }
        }
        let mut peers = locked(&self.peers);
        let is_news = match peers.standing(from) {
            Some(Standing::Open(known)) => {
                let ids = |heartbeat: &Heartbeat| {
                    heartbeat.replicas.iter().map(|hosted| hosted.id).collect::<Vec<_>>()
                };
                let version = trailer.as_ref().map_or(1, |trailer| trailer.version);
                (known.store, known.is_stopping, ids(known), peers.version(from))
                    != (heartbeat.store, heartbeat.is_stopping, ids(&heartbeat), version)
            }
            _ => true,
        };
        peers.heard(from, Standing::Open(heartbeat), trailer);
        peers.heard_more(from, room_mib, origin);
        drop(peers);
        if is_news {
            self.news.notify_one();
        }
        let is_valid = |claim: &Claim| is_same_store && claim.shard < SHARDS_MAX;
        for claim in claims.into_iter().filter(is_valid) {
            if let Some(shard) = self.shard(claim.shard) {
                shard.hear_leader(&claim);
                if shard.close_if_obsolete(&claim) {
                    self.spawn(Arc::clone(self).delete_closed(shard));
                }
            }
            locked(&self.peers).claimed(claim, &led);
        }
        self.reshaped.notify_waiters();
    }

    pub(super) fn update_layout(&self, members: &[NodeId]) {
        let Some(store) = self.disk.store() else { return };
        let own_kinds: Vec<String> = self.kinds();
        let own_replicas: Vec<Hosted> = self.shards().iter().map(|shard| shard.hosted()).collect();
        let last_claimed = locked(&self.peers).last_claimed();
        let last = own_replicas.iter().map(|hosted| hosted.shard).fold(last_claimed, ShardId::max);
        let (preferences, peers) = (self.preferences(store, last), locked(&self.peers));
        let others: Vec<_> =
            peers.open().filter(|(node, peer)| peer.store == Some(store) && members.contains(node)).collect();
        let kinds: BTreeSet<_> = others.iter().flat_map(|(_, peer)| &peer.kinds).chain(&own_kinds).collect();
        let present = |node, is_stopping, version, own: &[String], replicas: &[Hosted]| Present {
            is_full: self.is_full(node),
            is_stopping,
            version,
            lacks_kind: own.len() < kinds.len(),
            replicas: replicas.iter().map(|hosted| (hosted.shard, hosted.id)).collect(),
        };
        let (version, factor) = (self.disk.version(), *locked(&self.factor));
        let own = present(&self.context.me, self.declines_leadership(), version, &own_kinds, &own_replicas);
        let only_this = BTreeMap::from([(self.context.me.clone(), own)]);
        let mut layout = Layout { preferences, present: only_this, version, factor };
        for (node, peer) in &others {
            let peer = present(node, peer.is_stopping, peers.version(node), &peer.kinds, &peer.replicas);
            layout.present.insert((*node).clone(), peer);
        }
        drop(peers);
        if **self.layout.borrow() != layout {
            self.layout.send_replace(Arc::new(layout));
        }
    }
}
