//! After the loss of all disks, a node starts with an empty folder and its old settings, before anyone has restored the store.

use std::time::Duration;

use clusterluck::durable::{Member, MemoryObjects, Problem, Settings};
use clusterluck::netkernel::{Kernel, Net};
use clusterluck::sim::{self, SECOND};

use super::check::EmptyStart;
use super::load::Load;
use super::service::{self, BOOKS, BookMethods};

/// Runs the node for a while, at first beside an archive that may fail. It leaves its folder to the restore.
pub(super) async fn start(kernel: Kernel, objects: &MemoryObjects, load: &Load) -> sim::Result {
    let objects = objects.copy();
    objects.fail(50 * load.world.random().below(3));
    let me = kernel.local();
    let member = Member::new(kernel, &[(me.id, me.address)], "/")?;
    service::declare_on(&member, load)?;
    let store = member.open(Settings::default().archive(objects.archive())).await?;
    let read = || store.get(BOOKS).key("0").ids().timeout(4 * SECOND);
    let mut has_served = read().await.is_ok();
    objects.fail(0);
    has_served |= read().await.is_ok();

    let status = store.status().ok_or("the node has stopped")?;
    let is_advice = |problem: &Problem| matches!(problem, Problem::NotFounded { reason, may_exist: true } if reason.contains("durable restore"));
    let names_restore = status.problems.iter().any(is_advice);
    load.world.sometimes(names_restore, REFUSED);
    load.shared().observed.empty_starts.push(EmptyStart {
        has_served,
        has_store: status.store.is_some(),
        names_restore,
    });
    member.shutdown(Duration::ZERO).await;
    Ok(())
}

pub(super) const REFUSED: &str = "a node with an empty folder finds its archive";
