//! Workflows under a nemesis, and under deploys.

mod account;
pub mod check;
mod load;
mod order;

use std::time::Duration;

use clusterluck::Builder;
use clusterluck::durable::names::Server;
use clusterluck::durable::{Kind, Store};
use clusterluck::sim::{self, World};

use self::account::{ACCOUNTS, Account};
use self::load::Load;
use self::order::Build;
use crate::harness::{COMPARED, Plan, Stage, Story, TURN_TIMEOUT, app};

pub const STORY: Story = Story {
    name: "workflows",
    branches: &[
        COMPARED,
        "a workflow is lost with its server",
        "a new leader locks a prepared key",
        "a workflow misses an operation of another build",
    ],
    storm: Duration::from_secs(12),
    recovery: Duration::from_secs(10),
    run: |world, plan| Box::pin(run(world, plan)),
};

/// Two of four seeds deploy a new build before the storm, and start either build during it. Two of three have strict runs, which
/// the old build pauses after their patch, and which end under the new build. The others end after a rollback.
async fn run(world: World, plan: Plan) -> sim::Result<Stage> {
    let load = Load::new(&world);
    let deploys = world.seed() % 4 >= 2;
    let is_strict = !world.seed().is_multiple_of(3);
    let member = move |builder, build| member(builder, build, is_strict);
    let stage = Stage::start(&world, move |builder| member(builder, Build::Old)).await?;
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
        let last = if is_strict { Build::New } else { Build::Old };
        stage.nodes.deploy(move |builder| member(builder, last)).await?;
    }
    load.end();
    world.settle(plan.recovery).await?;
    stage.audit(|caller| load.audit(caller)).await
}

async fn member(builder: Builder, build: Build, is_strict: bool) -> sim::Result<Store> {
    let app = order::declare(app(2).settings(|store| store.journal_bytes(64 << 10)), build, is_strict);
    let node = app.start(builder).await?;
    let store = node.store().clone();
    let accounts = Kind::<Account>::default().turn_timeout(TURN_TIMEOUT);
    Server::named(ACCOUNTS).declare(node.durable_service(), accounts.resource(order::orders(&store)))?;
    Ok(store)
}
