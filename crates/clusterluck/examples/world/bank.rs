//! A bank of durable servers under a nemesis.

use std::time::Duration;

use clusterluck::durable::{Kind, Rule, Store};
use clusterluck::sim::bank::{self, Account};
use clusterluck::sim::{self, Faults, Nodes, SECOND, Simulation, World};
use clusterluck::{Builder, client};

/// Four nodes and a client, all with load on the accounts. The journal is tiny, so that replicas which lag need snapshots.
pub(crate) async fn start(world: &World, without: Option<Rule>) -> sim::Result<Nodes<Store>> {
    let service = move |builder: Builder| async move {
        let open = builder.start().await?.durable().founder("n1").shards(4);
        let store =
            open.settings(|settings| settings.journal_bytes(16 << 10).without(without)).open().await?;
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
pub(crate) fn simulation(
    faults: Faults,
    storm: Duration,
    recovery: Duration,
    without: Option<Rule>,
) -> Simulation {
    Simulation::new(move |world| {
        let faults = faults.clone();
        async move {
            let nodes = start(&world, without).await?;
            nodes.each(|store| bank::rollbacks_and_deletions(store.kind("accounts")));
            nodes.each(|store| bank::registers(store.registers("registers")));
            world.nemesis(faults, storm).await;
            world.settle(recovery).await?;
            nodes
                .on(&world.members()[0], |store| async move { bank::audit(&store.kind("accounts")).await })
                .await?
        }
    })
}
