//! Activities on Temporal's development server, on loopback.
//!
//! PATH must have `temporal` (`temporalio-cli` on conda-forge), and a `python3` with the package `temporalio`.
//!
//! The callers, the workers, their slots and the runs are as many as ours. These things differ:
//!
//! - It has one server, with SQLite in memory. It does not replicate, sync or encrypt. That server is not built for throughput, so
//!   the figure says nothing about a production cluster.
//! - Its workers and callers are in Python, and ours are in Rust. All share the machine's cores, so the row prints the server's share.
//! - Its workflow function runs in one more worker, and ours runs in the nodes.

use std::process::Command;

use clusterluck_bench_cluster::{CALLERS, Failure};
use testkit::{Process, free_ports, output, until_ok};
use tokio::net::TcpStream;
use tokio::task::block_in_place;

use crate::program::SLOTS;
use crate::rates::{SAMPLE, WARM_UP, WORKERS};

/// With 100, its callers' first runs would take minutes.
pub const STEPS: u32 = 10;

pub async fn activities_per_second() -> Result<f64, Failure> {
    output(Command::new("python3").args(["-c", "import temporalio"]))?;
    let [port] = free_ports()?;
    let mut command = Command::new("temporal");
    command.args(["server", "start-dev", "--headless", "--ip", "127.0.0.1", "--port", &port.to_string()]);
    for setting in SETTINGS {
        command.args(["--dynamic-config-value", setting]);
    }
    let server = Process::silent(&mut command)?;
    until_ok(async || TcpStream::connect(("127.0.0.1", port)).await).await?;
    block_in_place(|| measure(&server, port))
}

fn measure(server: &Process, port: u16) -> Result<f64, Failure> {
    let start = |role: &str, count: usize| {
        Process::spawn(Command::new("python3").args([PROGRAM, &port.to_string(), role, &count.to_string()]))
    };
    let mut programs = vec![start("callers", CALLERS)?, start("workflows", CALLERS)?];
    for _ in 0..WORKERS {
        programs.push(start("activities", SLOTS as usize)?);
    }
    for program in &mut programs {
        program.line()?;
    }
    programs[0].send(&format!("1 {}", WARM_UP.as_secs_f64()))?;
    programs[0].line()?;
    let cpu = |programs: &[Process]| [server.cpu(), programs.iter().map(Process::cpu).sum()];
    let before = cpu(&programs);
    programs[0].send(&format!("{STEPS} {}", SAMPLE.as_secs_f64()))?;
    let rate = programs[0].line()?.parse()?;
    let after = cpu(&programs);
    println!(
        "  CPU time: Temporal's server {:.1?}, Python {:.1?}",
        after[0] - before[0],
        after[1] - before[1]
    );
    Ok(rate)
}

const PROGRAM: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/peers/temporal_load.py");
/// It reports to no outside service. With one partition, it forwards no task or poll within its one process.
const SETTINGS: [&str; 3] = [
    "frontend.enableServerVersionCheck=false",
    "matching.numTaskqueueReadPartitions=1",
    "matching.numTaskqueueWritePartitions=1",
];
