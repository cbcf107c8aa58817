//! How soon followers and consumers get a commit, and what idle followers cost.

use std::time::{Duration, SystemTime};

use clusterluck::durable::Durable;
use clusterluck::host;
use clusterluck_bench_cluster::Failure;
use clusterluck_bench_cluster::counter::{Command, call};
use clusterluck_bench_cluster::shelf::{self, Shelf, ShelfMethods};
use testkit::Process;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::collections::{median, start};
use crate::store::Store;

pub async fn measure() -> Result<(), Failure> {
    let store = start().await?;
    let shelves = store.client.durable::<Shelf>(shelf::KIND);
    let write = paced(async || call(&store.counters, "0".to_owned(), Command::Add).await.map(drop)).await?;
    println!("a plain write after a pause: {write:.2?}");
    // The reply leaves at the commit, so it stands for that moment.
    let report = |name, delay: Duration, reply: Duration| {
        let after = delay.saturating_sub(reply);
        let ratio = after.div_duration_f64(write);
        println!(
            "  {name}: {delay:.2?} after the call and {after:.2?} after its reply, {ratio:.2} × a plain write"
        );
    };

    let (shelf, mut follower) = (shelves.key("live"), shelves.follow::<SystemTime>("live", "stamps", 0));
    let follow = async {
        let mut delays = Vec::new();
        while delays.len() < CALLS {
            delays.push(shelf::since(follower.next().await?.1));
        }
        median(delays)
    };
    let (delay, reply) =
        tokio::try_join!(follow, paced(async || Ok(shelf.stamp(host::time_of_day()).await?)))?;
    report("a follower", delay, reply);
    let reply = paced(async || Ok(shelf.announce(host::time_of_day()).await?)).await?;
    report("a consumer", median(shelf.delays().await?)?, reply);
    idle(&store, &shelves).await
}

/// Each follows a log of its own, and has had its only entry.
async fn idle(store: &Store, shelves: &Durable<Shelf>) -> Result<(), Failure> {
    let without = percent_of_a_core(store, Duration::from_secs(5)).await;
    let mut waiting = JoinSet::new();
    for key in (0..1_000).map(|number| format!("idle{number}")) {
        shelves.key(&key).stamp(host::time_of_day()).await?;
        let mut follower = shelves.follow::<SystemTime>(&key, "stamps", 0);
        follower.next().await?;
        waiting.spawn(async move { follower.next().await });
    }
    // The checkpoint of those writes passes.
    sleep(Duration::from_secs(6)).await;
    // Each follower renews its request once in this time.
    let with = percent_of_a_core(store, Duration::from_secs(30)).await;
    if let Some(ended) = waiting.try_join_next() {
        return Err(format!("an idle follower has ended: {ended:?}").into());
    }
    println!("three idle nodes together: {with:.2} % of a core with 1,000 followers, {without:.2} % without");
    Ok(())
}

async fn percent_of_a_core(store: &Store, time: Duration) -> f64 {
    let cpu = || store.nodes.processes.iter().map(Process::cpu).sum::<Duration>();
    let before = cpu();
    sleep(time).await;
    100.0 * cpu().saturating_sub(before).div_duration_f64(time)
}

/// The median time of calls with pauses between them, so that no delivery waits for the one before.
async fn paced(call: impl AsyncFn() -> Result<(), Failure>) -> Result<Duration, Failure> {
    let mut times = Vec::new();
    for _ in 0..CALLS {
        sleep(Duration::from_millis(4)).await;
        let began = Instant::now();
        call().await?;
        times.push(began.elapsed());
    }
    median(times)
}

const CALLS: usize = 300;
