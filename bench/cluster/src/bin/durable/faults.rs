//! How long calls wait while nodes fail.

use std::time::Duration;

use clusterluck_bench_cluster::Failure;
use clusterluck_bench_cluster::counter::{Command, call, random_key};
use clusterluck_bench_cluster::load::{Call, ROUND, Until, run};
use clusterluck_bench_cluster::nodes::Nodes;
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::KEYS;
use crate::store::Store;

pub async fn restarts(store: &mut Store) -> Result<(), Failure> {
    let killed = slowest_call_during(store, async |nodes| {
        nodes.processes[2].kill();
        sleep(ROUND).await;
        Ok(())
    });
    println!("a node is killed: the slowest call takes {:.0?}", killed.await?);
    store.nodes.stop(2)?;
    println!("  it is ready {:.1?} after its restart", store.nodes.restart(2)?);
    let restarted = slowest_call_during(store, async |nodes| {
        (0..3).try_for_each(|index| nodes.stop(index).and_then(|()| nodes.restart(index)).map(drop))
    });
    println!("a rolling restart: no call fails, and the slowest takes {:.0?}", restarted.await?);
    Ok(())
}

pub async fn empty_disks(store: &mut Store) -> Result<(), Failure> {
    const LARGE_KEYS: usize = 12_000;
    let (filling, reading, all) = (store.counters.clone(), store.counters.clone(), Until::Calls(LARGE_KEYS));
    run(16, all, move |Call { number, .. }| call(&filling, format!("l{number}"), Command::Fill(100_000)))
        .await?;
    for index in [2, 1, 0] {
        let slowest = slowest_call_during(store, async |nodes| {
            nodes.stop(index)?;
            std::fs::remove_dir_all(nodes.data_dir(index).join("durable"))?;
            let (took, peak) = (nodes.restart(index)?, nodes.processes[index].peak_resident_mb());
            print!(
                "a node with an empty disk has 1.2 GB again after {took:.1?}, with at most {peak} MB resident"
            );
            Ok(())
        });
        println!("; the slowest call takes {:.0?}", slowest.await?);
    }
    let totals = run(16, all, move |Call { number, .. }| call(&reading, format!("l{number}"), Command::Read));
    let whole = totals.await?.iter().filter(|((total, _), _)| *total == 1).count();
    println!("after all three disks were replaced, {whole} of {LARGE_KEYS} keys have their state");
    Ok(())
}

/// 16 callers write during the fault. A call that fails ends the benchmark.
async fn slowest_call_during(
    store: &mut Store,
    fault: impl AsyncFnOnce(&mut Nodes) -> Result<(), Failure>,
) -> Result<Duration, Failure> {
    let ((stop, mut stopped), counters) = (oneshot::channel::<()>(), store.counters.clone());
    let load = tokio::spawn(async move {
        let mut slowest = Duration::ZERO;
        while stopped.try_recv() == Err(oneshot::error::TryRecvError::Empty) {
            let counters = counters.clone();
            let add = move |_| call(&counters, random_key(KEYS), Command::Add);
            let calls = run(16, Until::Elapsed(ROUND / 4), add).await?;
            slowest = calls.into_iter().map(|(_, latency)| latency).fold(slowest, Duration::max);
        }
        Ok(slowest)
    });
    sleep(ROUND / 8).await;
    fault(&mut store.nodes).await?;
    drop(stop);
    load.await?
}
