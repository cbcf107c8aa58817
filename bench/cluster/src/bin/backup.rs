//! Measures what the backup of a large table costs its cluster.
//!
//! ```text
//! cargo build --release -p clusterluck-cli
//! cargo xtask bench backup target/release/clusterluck
//! ```
//!
//! Three replicas run in processes of their own, and a node without a replica in this process writes.

use std::time::Duration;

use clusterluck::table::Table;
use clusterluck_bench_cluster::counter::random_key;
use clusterluck_bench_cluster::load::{Until, run};
use clusterluck_bench_cluster::nodes::{self, Layer, Nodes, TABLE};
use clusterluck_bench_cluster::{CALLERS, Failure, VALUE_BYTES};
use testkit::Process;
use tokio::time::Instant;

#[tokio::main]
async fn main() -> Result<(), Failure> {
    nodes::serve_if_node().await?;
    let binary = std::env::args().nth(1).ok_or("usage: backup <clusterluck binary>")?;
    let nodes = Nodes::start(3, Layer::Table)?;
    let caller = nodes.caller().await?;
    let table = caller.table::<String>(TABLE).open().await?;
    let filling = table.clone();
    run(FILLERS, Until::Calls(KEYS), move |call| set(&filling, call.number.to_string())).await?;
    println!("{KEYS} keys; a node has {} MB", nodes.processes[0].resident_mb());
    for writers in [1, CALLERS] {
        for _ in 0..ROUNDS {
            round(&nodes, &binary, &table, writers).await?;
        }
    }
    Ok(())
}

/// Writes without a backup, and then during one.
async fn round(nodes: &Nodes, binary: &str, table: &Table<String>, writers: usize) -> Result<(), Failure> {
    let end = Instant::now() + BASELINE;
    let before = p99_of_writes(table, writers, || Ok(Instant::now() >= end)).await?;

    let resident_mb = nodes.processes.iter().map(Process::reset_peak).collect::<Result<Vec<_>, _>>()?;
    let (file, began, mut command_mb) = (tempfile::NamedTempFile::new()?, Instant::now(), 0);
    let mut backup =
        Process::silent(nodes.command_line(binary)?.args(["table", TABLE, "backup"]).arg(file.path()))?;
    let during = p99_of_writes(table, writers, || {
        command_mb = command_mb.max(backup.peak_resident_mb());
        match backup.status() {
            Some(status) if !status.success() => Err(format!("the backup failed: {status}").into()),
            status => Ok(status.is_some()),
        }
    })
    .await?;
    let added = |(node, mb): (&Process, u64)| node.peak_resident_mb().saturating_sub(mb);
    let added_mb: u64 = nodes.processes.iter().zip(resident_mb).map(added).sum();
    println!(
        "{writers:>2} writers: p99 {before:.2?}, and {during:.2?} during the backup ({:.2} ×). \
         It takes {:.1?}, adds {added_mb} MB to all nodes together, and the command has {command_mb} MB",
        during.div_duration_f64(before),
        began.elapsed(),
    );
    Ok(())
}

async fn p99_of_writes(
    table: &Table<String>,
    writers: usize,
    mut is_over: impl FnMut() -> Result<bool, Failure>,
) -> Result<Duration, Failure> {
    let mut latencies = Vec::new();
    loop {
        let table = table.clone();
        let calls = run(writers, Until::Elapsed(SLICE), move |_| set(&table, random_key(KEYS))).await?;
        latencies.extend(calls.into_iter().map(|((), latency)| latency));
        if is_over()? {
            latencies.sort_unstable();
            return Ok(latencies[latencies.len() * 99 / 100]);
        }
    }
}

fn set(table: &Table<String>, key: String) -> impl Future<Output = Result<(), Failure>> + Send + use<> {
    let setting = table.set(key, "x".repeat(VALUE_BYTES));
    async move { Ok(setting.await?) }
}

const KEYS: usize = 1_000_000;
/// Large commits fill the table sooner.
const FILLERS: usize = 512;
const ROUNDS: usize = 3;
const BASELINE: Duration = Duration::from_secs(5);
/// How often the end of the backup is checked.
const SLICE: Duration = Duration::from_millis(250);
