//! What an operator does to many runs: a deploy, a full queue, and a resume or deletion of all.

use std::collections::BTreeSet;
use std::time::Duration;

use clusterluck::workflow::{Action, Filter, Limits, Resume, Status};
use clusterluck_bench_cluster::Failure;
use clusterluck_bench_cluster::flows::{FRAGILE, NOTES, Note};
use tempfile::NamedTempFile;
use testkit::until_ok;
use tokio::time::{Instant, sleep};

use crate::Options;
use crate::store::{Store, Work};
use crate::waiting::{Idle, start_sleepers};

/// A node's stop outlasts its steps, so each node gets new ones.
pub async fn deploy(options: &Options) -> Result<(), Failure> {
    let (mut store, file) = (Store::start(options.shards).await?, NamedTempFile::new()?);
    let (runs, mut stops) = (store.workflows::<Note, ()>(NOTES), Vec::new());
    let note = Note { file: file.path().to_owned(), lasts: Duration::from_secs(5), tenant: None };
    for node in 0..store.nodes.processes.len() {
        let keys = Vec::from_iter((0..SLOW_STEPS).map(|number| format!("{node}/{number}")));
        for key in &keys {
            runs.key(key).start(&note).await?;
        }
        let began = Instant::now();
        store.nodes.stop(node)?;
        stops.push(began.elapsed());
        store.nodes.restart(node)?;
        for key in keys {
            runs.key(key).result().await?;
        }
    }
    let attempts = std::fs::read_to_string(file.path())?;
    let steps = BTreeSet::from_iter(attempts.lines()).len();
    println!(
        "a rolling restart repeats {} of {steps} steps of 5 s; the stops take {stops:.1?}",
        attempts.lines().count() - steps
    );
    Ok(())
}

pub async fn fairness(options: &Options) -> Result<(), Failure> {
    let (count, file) = (options.runs, NamedTempFile::new()?);
    let sleeping = {
        let store = Store::start(options.shards).await?;
        start_sleepers(&store, 0..count).await?;
        Idle::measure(&store).await.resident_mb
    };
    let store = Store::start(options.shards).await?;
    store.queue().pause().await?;
    store.queue().set_limits(Limits::new().concurrency(1)).await?;
    for (tenant, count) in [("large", count), ("small", 1)] {
        let note =
            Note { file: file.path().to_owned(), lasts: Duration::ZERO, tenant: Some(tenant.to_owned()) };
        store.fill(NOTES, (tenant, 0..count), note).await?;
    }
    until_ok(async || match store.queue().describe().await?.waiting {
        waiting if waiting == count as u64 + 1 => Ok(()),
        waiting => Err(Failure::from(format!("only {waiting} wait"))),
    })
    .await?;
    let waiting = Idle::measure(&store).await.resident_mb;
    store.queue().resume().await?;
    store.workflows::<Note, ()>(NOTES).key("small0").result().await?;
    let before = std::fs::read_to_string(file.path())?.lines().take_while(|key| *key != "small0").count();
    println!("one tenant has {count} steps waiting: another gets permit number {}", before + 1);
    println!(
        "  a node has {waiting:.0} MB resident, {:.2} × that with as many sleeping runs",
        waiting / sleeping
    );
    Ok(())
}

/// A tenth of the runs shows whether the time is linear.
pub async fn bulk(options: &Options) -> Result<(), Failure> {
    for count in [options.runs / 10, options.runs] {
        let (store, folder) = (Store::start(options.shards).await?, tempfile::tempdir()?);
        let fix = folder.path().join("fix");
        store.fill(FRAGILE, ("run", 0..count), fix.clone()).await?;
        std::fs::write(fix, "")?;
        sleep(Duration::from_secs(6)).await;
        let mut idle = Vec::new();
        for _ in 0..options.rounds {
            idle.push(store.round(Work::Write, OTHER_CALLERS, options.round).await?.p99);
        }
        let idle = median(idle);
        println!("{count} runs; the p99 of {OTHER_CALLERS} other callers is {idle:.1?} before");
        for (verb, filter, action) in [
            ("resuming", Filter::new().status(Status::Failed), Action::Resume(Resume::new())),
            ("deleting", Filter::new().prefix("run"), Action::Delete),
        ] {
            let (selection, began, mut p99s) =
                (store.workflows::<(), ()>(FRAGILE).matching(filter), Instant::now(), Vec::new());
            let applying = tokio::spawn(async move { (selection.apply(&action).await, began.elapsed()) });
            while !applying.is_finished() {
                p99s.push(store.round(Work::Write, OTHER_CALLERS, Duration::from_secs(1)).await?.p99);
            }
            let ((tally, took), p99) = (applying.await?, median(p99s));
            if tally.as_ref().map_or(true, |tally| tally.changed != count as u64) {
                return Err(format!("{verb} has ended with {tally:?}").into());
            }
            let each = took / u32::try_from(count)?;
            println!(
                "  {verb} takes {took:.1?}, {each:.0?} each; that p99 is {p99:.1?} ({:.2} ×)",
                p99.div_duration_f64(idle)
            );
        }
    }
    Ok(())
}

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    times.get(times.len() / 2).copied().unwrap_or_default()
}

const SLOW_STEPS: usize = 100;
const OTHER_CALLERS: usize = 4;
