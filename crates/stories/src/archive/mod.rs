//! Continuous backup under a nemesis, with an archive that is slow, fails and is pruned. Stores are restored from what the archive
//! had at some moments, to random points, and are run.

pub mod check;
mod load;
mod service;

use std::path::Path;
use std::time::{Duration, SystemTime};

use ::sim::Machine;
use clusterluck::durable::{ArchiveError, Member, MemoryObjects, Period, Settings};
use clusterluck::netkernel::{Address, Config, Insecure, Kernel, Net};
use clusterluck::sim::{self, SECOND, World};

use self::check::Restored;
use self::load::Load;
use crate::harness::{COMPARED, Plan, Stage, Story, has_true_clocks, open};

pub const STORY: Story = Story {
    name: "archive",
    branches: &[COMPARED, RESTORED, PUT_BACK, "an image is archived", "an object of the archive is pruned"],
    storm: Duration::from_secs(15),
    recovery: Duration::from_secs(10),
    run: |world, plan| Box::pin(run(world, plan)),
};

async fn run(world: World, plan: Plan) -> sim::Result<Stage> {
    let load = Load::new(&world);
    let shared = load.clone();
    let stage = Stage::start(&world, move |builder| open(service::declare(&shared), builder)).await?;
    stage.everywhere(&load, Load::transfer);
    stage.on_the_client(&load, Load::order);
    stage.on_the_client(&load, Load::disturb_archive);
    let repairer = load.clone();
    stage.nodes.each(move |store| repairer.clone().put_back(store));
    world.nemesis(plan.faults_for_measuring(&world), plan.storm).await;
    load.end_storm();
    world.settle(plan.recovery).await?;
    let auditor = load.clone();
    let stage = stage.audit(|caller| auditor.audit(caller)).await?;

    // All disks are lost now.
    world.run_for(LOSS_MAX).await;
    let (last, loser) = (load.objects.copy(), load.clone());
    world.start(1, move |machine| restore(machine, (last.clone(), Point::Final), loser.clone())).await?;
    let copies = std::mem::take(&mut load.shared().copies);
    for objects in world.random().sample(copies, RESTORES) {
        let (restorer, point) =
            (load.clone(), if world.random().one_in(3) { Point::Latest } else { Point::Any });
        world.start(1, move |machine| restore(machine, (objects.clone(), point), restorer.clone())).await?;
    }
    let observed = std::mem::take(&mut load.shared().observed);
    for (branch, is_reached) in
        [(RESTORED, observed.restored.len() > 1), (PUT_BACK, !observed.put_back.is_empty())]
    {
        if is_reached {
            world.sometimes(true, branch);
        }
    }
    observed.check().map_err(|rule| format!("{rule}: {observed:?}"))?;
    Ok(stage)
}

#[derive(Clone, Copy, PartialEq)]
enum Point {
    Any,
    Latest,
    /// The latest, after the story's end.
    Final,
}

/// Runs a store of its own from the objects, until its messages have arrived and its runs have ended.
async fn restore(machine: Machine, (objects, point): (MemoryObjects, Point), load: Load) -> sim::Result {
    let config =
        Config::builder(machine.name().parse()?, Insecure).listen(Address::new(machine.name(), 7000)?);
    let kernel = Kernel::bind(config.transport(machine.transport()).build()?).await?;
    let (me, history) = (kernel.local(), objects.archive().history().await?);
    let time = (point == Point::Any).then(|| any_time(&load.world, &history.periods()));
    let found =
        async |time| history.restore(time, (Path::new("/"), &me.id), &Settings::default(), drop).await;
    let restored = match found(time).await {
        // A shard has a gap, and its next image is not there yet.
        Err(ArchiveError::Incomplete { nearest }) if point == Point::Latest => found(Some(nearest)).await?,
        restored => restored?,
    };
    let member = Member::new(kernel, &[(me.id, me.address)], "/")?;
    service::declare_on(&member, &load)?;
    let store = member.open(Settings::default()).await?;
    store.ready(30 * SECOND).await?;
    let state = service::read_when_done(&store).await?;
    let time = has_true_clocks(&load.world).then_some(restored.time);
    load.shared().observed.restored.push(Restored { time, is_final: point == Point::Final, state });
    member.shutdown(Duration::ZERO).await;
    Ok(())
}

fn any_time(world: &World, periods: &[Period]) -> SystemTime {
    let Period { from, until, .. } = world.random().sample(periods.to_vec(), 1)[0];
    let length_ms = until.duration_since(from).unwrap_or_default().as_millis();
    from + Duration::from_millis(world.random().below(u64::try_from(length_ms).unwrap_or(0) + 1))
}

const RESTORED: &str = "a point from the storm is restored";
const PUT_BACK: &str = "a key is put back";
const RESTORES: usize = 3;
/// The promise for a healthy store.
const LOSS_MAX: Duration = Duration::from_secs(10);
