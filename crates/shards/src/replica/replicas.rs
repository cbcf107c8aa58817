//! The replicas that a node has. They are created and deleted one at a time.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use consensus::{Config, Replica};

use super::hosting::REQUEST_WITHIN;
use super::shard::Shard;
use super::transport::Link;
use super::{Node, archiving, configuration, doubt, staging};
use crate::disk::{Broken, Machine};
use crate::format::{ShardId, rows};
use crate::sync::locked;

#[derive(Default)]
pub(super) struct Replicas {
    by_shard: Mutex<BTreeMap<ShardId, Arc<Shard>>>,
    hosting: tokio::sync::Mutex<()>,
}

/// The right to create and delete replicas.
pub(super) struct Hosting<'a> {
    node: &'a Arc<Node>,
    _alone: tokio::sync::MutexGuard<'a, ()>,
}

impl Replicas {
    pub(super) fn get(&self, shard: ShardId) -> Option<Arc<Shard>> {
        locked(&self.by_shard).get(&shard).cloned()
    }

    pub(super) fn all(&self) -> Vec<Arc<Shard>> {
        locked(&self.by_shard).values().cloned().collect()
    }

    /// The node's tasks have ended.
    pub(super) async fn stop(&self) {
        let shards = std::mem::take(&mut *locked(&self.by_shard));
        for shard in shards.into_values() {
            shard.stop().await;
        }
    }
}

impl<'a> Hosting<'a> {
    pub(super) async fn begin(node: &'a Arc<Node>) -> Self {
        Self { node, _alone: node.replicas.hosting.lock().await }
    }

    pub(super) async fn start(&self, machine: Machine) -> Result<Arc<Shard>, Broken> {
        let node = self.node;
        let store = node.disk.store().expect("a node joins a store before it has a replica");
        let (id, machine) = (machine.rows.stored().id, Arc::new(machine));
        let link = Arc::new(Link::new(node, store.id, machine.shard));
        let catch_ups = Arc::clone(&link.catch_ups);
        let config = Config::default().lease(LEASE).request_timeout(REQUEST_WITHIN);
        let replica = Replica::start(id, config, machine.log.clone(), Arc::clone(&machine), link).await;
        let replica = replica.map_err(|error| node.disk.health.fail(error))?;
        let shard = Shard::start(node, store, replica, machine, catch_ups);
        if shard.replica.is_in_doubt() {
            shard.tasks.spawn(doubt::resolve(Arc::clone(node), Arc::clone(&shard)));
        }
        configuration::learn_factor(node, shard.read_row(&rows::FACTOR)?);
        archiving::learn_archive(node, shard.read_row(&rows::ARCHIVE)?);
        locked(&node.replicas.by_shard).insert(shard.number, Arc::clone(&shard));
        node.news.notify_one();
        Ok(shard)
    }

    pub(super) async fn delete(&self, shard: &Shard) -> Result<(), Broken> {
        let node = self.node;
        self.retire(shard).await?;
        let (disk, number) = (Arc::clone(&node.disk), shard.number);
        node.disk.health.blocking(move || disk.delete(number)).await?;
        node.news.notify_one();
        Ok(())
    }

    /// Stops a replica for good, and leaves its rows on disk.
    pub(super) async fn retire(&self, shard: &Shard) -> Result<(), Broken> {
        let node = self.node;
        shard.stop().await;
        locked(&node.replicas.by_shard).remove(&shard.number);
        let staged = shard.staging.lock().await.take();
        staging::unstage(node, staged).await
    }
}

/// How long a voter refuses other candidates after it has heard from its leader. It must exceed a round trip, and be shorter
/// than the silence after which followers campaign.
const LEASE: Duration = Duration::from_secs(1);
