//! A bank of durable servers under a nemesis.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use clusterluck::durable::names::Server;
use clusterluck::durable::{Caller, Kind, STORE_VERSION, Settings, Store};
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
    branches: &[COMPARED, "a leader raises the version of an old shard"],
    storm: Duration::from_secs(12),
    recovery: Duration::from_secs(10),
    run: |world, plan| Box::pin(upgrade(world, plan)),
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

/// An odd seed upgrades a store of a version that the new release no longer serves, and an even one raises the version of this release
/// to the next. The members stay.
async fn upgrade(world: World, plan: Plan) -> sim::Result<Stage> {
    let is_old = !world.seed().is_multiple_of(2);
    let upgraded = Arc::<Mutex<BTreeSet<String>>>::default();
    let known = Arc::clone(&upgraded);
    let settings = move |settings: Settings| {
        let name = ::sim::Machine::current().map_or_default(|machine| machine.name());
        match (is_old, known.lock().expect("nothing panics with it").contains(&name)) {
            (true, false) => settings.pretend_versions(STORE_VERSION - 1..=STORE_VERSION - 1),
            (true, true) => settings.pretend_versions(STORE_VERSION..=STORE_VERSION),
            (false, is_upgraded) => settings
                .pretend_versions(STORE_VERSION..=STORE_VERSION + 1)
                .hold_version(name == HOLDER && !is_upgraded),
        }
    };
    let stage = start(&world, settings).await?;
    let first_version = STORE_VERSION - u32::from(is_old);
    world.run_for(SECOND).await;
    check_version(&stage, first_version).await?;
    let restarts = async {
        let mut names = if is_old { stage.nodes.names() } else { vec![HOLDER.to_owned()] };
        let pause_max = plan.storm * 3 / 4 / u32::try_from(names.len()).expect("they are few");
        while !names.is_empty() {
            world
                .run_for(pause_max * u32::try_from(world.random().below(100)).expect("it is small") / 100)
                .await;
            let name = names.swap_remove(world.random().index(names.len()));
            upgraded.lock().expect("nothing panics with it").insert(name.clone());
            world.kill(&name);
            world.restart(&name);
        }
    };
    tokio::join!(world.nemesis(plan.faults.clone().without(Fault::MEMBERSHIP), plan.storm), restarts);
    world.settle(plan.recovery).await?;
    let stage = stage.audit(audit).await?;
    check_healing(&world, &stage.nodes, HEALING).await?;
    check_version(&stage, first_version + 1).await.map(|()| stage)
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
