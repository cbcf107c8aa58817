//! A bank of durable servers under a nemesis.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clusterluck::durable::names::Server;
use clusterluck::durable::{Caller, Kind, Problem, Settings, Store};
use clusterluck::sim::bank::{self, Account};
use clusterluck::sim::{self, Fault, SECOND, World};

use crate::harness::{COMPARED, HEALING, Plan, Stage, Story, TURN_TIMEOUT, app, open};
use crate::health::{REBUILD, check_healing};

pub const STORY: Story = Story {
    name: "durable",
    branches: &[
        COMPARED,
        "the gate is full",
        "the outbox is full",
        "a row expires",
        "a snapshot has several pages",
        "a doubt is resolved",
        SCRUB,
        "sorted files are merged",
        "the journal is renewed",
        "rows have moved from state.redb to a sorted file",
        REBUILD,
    ],
    storm: Duration::from_secs(30),
    recovery: Duration::from_secs(20),
    run: |world, plan| Box::pin(run(world, plan)),
};

pub const FACTOR: Story = Story {
    name: "factor",
    branches: &[COMPARED],
    storm: Duration::from_secs(30),
    recovery: Duration::from_secs(20),
    run: |world, plan| Box::pin(change_factor(world, plan)),
};

pub const UPGRADE: Story = Story {
    name: "upgrade",
    branches: &[COMPARED],
    storm: Duration::from_secs(12),
    recovery: Duration::from_secs(10),
    run: |world, plan| Box::pin(raise_version(world, plan)),
};

/// All machines have load on the accounts.
pub async fn start(
    world: &World,
    settings: impl Fn(Settings) -> Settings + Send + Sync + 'static,
) -> sim::Result<Stage> {
    let member = move |builder| {
        let app = app(4)
            .settings(&settings)
            .server_with(Server::named(KIND), Kind::new(Account::new).turn_timeout(TURN_TIMEOUT));
        open(app, builder)
    };
    let stage = Stage::start(world, member).await?;
    stage.everywhere(&KIND, |kind, store| bank::load(store.kind(kind)));
    Ok(stage)
}

async fn run(world: World, plan: Plan) -> sim::Result<Stage> {
    let stage = start(&world, |settings| settings).await?;
    stage.nodes.each(|store| bank::rollbacks_and_deletions(store.kind(KIND)));
    stage.nodes.each(|store| bank::registers(store.registers("registers")));
    world.nemesis(plan.faults, plan.storm).await;
    world.settle(plan.recovery).await?;
    stage.audit(audit).await
}

/// The replication factor of five nodes changes before each of three storms. No disk is destroyed, because one replica is among the
/// factors, and the members stay.
async fn change_factor(world: World, plan: Plan) -> sim::Result<Stage> {
    let faults = plan.faults.without(Fault::MEMBERSHIP).without([Fault::LostDisk]);
    let stage = start(&world, |settings| settings).await?;
    let _fifth = world.join();
    for copies in if world.seed().is_multiple_of(2) { [5, 1, 3] } else { [1, 5, 3] } {
        let change = move |store: Arc<Store>| async move { store.set_replication_factor(copies).await };
        while !matches!(stage.nodes.on("n1", change).await, Ok(Ok(()))) {
            world.run_for(SECOND).await;
        }
        world.nemesis(faults.clone(), plan.storm / 3).await;
    }
    world.settle(plan.recovery).await?;
    stage.audit(audit).await
}

/// One node holds the store's version, and restarts without that setting during the storm. The members stay.
async fn raise_version(world: World, plan: Plan) -> sim::Result<Stage> {
    let is_held = Arc::new(AtomicBool::new(true));
    let holds = Arc::clone(&is_held);
    let settings = move |settings: Settings| {
        let is_holder = ::sim::Machine::current().is_some_and(|machine| machine.name() == HOLDER);
        settings.hold_version(is_holder && holds.load(Ordering::Relaxed))
    };
    let stage = start(&world, settings).await?;
    world.run_for(SECOND).await;
    check_version(&stage, 1).await?;
    let release = async {
        world.run_for(plan.storm * u32::try_from(world.random().below(75)).expect("it is small") / 100).await;
        is_held.store(false, Ordering::Relaxed);
        world.kill(HOLDER);
        world.restart(HOLDER);
    };
    tokio::join!(world.nemesis(plan.faults.clone().without(Fault::MEMBERSHIP), plan.storm), release);
    let (settled, recovered) =
        tokio::join!(world.settle(plan.recovery), recover_at_version_1(&world, &stage, plan.recovery));
    settled.and(recovered)?;
    let stage = stage.audit(audit).await?;
    check_healing(&world, &stage.nodes, HEALING).await?;
    check_version(&stage, clusterluck::durable::STORE_VERSION).await.map(|()| stage)
}

/// The log of version 1 cannot tell a torn write from damage. So one on a node, and a lost disk on another, look like a lost quorum,
/// and need an operator. The torn write was never acknowledged, so the audit still allows no loss.
async fn recover_at_version_1(world: &World, stage: &Stage, within: Duration) -> sim::Result {
    // A doubt rightly lasts while another voter is still reopening its files.
    let (deadline, mut open_for_secs) = (world.elapsed() + within, 0);
    while open_for_secs < 3 {
        if world.elapsed() >= deadline {
            return Ok(());
        }
        world.run_for(SECOND).await;
        open_for_secs = if are_files_open(stage).await { open_for_secs + 1 } else { 0 };
    }
    for node in stage.nodes.names() {
        let recover = |store: Arc<Store>| async move {
            let is_in_doubt = |problem: &Problem| matches!(problem, Problem::InDoubt { .. });
            if store.status().is_some_and(|it| it.version == 1 && it.problems.iter().any(is_in_doubt)) {
                store.recover_accepting_loss().await?;
            }
            Ok::<_, clusterluck::durable::Error>(())
        };
        stage.nodes.on(&node, recover).await??;
    }
    Ok(())
}

async fn are_files_open(stage: &Stage) -> bool {
    let is_closed = |problem: &Problem| matches!(problem, Problem::Disk { .. });
    for node in stage.nodes.names() {
        let status = stage.nodes.on(&node, |store| async move { store.status() }).await;
        if status.ok().flatten().is_none_or(|status| status.problems.iter().any(is_closed)) {
            return false;
        }
    }
    true
}

pub async fn check_version(stage: &Stage, expected: u32) -> sim::Result {
    for node in stage.nodes.names() {
        let status = stage.nodes.on(&node, |store| async move { store.status() }).await?;
        let version = status.map_or(0, |status| status.version);
        if version != expected {
            return Err(format!("{node} has version {version} of the store: expected {expected}").into());
        }
    }
    Ok(())
}

async fn audit(store: Caller) -> sim::Result {
    bank::audit(&store.kind(KIND)).await
}

pub const SCRUB: &str = "a scrub has read all files";
const KIND: &str = "accounts";
const HOLDER: &str = "n2";
