//! What all stories of the durable store share: their cluster, and the checks at their end.

use std::sync::Arc;
use std::time::Duration;

use clusterluck::app::App;
use clusterluck::durable::{Caller, Error, Store};
use clusterluck::netkernel::BoxFuture;
use clusterluck::sim::{self, Fault, Faults, Nodes, SECOND, Simulation, World};
use clusterluck::{Builder, Client, client};

use crate::health::{check_due_items, check_healing, check_rebuilds, unhealthy};
use crate::{
    archive, bank, changes, collections, fleet, migration, operations, transactions, upkeep, workers,
    workflows,
};

pub const STORIES: [Story; 13] = [
    archive::STORY,
    bank::STORY,
    bank::FACTOR,
    bank::UPGRADE,
    changes::STORY,
    collections::STORY,
    fleet::STORY,
    migration::STORY,
    operations::STORY,
    transactions::STORY,
    upkeep::STORY,
    workers::STORY,
    workflows::STORY,
];

#[derive(Clone, Copy)]
pub struct Story {
    pub name: &'static str,
    /// The rare branches that its seeds must reach.
    pub branches: &'static [&'static str],
    /// How long the faults last.
    pub storm: Duration,
    /// How long the cluster then has to serve everybody again.
    pub recovery: Duration,
    /// Runs the load and the faults, and audits the story's own promises.
    pub run: fn(World, Plan) -> BoxFuture<'static, sim::Result<Stage>>,
}

pub struct Plan {
    pub faults: Faults,
    pub storm: Duration,
    pub recovery: Duration,
}

impl Plan {
    /// Its faults, without those of clocks in a seed that [has true clocks](has_true_clocks).
    pub(crate) fn faults_for_measuring(&self, world: &World) -> Faults {
        let of_clocks = [Fault::ClockJump, Fault::ClockLeap, Fault::ClockDrift];
        self.faults.clone().without(of_clocks.into_iter().filter(|_| has_true_clocks(world)))
    }
}

/// Whether a story can measure durations in this seed.
pub(crate) fn has_true_clocks(world: &World) -> bool {
    world.seed().is_multiple_of(3)
}

impl Story {
    /// Odd seeds shrink the limits.
    pub fn simulation(self, faults: Faults) -> Simulation {
        Simulation::new(move |world| {
            let plan = Plan { faults: faults.clone(), storm: self.storm, recovery: self.recovery };
            async move {
                if world.seed() % 2 == 1 {
                    world.shrink_limits();
                }
                for branch in self.branches {
                    world.must_reach(branch);
                }
                let stage = (self.run)(world.clone(), plan).await?;
                check_healing(&world, &stage.nodes, HEALING).await?;
                check_due_items(&world, &stage.nodes, HEALING).await?;
                check_rebuilds(&world)
            }
        })
    }

    /// With the times of the test suite.
    #[must_use]
    pub fn short(self) -> Self {
        Self { storm: 12 * SECOND, recovery: 10 * SECOND, ..self }
    }
}

/// Four nodes and a client.
pub struct Stage {
    pub nodes: Nodes<Store>,
    pub clients: Nodes<Client>,
}

impl Stage {
    pub async fn start<F>(
        world: &World,
        member: impl Fn(Builder) -> F + Send + Sync + 'static,
    ) -> sim::Result<Self>
    where
        F: Future<Output = sim::Result<Store>> + Send + 'static,
    {
        let nodes = world.start(4, member).await?;
        let clients =
            world.start(1, |builder: client::Builder| async { Ok(builder.connect().await?) }).await?;
        // A founder that loses its disk before it has a second replica takes the store with it, though no write.
        nodes.on("n1", |store| async move { store.ready(30 * SECOND).await }).await??;
        let stage = Self { nodes, clients };
        if has_splits(world) {
            stage.split_shards(world);
        }
        Ok(stage)
    }

    pub(crate) fn split_shards(&self, world: &World) {
        world.must_reach("a shard splits");
        let world = world.clone();
        self.nodes.each(move |store| split_shards(world.clone(), store));
    }

    /// Runs a load on each node and on the client, with a clone of `shared`.
    pub fn everywhere<T, F>(&self, shared: &T, load: fn(T, Caller) -> F)
    where
        T: Clone + Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let of_nodes = shared.clone();
        self.nodes.each(move |store| load(of_nodes.clone(), Caller::clone(&store)));
        self.on_the_client(shared, load);
    }

    pub fn on_the_client<T, F>(&self, shared: &T, load: fn(T, Caller) -> F)
    where
        T: Clone + Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let shared = shared.clone();
        self.clients.each(move |client| load(shared.clone(), client.durable_store().clone()));
    }

    /// Runs a story's audit on the client.
    pub async fn audit<F>(self, audit: impl FnOnce(Caller) -> F + Send + 'static) -> sim::Result<Self>
    where
        F: Future<Output = sim::Result> + Send + 'static,
    {
        match self.clients.on("c1", |client: Arc<Client>| audit(client.durable_store().clone())).await? {
            Ok(()) => Ok(self),
            Err(error) => Err(format!("{error}; the nodes report {:?}", unhealthy(&self.nodes).await).into()),
        }
    }
}

/// Every other million of seeds has splits.
pub(crate) fn has_splits(world: &World) -> bool {
    world.seed() / SPLITTING_SEED % 2 == 1
}

/// An operator on each node, who asks for splits at any moment.
async fn split_shards(world: World, store: Arc<Store>) {
    loop {
        tokio::time::sleep(Duration::from_millis(500 + world.random().below(8_000))).await;
        let shards = store.status().map_or_default(|status| status.shards);
        if (1..SHARDS_MAX).contains(&shards.len()) {
            let shard =
                &shards[usize::try_from(world.random().below(shards.len() as u64)).expect("it is an index")];
            let _it_may_be_refused = store.split(shard.shard, shard.depth).await;
        }
    }
}

/// The journal is tiny, so that replicas which lag need snapshots, and replicas compare their rows often.
pub fn app(shards: u16) -> App {
    App::new().shards(shards).settings(|store| store.journal_bytes(16 << 10).audit_period(10 * SECOND))
}

/// Starts a node, which the world keeps until its process ends.
pub async fn open(app: App, builder: Builder) -> sim::Result<Store> {
    Ok(app.start(builder).await?.store().clone())
}

pub async fn back_up(store: &Caller) -> Result<Vec<u8>, Error> {
    let mut backup = store.backup().await?;
    let mut file = Vec::new();
    while let Some(chunk) = backup.chunk().await? {
        file.extend(chunk);
    }
    Ok(file)
}

/// Every story has this branch, because its replicas would otherwise agree without being compared.
pub(crate) const COMPARED: &str = "a quorum of replicas has one hash";
/// Shorter than most hangs of the nemesis, so that turns are ended too.
pub(crate) const TURN_TIMEOUT: Duration = Duration::from_millis(500);
/// The scrub may find damage just as the run ends.
pub(crate) const HEALING: Duration = Duration::from_secs(60);
/// The first seed that has splits.
pub const SPLITTING_SEED: u64 = 1_000_000;
const SHARDS_MAX: usize = 6;
