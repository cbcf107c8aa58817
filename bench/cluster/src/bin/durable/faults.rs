//! How long calls wait while nodes fail.

use std::time::Duration;

use clusterluck_bench_cluster::Failure;
use clusterluck_bench_cluster::counter::{Command, call, random_key};
use clusterluck_bench_cluster::load::{Call, ROUND, Until, run};
use clusterluck_bench_cluster::nodes::{Nodes, RELEASED_SHARDS};
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::store::Store;
use crate::{KEYS, Options, SHARDS};

/// Each round has a new store. The builds take turns.
pub async fn in_rounds(options: &Options) -> Result<(), Failure> {
    let mut builds = vec![("this build", (std::env::current_exe()?, SHARDS), Vec::new())];
    builds.extend(
        options.released.clone().map(|program| ("the release", (program, RELEASED_SHARDS), Vec::new())),
    );
    for _ in 0..options.rounds {
        for (_, (program, shards), rounds) in &mut builds {
            rounds
                .push(kill_and_restart(&mut Store::start_program(program.clone(), 3, *shards).await?).await?);
        }
    }
    for (name, _, rounds) in builds {
        println!("{name}:");
        print_medians(&rounds);
    }
    Ok(())
}

pub async fn restarts(store: &mut Store) -> Result<(), Failure> {
    print_medians(&[kill_and_restart(store).await?]);
    Ok(())
}

struct Outages {
    slowest_in_kill: Duration,
    ready_after: Duration,
    slowest_in_rolling_restart: Duration,
}

async fn kill_and_restart(store: &mut Store) -> Result<Outages, Failure> {
    let leader = store.nodes.leader().await?;
    let killed = slowest_call_during(store, async |nodes| {
        nodes.processes[leader].kill();
        sleep(ROUND).await;
        Ok(())
    });
    let slowest_in_kill = killed.await?;
    store.nodes.stop(leader)?;
    let ready_after = store.nodes.restart(leader)?;
    let restarted = slowest_call_during(store, async |nodes| {
        (0..3).try_for_each(|index| nodes.stop(index).and_then(|()| nodes.restart(index)).map(drop))
    });
    Ok(Outages { slowest_in_kill, ready_after, slowest_in_rolling_restart: restarted.await? })
}

fn print_medians(rounds: &[Outages]) {
    let print = |title: &str, figure: fn(&Outages) -> Duration| {
        let mut times: Vec<u128> = rounds.iter().map(|round| figure(round).as_millis()).collect();
        times.sort_unstable();
        println!("{title} {} ms, the median of {times:?}", times[times.len() / 2]);
    };
    print("a leader is killed: the slowest call takes", |round| round.slowest_in_kill);
    print("  after its restart it is ready in", |round| round.ready_after);
    print("a rolling restart: no call fails, and the slowest takes", |round| {
        round.slowest_in_rolling_restart
    });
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
pub async fn slowest_call_during(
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
