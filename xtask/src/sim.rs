//! The simulators of gossip, of keyed servers, of tables and of locks.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::cargo::{self, cargo};

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// The simulator's own, such as `--seeds 1000 --nodes 20 --seed 1`; `--liveness` first: that of the failure
    /// detector, beside plain SWIM, such as `--liveness --nodes 300`; `--figures` first: how fast changes spread and
    /// what they cost, in rings of up to 5,000; `--keyed` first: that of keyed servers, such as `--keyed --seeds 1000`;
    /// `--table` first: that of tables; `--locks` first: that of locks
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

pub(crate) fn run(root: &Path, arguments: &Arguments) -> Result<()> {
    cargo::run(simulator(root, "run").arg("--").args(&arguments.arguments))
}

/// Cargo about to build or run the simulators. A flag such as `--table` selects one.
pub(crate) fn simulator(root: &Path, verb: &str) -> Command {
    let mut command = cargo(root);
    command.args([verb, "--release", "--package", "xtask", "--example", "simulate"]);
    command
}
