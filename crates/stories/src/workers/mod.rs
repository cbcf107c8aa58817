//! Runs whose tasks are on workers that are killed, cut off and drained, while an operator cancels, terminates, resumes and deletes them.

pub mod check;
mod fleet;
mod load;
mod service;

use std::time::Duration;

use clusterluck::sim::{self, World};

use self::fleet::Fleet;
use self::load::Load;
use crate::harness::{COMPARED, Plan, Stage, Story, open};

pub const STORY: Story = Story {
    name: "workers",
    branches: &[
        COMPARED,
        "a worker is lost with a ticket",
        "a worker is offered a ticket that it has",
        "a run waits for an attempt to stop",
        load::HELD,
        load::RESUMED,
    ],
    storm: Duration::from_secs(12),
    recovery: Duration::from_secs(10),
    run: |world, plan| Box::pin(run(world, plan)),
};

/// One of eleven seeds has an input that ends its worker. Its three deaths double the length of a seed.
async fn run(world: World, plan: Plan) -> sim::Result<Stage> {
    let load = Load::new(&world);
    let shared = load.clone();
    let stage = Stage::start(&world, move |builder| open(service::declare(&shared), builder)).await?;
    let fleet = Fleet::start(&load).await?;
    let has_deadly_run = world.seed() % 11 == 3;
    if has_deadly_run {
        load.start_deadly_run(&stage).await?;
    }
    stage.on_the_client(&load, Load::start_runs);
    tokio::join!(world.nemesis(plan.faults, plan.storm), fleet.disturb());
    load.end_storm();
    world.heal();
    if has_deadly_run {
        load.await_hold(&stage).await;
    }
    world.settle(plan.recovery).await?;
    let auditor = load.clone();
    let stage = stage.audit(|caller| auditor.audit(caller)).await?;
    load.shared().observed.check()?;
    for branch in RARE_BRANCHES {
        if !world.reached_by(branch).is_empty() {
            world.sometimes(true, branch);
        }
    }
    Ok(stage)
}

/// These are only counted, because a round of 50 seeds may miss them by chance.
const RARE_BRANCHES: [&str; 2] = ["a lost attempt comes back, and goes on", fleet::INTERRUPTED];
