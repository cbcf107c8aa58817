//! The open store on one node: its replicas, and its view of the other nodes.

mod archiving;
mod audit;
mod catch_up;
mod checkpoints;
mod configuration;
mod doubt;
mod forwarding;
mod founding;
mod growth;
mod heartbeat;
mod hosting;
mod moves;
mod peers;
mod placement;
mod recovery;
mod report;
mod rivals;
mod serving;
mod shapes;
mod shard;
mod split;
mod survey;
mod transport;
mod upkeep;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use consensus::Outages;
use netkernel::host::Tasks;
use netkernel::host::watch;
use netkernel::{Net, NodeId, Peer, Responder, ServerName};
use serde::de::DeserializeOwned;
use tokio::sync::Notify;

use self::archiving::Archiving;
use self::audit::Audits;
use self::peers::Peers;
use self::placement::Layout;
pub use self::recovery::Recovery;
pub(crate) use self::recovery::has_quorum;
use self::rivals::Rivals;
use self::shard::Shard;
use self::upkeep::FullPeers;
use crate::archive::layout::GroupId;
use crate::clock::Clock;
use crate::disk::{Broken, Disk, Machine};
use crate::error::Error;
use crate::format::{
    Answer, Factor, Greeting, Lineage, Map, Request, SHARDS_MAX, ShardId, encode, server_name,
};
use crate::leader::{Application, Rounds};
use crate::router::{self, Router};
use crate::settings::{Rule, Settings, Topology};
use crate::status::Problem;
use crate::sync::locked;

/// What a node has besides its files.
pub(crate) struct Context {
    pub(crate) me: NodeId,
    pub(crate) net: Arc<dyn Net>,
    pub(crate) router: Arc<Router>,
    pub(crate) topology: Arc<dyn Topology>,
    pub(crate) application: Arc<dyn Application>,
}

pub(crate) struct Node {
    context: Context,
    settings: Settings,
    disk: Arc<Disk>,
    layer: ServerName,
    tasks: Tasks,
    shards: Mutex<BTreeMap<ShardId, Arc<Shard>>>,
    /// Held while a replica is created or deleted.
    hosting: tokio::sync::Mutex<()>,
    peers: Mutex<Peers>,
    rivals: Rivals,
    audits: Audits,
    full_peers: Mutex<FullPeers>,
    clock: Arc<Clock>,
    rounds: Arc<Rounds>,
    /// Shared, so that an unreachable node is logged once and not once for each shard.
    outages: Outages,
    /// What leaders place their replicas by.
    layout: watch::Sender<Arc<Layout>>,
    /// Something has changed that the other nodes should hear at once.
    news: Notify,
    /// The newest replication factor that an operator is known to have set.
    factor: Mutex<Option<Factor>>,
    lineage: Mutex<Lineage>,
    /// That, or what the leaders say about their splits, may have changed.
    reshaped: Notify,
    /// Held while a shard that this node leads splits.
    splitting: tokio::sync::Mutex<()>,
    is_upgrading: AtomicBool,
    is_stopping: AtomicBool,
    is_restored: AtomicBool,
    /// It has got its store from another node since it opened its files.
    has_joined: AtomicBool,
    pages_staged: AtomicU64,
    archiving: Archiving,
}

impl Node {
    pub(crate) async fn start(
        context: Context,
        settings: Settings,
        disk: Arc<Disk>,
        machines: Vec<Machine>,
    ) -> Arc<Self> {
        let tasks = Tasks::new("the durable store", context.net.panics()).supervised();
        let node = Arc::new(Self {
            context,
            settings,
            disk,
            layer: server_name(),
            tasks,
            shards: Mutex::default(),
            hosting: tokio::sync::Mutex::new(()),
            peers: Mutex::default(),
            rivals: Rivals::default(),
            audits: Audits::default(),
            full_peers: Mutex::default(),
            clock: Arc::default(),
            rounds: Arc::default(),
            outages: Outages::new("the durable store"),
            layout: watch::Sender::new(Arc::default()),
            news: Notify::new(),
            factor: Mutex::default(),
            lineage: Mutex::default(),
            reshaped: Notify::new(),
            splitting: tokio::sync::Mutex::new(()),
            is_upgrading: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
            is_restored: AtomicBool::new(false),
            has_joined: AtomicBool::new(false),
            pages_staged: AtomicU64::new(0),
            archiving: Archiving::default(),
        });
        // A start that is cancelled must leave no replica running, and no file locked.
        let unfinished = node.tasks.guard();
        node.tasks.spawn(Arc::clone(&node.disk.journal).run());
        // The supervisor finds the failure.
        let _broken = node.load_rivals().await;
        for machine in machines {
            // The supervisor finds the failure.
            let _broken = node.start_replica(machine).await;
        }
        // Its first answer to a peer then has all that its replicas prove.
        let _broken = node.follow_shapes();
        node.spawn(checkpoints::run(Arc::clone(&node)));
        node.spawn(Arc::clone(&node).watch_room());
        node.spawn(Arc::clone(&node).scrub());
        node.spawn(Arc::clone(&node).merge_files());
        node.spawn(Arc::clone(&node).free_replicas());
        node.spawn(Arc::clone(&node).return_space());
        node.tasks.spawn(heartbeat::run(Arc::clone(&node)));
        node.tasks.spawn(heartbeat::follow_sessions(Arc::clone(&node)));
        node.spawn(Arc::clone(&node).hash_marked_rows());
        node.tasks.spawn(Arc::clone(&node).audit_periodically());
        node.spawn(Arc::clone(&node).store_rivals());
        node.spawn(Arc::clone(&node).watch_archive());
        unfinished.disarm();
        node
    }

