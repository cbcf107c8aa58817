//! Measures `durable import` and `durable export` beside the calls that a program would make instead.
//!
//! ```text
//! cargo build --release -p clusterluck-cli
//! cargo xtask bench data [--keys 1000000] [--binary target/release/clusterluck]
//! ```
//!
//! Three nodes run in processes of their own. Each command runs once, and gives its own row and its part of the row `memory`.
//! The calls are measured on a sample of the keys. Its writes go to the empty store, which favours them.

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::path::Path;
use std::time::Duration;

use clusterluck_bench_cluster::account::{Account, AccountMethods, KIND, PLAIN_KIND};
use clusterluck_bench_cluster::load::{Call, Until, run};
use clusterluck_bench_cluster::nodes::{self, Layer, Nodes};
use clusterluck_bench_cluster::{Failure, PATIENCE};
use testkit::Process;
use tokio::time::{Instant, sleep};

/// What some work has taken for each key.
struct Cost {
    time: Duration,
    /// Of all nodes.
    cpu: Duration,
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    nodes::serve_if_node().await?;
    let (keys, binary) = arguments()?;
    let (nodes, folder) = (Nodes::start(3, Layer::Accounts)?, tempfile::tempdir()?);
    nodes.await_growth().await?;
    let (client, sample) = (nodes.client().await?, keys.min(SAMPLE_KEYS));
    let [input, output] = ["in.csv", "out.csv"].map(|name| folder.path().join(name));
    write_states(&input, keys)?;

    let plain = client.durable::<Account>(PLAIN_KIND);
    let write = move |call: Call| {
        let writing = plain.key(call.number.to_string()).deposit(1).timeout(PATIENCE);
        async { Ok(writing.await?) }
    };
    let (writes, _) = cost(&nodes, sample, run(CALLERS, Until::Calls(sample), write)).await?;
    let (import, import_mb) = cost(&nodes, keys, command(&nodes, &binary, &["import", KIND], &input)).await?;
    println!(
        "import  {:.0} keys/s; plain writes by {CALLERS} callers {:.0}/s ({:.2} ×)",
        import.time.as_secs_f64().recip(),
        writes.time.as_secs_f64().recip(),
        writes.time.div_duration_f64(import.time),
    );

    let exporting = command(&nodes, &binary, &["export", KIND, "--to"], &output);
    let (export, export_mb) = cost(&nodes, keys, exporting).await?;
    if fs::read_to_string(&output)?.lines().count() != keys + 1 {
        return Err("the export does not have a row for each imported key".into());
    }
    let accounts = client.durable::<Account>(KIND);
    let read = move |call: Call| {
        let key = (call.number * (keys / sample)).to_string();
        let reading = accounts.key(key).balance().timeout(PATIENCE);
        async { Ok(reading.await?) }
    };
    let (reads, _) = cost(&nodes, sample, run(CALLERS, Until::Calls(sample), read)).await?;
    println!(
        "export  {:.0} keys/s with {:.2?} of the nodes' CPU for each; one call takes {:.2?} ({:.3} ×)",
        export.time.as_secs_f64().recip(),
        export.cpu,
        reads.cpu,
        export.cpu.div_duration_f64(reads.cpu),
    );
    println!("memory  for {keys} keys: import {import_mb} MB, export {export_mb} MB");
    Ok(())
}

fn arguments() -> Result<(usize, String), Failure> {
    let (mut keys, mut binary) = (KEYS, BINARY.to_owned());
    for pair in Vec::from_iter(std::env::args().skip(1)).chunks(2) {
        match pair {
            [name, value] if name == "--keys" => keys = value.parse::<std::num::NonZero<usize>>()?.get(),
            [name, value] if name == "--binary" => binary.clone_from(value),
            _ => return Err("usage: data [--keys <count>] [--binary <clusterluck binary>]".into()),
        }
    }
    Ok((keys, binary))
}

fn write_states(path: &Path, keys: usize) -> Result<(), Failure> {
    let mut file = BufWriter::new(File::create(path)?);
    writeln!(file, "key,balance")?;
    (0..keys).try_for_each(|key| writeln!(file, "{key},1"))?;
    Ok(file.flush()?)
}

async fn cost<T>(
    nodes: &Nodes,
    keys: usize,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<(Cost, T), Failure> {
    let cpu = || nodes.processes.iter().map(Process::cpu).sum::<Duration>();
    let (began, before, keys) = (Instant::now(), cpu(), u32::try_from(keys)?);
    let result = work.await?;
    Ok((Cost { time: began.elapsed() / keys, cpu: cpu().saturating_sub(before) / keys }, result))
}

/// Runs `durable` with these words and a file. Returns its peak memory in MB.
async fn command(nodes: &Nodes, binary: &str, words: &[&str], file: &Path) -> Result<u64, Failure> {
    let mut process = Process::silent(nodes.command_line(binary)?.arg("durable").args(words).arg(file))?;
    let mut peak_mb = 0;
    loop {
        peak_mb = peak_mb.max(process.peak_resident_mb());
        match process.status() {
            Some(status) if status.success() => return Ok(peak_mb),
            Some(status) => return Err(format!("the {} failed: {status}", words[0]).into()),
            None => sleep(POLL).await,
        }
    }
}

const KEYS: usize = 1_000_000;
const BINARY: &str = "target/release/clusterluck";
/// Some seconds of calls.
const SAMPLE_KEYS: usize = 100_000;
const CALLERS: usize = 512;
const POLL: Duration = Duration::from_millis(10);
