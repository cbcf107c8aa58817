//! The cost of workers that wait for tasks, and of tasks that wait for workers.

use std::time::Duration;

use clusterluck_bench_cluster::load::{self, Call, Until};
use clusterluck_bench_cluster::{Failure, PATIENCE, flows};
use testkit::{Process, until_ok};
use tokio::time::{Instant, sleep};

use crate::program::{ECHO, ECHOES, EMPTY, TASKS};
use crate::store::Store;
use crate::{alternate, print_pairs};

pub async fn idle(workers: usize) -> Result<(), Failure> {
    println!("idle: workers with five kinds of tasks each, for {QUIET:?} (target: no write)");
    let mut store = Store::start(0).await?;
    let cpu = |store: &Store| store.nodes.processes.iter().map(Process::cpu).sum::<Duration>();
    for count in [0, workers] {
        store.add_workers(count).await?;
        let entries_before = store.log_entries()?;
        let cpu_before = cpu(&store);
        sleep(QUIET).await;
        let percent = 100.0 * (cpu(&store) - cpu_before).div_duration_f64(QUIET);
        let entries = store.log_entries()?.checked_sub(entries_before).ok_or("a leader has changed")?;
        store.check_workers().await?;
        println!("  {count} workers: {entries} log entries; all nodes together use {percent:.1} % of a core");
    }
    let before = store.log_entries()?;
    store.runs::<u32, ()>(TASKS).key("control").execute(&1).await?;
    until_ok(async || match store.log_entries()? > before {
        true => Ok(()),
        false => Err("the count of log entries misses writes".into()),
    })
    .await
}

pub async fn memory(samples: usize, backlog: usize) -> Result<(), Failure> {
    println!("memory: the mean of the nodes, with {backlog} runs that wait in a queue (target: ≤ 1 ×)");
    let kinds = [TASKS, flows::QUEUED_STEPS];
    let pairs = alternate(samples, kinds, async |kind| resident_mb(kind, backlog).await).await?;
    print_pairs(["tasks", "steps"], "MiB", &pairs);
    Ok(())
}

pub async fn large_inputs() -> Result<(), Failure> {
    println!(
        "large-inputs: the largest node, with tasks of {} MiB that wait for a worker",
        INPUT_BYTES >> 20
    );
    let mut store = Store::start(1).await?;
    let echoes = store.client.get(ECHOES);
    let began = Instant::now();
    let is_whole = echoes.key("largest").execute(&((16 << 20) - 16)).await?;
    println!("  16 MiB to a worker and back: {:.2?}; equal: {is_whole}", began.elapsed());
    store.workers.clear();
    let queue = store.client.get(ECHO);
    queue.pause().await?;
    for count in 1..=1_000_u64 {
        echoes.key(count.to_string()).start(&INPUT_BYTES).timeout(PATIENCE).await?;
        while queue.describe().await?.waiting + UPLOADS < count {
            sleep(Duration::from_millis(10)).await;
        }
        if count.is_multiple_of(250) {
            let memory = store.nodes.processes.iter().map(Process::resident_mb).max().unwrap_or(0);
            println!("  {count} tasks: {memory} MiB");
        }
    }
    Ok(())
}

/// Tasks wait because there is no worker, and steps because their queue is paused.
async fn resident_mb(kind: &str, backlog: usize) -> Result<f64, Failure> {
    let store = Store::start(0).await?;
    let steps = store.client.durable_store().get(flows::QUEUE);
    steps.pause().await?;
    let queue = if kind == TASKS { store.client.durable_store().get(EMPTY) } else { steps };
    let runs = store.runs::<u32, ()>(kind);
    let start = move |call: Call| {
        let start = runs.key(call.number.to_string()).start(&1).timeout(PATIENCE);
        async { Ok(start.await?) }
    };
    load::run(FILLERS, Until::Calls(backlog), start).await?;
    until_ok(async || match queue.describe().await?.waiting {
        waiting if waiting == backlog as u64 => Ok(()),
        waiting => Err(Failure::from(format!("{waiting} wait, expected {backlog}"))),
    })
    .await?;
    sleep(QUIET).await;
    let nodes = &store.nodes.processes;
    Ok(nodes.iter().map(Process::resident_mb).sum::<u64>() as f64 / nodes.len() as f64)
}

/// It has several polls of each worker and two checkpoints. Idle threads end after ten seconds.
const QUIET: Duration = Duration::from_secs(12);
const FILLERS: usize = 512;
const INPUT_BYTES: usize = 2 << 20;
/// How many runs store their inputs at once.
const UPLOADS: u64 = 8;
