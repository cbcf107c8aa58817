//! Runs that wait in queues and call one busy key, while an operator cancels, terminates, resumes, rewinds and deletes them.

pub mod check;
mod load;
mod service;

use std::time::Duration;

use clusterluck::sim::{self, SECOND, World};

use self::load::Load;
use crate::harness::{COMPARED, Plan, Stage, Story, open};

pub const STORY: Story = Story {
    name: "operations",
    branches: &[
        COMPARED,
        "an attempt outlasts its leader",
        "a call is sent as a message",
        REDONE,
        REPEATED,
        REWOUND,
        DELETED,
    ],
    storm: Duration::from_secs(12),
    recovery: Duration::from_secs(10),
    run: |world, plan| Box::pin(run(world, plan)),
};

/// Two of four seeds also have a rolling restart.
async fn run(world: World, plan: Plan) -> sim::Result<Stage> {
    let load = Load::new(&world);
    let shared = load.clone();
    let program = move |builder| open(service::declare(&shared), builder);
    let stage = Stage::start(&world, program.clone()).await?;
    stage.everywhere(&load, Load::operate_runs);
    stage.on_the_client(&load, Load::operate_queues);
    if world.seed() % 4 >= 2 {
        world.run_for(2 * SECOND).await;
        stage.nodes.deploy(program).await?;
    }
    world.nemesis(plan.faults, plan.storm).await;
    load.end_storm();
    world.settle(plan.recovery).await?;
    let auditor = load.clone();
    let stage = stage.audit(|caller| auditor.audit(caller)).await?;

    let observed = std::mem::take(&mut load.shared().observed);
    for job in observed.jobs.values() {
        for (branch, is_reached) in [
            (REDONE, job.charges.len() > 1),
            (REPEATED, job.invoices.len() > 1),
            (REWOUND, job.mails.len() > 1),
            (DELETED, job.is_deleted),
        ] {
            if is_reached {
                world.sometimes(true, branch);
            }
        }
    }
    observed.check()?;
    Ok(stage)
}

const REDONE: &str = "a resume repeats a charge that was refunded";
const REPEATED: &str = "a step whose input has changed is repeated";
const REWOUND: &str = "a rewind repeats a step";
const DELETED: &str = "a run is deleted";
