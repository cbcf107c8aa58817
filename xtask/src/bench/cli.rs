//! `bench cli`: how long a user waits for the command line, and how large it is.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use cargo_metadata::MetadataCommand;
use serde_json::Value;
use testkit::{Site, output};

use crate::cargo::{self, cargo};
use crate::stopwatch::Stopwatch;

#[derive(clap::Parser)]
#[command(no_binary_name = true, name = "cargo xtask bench cli")]
struct Arguments {
    /// How often each command is run
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u16).range(1..))]
    runs: u16,
    /// Without the demonstration, which takes some seconds
    #[arg(long)]
    no_demo: bool,
}

/// Builds the binary, and prints what of it is promised and what is measured.
pub(super) fn run(root: &Path, arguments: &[String]) -> Result<()> {
    let Arguments { runs, no_demo } = clap::Parser::try_parse_from(arguments)?;
    let metadata = MetadataCommand::new().current_dir(root).no_deps().exec().context("asking cargo")?;
    cargo::run(cargo(root).args(["build", "--release", "--package", "clusterluck-cli"]))?;
    let target = metadata.target_directory.as_std_path();
    let binary = target.join("release").join("clusterluck");
    let size = fs::metadata(&binary).with_context(|| format!("looking at {}", binary.display()))?.len();
    let folder = target.join("bench-cli");

    println!("\n| what | measured | asked | |\n|---|---|---|---|");
    row("the binary, stripped", &format!("{:.1} MB", mega(size)), "≤ 12 MB", size <= 12_000_000);
    {
        let mut site = Site::new(&folder, &binary, &["bench"])?;
        site.start(&binary, "bench", &[])?;
        let alone = times(runs, || output(Command::new(&binary).arg("--version")))?;
        println!("| a process that prints its version, median, 99 % | {alone} | – | the limit |");
        for command in ["ping", "members", "inspect"] {
            let took = times(runs, || output(site.command(&binary, "bench").arg(command)))?;
            let what = format!("`{command}`, process start and handshake included, median, 99 %");
            row(&what, &took.to_string(), "≤ 30 ms", took.median <= Duration::from_millis(30));
        }
    }
    if !no_demo {
        let figures = output(Command::new(&binary).args(["--json", "demo"]))?;
        let document: Value = serde_json::from_str(&figures).context("reading the demo's figures")?;
        let whole = document["data"]["whole_us"].as_u64().context("the demo says how long it took")?;
        let whole = Duration::from_micros(whole);
        row("the demo", &format!("{:.2} s", whole.as_secs_f64()), "≤ 30 s", whole <= Duration::from_secs(30));
    }
    Ok(fs::remove_dir_all(&folder)?)
}

fn row(what: &str, measured: &str, asked: &str, met: bool) {
    println!("| {what} | {measured} | {asked} | {} |", if met { "met" } else { "missed" });
}

struct Times {
    median: Duration,
    p99: Duration,
}

impl std::fmt::Display for Times {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let millis = |time: Duration| time.as_secs_f64() * 1e3;
        write!(formatter, "{:.1} ms, {:.1} ms", millis(self.median), millis(self.p99))
    }
}

fn times(runs: u16, run: impl Fn() -> Result<String>) -> Result<Times> {
    let mut times = Vec::with_capacity(runs.into());
    for _ in 0..runs {
        let stopwatch = Stopwatch::start();
        run()?;
        times.push(stopwatch.passed());
    }
    times.sort_unstable();
    Ok(Times { median: times[times.len() / 2], p99: times[times.len() * 99 / 100] })
}

#[expect(clippy::cast_precision_loss, reason = "a file's size, for people")]
fn mega(bytes: u64) -> f64 {
    bytes as f64 / 1e6
}
