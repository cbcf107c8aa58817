//! The other workspaces that the gate checks: the Python package, the crate for OpenTelemetry, the example projects and the benchmarks.
//!
//! Their features differ from ours, so they build the cluster's crates again. In a folder of their own they can do that while the
//! first steps of the gate leave a core idle.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread::{self, JoinHandle};

use crate::cargo::cargo;

/// Their target folder.
pub(crate) fn target(root: &Path) -> PathBuf {
    root.join("target/apart")
}

/// Begins their builds at the lowest priority. A failure is ignored: the step that needs the build repeats it, and reports.
pub(crate) fn build_ahead(root: &Path) -> JoinHandle<()> {
    let commands = BUILDS.map(|(folder, words)| {
        let plain = cargo(&root.join(folder));
        let mut command = Command::new("nice");
        command
            .args(["-n", "19"])
            .arg(plain.get_program())
            .args(words.split(' '))
            .current_dir(root.join(folder));
        for (removed, _) in plain.get_envs() {
            command.env_remove(removed);
        }
        command.env("CARGO_TARGET_DIR", target(root)).stdout(Stdio::null()).stderr(Stdio::null());
        command
    });
    thread::spawn(|| commands.into_iter().for_each(|mut command| drop(command.status())))
}

/// As their steps build them, in the order of those steps.
const BUILDS: [(&str, &str); 6] = [
    ("examples/chat", "test --locked --no-run"),
    ("python", "clippy --locked -- -D warnings"),
    ("opentelemetry", "clippy --all-targets --locked -- -D warnings"),
    ("opentelemetry", "test --locked --no-run"),
    ("bench", BENCHMARK_LINTS),
    ("bench/cluster", BENCHMARK_LINTS),
];

/// A benchmark reads the clock and spawns tasks itself. The other exceptions are for files that are older than this check.
pub(crate) const BENCHMARK_LINTS: &str = "clippy --locked -- -D warnings -A clippy::disallowed_methods \
    -A clippy::needless_borrow -A clippy::needless_borrows_for_generic_args -A clippy::redundant_closure";
