//! Feeds of changes under a nemesis. Mirrors that follow the guide's two rules must end equal to the store, and then equal to a store
//! that is restored from an earlier point, and to a cold copy of that one. No feed may grow beyond its limit.
//!
//! Keys change by calls, transactions, deletions, expiry and put-backs. One consumer is there from the start, one joins late, and
//! an outside reader restarts from its cursor. Some nodes restart with a build that has no feed. Seeds differ in the size of their
//! turns, and in whether a key is hot.

pub mod check;
mod cold_copy;
mod load;
mod service;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ::sim::Machine;
use clusterluck::durable::{self, Member, MemoryObjects, Settings, Store};
use clusterluck::netkernel::{Address, Config, Insecure, Kernel, Net, NodeId};
use clusterluck::sim::{self, SECOND, World};

use self::cold_copy::ColdCopy;
use self::load::Load;
use self::service::Build;
pub(crate) use self::service::to_batch;
use crate::harness::{COMPARED, Plan, Stage, Story, open};

pub const STORY: Story = Story {
    name: "changes",
    branches: &[
        COMPARED,
        load::PUT_BACK,
        FROM_ARCHIVE,
        "a row expires",
        "a consumer of a feed falls into a gap",
        "a build without a feed turns it off",
        "changes are added in the background",
        "changes commit ahead of their turn",
        "a reader has seen writes that are lost",
        "a feed has lost changes with its shard",
    ],
    storm: Duration::from_secs(8),
    recovery: Duration::from_secs(5),
    run: |world, plan| Box::pin(run(world, plan)),
};

async fn run(world: World, plan: Plan) -> sim::Result<Stage> {
    world.set_limit("ms between expiries", 1_000);
    let load = Load::new(&world);
    let shared = load.clone();
    let stage = Stage::start(&world, move |builder| open(service::declare(&shared), builder)).await?;
    let starter = load.clone();
    stage.clients.on("c1", |client| starter.fill(client.durable_store().clone())).await??;
    stage.everywhere(&load, Load::change);
    stage.on_the_client(&load, Load::back_up);
    stage.on_the_client(&load, Load::read);
    stage.on_the_client(&load, Load::heat);
    let watcher = load.clone();
    stage.nodes.each(move |store| watcher.clone().watch_backlog(store));
    let repairer = load.clone();
    stage.nodes.each(move |store| repairer.clone().put_back(store));
    load.begin_storm();
    world.nemesis(plan.faults, plan.storm).await;
    load.end_storm();
    world.settle(plan.recovery).await?;
    for node in world.members().iter().filter(|node| load.build_of(node) != Some(Build::Late)) {
        world.shutdown(node).await;
        world.restart(node);
        world.run_for(SECOND).await;
    }
    let auditor = load.clone();
    let stage = stage.audit(|caller| auditor.audit(caller)).await?;

    // The mirrors now have changes that the restored store has never had.
    load.stop_reading();
    let restorer = load.clone();
    let copy = ColdCopy::default();
    let shared = copy.clone();
    let restored = world.start(1, move |machine| restore(machine, restorer.clone(), shared.clone())).await?;
    let auditor = load.clone();
    let audit = async move |opened: Opened| auditor.audit_restored(durable::Caller::clone(&opened.1)).await;
    let name = &restored.names()[0];
    restored.on(name, audit).await?.map_err(|error| format!("after a restore: {error}"))?;
    copy.go_back(&restored, &load).await.map_err(|error| format!("after a cold copy: {error}"))?;
    restored.on(name, async |opened: Opened| opened.0.shutdown(Duration::ZERO).await).await?;
    Ok(stage)
}

type Opened = Arc<(Member, Store)>;

/// Runs a store of its own, from any point of the archive or from a backup. Later starts have its files, or their copy.
async fn restore(machine: Machine, load: Load, copy: ColdCopy) -> sim::Result<(Member, Store)> {
    let config =
        Config::builder(machine.name().parse()?, Insecure).listen(Address::new(machine.name(), 7000)?);
    let kernel = Kernel::bind(config.transport(machine.transport()).build()?).await?;
    let me = kernel.local();
    let mut settings = Settings::default();
    let is_restored = match &load.objects {
        _ if copy.prepare_disk()? => true,
        Some(objects) => restore_archive(&load.world, objects.copy(), &me.id).await,
        None => false,
    };
    if !is_restored {
        settings = settings.shards(1 << load.world.random().below(3));
        durable::restore(&load.any_backup()[..], Path::new("/"), &me.id, &settings, drop)?;
    }
    let member = Member::new(kernel, &[(me.id, me.address)], "/")?;
    service::declare_on(&member, &load)?;
    let store = member.open(settings).await?;
    store.ready(30 * SECOND).await?;
    store.make_writable().await?;
    Ok((member, store))
}

/// Returns false if the archive has no point. The story `archive` judges that.
async fn restore_archive(world: &World, objects: MemoryObjects, node: &NodeId) -> bool {
    let Ok(history) = objects.archive().history().await else { return false };
    let Some(period) = world.random().pick(&history.periods()).copied() else { return false };
    let length = period.until.duration_since(period.from).unwrap_or_default();
    let time = period.from + length * u32::try_from(world.random().below(11)).expect("it is small") / 10;
    let restored = history.restore(Some(time), (Path::new("/"), node), &Settings::default(), drop).await;
    world.sometimes(restored.is_ok(), FROM_ARCHIVE);
    restored.is_ok()
}

const FROM_ARCHIVE: &str = "a store with feeds is restored from its archive";
