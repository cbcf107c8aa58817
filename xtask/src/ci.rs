//! The gate that every change passes.
//!
//! It checks each crate once, in `lints`, and builds it once, in `tests`. The later steps use that build. A check that needs
//! other features, another compiler or another workspace belongs in [`full`].

mod failures;
mod full;
mod slowest;

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use self::slowest::TestTimes;
use crate::cargo::{self, cargo};
use crate::steps::{self, Outcome, Scope, Step, Tier};
use crate::stopwatch::Stopwatch;
use crate::{python, tidy};

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Add the slow tests and checks: documentation, packaging, released programs, the oldest Rust, and the other workspaces
    #[arg(long)]
    full: bool,
    /// Pass although this machine lacks the tools of some checks
    #[arg(long)]
    allow_skips: bool,
    /// Only these steps, such as `lints docs`
    steps: Vec<String>,
}

pub(crate) fn run(root: &Path, arguments: &Arguments) -> Result<()> {
    let allows_skips = arguments.allow_skips;
    let steps = if !arguments.steps.is_empty() {
        let tier = if arguments.full { Tier::Slow } else { Tier::Fast };
        let mut steps = steps_of_a_change(root, tier, allows_skips);
        steps.extend(full::steps(root, Scope::Gate));
        steps::choose(steps, &arguments.steps)?
    } else if arguments.full {
        all_steps(root, Scope::Gate, allows_skips)
    } else {
        steps_of_a_change(root, Tier::Fast, allows_skips)
    };
    steps::run_with(steps, allows_skips)
}

/// The full gate.
pub(crate) fn all_steps(root: &Path, scope: Scope, allows_skips: bool) -> Vec<Step<'_>> {
    let mut steps = steps_of_a_change(root, Tier::Slow, allows_skips);
    steps.extend(full::steps(root, scope));
    steps
}

fn steps_of_a_change(root: &Path, tier: Tier, allows_skips: bool) -> Vec<Step<'_>> {
    vec![
        Step::new("format", || call(root, "fmt --all --check")),
        Step::new("tidy", || tidy::run(root).map(|()| Outcome::Passed)),
        Step::new("tests", move || tests(root, tier, allows_skips)),
        Step::new("python", move || python::run(root, tier)),
        Step::in_background("lints", lints(root)),
    ]
}

/// Tests of real processes mostly wait, and clippy takes the time that they leave. Cargo locks a target folder, so it has its own.
fn lints(root: &Path) -> Command {
    let words = "clippy --workspace --all-targets --all-features --locked --keep-going --target-dir target/lints -- -D warnings";
    let mut command = cargo::nice_cargo(root);
    command.args(words.split(' '));
    command
}

/// A cargo command, its words parted by single spaces.
fn call(root: &Path, words: &str) -> Result<Outcome> {
    run_command(cargo(root).args(words.split(' ')))
}

fn run_command(command: &mut Command) -> Result<Outcome> {
    cargo::run(command)?;
    Ok(Outcome::Passed)
}

/// The README's command. One failure hides no other here either.
fn tests(root: &Path, tier: Tier, allows_skips: bool) -> Result<Outcome> {
    let mut command = cargo(root);
    if !allows_skips {
        // Otherwise a test that lacks network namespaces or a browser says so, and passes.
        command.env("CI_TEST_ALL", "1");
    }
    tier.select(&mut command).args(["test", "--workspace", "--no-fail-fast", "--timings"]);
    let threads = std::env::var("RUST_TEST_THREADS").ok().and_then(|threads| threads.parse().ok());
    let mut times = TestTimes::new(threads.unwrap_or(std::thread::available_parallelism()?.get()));
    let stopwatch = Stopwatch::start();
    let tested = failures::run(&mut command, |line| times.read(line, stopwatch.passed()));
    let builds =
        slowest::build_report(root).unwrap_or_else(|error| format!("no times of the build: {error:#}\n"));
    println!("\n{builds}\n{}", times.report());
    tested.map(|()| Outcome::Passed)
}