    /// Waits until this node can no longer use its files, or has lost a task.
    pub(crate) async fn failure(&self) -> Problem {
        netkernel::host::select! {
            () = self.disk.health.failed() => {}
            () = self.tasks.panicked() => {
                self.disk.health.fail("a task panicked, so it reopens them");
            }
        }
        match self.is_restored.load(Ordering::Relaxed) {
            true => Problem::RestoredFolder,
            false => self.disk.health.problem(),
        }
    }

    /// Returns when this node leads no shard that another voter could lead.
    pub(crate) async fn hand_over(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        self.news.notify_one();
        while self.shards().iter().any(|shard| shard.awaits_successor(&self.layout.borrow())) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Ends the tasks without a last checkpoint.
    pub(crate) fn abort(&self) {
        self.tasks.stop();
    }

    pub(crate) async fn stop(self: Arc<Self>) {
        self.tasks.end().await;
        let shards = std::mem::take(&mut *locked(&self.shards));
        for shard in shards.into_values() {
            shard.stop().await;
        }
        let health = self.disk.health.clone();
        let _broken = health.blocking(move || self.disk.close()).await;
    }

    /// `rest` is what follows the request in its message.
    pub(crate) fn handle(self: &Arc<Self>, peer: &Peer, request: Request, rest: &[u8], responder: Responder) {
        let (own, from) = (self.disk.store(), &peer.node.id);
        match request {
            Request::Hello(heartbeat) => {
                self.hear(from, heartbeat, postcard::from_bytes(rest).ok());
                let (mut heartbeat, trailer, splits, origin) = self.heartbeat();
                heartbeat.folders_seen = locked(&self.disk.seen).folders(from);
                let archive = self.archive_record();
                Answer::done(&(Greeting::Open(heartbeat), trailer, splits, origin, archive)).send(responder);
            }
            Request::Room { is_full } => {
                self.hear_room(from, is_full);
                Answer::done(&()).send(responder);
            }
            // A retry finds the store that serves, unless its caller belongs to this one.
            Request::Map | Request::Lead { .. } | Request::LeadAt { .. } if self.rejects_calls() => {
                Answer::Retry { leader: None, cause: self.rejection() }.send(responder);
            }
            Request::Map => match self.map() {
                Some(map) => {
                    let count = map.routes().last().map_or(0, |last| last.shard + 1);
                    let leaders = locked(&self.peers).leaders(count);
                    Answer::done(&(Map { store: map.store(), leaders }, self.lineage()))
                }
                None => Answer::retry(format_args!(
                    "the durable store is not founded: {}",
                    self.founding_waits_for()
                )),
            }
            .send(responder),
            Request::Lead { store, shard }
            | Request::LeadAt { store, shard, .. }
            | Request::Split { store, shard, .. }
            | Request::SetFlag { store, shard, .. }
            | Request::Replica { store, shard, .. }
                if own.is_none_or(|own| own.id != store || shard >= SHARDS_MAX) =>
            {
                Answer::retry(format_args!("`{}` is not part of this durable store", self.context.me))
                    .send(responder);
            }
            Request::SetFactor { store, copies } => match own.is_some_and(|own| own.id == store) {
                true => self.spawn(Arc::clone(self).commit_factor(copies, responder)),
                false => Answer::retry("it is not part of this durable store").send(responder),
            },
            Request::RecordArchive(record) => self.spawn(Arc::clone(self).commit_archive(record, responder)),
            Request::RenewImage { store, shard, generation, base } => {
                self.renew_image(GroupId { store, shard, generation }, base);
                Answer::done(&()).send(responder);
            }
            Request::Lead { shard, .. } => self.lead((shard, None), peer.role, rest, responder),
            Request::LeadAt { shard, depth, stamp, .. } => {
                if self.settings.rules.keep(Rule::StampRequests) {
                    self.stamps().hear(stamp);
                }
                self.lead((shard, depth), peer.role, rest, responder);
            }
            Request::Split { shard, depth, .. } => self.begin_split(shard, depth).send(responder),
            Request::SetFlag { shard, flag, is_set, .. } => {
                self.tasks.spawn(Arc::clone(self).commit_flag(shard, (flag, is_set), responder));
            }
            // Pages of snapshots would pile up.
            Request::Replica { .. } if self.disk.pressure().is_stalled => {
                Answer::retry(format_args!("the disk of `{}` has stalled", self.context.me)).send(responder);
            }
            Request::Replica { shard, request, .. } => self.replicate(from, shard, request, responder),
        }
    }

    /// Sends one request to a node, which may be this one.
    async fn ask<R: DeserializeOwned>(
        &self,
        to: &NodeId,
        request: &Request,
        within: Duration,
    ) -> Result<R, Error> {
        let reply = self.context.net.call(to, &self.layer, encode(request), within).await;
        Answer::decode(&reply.map_err(|error| router::unreachable(to, &error))?)
    }

    fn shard(&self, shard: ShardId) -> Option<Arc<Shard>> {
        locked(&self.shards).get(&shard).cloned()
    }

    fn shards(&self) -> Vec<Arc<Shard>> {
        locked(&self.shards).values().cloned().collect()
    }

    /// A task that finds the disk broken just ends: the supervisor stops the node.
    fn spawn(&self, task: impl Future<Output = Result<(), Broken>> + Send + 'static) {
        self.tasks.spawn(async move {
            let _broken = task.await;
        });
    }
}
