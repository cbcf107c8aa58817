//! Continuous backup under a nemesis, with an archive that is slow, fails, and is merged and pruned. Stores are restored from what the archive
//! had at some moments, to random points, and are run. Some of those nodes first start with an empty folder. The seeds with true clocks end with a forced recovery.

pub mod check;
mod empty_folder;
mod load;
mod recovery;
mod service;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use ::sim::Machine;
use clusterluck::durable::{ArchiveError, Member, MemoryObjects, Period, Settings, Store};
use clusterluck::netkernel::{Address, Config, Insecure, Kernel, Net};
use clusterluck::sim::{self, SECOND, World};

use self::check::Restored;
use self::load::Load;
use crate::harness::{COMPARED, Plan, Stage, Story, has_true_clocks, open};

pub const STORY: Story = Story {
    name: "archive",
    branches: &[
        COMPARED,
        RESTORED,
        empty_folder::REFUSED,
        PUT_BACK,
        "an image is archived",
        "an object of the archive is pruned",
        "segments of the archive are merged",
        "a node verifies an object of the archive",
        recovery::RECOVERED,
    ],
    storm: Duration::from_secs(15),
    recovery: Duration::from_secs(10),
    run: |world, plan| Box::pin(run(world, plan)),
};

async fn run(world: World, plan: Plan) -> sim::Result<Stage> {
    // A window must end, and have several segments, before it is pruned. Odd seeds have shrunk the other limits too.
    world.set_limit("ms of a merged segment", if world.seed() % 2 == 1 { 3_000 } else { 9_000 });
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
    restore(&load, load.objects.copy(), Point::Final).await?;
    let copies = std::mem::take(&mut load.shared().copies);
    for objects in world.random().sample(copies, RESTORES) {
        restore(&load, objects, if world.random().one_in(3) { Point::Latest } else { Point::Any }).await?;
    }
    let restored = load.shared().observed.restored.len();
    let put_back = load.shared().observed.put_back.len();
    for (branch, is_reached) in [(RESTORED, restored > 1), (PUT_BACK, put_back > 0)] {
        if is_reached {
            world.sometimes(true, branch);
        }
    }
    check_promises(&load)?;
    if has_true_clocks(&world) { Box::pin(recover_and_restore(&load, stage)).await } else { Ok(stage) }
}

async fn recover_and_restore(load: &Load, stage: Stage) -> sim::Result<Stage> {
    let unpruned = recovery::lose_quorum(load, &stage).await?;
    let periods = unpruned.archive().history().await?.periods();
    let before = periods.last().ok_or("the archive has no point before the recovery")?.until;
    let auditor = load.clone();
    let stage = stage.audit(|caller| auditor.audit(caller)).await?;

    load.world.run_for(LOSS_MAX).await;
    restore(load, load.objects.copy(), Point::Final).await?;
    // With a longer `keep` it would have the generations on both sides of the recovery.
    let later = load.objects.with(|objects| objects.clone());
    unpruned.with(|objects| objects.extend(later));
    restore(load, unpruned, Point::At(before)).await?;
    check_promises(load).map(|()| stage)
}

/// It forgets the restored stores, because the original may change afterwards.
fn check_promises(load: &Load) -> sim::Result {
    let observed = &mut load.shared().observed;
    observed.check().map_err(|rule| format!("{rule}: {observed:?}"))?;
    observed.restored.clear();
    Ok(())
}

#[derive(Clone, Copy, PartialEq)]
enum Point {
    Any,
    At(SystemTime),
    Latest,
    /// The latest, after the story's end.
    Final,
}

/// Runs a store of its own from the objects, until its messages have arrived and its runs have ended.
async fn restore(load: &Load, objects: MemoryObjects, point: Point) -> sim::Result {
    let shared = load.clone();
    let program = move |machine| open_restored(machine, (objects.clone(), point), shared.clone());
    let nodes = load.world.start(1, program).await?;
    let read = async |opened: Arc<Opened>| {
        let state = service::read_when_done(&opened.store).await;
        opened.member.shutdown(Duration::ZERO).await;
        state.map(|state| (opened.time, state))
    };
    let (time, state) = nodes.on(&nodes.names()[0], read).await??;
    let time = has_true_clocks(&load.world).then_some(time);
    load.shared().observed.restored.push(Restored { time, is_final: point == Point::Final, state });
    Ok(())
}

struct Opened {
    member: Member,
    store: Store,
    /// The point that was restored.
    time: SystemTime,
}

async fn open_restored(
    machine: Machine,
    (objects, point): (MemoryObjects, Point),
    load: Load,
) -> sim::Result<Opened> {
    if load.world.random().one_in(2) {
        Box::pin(empty_folder::start(bind(&machine, 7001).await?, &objects, &load)).await?;
    }
    let kernel = bind(&machine, 7000).await?;
    let (me, history) = (kernel.local(), objects.archive().history().await?);
    let time = match point {
        Point::Any => Some(any_time(&load.world, &history.periods())),
        Point::At(time) => Some(time),
        Point::Latest | Point::Final => None,
    };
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
    store.make_writable().await?;
    Ok(Opened { member, store, time: restored.time })
}

async fn bind(machine: &Machine, port: u16) -> sim::Result<Kernel> {
    let config =
        Config::builder(machine.name().parse()?, Insecure).listen(Address::new(machine.name(), port)?);
    Ok(Kernel::bind(config.transport(machine.transport()).build()?).await?)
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
