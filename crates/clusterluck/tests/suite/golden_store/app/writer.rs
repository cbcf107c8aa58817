//! Fills an app's store while it splits and is archived.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use clusterluck::app::prelude::*;
use clusterluck::durable::{MemoryObjects, Schedule};
use clusterluck::netkernel::host;
use clusterluck::sim::{self, SECOND, World};
use tokio::time::sleep;

use super::super::files::{self, Files};
use super::program::*;

/// The folder `durable`, a backup, the archive, a time before the splits, and the idempotency keys that the agency has seen.
pub(super) async fn write(world: World) -> sim::Result<Files> {
    let agency = Arc::<Agency>::default();
    let objects = MemoryObjects::default();
    let service = {
        let agency = Arc::clone(&agency);
        let objects = objects.clone();
        move |builder| {
            let app = app(Arc::clone(&agency)).archive(objects.archive());
            async move { Ok(app.start(builder).await?) }
        }
    };
    let nodes = world.start(1, service).await?;
    world.run_for(10 * SECOND).await;
    nodes.on("n1", move |node| async move { fill(&node, &agency, &objects).await }).await?
}

/// The folder that a restore of the backup in `source` leaves.
pub(super) async fn restore(world: World, source: PathBuf) -> sim::Result<Files> {
    let requests = requests_of(&source)?;
    let service = move |builder| {
        let source = source.clone();
        async move {
            files::restore_backup(&source, 1)?;
            let files = files::copy_store();
            Ok((app(Arc::default()).start(builder).await?, files))
        }
    };
    let nodes = world.start(1, service).await?;
    let mut files = nodes.on("n1", async |started| started.1.clone()).await?;
    files.push(requests);
    Ok(files)
}

fn requests_of(source: &Path) -> sim::Result<(String, Vec<u8>)> {
    Ok(("requests.txt".to_owned(), fs::read(source.join("requests.txt"))?))
}

async fn fill(node: &Node, agency: &Agency, objects: &MemoryObjects) -> sim::Result<Files> {
    visit(node, 0).await?;
    sleep(10 * SECOND).await;
    let before_splits = host::time_of_day().duration_since(SystemTime::UNIX_EPOCH)?;
    sleep(10 * SECOND).await;
    start_runs(node, agency).await?;
    for depth in 0..2 {
        node.store().split(0, depth).await?;
        sleep(15 * SECOND).await;
    }
    visit(node, 1).await?;
    sleep(20 * SECOND).await;

    let requests: String = agency.requests().iter().map(|request| request.join("\t") + "\n").collect();
    let mut files = vec![
        ("before-splits.txt".to_owned(), before_splits.as_millis().to_string().into_bytes()),
        ("requests.txt".to_owned(), requests.into_bytes()),
        files::backup(node.store()).await?,
    ];
    files.extend(files::copy_store());
    files.extend(files::copy_archive(objects));
    Ok(files)
}

async fn visit(node: &Node, visit: u8) -> sim::Result {
    for (key, from) in guests(visit) {
        node.get(GUESTS).key(key).visit(from).idempotency_key(from.to_string()).await?;
    }
    Ok(())
}

async fn start_runs(node: &Node, agency: &Agency) -> sim::Result {
    let trips = node.get(TRIPS);
    node.get(AIRLINE).set_limits(Limits::new().concurrency(1)).await?;
    node.get(AIRLINE).pause().await?;
    trips.key("paused").start_on(&Schedule::every(3_600 * SECOND), &Plan::Audit).await?;
    trips.key("paused").pause().await?;

    agency.is_sold_out.store(true, Ordering::Relaxed);
    for (key, plan, _) in RUNS {
        trips.key(key).start(&plan).await?;
        sleep(SECOND).await;
    }
    agency.is_sold_out.store(false, Ordering::Relaxed);
    trips.key("resumed").resume().await?;
    sleep(SECOND).await;
    let steps = [
        "guarded: book",
        "refunded: charge refund",
        "resumed: charge refund charge ticket",
        "scopes: book book book",
    ];
    assert_eq!(agency.steps(), steps);
    Ok(())
}
