//! `bench build`: the cost of trying the project and of a user's first programs, each from a fresh clone and an empty target folder.
//!
//! CPU time and resident memory are read from `/proc`, so it needs Linux. Downloads are not timed.

use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;

use crate::cargo::{self, cargo};
use crate::projects::Example;
use crate::stopwatch::Stopwatch;

#[derive(clap::Parser)]
#[command(no_binary_name = true, name = "cargo xtask bench build")]
struct Arguments {
    /// What to measure
    #[arg(value_enum, default_values = ["tests", "edit", "tutorial", "lines"])]
    parts: Vec<Part>,
    /// Measure the last commit of another checkout, such as that of a release
    #[arg(long, value_name = "FOLDER")]
    tree: Option<PathBuf>,
    /// Clone into this new folder, and keep it with the build of `tests`, which `.ci/run` can reuse
    #[arg(long, value_name = "FOLDER")]
    keep: Option<PathBuf>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Part {
    /// The binary of the profile `release`, which `cargo install` builds
    Release,
    /// The binary of the profile `dist`, for deployment
    Dist,
    /// The README's demo, and then `cargo test --workspace`
    Tests,
    /// `cargo test -p clusterluck-workflow`, after an edit in that crate
    Edit,
    /// A user's smallest program, in the default profiles
    Program,
    /// The tutorial's simulation test, in a project of its own
    Tutorial,
    /// The project of `clusterluck new`: its first build, and two edits
    New,
    /// The lines of Rust
    Lines,
}

pub(super) fn run(root: &Path, arguments: &[String]) -> Result<()> {
    let Arguments { parts, tree, keep } = clap::Parser::try_parse_from(arguments)?;
    // Outside the repository, whose `.cargo/config.toml` would change the profiles of a user's program.
    let temporary = std::env::temp_dir().join(format!("clusterluck-bench-build-{}", std::process::id()));
    fs::create_dir(&temporary).with_context(|| format!("creating {}", temporary.display()))?;
    let clone = std::path::absolute(keep.unwrap_or_else(|| temporary.join("clusterluck")))?;
    let mut bench =
        Bench { tree: clone, scratch: temporary.join("part"), rows: Vec::new(), has_failed_tests: false };
    let outcome = bench
        .check_out(tree.as_deref().unwrap_or(root))
        .and_then(|()| parts.into_iter().try_for_each(|part| bench.measure(part)));
    // A late failure does not discard the figures of half an hour.
    println!("\n| what | measured |\n|---|---|\n{}", bench.rows.join("\n"));
    outcome.and(fs::remove_dir_all(&temporary).context("removing the clone"))?;
    ensure!(!bench.has_failed_tests, "`cargo test --workspace` failed");
    Ok(())
}

struct Bench {
    tree: PathBuf,
    scratch: PathBuf,
    rows: Vec<String>,
    /// A failing test does not keep the other parts from being measured.
    has_failed_tests: bool,
}

impl Bench {
    fn check_out(&self, origin: &Path) -> Result<()> {
        cargo::run(Command::new("git").args(["clone", "--quiet"]).arg(origin).arg(&self.tree))?;
        cargo::run(cargo(&self.tree).arg("fetch"))
    }

    fn measure(&mut self, part: Part) -> Result<()> {
        fs::create_dir(&self.scratch).with_context(|| format!("creating {}", self.scratch.display()))?;
        let measured = match part {
            Part::Release => self.stock_binary("release"),
            Part::Dist => self.stock_binary("dist"),
            Part::Tests => self.tests(),
            Part::Edit => self.edit(),
            Part::Program => self.program(),
            Part::Tutorial => self.tutorial(),
            Part::New => self.new_project(),
            Part::Lines => self.lines(),
        };
        let removed = fs::remove_dir_all(&self.scratch).context("removing the target folder");
        measured.and(removed)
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
        let target = self.tree.join("target");
        let readme = fs::read_to_string(self.tree.join("README.md")).context("reading README.md")?;
        let words = demo_command(&readme).context("README.md has no demo")?;
        let demo = time(&self.tree, &target, words)?;
        ensure!(!demo.has_failed, "`cargo {words}` failed");
        self.row(&format!("`cargo {words}`"), &demo.to_string());
        let building = time(&self.tree, &target, "test --workspace --no-run")?;
        let running = time(&self.tree, &target, "test --workspace --no-fail-fast")?;
        let total = Cost { wall: building.wall + running.wall, cpu: building.cpu + running.cpu, ..running };
        self.row("then `cargo test --workspace`", &total.to_string());
        self.row("building the tests", &building.to_string());
        self.row("running the tests, with the documentation's", &running.to_string());
        self.row("its target folder", &megabytes(folder_bytes(&target)?));
        self.has_failed_tests = running.has_failed;
        Ok(())
    }

