//! The gate that every change passes.
//!
//! It checks each crate once, in `lints`, and builds it once, in `tests`. The later steps use that build. A check that needs
//! other features, another compiler or another workspace belongs in [`full`].

mod failures;
mod full;

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::cargo::{self, cargo};
use crate::steps::{self, Outcome, Scope, Step};
use crate::{examples, python, released, tidy};

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Add the slow checks: documentation, packaging, older releases, the oldest Rust, and the other workspaces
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
        steps::choose(all_steps(root, Scope::Gate, allows_skips), &arguments.steps)?
    } else if arguments.full {
        all_steps(root, Scope::Gate, allows_skips)
    } else {
        steps_of_a_change(root, allows_skips)
    };
    steps::run_with(steps, allows_skips)
}

/// The full gate.
pub(crate) fn all_steps(root: &Path, scope: Scope, allows_skips: bool) -> Vec<Step<'_>> {
    let mut steps = steps_of_a_change(root, allows_skips);
    steps.extend(full::steps(root, scope));
    steps
}

fn steps_of_a_change(root: &Path, allows_skips: bool) -> Vec<Step<'_>> {
    vec![
        Step::new("format", || call(root, "fmt --all --check")),
        Step::new("tidy", || tidy::run(root).map(|()| Outcome::Passed)),
        Step::new("lints", || {
            call(root, "clippy --workspace --all-targets --all-features --locked --keep-going -- -D warnings")
        }),
        Step::new("tests", move || tests(root, allows_skips)),
        Step::new("examples", || examples::run(root)),
        Step::new("programs", || released::programs::run(root, &[released::LATEST])),
        Step::new("python", || python::run(root)),
    ]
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
fn tests(root: &Path, allows_skips: bool) -> Result<Outcome> {
    let mut command = cargo(root);
    if !allows_skips {
        // Otherwise a test that lacks network namespaces or a browser says so, and passes.
        command.env("CI_TEST_ALL", "1");
    }
    failures::run(command.args(["test", "--workspace", "--no-fail-fast"]))?;
    Ok(Outcome::Passed)
}
