//! The checks that only the full gate runs, each night and before a release.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use super::run_command;
use crate::cargo::{self, cargo};
use crate::steps::{Outcome, Scope, Step};
use crate::{examples, functions, matrix, no_std, projects, python, released, wasm};

pub(super) fn steps(root: &Path, scope: Scope) -> Vec<Step<'_>> {
    let mut steps = vec![
        Step::new("examples", || examples::run(root)),
        Step::new("programs", || released::programs::run(root)),
        Step::new("functions", || functions::run(root, false).map(|()| Outcome::Passed)),
        Step::new("docs", || docs(root)),
        Step::new("guide", || guide(root)),
        Step::new("s3", || s3(root)),
        Step::new("wheel", || python::wheel(root)),
        Step::new("openapi", || python::openapi(root)),
        Step::new("proxy", || python::proxy(root)),
        Step::new("traces", || traces(root)),
        Step::new("postgres", || postgres(root)),
        Step::new("benchmarks", || benchmarks(root)),
        Step::new("fuzz", || fuzz_targets(root)),
        Step::new("deployment", || deployment(root)),
        Step::new("no_std", || no_std::run(root).map(|()| Outcome::Passed)),
        Step::new("wasm", || wasm::run(root)),
        Step::new("licences", || licences(root)),
        Step::new("actions", || actions(root)),
        Step::new("projects", move || projects::run(root, scope).map(|()| Outcome::Passed)),
    ];
    steps.extend(matrix::steps(root, scope));
    steps
}

/// An archive on a real S3 server, which the test starts, and the unit tests of that feature.
fn s3(root: &Path) -> Result<Outcome> {
    let weed = cargo::tool(root, "weed");
    if !cargo::succeeds(Command::new(&weed).arg("version")) {
        return Ok(Outcome::Skipped("no SeaweedFS here (`.ci/install --full` installs it with micromamba)"));
    }
    run_command(
        cargo(root)
            .args("test -p clusterluck-shards --features s3 --lib --test s3 --locked".split(' '))
            .env("WEED", weed),
    )
}

fn docs(root: &Path) -> Result<Outcome> {
    let words = "doc --workspace --no-deps --all-features --locked";
    run_command(cargo(root).args(words.split(' ')).env("RUSTDOCFLAGS", "-D warnings"))
}

/// The book, of the pages that `tidy` has checked and `tests` compiles. mdBook takes minutes to build, so `.ci/install --full` installs
/// it, and elsewhere it is used where it is.
fn guide(root: &Path) -> Result<Outcome> {
    let mdbook = cargo::tool(root, "mdbook");
    if !cargo::succeeds(Command::new(&mdbook).arg("--version")) {
        return Ok(Outcome::Skipped("no mdbook here (`.ci/install --full` installs it)"));
    }
    run_command(Command::new(mdbook).current_dir(root).args(["build", "docs"]))
}

/// The crate for OpenTelemetry, a workspace of its own.
fn traces(root: &Path) -> Result<Outcome> {
    other_workspace(root, "opentelemetry")
}

/// The crate that mirrors feeds in PostgreSQL, and the examples that use it. Their tests start real servers.
fn postgres(root: &Path) -> Result<Outcome> {
    let script = "command -v initdb || ls /usr/lib/postgresql/*/bin/initdb";
    if !cargo::succeeds(Command::new("sh").args(["-c", script])) {
        return Ok(Outcome::Skipped("no PostgreSQL here (`.ci/install --full` installs it)"));
    }
    other_workspace(root, "postgres")
}

/// The formatting, lints and tests of a separate workspace.
fn other_workspace(root: &Path, folder: &str) -> Result<Outcome> {
    let folder = root.join(folder);
    let checks = [
        "fmt --all --check",
        "clippy --workspace --all-targets --locked -- -D warnings",
        "test --workspace --locked",
    ];
    for words in checks {
        cargo::run(cargo(&folder).args(words.split(' ')).env("CARGO_TARGET_DIR", cargo::other_target(root)))?;
    }
    Ok(Outcome::Passed)
}

/// The guide's figures can be measured again only while their programs compile.
fn benchmarks(root: &Path) -> Result<Outcome> {
    for folder in ["bench", "bench/cluster"] {
        let mut command = cargo(&root.join(folder));
        cargo::run(
            command.args(BENCHMARK_LINTS.split(' ')).env("CARGO_TARGET_DIR", cargo::other_target(root)),
        )?;
    }
    Ok(Outcome::Passed)
}

/// Stable Rust builds them too. Only the instrumentation of `cargo xtask deep fuzz` needs nightly.
fn fuzz_targets(root: &Path) -> Result<Outcome> {
    run_command(cargo(&root.join("fuzz")).arg("build").env("CARGO_TARGET_DIR", cargo::other_target(root)))
}

/// Checks `docs/deploy` against the schemas of Compose and Kubernetes, and the alert rules with Prometheus.
fn deployment(root: &Path) -> Result<Outcome> {
    let python = |program: &str| root.join("target/python/bin").join(program);
    let checks = [
        (python("check-jsonschema"), "--builtin-schema vendor.compose-spec compose.yaml app/compose.yaml"),
        (
            python("kubernetes-validate"),
            "--strict kubernetes.yaml app/kubernetes.yaml app/workers.yaml app/autoscaler.yaml",
        ),
        ("promtool".into(), "check rules alerts.yaml"),
        ("promtool".into(), "test rules alerts.test.yaml"),
    ];
    if !checks.iter().all(|(program, _)| cargo::succeeds(Command::new(program).arg("--help"))) {
        return Ok(Outcome::Skipped("a validator is missing here (`.ci/install --full` installs them)"));
    }
    for (program, words) in checks {
        cargo::run(Command::new(program).current_dir(root.join("docs/deploy")).args(words.split(' ')))?;
    }
    Ok(Outcome::Passed)
}

/// Building cargo-deny takes minutes, so the gate uses it where it is and says so where it is not.
fn licences(root: &Path) -> Result<Outcome> {
    let deny = cargo::tool(root, "cargo-deny");
    if !cargo::succeeds(Command::new(&deny).arg("--version")) {
        return Ok(Outcome::Skipped("no cargo-deny here (`cargo install cargo-deny --locked`)"));
    }
    let words = ["--log-level", "error", "check", "licenses", "bans", "sources"];
    run_command(Command::new(deny).current_dir(root).args(words))
}

/// The workflow file of GitHub Actions.
fn actions(root: &Path) -> Result<Outcome> {
    let actionlint = cargo::tool(root, "actionlint");
    if !cargo::succeeds(Command::new(&actionlint).arg("--version")) {
        return Ok(Outcome::Skipped("no actionlint here (`.ci/install --full` installs it with micromamba)"));
    }
    run_command(Command::new(actionlint).current_dir(root))
}

/// A benchmark reads the clock and spawns tasks itself. The other exceptions are for files that are older than this check.
const BENCHMARK_LINTS: &str = "clippy --locked --keep-going -- -D warnings -A clippy::disallowed_methods \
    -A clippy::needless_borrow -A clippy::needless_borrows_for_generic_args -A clippy::redundant_closure";
