//! The gate every change passes.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::apart;
use crate::cargo::{self, cargo};
use crate::examples;
use crate::no_std;
use crate::python;
use crate::released;
use crate::steps::{self, Outcome, Step};
use crate::tidy;

pub(crate) fn run(root: &Path) -> Result<()> {
    let building = apart::build_ahead(root);
    let steps = vec![
        Step::new("format", || call(root, "fmt --all --check")),
        Step::new("lints", || {
            call(root, "clippy --workspace --all-targets --all-features --locked -- -D warnings")
        }),
        Step::new("docs", || docs(root)),
        Step::new("tidy", || tidy::run(root).map(|()| Outcome::Passed)),
        Step::new("guide", || guide(root)),
        // The README's command. One failure hides no other here either.
        Step::new("tests", || call(root, "test --workspace --no-fail-fast")),
        Step::new("examples", || examples::run(root)),
        Step::new("programs", || released::programs::run(root)),
        Step::new("python", || python::run(root)),
        Step::new("traces", || traces(root)),
        Step::new("benchmarks", || benchmarks(root)),
        Step::new("deployment", || deployment(root)),
        Step::new("no_std", || no_std::run(root).map(|()| Outcome::Passed)),
        Step::new("licences", || licences(root)),
        Step::new("api", || released::api::run(root)),
        Step::new("package", || {
            // Not built again from the packages: cargo keeps by version what it has unpacked of a local registry, so a
            // second run would build today's crates against yesterday's.
            let words = "package --workspace --exclude xtask --exclude clusterluck-guide --exclude clusterluck-testkit --exclude shop --no-verify --allow-dirty --locked --quiet";
            call(root, words)
        }),
    ];
    let outcome = steps::run(steps);
    building.join().expect("it only waits for commands");
    outcome
}

/// A cargo command, its words parted by single spaces.
fn call(root: &Path, words: &str) -> Result<Outcome> {
    run_command(cargo(root).args(words.split(' ')))
}

fn run_command(command: &mut Command) -> Result<Outcome> {
    cargo::run(command)?;
    Ok(Outcome::Passed)
}

fn docs(root: &Path) -> Result<Outcome> {
    let words = "doc --workspace --no-deps --all-features --locked";
    run_command(cargo(root).args(words.split(' ')).env("RUSTDOCFLAGS", "-D warnings"))
}

/// The book, of the pages that `tidy` has checked and `tests` compiles. mdBook takes minutes to build, so `.ci/run` installs
/// it, and elsewhere it is used where it is.
fn guide(root: &Path) -> Result<Outcome> {
    let mdbook = cargo::tool(root, "mdbook");
    if !cargo::succeeds(Command::new(&mdbook).arg("--version")) {
        return Ok(Outcome::Skipped("no mdbook here (`.ci/run` installs it)"));
    }
    run_command(Command::new(mdbook).current_dir(root).args(["build", "docs"]))
}

/// The crate for OpenTelemetry, a workspace of its own.
fn traces(root: &Path) -> Result<Outcome> {
    let folder = root.join("opentelemetry");
    for words in ["fmt --check", "clippy --all-targets --locked -- -D warnings", "test --locked"] {
        cargo::run(cargo(&folder).args(words.split(' ')).env("CARGO_TARGET_DIR", apart::target(root)))?;
    }
    Ok(Outcome::Passed)
}

/// The guide's figures can be measured again only while their programs compile.
fn benchmarks(root: &Path) -> Result<Outcome> {
    for folder in ["bench", "bench/cluster"] {
        let mut command = cargo(&root.join(folder));
        cargo::run(
            command.args(apart::BENCHMARK_LINTS.split(' ')).env("CARGO_TARGET_DIR", apart::target(root)),
        )?;
    }
    Ok(Outcome::Passed)
}

/// Checks `docs/deploy` against the schemas of Compose and Kubernetes, and the alert rules with Prometheus.
fn deployment(root: &Path) -> Result<Outcome> {
    let python = |program: &str| root.join("target/python/bin").join(program);
    let checks = [
        (python("check-jsonschema"), "--builtin-schema vendor.compose-spec compose.yaml"),
        (python("kubernetes-validate"), "--strict kubernetes.yaml"),
        ("promtool".into(), "check rules alerts.yaml"),
        ("promtool".into(), "test rules alerts.test.yaml"),
    ];
    if !checks.iter().all(|(program, _)| cargo::succeeds(Command::new(program).arg("--help"))) {
        return Ok(Outcome::Skipped("a validator is missing here (`.ci/run` installs them)"));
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
