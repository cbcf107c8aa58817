//! Workflows under a nemesis, and under deploys.

mod account;
pub mod check;
mod load;
mod order;

use std::time::Duration;

use clusterluck::Builder;
use clusterluck::durable::{Kind, Store};
use clusterluck::sim::{self, World};

use self::account::{ACCOUNTS, Account};
use self::load::Load;
use self::order::Build;
use crate::harness::{COMPARED, Plan, Stage, Story, TURN_TIMEOUT, app, open};

pub const STORY: Story = Story {
    name: "workflows",
    branches: &[COMPARED, "a workflow is lost with its server", "a new leader locks a prepared key"],
    storm: Duration::from_secs(12),
    recovery: Duration::from_secs(10),
    run: |world, plan| Box::pin(run(world, plan)),
};

/// Two of four seeds deploy a new build before the storm, start either build during it, and roll back after it.
async fn run(world: World, plan: Plan) -> sim::Result<Stage> {
    let load = Load::new(&world);
    let deploys = world.seed() % 4 >= 2;
    let stage = Stage::start(&world, |builder| member(builder, Build::Old)).await?;
    stage.everywhere(&load, Load::drive);
    if deploys {
        let (world, start) = (world.clone(), load.clone());
        let build = move || match start.is_stormy() && world.random().one_in(2) {
            true => Build::Old,
            false => Build::New,
        };
        stage.nodes.deploy(move |builder| member(builder, build())).await?;
    }
    load.begin_storm();
    world.nemesis(plan.faults_for_measuring(&world), plan.storm).await;
    if deploys {
        stage.nodes.deploy(|builder| member(builder, Build::Old)).await?;
    }
    load.end();
    world.settle(plan.recovery).await?;
    stage.audit(|caller| load.audit(caller)).await
}

async fn member(builder: Builder, build: Build) -> sim::Result<Store> {
    let store = open(app(2).settings(|store| store.journal_bytes(64 << 10)), builder).await?;
    let accounts = Kind::<Account>::default().turn_timeout(TURN_TIMEOUT);
    store.spawn(ACCOUNTS, accounts.resource(order::orders(&store)))?;
    order::spawn(&store, build)?;
    Ok(store)
}
