//! The rates of steps and tasks, and the latency of a task.

use std::time::{Duration, SystemTime};

use clusterluck::host;
use clusterluck_bench_cluster::counter::{self, Command, random_key};
use clusterluck_bench_cluster::load::{self, Until, median};
use clusterluck_bench_cluster::{CALLERS, Failure, flows};
use tempfile::NamedTempFile;
use tokio::time::{Instant, sleep};

use crate::program::{TASKS, TIMED};
use crate::store::{KEYS, Store};
use crate::{alternate, notes, print_pairs, temporal};

pub async fn isolation(samples: usize) -> Result<(), Failure> {
    println!("isolation: runs of three empty steps (target: ≥ 0.8 ×)");
    let kinds = [flows::STEPS, flows::STEPS_ON_ONE_RUNTIME];
    let pairs = alternate(samples, kinds, async |kind| runs_per_second(kind, 3, 0).await).await?;
    print_pairs(["isolated", "on one runtime"], "/s", &pairs);
    Ok(())
}

pub async fn tasks(samples: usize, steps: u32) -> Result<(), Failure> {
    println!("tasks: {WORKERS} workers, runs of {steps} empty tasks (target: ≥ 0.5 ×)");
    let kinds = [TASKS, flows::QUEUED_STEPS];
    let pairs = alternate(samples, kinds, async |kind| steps_per_second(kind, steps).await).await?;
    print_pairs(["tasks", "permits"], "/s", &pairs);
    Ok(())
}

pub async fn beside_temporal(samples: usize) -> Result<(), Failure> {
    println!("temporal: {WORKERS} workers, runs of {} empty tasks (target: > 1 ×)", temporal::STEPS);
    let sample = async |is_ours| {
        if is_ours {
            return steps_per_second(TASKS, temporal::STEPS).await.map(Some);
        }
        let rate = temporal::activities_per_second().await;
        Ok(rate.inspect_err(|why| println!("  Temporal is not measured: {why}")).ok())
    };
    let pairs = alternate(samples, [true, false], sample).await?;
    let pairs = Vec::from_iter(pairs.into_iter().filter_map(|[ours, theirs]| Some([ours?, theirs?])));
    if !pairs.is_empty() {
        print_pairs(["tasks", "Temporal's activities"], "/s", &pairs);
        println!(
            "  Temporal has one server that stores in memory, and its workers and callers are in Python"
        );
    }
    Ok(())
}

pub async fn latency(samples: usize) -> Result<(), Failure> {
    println!("latency: until a task starts on an idle worker (target: ≤ 5 × from its request)");
    let mut from_request = Vec::new();
    let mut from_client = Vec::new();
    for _ in 0..samples {
        let [request, client, write] = latencies_ms().await?;
        from_request.push([request, write]);
        from_client.push([client, write]);
    }
    print_pairs(["from the function's request", "a plain write"], "ms", &from_request);
    print_pairs(["from the client's start of the run", "a plain write"], "ms", &from_client);
    Ok(())
}

/// The medians from the request, from the start of the run, and of a write. Tasks and writes alternate, each after the same pause.
async fn latencies_ms() -> Result<[f64; 3], Failure> {
    let store = Store::start(1).await?;
    let runs = store.client.durable_store().get(TIMED);
    let counters = store.client.durable(counter::KIND);
    let mut rounds = Vec::new();
    for number in 0..REQUESTS {
        let file = NamedTempFile::new()?;
        sleep(PAUSE).await;
        let started = SystemTime::now();
        let began = runs.key(number.to_string()).execute(&file.path().to_owned()).await?;
        let requested = notes::read(file.path())?.first().ok_or("the run has left no note")?.time;
        sleep(PAUSE).await;
        let writing = Instant::now();
        counter::call(&counters, random_key(KEYS), Command::Add).await?;
        rounds.push([began.duration_since(requested)?, began.duration_since(started)?, writing.elapsed()]);
    }
    let column = |index: usize| Vec::from_iter(rounds.iter().map(|round| round[index].as_secs_f64() * 1e3));
    Ok(std::array::from_fn(|index| median(&mut column(index))))
}

async fn steps_per_second(kind: &str, steps: u32) -> Result<f64, Failure> {
    Ok(runs_per_second(kind, steps, WORKERS).await? * f64::from(steps))
}

async fn runs_per_second(kind: &str, steps: u32, workers: usize) -> Result<f64, Failure> {
    rate_of(&Store::start(workers).await?, kind, steps).await
}

/// In runs a second.
pub async fn rate_of(store: &Store, kind: &str, steps: u32) -> Result<f64, Failure> {
    let execute = |steps: u32| {
        let runs = store.runs::<u32, ()>(kind);
        move |_| {
            let result = runs.key(format!("{:x}", host::random())).execute(&steps);
            async { Ok(result.await?) }
        }
    };
    load::run(CALLERS, Until::Elapsed(WARM_UP), execute(1)).await?;
    Ok(load::round(CALLERS, SAMPLE, &[], execute(steps)).await?.per_second)
}

pub const WORKERS: usize = 8;
/// With runs of one step, so that it ends in time.
pub const WARM_UP: Duration = Duration::from_secs(1);
/// No run starts later. The sample lasts until the last run has ended.
pub const SAMPLE: Duration = Duration::from_secs(3);
const REQUESTS: usize = 100;
/// The release of the previous task passes.
const PAUSE: Duration = Duration::from_millis(5);
