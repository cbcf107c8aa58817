//! What a service relies on over the years, under a nemesis: backups, `terminate`, schedules, retention, short-lived keys, and a
//! stream that drops events. Its kinds are declared by constants, so it also covers the rollback of an `Err`.

pub mod check;
mod load;
mod service;

use std::path::Path;
use std::time::Duration;

use ::sim::Machine;
use clusterluck::durable::{self, Member, Settings};
use clusterluck::netkernel::{Address, Config, Insecure, Kernel, Net};
use clusterluck::sim::{self, SECOND, World};

use self::check::Restored;
use self::load::{Backup, Load};
use crate::harness::{COMPARED, Plan, Stage, Story, open};

pub const STORY: Story = Story {
    name: "upkeep",
    branches: &[COMPARED, DROPPED, TERMINATED, RESTORED, "writers wait for the clean-up"],
    storm: Duration::from_secs(12),
    recovery: Duration::from_secs(10),
    run: |world, plan| Box::pin(run(world, plan)),
};

async fn run(world: World, plan: Plan) -> sim::Result<Stage> {
    // So small a load reaches no other limit. Half of the seeds also have a clean-up that cannot keep pace with it.
    world.set_limit("bytes that are written while the clean-up is behind", 4 << 10);
    if world.random().one_in(2) {
        world.set_limit("rows of a page of garbage", 4 << world.random().below(3));
    }
    let load = Load::new(&world);
    let shared = load.clone();
    let stage = Stage::start(&world, move |builder| open(service::declare(&shared), builder)).await?;
    let starter = load.clone();
    stage.clients.on("c1", |client| starter.schedule(client.durable_store().clone())).await??;
    stage.everywhere(&load, Load::count);
    stage.everywhere(&load, Load::terminate);
    stage.on_the_client(&load, Load::expire);
    stage.on_the_client(&load, Load::back_up);
    stage.on_the_client(&load, Load::churn);
    let observer = load.clone();
    stage.nodes.each(move |store| observer.clone().measure_garbage(store));
    world.nemesis(plan.faults_for_measuring(&world), plan.storm).await;
    load.end_storm();
    world.settle(plan.recovery).await?;
    let auditor = load.clone();
    let stage = stage.audit(|caller| auditor.audit(caller)).await?;
    load.audit_garbage(&stage.nodes).await;

    let backups = std::mem::take(&mut load.shared().backups);
    for backup in world.random().sample(backups, RESTORES) {
        let restorer = load.clone();
        world.start(1, move |machine| restore(machine, backup.clone(), restorer.clone())).await?;
    }
    let observed = std::mem::take(&mut load.shared().observed);
    for (branch, is_reached) in [
        (DROPPED, observed.reported_missed > 0),
        (TERMINATED, !observed.terminated.is_empty()),
        (RESTORED, !observed.restored.is_empty()),
    ] {
        if is_reached {
            world.sometimes(true, branch);
        }
    }
    observed.check().map_err(|rule| format!("{rule}: {observed:?}"))?;
    Ok(stage)
}

/// Runs a store of its own from a backup, until its messages have arrived.
async fn restore(machine: Machine, backup: Backup, load: Load) -> sim::Result {
    let config =
        Config::builder(machine.name().parse()?, Insecure).listen(Address::new(machine.name(), 7000)?);
    let kernel = Kernel::bind(config.transport(machine.transport()).build()?).await?;
    let me = kernel.local();
    let settings = Settings::default().shards(1);
    durable::restore(&backup.file[..], Path::new("/"), &me.id, &settings, drop)?;
    let member = Member::new(kernel, &[(me.id, me.address)], "/")?;
    service::TALLIES.declare(&member, durable::Kind::default())?;
    let store = member.open(settings).await?;
    store.ready(30 * SECOND).await?;
    store.make_writable().await?;
    tokio::time::sleep(2 * SECOND).await;
    let tallies = service::read(&store).await?;
    load.shared().observed.restored.push(Restored { acknowledged: backup.acknowledged, tallies });
    member.shutdown(Duration::ZERO).await;
    Ok(())
}

const DROPPED: &str = "a consumer misses events";
const TERMINATED: &str = "a run is terminated";
const RESTORED: &str = "a backup from the storm is restored";
const RESTORES: usize = 2;
