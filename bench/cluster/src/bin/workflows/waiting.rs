//! What runs cost while they wait, and when they go on.

use std::ops::Range;
use std::time::Duration;

use clusterluck::host;
use clusterluck::workflow::{Run, Status};
use clusterluck_bench_cluster::flows::{RESUME, SLEEPERS, TICKERS, Tick, WAITERS};
use clusterluck_bench_cluster::load::{Call, Until, run};
use clusterluck_bench_cluster::{Failure, PATIENCE};
use testkit::Process;
use tokio::time::{Instant, sleep};

use crate::Options;
use crate::store::Store;

/// What an average node uses while nothing happens.
#[derive(Clone, Copy)]
pub struct Idle {
    pub resident_mb: f64,
    percent_of_core: f64,
}

/// The restart shows how much of the memory was only left over from starting the runs.
pub async fn sleeping(options: &Options) -> Result<(), Failure> {
    let (mut store, count) = (Store::start(options.shards).await?, options.sleepers);
    start_sleepers(&store, 0..FEW_SLEEPERS).await?;
    let few = Idle::measure(&store).await;
    few.print(&format!("{FEW_SLEEPERS} sleeping runs"), few);
    let began = Instant::now();
    start_sleepers(&store, FEW_SLEEPERS..count).await?;
    println!("  starting {} more takes {:.1?}", count - FEW_SLEEPERS, began.elapsed());
    Idle::measure(&store).await.print(&format!("{count} sleeping runs"), few);
    for index in 0..store.nodes.processes.len() {
        store.nodes.stop(index)?;
        store.nodes.restart(index)?;
    }
    Idle::measure(&store).await.print("  after a rolling restart", few);
    Ok(())
}

/// Returns when all of them sleep.
pub async fn start_sleepers(store: &Store, keys: Range<usize>) -> Result<(), Failure> {
    let last = store.workflows::<Duration, ()>(SLEEPERS).key((keys.end - 1).to_string());
    store.fill(SLEEPERS, ("", keys), DAY).await?;
    until_waiting(&last).await
}

impl Idle {
    pub async fn measure(store: &Store) -> Self {
        // The first checkpoint passes. Threads that have done blocking work end after ten idle seconds.
        sleep(Duration::from_secs(20)).await;
        let processes = &store.nodes.processes;
        let cpu = || processes.iter().map(Process::exact_cpu).sum::<Duration>();
        let (began, before, nodes) = (Instant::now(), cpu(), processes.len() as f64);
        sleep(Duration::from_secs(5)).await;
        Self {
            percent_of_core: 100.0 * cpu().saturating_sub(before).div_duration_f64(began.elapsed()) / nodes,
            resident_mb: processes.iter().map(Process::resident_mb).sum::<u64>() as f64 / nodes,
        }
    }

    fn print(self, name: &str, few: Self) {
        let Self { resident_mb, percent_of_core } = self;
        println!(
            "{name}: a node has {resident_mb:.0} MB resident ({:.2} ×), and uses {percent_of_core:.2} % of a core ({:.2} ×)",
            resident_mb / few.resident_mb,
            percent_of_core / few.percent_of_core,
        );
    }
}

/// From a signal to the result of a run that has left memory. The run without steps shows the cost of the two requests.
pub async fn resume(options: &Options) -> Result<(), Failure> {
    let store = Store::start(options.shards).await?;
    let waiters = store.workflows::<u32, ()>(WAITERS);
    let runs = RESUMED_STEPS.map(|steps| {
        (steps, Vec::from_iter((0..options.rounds).map(|round| waiters.key(format!("{steps}/{round}")))))
    });
    for (steps, runs) in &runs {
        for run in runs {
            run.start(steps).await?;
        }
    }
    for run in runs.iter().flat_map(|(_, runs)| runs) {
        until_waiting(run).await?;
    }
    // Their servers stop when they are idle, and the journals pass a checkpoint.
    sleep(Duration::from_secs(6)).await;
    for (steps, runs) in runs {
        let mut times = Vec::new();
        for run in runs {
            let began = Instant::now();
            run.send(RESUME, &()).await?;
            run.result().await?;
            times.push(began.elapsed());
        }
        println!("resuming a run of {steps} steps: {}", median_and_slowest(times));
    }
    Ok(())
}

/// It fails if the run's journal stops growing before that.
async fn until_waiting<I, O>(run: &Run<I, O>) -> Result<(), Failure> {
    let (mut entries, mut grew) = (0, Instant::now());
    loop {
        let summary = run.describe().await?;
        if summary.status == Status::Waiting {
            return Ok(());
        } else if summary.entries > entries {
            (entries, grew) = (summary.entries, Instant::now());
        } else if grew.elapsed() > PATIENCE {
            return Err(format!("a run does not wait: {summary:?}").into());
        }
        sleep(Duration::from_millis(250)).await;
    }
}

/// From the kill until a run of that node begins a step on another. Each round has a new cluster.
pub async fn kill(options: &Options) -> Result<(), Failure> {
    let mut delays = Vec::new();
    for _ in 0..options.rounds {
        delays.extend(delays_after_a_kill(options.shards).await?);
    }
    println!("a leader is killed, and {} runs go on: {}", delays.len(), median_and_slowest(delays));
    Ok(())
}

async fn delays_after_a_kill(shards: u16) -> Result<Vec<Duration>, Failure> {
    let mut store = Store::start(shards).await?;
    let leader = store.nodes.leader().await?;
    let tickers = store.workflows::<_, Vec<Tick>>(TICKERS);
    let until = host::time_of_day() + UNCALLED;
    let runs = run(TICKING_RUNS, Until::Calls(TICKING_RUNS), move |Call { number, .. }| {
        let run = tickers.key(number.to_string());
        async move { Ok(run.start(&until).await.map(|_| run)?) }
    })
    .await?;
    sleep(Duration::from_secs(1)).await;
    let (victim, killed) = (store.nodes.processes[leader].id(), host::time_of_day());
    store.nodes.processes[leader].kill();
    // A call would wake a run.
    sleep(UNCALLED).await;
    let mut delays = Vec::new();
    for (run, _) in runs {
        let moves = run.result().await?;
        let next = moves.windows(2).filter(|pair| pair[0].process == victim).map(|pair| pair[1].time);
        delays.extend(next.filter_map(|time| time.duration_since(killed).ok()));
    }
    if delays.is_empty() { Err("the killed node had no run".into()) } else { Ok(delays) }
}

fn median_and_slowest(mut times: Vec<Duration>) -> String {
    times.sort_unstable();
    format!("{:.1?} (median), {:.1?} (slowest)", times[times.len() / 2], times[times.len() - 1])
}

pub const FEW_SLEEPERS: usize = 1_000;
const DAY: Duration = Duration::from_secs(86_400);
const RESUMED_STEPS: [u32; 3] = [0, 1_000, 10_000];
/// Enough for every shard to have some.
const TICKING_RUNS: usize = 192;
/// How long nobody calls the runs after the kill.
const UNCALLED: Duration = Duration::from_secs(5);
