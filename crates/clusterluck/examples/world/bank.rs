//! A bank of durable servers under a nemesis.

use std::sync::Arc;
use std::time::Duration;

use clusterluck::durable::{Kind, Part, Rule, Settings, ShardStatus, Store};
use clusterluck::sim::bank::{self, Account};
use clusterluck::sim::{self, Fault, Faults, Nodes, SECOND, Simulation, World};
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
            audit(&world, &nodes).await
        }
    })
}

/// The replication factor of five nodes changes before each of three storms. No disk is destroyed, because one replica is among the
/// factors, and the members stay.
pub(crate) fn changing_factor(faults: Faults, storm: Duration, recovery: Duration) -> Simulation {
    let faults = faults.without(Fault::MEMBERSHIP).without([Fault::LostDisk]);
    Simulation::new(move |world| {
        let faults = faults.clone();
        async move {
            let nodes = start(&world, None).await?;
            let _fifth = world.join();
            for copies in if world.seed() % 2 == 0 { [5, 1, 3] } else { [1, 5, 3] } {
                let change =
                    move |store: Arc<Store>| async move { store.set_replication_factor(copies).await };
                while !matches!(nodes.on("n1", change).await, Ok(Ok(()))) {
                    world.run_for(SECOND).await;
                }
                world.nemesis(faults.clone(), storm / 3).await;
            }
            world.settle(recovery).await?;
            audit(&world, &nodes).await
        }
    })
}

async fn audit(world: &World, nodes: &Nodes<Store>) -> sim::Result {
    let audit = |store: Arc<Store>| async move { bank::audit(&store.kind("accounts")).await };
    if let Err(error) = nodes.on(&world.members()[0], audit).await? {
        return Err(format!("{error}; the nodes report {:?}", unhealthy(nodes).await).into());
    }
    check_healing(world, nodes, HEALING).await?;
    check_rebuilds(world)
}

/// Calls succeed with a bare quorum. This requires that every shard has all its voters again, and that no node reports a problem.
pub(crate) async fn check_healing(world: &World, nodes: &Nodes<Store>, within: Duration) -> sim::Result {
    let deadline = world.elapsed() + within;
    while let Some(report) = unhealthy(nodes).await {
        if world.elapsed() >= deadline {
            return Err(format!("the store has not healed: {report}").into());
        }
        world.run_for(SECOND).await;
    }
    Ok(())
}

async fn unhealthy(nodes: &Nodes<Store>) -> Option<String> {
    for node in nodes.names() {
        let Ok(Some(status)) = nodes.on(&node, |store| async move { store.status() }).await else {
            return Some(format!("{node} has no store"));
        };
        let is_whole = |shard: &ShardStatus| {
            shard.is_serving
                && matches!(shard.here, Part::None | Part::Voter)
                && shard.replicas.len() == usize::from(status.copies)
                && shard.replicas.iter().all(|replica| replica.is_voter && replica.behind.is_some())
        };
        if !status.problems.is_empty() {
            return Some(format!("{node} reports {:?}", status.problems));
        }
        if let Some(shard) = status.shards.iter().find(|shard| !is_whole(shard)) {
            return Some(format!("{node} sees {shard:?}"));
        }
    }
    None
}

/// A rebuild would hide a fault of the store. No fault of the nemesis changes a row, because every read is verified.
pub(crate) fn check_rebuilds(world: &World) -> sim::Result {
    let differing = world.reached_by(DIVERGENCE);
    let mut rebuilt = world.reached_by(REBUILD);
    rebuilt.retain(|node| !world.was_damaged(node));
    if differing.is_empty() && rebuilt.is_empty() {
        return Ok(());
    }
    Err(format!("differs from its quorum: {differing:?}; rebuilt without damage: {rebuilt:?}").into())
}

/// The scrub may find damage just as the run ends.
const HEALING: Duration = Duration::from_secs(60);
const DIVERGENCE: &str = "a replica differs from its quorum";
pub(crate) const REBUILD: &str = "damaged files are set aside";
pub(crate) const SCRUB: &str = "a scrub has read all files";
/// The rare branches that are counted.
pub(crate) const BRANCHES: &[&str] = &[
    "the gate is full",
    "the outbox is full",
    "a row expires",
    "a snapshot has several pages",
    "a quorum of replicas has one hash",
    "a doubt is resolved",
    SCRUB,
    REBUILD,
];
