//! What grows with a store: its splits, its restarts, and the messages of its idle nodes. These rows need Linux.

use std::fs::File;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use clusterluck_bench_cluster::counter::{Command, call};
use clusterluck_bench_cluster::load::{Call, Until, run};
use clusterluck_bench_cluster::{CALLERS, Failure};
use testkit::Process;
use tokio::time::{Instant, sleep};

use crate::faults::slowest_call_during;
use crate::store::Store;

pub async fn split() -> Result<(), Failure> {
    let mut store = Store::start(3, 1).await?;
    fill(&store, 0..1_000).await?;
    let operator = store.nodes.operator().await?;
    let handle = operator.store();
    handle.ready(clusterluck_bench_cluster::PATIENCE).await?;
    let slowest = slowest_call_during(&mut store, async |_| {
        let began = Instant::now();
        while handle.status().is_none_or(|status| status.shards.len() < 2) {
            handle.split(0, 0).await?;
            sleep(Duration::from_millis(200)).await;
        }
        print!("a shard of 1 GB splits in {:.1?}", began.elapsed());
        // The parent deletes the other half meanwhile.
        sleep(began.elapsed()).await;
        Ok(())
    });
    let slowest = slowest.await?;
    let peaks = Vec::from_iter(store.nodes.processes.iter().map(Process::peak_resident_mb));
    println!("; no call fails, and the slowest takes {slowest:.0?}; at most {peaks:?} MB resident");
    Ok(())
}

/// Each start finds nothing in the page cache.
pub async fn restart() -> Result<(), Failure> {
    let mut store = Store::start(1, 1).await?;
    fill(&store, 0..5_000).await?;
    let nodes = &mut store.nodes;
    let folder = nodes.data_dir(0).join("durable");
    nodes.stop(0)?;
    evict(&folder)?;
    println!("a node with 5 GB is ready {:.1?} after a graceful stop", nodes.restart(0)?);
    nodes.processes[0].kill();
    evict(&folder)?;
    println!("  {:.1?} after a crash", nodes.restart(0)?);
    Ok(())
}

/// It counts all bytes on the loopback interface, with their headers.
pub async fn chatter() -> Result<(), Failure> {
    let mut rates = Vec::new();
    for (count, shards) in [(3_u32, 2), (32, 64)] {
        let store = Store::start(count as usize, shards).await?;
        drop((store.client, store.counters));
        sleep(Duration::from_secs(20)).await;
        let (began, before) = (Instant::now(), loopback_bytes()?);
        sleep(Duration::from_secs(10)).await;
        let rate =
            (loopback_bytes()? - before) / began.elapsed().as_secs_f64() / f64::from(count * (count - 1));
        println!("an idle node of {count} sends {rate:.0} bytes a second to each peer");
        rates.push(rate);
    }
    println!("  {:.2} × as many", rates[1] / rates[0]);
    Ok(())
}

pub async fn fill(store: &Store, megabytes: Range<usize>) -> Result<(), Failure> {
    let counters = store.counters.clone();
    let [first, end] = [megabytes.start, megabytes.end].map(|megabytes| megabytes * 1_000_000 / STATE_BYTES);
    let fill = move |Call { number, .. }| {
        call(&counters, format!("l{}", first + number), Command::Fill(STATE_BYTES))
    };
    run(CALLERS, Until::Calls(end - first), fill).await.map(drop)
}

fn evict(folder: &Path) -> Result<(), Failure> {
    for entry in std::fs::read_dir(folder)? {
        let file = entry?.path();
        File::open(&file)?.sync_all()?;
        let mut command = std::process::Command::new("dd");
        command.arg(format!("if={}", file.display())).args(["iflag=nocache", "count=0", "status=none"]);
        if !command.status()?.success() {
            return Err("`dd` cannot empty the page cache".into());
        }
    }
    Ok(())
}

fn loopback_bytes() -> Result<f64, Failure> {
    Ok(std::fs::read_to_string("/sys/class/net/lo/statistics/tx_bytes")?.trim().parse()?)
}

const STATE_BYTES: usize = 3_900;
