//! The gate every change passes.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::apart;
use crate::cargo::{self, cargo};
use crate::examples;
use crate::matrix;
use crate::no_std;
use crate::projects;
use crate::python;
use crate::released;
use crate::steps::{self, Outcome, Scope, Step};
use crate::tidy;

pub(crate) fn run(root: &Path, allows_skips: bool, chosen: &[String]) -> Result<()> {
    let mut steps = vec![
        Step::new("format", || call(root, "fmt --all --check")),
        Step::new("lints", || {
            call(root, "clippy --workspace --all-targets --all-features --locked -- -D warnings")
        }),
        Step::new("docs", || docs(root)),
        Step::new("tidy", || tidy::run(root).map(|()| Outcome::Passed)),
        Step::new("guide", || guide(root)),
        Step::new("tests", || tests(root, allows_skips)),
        Step::new("s3", || s3(root)),
        Step::new("examples", || examples::run(root)),
        Step::new("programs", || released::programs::run(root)),
        Step::new("python", || python::run(root)),
        Step::new("traces", || traces(root)),
        Step::new("benchmarks", || benchmarks(root)),
        Step::new("deployment", || deployment(root)),
        Step::new("no_std", || no_std::run(root).map(|()| Outcome::Passed)),
        Step::new("licences", || licences(root)),
        Step::new("actions", || actions(root)),
        Step::new("projects", || projects::run(root, Scope::Gate).map(|()| Outcome::Passed)),
    ];
    steps.extend(matrix::steps(root, Scope::Gate));
    if !chosen.is_empty() {
        return steps::run_with(steps::choose(steps, chosen)?, allows_skips);
    }
    let building = apart::build_ahead(root);
    let outcome = steps::run_with(steps, allows_skips);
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

/// The README's command. One failure hides no other here either.
fn tests(root: &Path, allows_skips: bool) -> Result<Outcome> {
    let mut command = cargo(root);
    if !allows_skips {
        // Otherwise a test that lacks network namespaces or a browser says so, and passes.
        command.env("CI_TEST_ALL", "1");
    }
    run_command(command.args(["test", "--workspace", "--no-fail-fast"]))
}

/// An archive on a real S3 server. The test starts it.
fn s3(root: &Path) -> Result<Outcome> {
    let weed = cargo::tool(root, "weed");
    if !cargo::succeeds(Command::new(&weed).arg("version")) {
        return Ok(Outcome::Skipped("no SeaweedFS here (`.ci/install` installs it with micromamba)"));
    }
    run_command(
        cargo(root)
            .args("test -p clusterluck-shards --features s3 --test s3 --locked".split(' '))
            .env("WEED", weed),
    )
}

fn docs(root: &Path) -> Result<Outcome> {
    let words = "doc --workspace --no-deps --all-features --locked";
    run_command(cargo(root).args(words.split(' ')).env("RUSTDOCFLAGS", "-D warnings"))
}

/// The book, of the pages that `tidy` has checked and `tests` compiles. mdBook takes minutes to build, so `.ci/install` installs
/// it, and elsewhere it is used where it is.
fn guide(root: &Path) -> Result<Outcome> {
    let mdbook = cargo::tool(root, "mdbook");
    if !cargo::succeeds(Command::new(&mdbook).arg("--version")) {
        return Ok(Outcome::Skipped("no mdbook here (`.ci/install` installs it)"));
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
        return Ok(Outcome::Skipped("a validator is missing here (`.ci/install` installs them)"));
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
        return Ok(Outcome::Skipped("no actionlint here (`.ci/install` installs it with micromamba)"));
    }
    run_command(Command::new(actionlint).current_dir(root))
}
