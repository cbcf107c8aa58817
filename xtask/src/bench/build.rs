//! `bench build`: the cost of trying the project, and of a user's smallest program, each from an empty target folder.
//!
//! CPU time and resident memory are read from `/proc`, so it needs Linux. Downloads are not timed.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;

use crate::cargo::{self, cargo};
use crate::stopwatch::Stopwatch;

#[derive(clap::Parser)]
#[command(no_binary_name = true, name = "cargo xtask bench build")]
struct Arguments {
    /// What to measure
    #[arg(value_enum, default_values = ["readme", "dist", "tests", "program"])]
    parts: Vec<Part>,
    /// Measure another checkout, such as that of a release
    #[arg(long, value_name = "FOLDER")]
    tree: Option<PathBuf>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Part {
    /// The README's first command
    Readme,
    /// The binary of the profile `release`, which `cargo install` builds
    Release,
    /// The binary of the profile `dist`, for deployment
    Dist,
    /// `cargo test --workspace`
    Tests,
    /// A user's smallest program, in the default profiles
    Program,
}

pub(super) fn run(root: &Path, arguments: &[String]) -> Result<()> {
    let Arguments { parts, tree } = clap::Parser::try_parse_from(arguments)?;
    let tree = tree.as_deref().unwrap_or(root);
    let tree = tree.canonicalize().with_context(|| format!("finding {}", tree.display()))?;
    cargo::run(cargo(&tree).arg("fetch"))?;
    // Outside the repository, whose `.cargo/config.toml` would change the profiles of the user's program.
    let scratch = std::env::temp_dir().join(format!("clusterluck-bench-build-{}", std::process::id()));
    let mut bench = Bench { tree, scratch, rows: Vec::new() };
    let outcome = parts.into_iter().try_for_each(|part| bench.measure(part));
    // A late failure does not discard the figures of half an hour.
    println!("\n| what | measured |\n|---|---|\n{}", bench.rows.join("\n"));
    outcome
}

struct Bench {
    tree: PathBuf,
    scratch: PathBuf,
    rows: Vec<String>,
}

impl Bench {
    fn measure(&mut self, part: Part) -> Result<()> {
        fs::create_dir(&self.scratch).with_context(|| format!("creating {}", self.scratch.display()))?;
        let measured = match part {
            Part::Readme => self.readme(),
            Part::Release => self.stock_binary("release"),
            Part::Dist => self.stock_binary("dist"),
            Part::Tests => self.tests(),
            Part::Program => self.program(),
        };
        let removed = fs::remove_dir_all(&self.scratch).context("removing the target folder");
        measured.and(removed)
    }

    fn readme(&mut self) -> Result<()> {
        let readme = fs::read_to_string(self.tree.join("README.md")).context("reading README.md")?;
        let words = first_command(&readme).context("README.md has no `cargo run`")?;
        self.row(&format!("`cargo {words}`"), &self.time(&self.tree, words)?);
        Ok(())
    }

    fn stock_binary(&mut self, profile: &str) -> Result<()> {
        let words = format!("build --profile {profile}");
        self.row(&format!("`cargo {words}`"), &self.time(&self.tree, &words)?);
        let (binary, cookie) = (self.target().join(profile).join("clusterluck"), self.scratch.join("cookie"));
        self.row("its binary", &megabytes(fs::metadata(&binary)?.len()));
        cargo::run(Command::new(&binary).args(["cookie", "new"]).arg(&cookie))?;
        let mut node = Command::new(&binary);
        node.args(["--json", "start", "idle", "--listen", "127.0.0.1:0", "--stop-on-eof", "--cookie-file"]);
        self.row("an idle stock node, resident", &megabytes(idle_resident_bytes(node.arg(cookie))?));
        Ok(())
    }

    fn tests(&mut self) -> Result<()> {
        self.row("`cargo test --workspace`: building", &self.time(&self.tree, "test --workspace --no-run")?);
        let running = self.time(&self.tree, "test --workspace --no-fail-fast");
        self.row("its target folder", &megabytes(folder_bytes(&self.target())?));
        self.row("running the tests, with the documentation's", &running?);
        Ok(())
    }

    fn program(&mut self) -> Result<()> {
        let (package, library) = (self.scratch.join("smallest"), self.tree.join("crates/clusterluck"));
        fs::create_dir_all(package.join("src"))?;
        fs::write(package.join("src/main.rs"), PROGRAM)?;
        let manifest = format!("{MANIFEST}clusterluck = {{ path = '{}' }}\n", library.display());
        fs::write(package.join("Cargo.toml"), manifest)?;
        fs::copy(self.tree.join("Cargo.lock"), package.join("Cargo.lock"))?;
        cargo::run(cargo(&package).arg("fetch"))?;

        self.row("the smallest program: `cargo build`", &self.time(&package, "build")?);
        self.row("its target folder", &megabytes(folder_bytes(&self.target())?));
        self.row("the smallest program: `cargo build --release`", &self.time(&package, "build --release")?);
        let binary = self.target().join("release/smallest");
        self.row("its binary, not stripped", &megabytes(fs::metadata(&binary)?.len()));
        self.row("its idle node, resident", &megabytes(idle_resident_bytes(&mut Command::new(binary))?));
        Ok(())
    }

