//! A bank of durable servers under a nemesis.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use clusterluck::durable::{Kind, Problem, Rule, Settings, Store};
use clusterluck::sim::bank::{self, Account};
use clusterluck::sim::{self, Faults, Nodes, SECOND, Simulation, World};
use clusterluck::{Builder, client};

/// Four nodes and a client, all with load on the accounts. The journal is tiny, so that replicas which lag need snapshots, and
/// replicas compare their rows often.
pub(crate) async fn start(world: &World, without: Option<Rule>) -> sim::Result<Nodes<Store>> {
    let service = move |builder: Builder| async move {
        let open = builder.start().await?.durable().founder("n1").shards(4);
        let settings =
            |settings: Settings| settings.journal_bytes(16 << 10).audit_period(10 * SECOND).without(without);
        let store = open.settings(settings).open().await?;
        // Shorter than most hangs of the nemesis, so that turns are ended too.
        store.spawn("accounts", Kind::new(Account::new).turn_timeout(SECOND / 2))?;
        Ok(store)
    };
    let nodes = world.start(4, service).await?;
    let clients = world.start(1, |builder: client::Builder| async { Ok(builder.connect().await?) }).await?;
    // A founder that loses its disk before it has a second replica takes the store with it, though no write.
    nodes.on("n1", |store| async move { store.ready(30 * SECOND).await }).await??;
    nodes.each(|store| bank::load(store.kind("accounts")));
    clients.each(|client| bank::load(client.durable("accounts")));
    Ok(nodes)
}

/// The faults last for `storm`. Then the cluster has `recovery` to serve everybody again, and the books must balance.
///
/// Odd seeds shrink the limits. The summary counts the `branches`.
pub(crate) fn simulation(
    faults: Faults,
    storm: Duration,
    recovery: Duration,
    branches: &'static [&str],
) -> Simulation {
    Simulation::new(move |world| {
        let faults = faults.clone();
        async move {
            if world.seed() % 2 == 1 {
                world.shrink_limits();
            }
            branches.iter().for_each(|branch| world.must_reach(branch));
            let nodes = start(&world, None).await?;
            nodes.each(|store| bank::rollbacks_and_deletions(store.kind("accounts")));
            nodes.each(|store| bank::registers(store.registers("registers")));
            world.nemesis(faults, storm).await;
            world.settle(recovery).await?;
            // A rebuild would hide a fault that makes replicas differ.
            world.always(rebuilt(&nodes).await?.len() <= 1, "only the damaged node is rebuilt");
            let differs = |problem: &Problem| matches!(problem, Problem::ReplicasDiffer { .. });
            world.always(
                !problems(&nodes).await?.iter().any(differs),
                "a quorum of replicas has the same rows",
            );
            let audit = |store: Arc<Store>| async move { bank::audit(&store.kind("accounts")).await };
            match nodes.on(&world.members()[0], audit).await? {
                Ok(()) => Ok(()),
                Err(error) => Err(format!("{error}; the nodes report {:?}", problems(&nodes).await?).into()),
            }
        }
    })
}

async fn problems(nodes: &Nodes<Store>) -> sim::Result<Vec<Problem>> {
    let mut problems = Vec::new();
    for node in nodes.names() {
        let status = nodes.on(&node, |store| async move { store.status() }).await?;
        problems.extend(status.into_iter().flat_map(|status| status.problems));
    }
    Ok(problems)
}

/// The nodes that have set their files aside.
pub(crate) async fn rebuilt(nodes: &Nodes<Store>) -> sim::Result<Vec<String>> {
    let mut rebuilt = Vec::new();
    for node in nodes.names() {
        let has_set_aside =
            nodes.on(&node, |_| async { storage::exists(Path::new("/data/durable/state.redb.damaged")) });
        rebuilt.extend(has_set_aside.await?.then_some(node));
    }
    Ok(rebuilt)
}

/// No fault of the nemesis changes a row, because every read is verified. So this branch shows a fault of the store.
pub(crate) const DIVERGENCE: &str = "a replica differs from its quorum";
/// The rare branches that are counted. The bank reaches all but the first.
pub(crate) const BRANCHES: &[&str] = &[
    DIVERGENCE,
    "the gate is full",
    "the outbox is full",
    "a row expires",
    "a snapshot has several pages",
    "a quorum of replicas has one hash",
];
