//! What a node knows about the shards that splits have made, and where their replicas belong.

use std::sync::{Arc, Mutex};

use netkernel::{NodeId, host};

use super::peers::Standing;
use super::shard::Shard;
use super::{Node, hosting, recovery};
use crate::disk::Broken;
use crate::format::{Led, Lineage, Shape, ShardId, ShardMap, SplitStage, StoreInfo, rows};
use crate::settings::Preferences;
use crate::sync::locked;

/// The splits and recoveries that a node has heard of. It only grows.
#[derive(Default)]
pub(super) struct KnownLineage(Mutex<Lineage>);

impl KnownLineage {
    pub(super) fn get(&self) -> Lineage {
        locked(&self.0).clone()
    }

    pub(super) fn map(&self, store: StoreInfo) -> ShardMap {
        locked(&self.0).map(store)
    }
}

pub(super) fn learn_lineage(node: &Node, lineage: &Lineage) {
    let Some(store) = node.disk.store() else { return };
    if locked(&node.lineage.0).merge(store, lineage) {
        node.news.notify_one();
        node.reshaped.notify_waiters();
    }
    node.context.router.learn_lineage(store.id, &node.lineage());
}

/// Learns from this node's replicas, and deletes those of abandoned and undone children. It runs before each heartbeat.
pub(super) fn follow(node: &Arc<Node>) -> Result<(), Broken> {
    let (mut lineage, shards) = (node.lineage(), node.shards());
    // An empty replica has the shape of a shard that has never split.
    for shard in shards.iter().filter(|shard| shard.machine.rows.applied_index().is_some()) {
        lineage.add(shard.store, (shard.number, shard.generation), shard.shape()?);
    }
    learn_lineage(node, &lineage);
    for shard in shards.into_iter().filter(|shard| !shard.machine.log.is_closed()) {
        if shard.is_undone(node) && shard.is_undone_for_good(node) {
            host::reached("the child of an undone split is deleted");
            tracing::warn!(
                shard = shard.number,
                "deleting a replica whose split a forced recovery has undone"
            );
        } else if shard.is_closed() && shard.is_abandoned(node) {
            host::reached("the child of an abandoned split is deleted");
        } else {
            continue;
        }
        shard.machine.log.close();
        node.spawn(hosting::delete_closed(Arc::clone(node), shard));
    }
    Ok(())
}

/// For all shards up to `last`, whether or not they exist. A split moves no replica of an older shard.
pub(super) fn preferences(node: &Node, store: StoreInfo, last: ShardId) -> Preferences {
    let founding = node.context.topology.preferences(store.shards);
    if last < store.shards {
        return founding;
    }
    let mut all = Vec::clone(&founding);
    while all.len() <= usize::from(last) && !all.is_empty() {
        let count = ShardId::try_from(2 * all.len()).expect("a store has few shards");
        for nodes in node.context.topology.preferences(count).iter().skip(all.len()) {
            // The topology spreads only the leaders of one depth. This changes the leader, and not the replicas.
            let led = |at: &usize| all.iter().filter(|older| older.first() == nodes.get(*at)).count();
            let leader = (0..nodes.len().min(store.copies.into())).min_by_key(led);
            let mut nodes = nodes.clone();
            leader.into_iter().for_each(|leader| nodes[..=leader].rotate_right(1));
            all.push(nodes);
        }
        all.resize(count.into(), Vec::new());
    }
    Arc::new(all)
}

impl Shard {
    /// As it is applied.
    pub(super) fn shape(&self) -> Result<Shape, Broken> {
        let shape = self.read_row(&rows::SHAPE)?.unwrap_or(Shape::initial(self.store, self.number));
        let birth = self.store.birth(self.number).depth + u8::from(shape.stage == SplitStage::Decided);
        self.machine
            .disk
            .health
            .parsed((birth..=crate::format::DEPTH_MAX).contains(&shape.depth).then_some(shape))
    }

    pub(super) fn is_closed(&self) -> bool {
        self.shape().is_ok_and(|shape| shape.stage == SplitStage::Closed)
    }

    pub(super) fn grows(&self) -> Result<bool, Broken> {
        Ok(self.machine.rows.get(&rows::GROWS)?.is_some_and(|row| row != rows::STOPPED))
    }

    pub(super) fn is_read_only(&self) -> Result<bool, Broken> {
        Ok(self.read_row::<()>(&rows::READ_ONLY)?.is_some())
    }

    /// What its parent has committed, at some time.
    pub(super) fn shape_of_parent(&self, node: &Node) -> Option<Shape> {
        Some(locked(&node.peers).led(self.store.parent(self.number)?)?.shape)
    }

    pub(super) fn is_undone(&self, node: &Node) -> bool {
        locked(&node.lineage.0).is_undone(self.store, (self.number, self.generation))
    }

    /// Its rows may be needed yet if the recovered ancestor is lost too, or if a silent member knows of a later recovery.
    fn is_undone_for_good(&self, node: &Node) -> bool {
        let Ok(hosts) = recovery::hosts(node) else { return false };
        // A heartbeat reaches the lineage before it reaches the peers.
        let (peers, lineage) = (locked(&node.peers), node.lineage());
        let is_heard = |host: &NodeId| {
            *host == node.context.me || matches!(peers.standing(host), Some(Standing::Open(_)))
        };
        let is_led = |ancestor| {
            let claim = peers.claim(ancestor).filter(|(_, is_current)| *is_current);
            claim.is_some_and(|(claim, _)| claim.leader.generation == lineage.generation_of(ancestor))
        };
        hosts.iter().all(is_heard)
            && lineage.undone_by(self.store, (self.number, self.generation)).is_some_and(is_led)
    }

    /// Returns when a recovery is known to have given its keys to another Raft group or the node rejects calls, or when
    /// that is no longer so.
    pub(super) async fn await_superseded(&self, node: &Node, is_superseded: bool) {
        loop {
            let reshaped = node.reshaped.notified();
            let is_replaced = locked(&node.lineage.0).generation_of(self.number) > self.generation;
            if (is_replaced || self.is_undone(node) || node.rivals.rejects_calls()) == is_superseded {
                return;
            }
            reshaped.await;
        }
    }

    /// Whether its parent has begun a later attempt without having decided this one.
    fn is_abandoned(&self, node: &Node) -> bool {
        let birth = self.store.birth(self.number).depth;
        self.shape_of_parent(node)
            .is_some_and(|parent| parent.depth < birth && parent.attempt > self.generation)
    }

    /// `None` unless it leads.
    pub(super) fn led(&self, node: &Node) -> Option<Led> {
        self.replica.leading()?;
        let (layout, status) = (Arc::clone(&node.layout.borrow()), self.replica.status());
        let placement = self.placement(&layout, &status);
        let is_alive = |id| id == self.replica.id() || placement.is_alive(id);
        let lacks_quorum = status
            .membership
            .voters
            .iter()
            .any(|voters| voters.iter().filter(|id| is_alive(**id)).count() <= voters.len() / 2);
        let split = locked(&self.split).clone();
        let archived = self.uploads.archived();
        Some(Led {
            shard: self.number,
            shape: self.shape().ok()?,
            grows: self.grows().ok()?,
            split,
            lacks_quorum,
            version: self.version().ok()?,
            is_read_only: self.is_read_only().ok()?,
            archived: node.settings.archive.as_ref().map(|_| archived.unwrap_or_default()),
        })
    }
}