    /// The first build is not timed. It reuses that of `tests`, as a contributor's would.
    fn edit(&mut self) -> Result<()> {
        const WORDS: &str = "test -p clusterluck-workflow";
        let (target, file) = (self.tree.join("target"), self.tree.join("crates/workflow/src/lib.rs"));
        time(&self.tree, &target, &format!("{WORDS} --no-run"))?;
        let source = fs::read_to_string(&file).with_context(|| format!("reading {}", file.display()))?;
        fs::write(&file, format!("{source}// An edit.\n"))?;
        let cost = time(&self.tree, &target, WORDS);
        fs::write(&file, source)?;
        let cost = cost?;
        ensure!(!cost.has_failed, "`cargo {WORDS}` failed");
        self.row(&format!("an edit, then `cargo {WORDS}`"), &cost.to_string());
        Ok(())
    }

    fn tutorial(&mut self) -> Result<()> {
        let page =
            fs::read_to_string(self.tree.join("docs/pages/tutorial.md")).context("reading the tutorial")?;
        let (dependencies, program) = tutorial_project(&page).context("the tutorial has no project")?;
        let package = self.package("counters", dependencies, program)?;
        self.row("the tutorial: building its test", &self.time(&package, "test --no-run")?);
        self.row("the tutorial: its simulation test, in the dev profile", &self.time(&package, "test")?);
        Ok(())
    }

    /// The build of the command line is not timed.
    fn new_project(&mut self) -> Result<()> {
        let project = self.scratch.join("shop");
        cargo::run(cargo(&self.tree).args(["run", "--quiet", "--", "new"]).arg(&project))?;
        cargo::run(cargo(&project).arg("fetch"))?;
        self.row("a new project: `cargo build`", &self.time(&project, "build")?);
        self.row("its binary", &megabytes(fs::metadata(self.target().join("debug/shop"))?.len()));
        for (place, file, old, new) in EDITS {
            let source = fs::read_to_string(project.join(file))?;
            ensure!(source.contains(old), "{file} has no `{old}`");
            fs::write(project.join(file), source.replace(old, new))?;
            self.row(&format!("one line in {place}"), &self.time(&project, "build")?);
        }
        self.row("then `cargo test`", &self.time(&project, "test")?);
        Ok(())
    }

    fn lines(&mut self) -> Result<()> {
        let mut git = Command::new("git");
        let output =
            git.current_dir(&self.tree).args(["grep", "--count", "-h", "", "--", "*.rs"]).output()?;
        ensure!(output.status.success(), "`{}`: {}", cargo::show(&git), output.status);
        let lines: Result<u64, _> = String::from_utf8(output.stdout)?.lines().map(str::parse::<u64>).sum();
        self.row("lines of Rust, with tests and comments", &lines?.to_string());
        Ok(())
    }

    /// Creates a user's package, whose `dependencies` name this project by the tutorial's path.
    fn package(&self, name: &str, dependencies: &str, program: &str) -> Result<PathBuf> {
        let (package, library) = (self.scratch.join(name), self.tree.join("crates/clusterluck"));
        let dependencies = dependencies.replace(TUTORIAL_PATH, &format!("'{}'", library.display()));
        let manifest = format!("[workspace]\n[package]\nname = '{name}'\nedition = '2024'\n{dependencies}");
        fs::create_dir_all(package.join("src"))?;
        fs::write(package.join("src/main.rs"), program)?;
        fs::write(package.join("Cargo.toml"), manifest)?;
        fs::copy(self.tree.join("Cargo.lock"), package.join("Cargo.lock"))?;
        cargo::run(cargo(&package).arg("fetch"))?;
        Ok(package)
    }

