//! Calls of other keys, while steps keep their threads.

use std::time::{Duration, SystemTime};

use clusterluck::workflow::names::Flow;
use clusterluck_bench_cluster::counter::{self, Command, Counter, random_key};
use clusterluck_bench_cluster::load::{self, Call, Until};
use clusterluck_bench_cluster::{Failure, PATIENCE};
use tempfile::NamedTempFile;
use tokio::task::JoinSet;
use tokio::time::{interval, timeout};

use crate::notes;
use crate::program::Block;
use crate::store::{KEYS, Store};

/// Async steps begin only while their runtime has a free thread, so it also prints how many have blocked at once.
pub async fn other_keys(flow: Flow<Block, ()>) -> Result<(), Failure> {
    let steps = 8 * std::thread::available_parallelism()?.get();
    println!(
        "{}: other keys beside {steps} steps of {BLOCKED:?} (target: ≤ 0.5 s, and none fails)",
        flow.name()
    );
    for (title, computes) in [("sleeping", false), ("computing", true)] {
        let store = Store::start(0).await?;
        let file = NamedTempFile::new()?;
        let until = SystemTime::now() + BLOCKED;
        let block = Block { notes: file.path().to_owned(), until, computes };
        let runs = store.client.durable_store().get(flow);
        let execute = move |call: Call| {
            let result = runs.key(call.number.to_string()).execute(&block);
            async { Ok(timeout(PATIENCE, result).await??) }
        };
        let (ended, writes) =
            tokio::join!(load::run(steps, Until::Calls(steps), execute), write(&store, until));
        let notes = notes::read(file.path())?;
        println!(
            "  {title}: the slowest of {} writes takes {} ms, and {} fail; {} steps block at once, and {} are repeated",
            writes.len(),
            writes.iter().map(|(_, latency)| latency.as_millis()).max().ok_or("nothing was written")?,
            writes.iter().filter(|(has_failed, _)| *has_failed).count(),
            notes.iter().filter(|note| note.time < until).count(),
            notes::repeated(&notes),
        );
        ended?;
    }
    Ok(())
}

/// Returns whether each write has failed within the default timeout, and its latency. Writes do not wait for each other.
async fn write(store: &Store, until: SystemTime) -> Vec<(bool, Duration)> {
    let counters = store.client.durable::<Counter>(counter::KIND);
    let mut ticks = interval(WRITE_PERIOD);
    let mut writes = JoinSet::new();
    while SystemTime::now() < until {
        let due = ticks.tick().await;
        let write = counters.key(random_key(KEYS)).call(Command::Add);
        writes.spawn(async move { (write.await.is_err(), due.elapsed()) });
    }
    writes.join_all().await
}

/// Longer than the timeouts of a call and of an election.
const BLOCKED: Duration = Duration::from_secs(8);
const WRITE_PERIOD: Duration = Duration::from_millis(10);
