//! A store in child processes, and the figures of a load on it.

use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use clusterluck::Client;
use clusterluck_bench_cluster::load::{self, Call, Until};
use clusterluck_bench_cluster::nodes::{Layer, Nodes};
use clusterluck_bench_cluster::{CALLERS, Failure};
use testkit::Process;
use tokio::time::{Instant, sleep};

use crate::report::{self, WINDOW};

pub struct Store {
    pub nodes: Nodes,
    pub client: Client,
}

impl Store {
    pub async fn start(shards: u16) -> Result<Self, Failure> {
        let nodes = Nodes::start(3, Layer::Durable { shards })?;
        let client = nodes.client().await?;
        sleep(SETTLING).await;
        Ok(Self { nodes, client })
    }

    /// Reports the memory and disk space of the largest node, and how long a node takes to be ready after `kill -9`.
    pub fn report_size(&mut self, name: &str) -> Result<(), Failure> {
        let largest = |of: fn(&Process) -> u64| self.nodes.processes.iter().map(of).max().unwrap_or(0) as f64;
        report::figure(&format!("{name}: a node's memory"), largest(Process::resident_mb), "MB");
        report::figure(&format!("{name}: its peak"), largest(Process::peak_resident_mb), "MB");
        let mut disk_bytes = 0;
        for node in 0..self.nodes.processes.len() {
            // A merge may remove a file meanwhile.
            let files = std::fs::read_dir(self.nodes.data_dir(node).join("durable"))?.flatten();
            disk_bytes =
                disk_bytes.max(files.flat_map(|file| file.metadata()).map(|file| 512 * file.blocks()).sum());
        }
        report::figure(&format!("{name}: its disk space"), disk_bytes as f64 / 1e6, "MB");
        self.nodes.processes[2].kill();
        report::figure(
            &format!("{name}: ready after a crash"),
            self.nodes.restart(2)?.as_secs_f64() * 1e3,
            "ms",
        );
        Ok(())
    }
}

/// Calls `work` once for each number, as fast as the servers take it.
pub async fn fill<F: Future<Output = Result<(), Failure>> + Send>(
    numbers: Range<usize>,
    callers: usize,
    work: impl Fn(usize) -> F + Clone + Send + 'static,
) -> Result<(), Failure> {
    // In parts, because `run` keeps a result for each call.
    for first in numbers.clone().step_by(PART_CALLS) {
        let (work, calls) = (work.clone(), Until::Calls(PART_CALLS.min(numbers.end - first)));
        load::run(callers, calls, move |call| work(first + call.number)).await?;
    }
    Ok(())
}

/// Reports the figures of 64 callers. The CPU time and the written bytes are for one call.
pub async fn measure<F: Future<Output = Result<(), Failure>> + Send>(
    name: &str,
    servers: &[Process],
    until: Until,
    work: impl Fn(Call) -> F + Clone + Send + 'static,
) -> Result<(), Failure> {
    let (began, sent_before) = (Instant::now(), sent_bytes()?);
    let cpu_before = Vec::from_iter(servers.iter().map(Process::cpu));
    let timed = move |call| {
        let work = work(call);
        async move { work.await.map(|()| began.elapsed()) }
    };
    let (ends, mut latencies): (Vec<_>, Vec<_>) = load::run(CALLERS, until, timed).await?.into_iter().unzip();
    let (elapsed, calls) = (began.elapsed(), latencies.len() as f64);
    let cpu = servers.iter().zip(cpu_before).map(|(server, before)| (server.cpu() - before).as_secs_f64());
    let cpu_us = Vec::from_iter(cpu.map(|seconds| seconds * 1e6 / calls));
    let sent = (sent_bytes()? - sent_before) as f64;
    latencies.sort_unstable();

    report::figure(name, calls / elapsed.as_secs_f64(), "/s");
    report::figure("  p99", latencies[latencies.len() * 99 / 100].as_secs_f64() * 1e3, "ms");
    report::figure("  CPU of all nodes", cpu_us.iter().sum(), "µs");
    report::figure("  CPU of the busiest", cpu_us.into_iter().fold(0.0, f64::max), "µs");
    report::figure("  sent to the disk", sent / calls / 1e3, "kB");

    // The last window is incomplete.
    let window_of = |time: Duration| time.div_duration_f64(WINDOW) as usize;
    let mut rates = vec![0.0; window_of(elapsed) + 1];
    ends.into_iter().for_each(|end| rates[window_of(end)] += 1.0 / WINDOW.as_secs_f64());
    report::timeline(name, &rates[..rates.len() - 1]);
    Ok(())
}

/// What the whole machine has sent to its disks. The count of a process would take each dirtied folio whole, which may be many pages.
fn sent_bytes() -> Result<u64, Failure> {
    let counters = std::fs::read_to_string("/proc/vmstat")?;
    let kib = counters.lines().find_map(|line| line.strip_prefix("pgpgout ")).ok_or("no count of bytes")?;
    Ok(kib.parse::<u64>()? << 10)
}

/// Replicas and leaders move to their places meanwhile.
pub const SETTLING: Duration = Duration::from_secs(4);
const PART_CALLS: usize = 500_000;