    /// Runs cargo without a compiler cache, and returns its wall time and CPU time as text.
    fn time(&self, package: &Path, words: &str) -> Result<String> {
        let mut command = cargo(package);
        command.args(words.split(' ')).env("CARGO_TARGET_DIR", self.target()).env("RUSTC_WRAPPER", "");
        let (stopwatch, cpu_before) = (Stopwatch::start(), children_cpu_time()?);
        cargo::run(&mut command)?;
        Ok(format!("{}; {} of CPU", minutes(stopwatch.passed()), minutes(children_cpu_time()? - cpu_before)))
    }

    fn target(&self) -> PathBuf {
        self.scratch.join("target")
    }

    fn row(&mut self, what: &str, measured: &str) {
        self.rows.push(format!("| {what} | {measured} |"));
    }
}

/// The arguments of the first line that runs `cargo run`, without its prompt and its comment.
fn first_command(readme: &str) -> Option<&str> {
    let mut commands = readme.lines().filter_map(|line| line.trim_start_matches("$ ").strip_prefix("cargo "));
    commands.find(|words| words.starts_with("run "))?.split('#').next().map(str::trim)
}

/// Starts a node that prints a line when it is ready and ends with its input, and measures it while it is idle.
fn idle_resident_bytes(node: &mut Command) -> Result<u64> {
    let mut process = node.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().context("starting a node")?;
    let mut output = BufReader::new(process.stdout.take().context("its output is piped")?);
    output.read_line(&mut String::new())?;
    sleep(IDLE);
    let status = fs::read_to_string(format!("/proc/{}/status", process.id()));
    // Waiting closes the node's input.
    let ended = process.wait()?;
    ensure!(ended.success(), "`{}`: {ended}", cargo::show(node));
    resident_bytes(&status?).context("the node ended before it was measured")
}

fn resident_bytes(status: &str) -> Option<u64> {
    let kibibytes = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    Some(kibibytes.trim_end_matches("kB").trim().parse::<u64>().ok()? * 1_024)
}

/// The user and system time of all descendants that have ended.
fn children_cpu_time() -> Result<Duration> {
    let stat = fs::read_to_string("/proc/self/stat").context("reading CPU time, which needs Linux")?;
    parse_children_cpu_time(&stat).context("/proc/self/stat has an unknown format")
}

/// Fields 16 and 17 of proc_pid_stat(5), in ticks of 10 ms. Field 2 is a name in parentheses, and may contain anything.
fn parse_children_cpu_time(stat: &str) -> Option<Duration> {
    let mut fields =
        stat.rsplit_once(')')?.1.split_whitespace().skip(13).map(|field| field.parse::<u64>().ok());
    Some(Duration::from_millis(10 * (fields.next()?? + fields.next()??)))
}

/// As `du` counts it: cargo hard-links its programs, and each is counted once.
fn folder_bytes(folder: &Path) -> Result<u64> {
    let output = Command::new("du").arg("-sk").arg(folder).output().context("running du")?;
    let text = String::from_utf8_lossy(&output.stdout);
    let kibibytes: u64 = text.split_whitespace().next().context("du printed no size")?.parse()?;
    Ok(kibibytes * 1_024)
}

fn minutes(time: Duration) -> String {
    format!("{} min {} s", time.as_secs() / 60, time.as_secs() % 60)
}

fn megabytes(bytes: u64) -> String {
    format!("{:.1} MB", bytes as f64 / 1e6)
}

/// Long enough for the first rounds of gossip to have touched their code.
const IDLE: Duration = Duration::from_secs(5);

const MANIFEST: &str = r#"[workspace]

[package]
name = "smallest"
version = "0.0.0"
edition = "2024"

[dependencies]
tokio = { version = "1", features = ["macros", "rt-multi-thread"] }
"#;

/// One node with the default features.
const PROGRAM: &str = r#"use clusterluck::{Cluster, netkernel::Cookie};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let cluster = Cluster::builder("one").cookie(Cookie::generate()?).listen("127.0.0.1:0").start().await?;
    println!("listening at {}", cluster.address());
    std::io::stdin().read_line(&mut String::new())?;
    Ok(())
}
"#;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_read_from_the_right_fields() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194304 90 80 0 0 3 4 6000 150 20 0 1 0";
        assert_eq!(parse_children_cpu_time(stat).map(minutes).as_deref(), Some("1 min 1 s"));
        assert_eq!(parse_children_cpu_time("7 (a) S 1"), None);
        assert_eq!(resident_bytes("VmHWM:\t 9 kB\nVmRSS:\t    8 kB\n"), Some(8_192));
        assert_eq!(
            first_command("`cargo run`\ncargo test\n$ cargo run -- demo  # five\n"),
            Some("run -- demo")
        );
        assert_eq!(resident_bytes("State:\tZ (zombie)\n"), None);
    }
}
