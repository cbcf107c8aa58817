//! Transactions and plain calls under a nemesis.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clusterluck::Builder;
use clusterluck::durable::names::Server;
use clusterluck::durable::{Caller, Kind, Store};
use clusterluck::sim::transactions::{self, Ledger};
use clusterluck::sim::{self, SECOND, World};

use crate::harness::{COMPARED, Plan, Stage, Story, TURN_TIMEOUT, app, open};

pub const STORY: Story = Story {
    name: "transactions",
    branches: &[
        COMPARED,
        "a transaction is attempted again",
        "a new leader locks a prepared key",
        "a locked key asks its home",
    ],
    storm: Duration::from_secs(12),
    recovery: Duration::from_secs(10),
    run: |world, plan| Box::pin(run(world, plan)),
};

/// Two of four seeds have two shards, and the others four.
async fn run(world: World, plan: Plan) -> sim::Result<Stage> {
    let shards = if world.seed() % 4 < 2 { 2 } else { 4 };
    let stage = Stage::start(&world, move |builder| member(builder, shards)).await?;
    let is_stormy = Arc::new(AtomicBool::new(true));
    stage.everywhere(&is_stormy, load);
    world.nemesis(plan.faults, plan.storm).await;
    is_stormy.store(false, Ordering::Relaxed);
    world.settle(plan.recovery).await?;
    for node in stage.nodes.names() {
        let status = stage.nodes.on(&node, |store| async move { store.status() }).await?;
        world.always(
            status.is_some_and(|status| status.counts.locked_keys == 0),
            "no key stays locked once the faults end",
        );
    }
    stage.audit(|caller| transactions::audit(caller, KIND)).await
}

async fn member(builder: Builder, shards: u16) -> sim::Result<Store> {
    let kind = Kind::new(Ledger::new).turn_timeout(TURN_TIMEOUT);
    open(app(shards).server_with(Server::named(KIND), kind), builder).await
}

/// Callers rest while the cluster recovers, which saves most of a seed's work. Then each runs a few more operations.
async fn load(is_stormy: Arc<AtomicBool>, caller: Caller) {
    transactions::load(caller.clone(), KIND, || is_stormy.load(Ordering::Relaxed)).await;
    let (world, mut left) = (World::current().expect("it runs in a simulation"), 0..3);
    while !world.is_settled() {
        world.run_for(SECOND / 2).await;
    }
    transactions::load(caller, KIND, || left.next().is_some()).await;
}

const KIND: &str = "ledgers";
