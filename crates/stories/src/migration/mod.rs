//! A migration under a nemesis, beside writes, transactions, patches, deletions, splits and feeds. No write may be lost, each key is
//! converted once, and the mirrors must end equal to the store.
//!
//! Version 1 fills the store. Version 2 turns cents into mills, and renames a field of the rows. A last build has neither the upgrade
//! nor the alias: it must be refused until the migration has ended, and must then read everything.
//!
//! Seeds differ in whether a node still runs version 1 when the migration begins, and in whether a row does not fit.

pub mod check;
mod load;
mod service;

use std::time::Duration;

use clusterluck::durable::Problem;
use clusterluck::sim::{self, SECOND, World};

use self::load::Load;
use self::service::Build;
use crate::harness::{COMPARED, HEALING, Plan, Stage, Story, has_splits, open};

pub const STORY: Story = Story {
    name: "migration",
    branches: &[
        COMPARED,
        load::INTERRUPTED,
        load::ENDED_IN_THE_STORM,
        load::PATCHED,
        "a migration converts a key in its task",
        "a migration passes a key that does not fit",
        "a node is refused",
    ],
    storm: Duration::from_secs(6),
    recovery: Duration::from_secs(5),
    run: |world, plan| Box::pin(run(world, plan)),
};

async fn run(world: World, plan: Plan) -> sim::Result<Stage> {
    let load = Load::new(&world);
    let shared = load.clone();
    let stage = Stage::start(&world, move |builder| open(shared.choose_app(), builder)).await?;
    let filler = load.clone();
    let stage = stage.audit(|caller| filler.fill(caller)).await?;
    let watcher = load.clone();
    stage.nodes.each(move |store| watcher.clone().watch_acceptance(store));

    let mut nodes = world.random().sample(world.members(), world.members().len());
    if load.has_laggard {
        nodes.pop();
    }
    let hasty = nodes.remove(0);
    deploy(&world, &stage, &load, Build::Mills, &nodes).await?;
    load.deploy(Build::Cleaned);
    restart(&world, &hasty).await;
    await_refusal(&world, &stage, &hasty).await?;
    deploy(&world, &stage, &load, Build::Mills, &[hasty]).await?;

    load.set_stormy(true);
    stage.everywhere(&load, Load::change);
    stage.on_the_client(&load, Load::patch);
    stage.on_the_client(&load, Load::migrate_in_the_storm);
    stage.on_the_client(&load, Load::close);
    if !has_splits(&world) {
        stage.split_shards(&world);
    }
    world.nemesis(plan.faults, plan.storm).await;
    load.set_stormy(false);
    world.settle(plan.recovery).await?;

    let others =
        |build| Vec::from_iter(world.members().into_iter().filter(|n| load.build_of(n) != Some(build)));
    deploy(&world, &stage, &load, Build::Mills, &others(Build::Mills)).await?;
    let operator = load.clone();
    let stage = stage.audit(|caller| operator.finish_migration(caller)).await?;
    deploy(&world, &stage, &load, Build::Cleaned, &world.members()).await?;
    stage.audit(|caller| load.audit(caller)).await
}

/// Restarts one node after the other with a build, which must be accepted.
async fn deploy(world: &World, stage: &Stage, load: &Load, build: Build, nodes: &[String]) -> sim::Result {
    load.deploy(build);
    for node in nodes {
        restart(world, node).await;
        let ready = stage.nodes.on(node, |store| async move { store.ready(HEALING).await }).await?;
        ready.map_err(|error| format!("{node} is not ready with the build {build:?}: {error}"))?;
    }
    Ok(())
}

async fn restart(world: &World, node: &str) {
    world.shutdown(node).await;
    world.restart(node);
}

async fn await_refusal(world: &World, stage: &Stage, node: &str) -> sim::Result {
    let deadline = world.elapsed() + HEALING;
    loop {
        let status = stage.nodes.on(node, |store| async move { store.status() }).await?;
        let problems = status.map_or_default(|status| status.problems);
        if problems.iter().any(|problem| matches!(problem, Problem::Refused { .. })) {
            return Ok(());
        } else if world.elapsed() >= deadline {
            return Err(
                format!("{node} is not refused before the migration, and reports {problems:?}").into()
            );
        }
        world.run_for(SECOND / 10).await;
    }
}