    fn program(&mut self) -> Result<()> {
        let package = self.package("smallest", DEPENDENCIES, PROGRAM)?;
        self.row("the smallest program: `cargo build`", &self.time(&package, "build")?);
        self.row("its target folder", &megabytes(folder_bytes(&self.target())?));
        self.row("the smallest program: `cargo build --release`", &self.time(&package, "build --release")?);
        let binary = self.target().join("release/smallest");
        self.row("its binary, not stripped", &megabytes(fs::metadata(&binary)?.len()));
        self.row("its idle node, resident", &megabytes(idle_resident_bytes(&mut Command::new(binary))?));
        Ok(())
    }

    /// The cost of a command that has to succeed, as text.
    fn time(&self, package: &Path, words: &str) -> Result<String> {
        let cost = time(package, &self.target(), words)?;
        ensure!(!cost.has_failed, "`cargo {words}` failed");
        Ok(cost.to_string())
    }

    fn target(&self) -> PathBuf {
        self.scratch.join("target")
    }

    fn row(&mut self, what: &str, measured: &str) {
        self.rows.push(format!("| {what} | {measured} |"));
    }
}

#[derive(Clone, Copy)]
struct Cost {
    wall: Duration,
    cpu: Duration,
    has_failed: bool,
}

impl fmt::Display for Cost {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let remark = if self.has_failed { "; FAILED" } else { "" };
        write!(formatter, "{}; {} of CPU{remark}", minutes(self.wall), minutes(self.cpu))
    }
}

/// Runs cargo without a compiler cache.
fn time(package: &Path, target: &Path, words: &str) -> Result<Cost> {
    let mut command = cargo(package);
    command.args(words.split(' ')).env("CARGO_TARGET_DIR", target).env("RUSTC_WRAPPER", "");
    let (stopwatch, cpu_before) = (Stopwatch::start(), children_cpu_time()?);
    let has_failed = cargo::run(command.env_remove("CARGO_INCREMENTAL")).is_err();
    Ok(Cost { wall: stopwatch.passed(), cpu: children_cpu_time()? - cpu_before, has_failed })
}

/// The tutorial's dependencies and its program.
fn tutorial_project(page: &str) -> Option<(&str, &str)> {
    let Example { dependencies, program } = Example::first_in(page).ok()?;
    dependencies.contains(TUTORIAL_PATH).then_some((dependencies, program))
}

/// The arguments of the first line that runs the demo, without its prompt and its comment.
fn demo_command(readme: &str) -> Option<&str> {
    let mut commands = readme.lines().filter_map(|line| line.trim_start_matches("$ ").strip_prefix("cargo "));
    commands.find(|words| words.contains("demo"))?.split('#').next().map(str::trim)
}

/// Starts a node that prints a line when it is ready and ends with its input, and measures it while it is idle.
fn idle_resident_bytes(node: &mut Command) -> Result<u64> {
    let mut process = testkit::Process::spawn(node)?;
    process.line()?;
    sleep(IDLE);
    let status = fs::read_to_string(format!("/proc/{}/status", process.id()));
    process.end_input();
    process.wait()?;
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
    match time.as_secs() {
        ..60 => format!("{:.1} s", time.as_secs_f64()),
        seconds => format!("{} min {} s", seconds / 60, seconds % 60),
    }
}

fn megabytes(bytes: u64) -> String {
    format!("{:.1} MB", bytes as f64 / 1e6)
}

/// Long enough for the first rounds of gossip to have touched their code.
const IDLE: Duration = Duration::from_secs(5);

/// Each has its place, its file, and the old and the new text.
const EDITS: [(&str, &str, &str, &str); 2] = [
    ("a handler", "src/product.rs", "self.stock = rest;", "self.stock = rest.min(1 << 40);"),
    ("a workflow", "src/order.rs", "\"reserve\"", "\"take\""),
];

const TUTORIAL_PATH: &str = r#""../clusterluck/crates/clusterluck""#;

const DEPENDENCIES: &str = r#"[dependencies]
clusterluck = { path = "../clusterluck/crates/clusterluck" }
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
            demo_command("`cargo run`\ncargo test\n$ cargo run -- demo  # five\n"),
            Some("run -- demo")
        );
        assert_eq!(resident_bytes("State:\tZ (zombie)\n"), None);
    }

    #[test]
    fn the_tutorial_has_a_project_with_a_test() {
        let (manifest, program) = tutorial_project(include_str!("../../../docs/pages/tutorial.md")).unwrap();
        assert!(manifest.starts_with("[dependencies]") && program.contains("#[test]"));
    }
}
