//! Type checks of the builds that the tests do not cover: the oldest supported Rust, each feature alone, and other systems.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use crate::cargo;
use crate::steps::{Outcome, Scope, Step};

pub(crate) fn steps(root: &Path, scope: Scope) -> Vec<Step<'_>> {
    let mut steps = vec![
        Step::new("msrv", move || run_all(root, vec![workspace(root, scope)])),
        Step::new("features", move || run_all(root, features(root, scope)?)),
    ];
    if scope == Scope::Release {
        for (name, folder) in [("opentelemetry", "opentelemetry"), ("postgres-msrv", "postgres")] {
            steps.push(Step::new(name, move || {
                let mut command = check(root);
                command.arg(format!("--manifest-path={folder}/Cargo.toml"));
                run_all(root, vec![command])
            }));
        }
        steps.push(Step::new("platforms", || run_all(root, platforms(root)?)));
    }
    steps
}

fn run_all(root: &Path, checks: Vec<Command>) -> Result<Outcome> {
    let version = Command::new(root.join(TOOLCHAIN).join("rustc")).arg("--version").output();
    if !version.is_ok_and(|version| version.stdout.starts_with(OLDEST_RUSTC.as_bytes())) {
        return Ok(Outcome::Skipped(
            "the oldest supported Rust is not here (`.ci/install --full` installs it)",
        ));
    }
    let mut failures = Vec::new();
    for mut check in checks {
        if let Err(error) = cargo::run(&mut check) {
            failures.push(error.to_string());
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(Outcome::Passed)
}

fn workspace(root: &Path, scope: Scope) -> Command {
    let mut command = check(root);
    command
        .args(["--workspace", "--all-features"])
        .args((scope == Scope::Release).then_some("--all-targets"));
    command
}

/// A build of the workspace enables the features of all crates together, which hides a missing one.
fn features(root: &Path, scope: Scope) -> Result<Vec<Command>> {
    let mut packages = cargo::published(root)?;
    packages.retain(|package| scope == Scope::Release || package.name.as_str() == "clusterluck");
    // The dependencies of the tests enable features too, so a release also checks each crate without them.
    let targets = match scope {
        Scope::Gate => vec![Some("--all-targets")],
        Scope::Release => vec![None, Some("--all-targets")],
    };
    let mut checks = Vec::new();
    for package in packages {
        let features = package.features.keys().map(String::as_str).filter(|feature| *feature != "default");
        // The gate's step `s3` builds the only code of that feature.
        let features = features.filter(|feature| scope == Scope::Release || *feature != "s3");
        for feature in [""].into_iter().chain(features) {
            for targets in &targets {
                let mut command = check(root);
                command.args(["-p", &package.name, "--no-default-features"]);
                command.arg(format!("--features={feature}")).args(targets);
                checks.push(command);
            }
        }
    }
    Ok(checks)
}

/// The C code of ring and blake3 would need each system's headers. A type check links nothing, so it can do without that code.
fn platforms(root: &Path) -> Result<Vec<Command>> {
    let packages = cargo::published(root)?;
    let metadata = cargo_metadata::MetadataCommand::new().current_dir(root).exec()?;
    let native_libraries: Vec<&String> =
        metadata.packages.iter().filter_map(|package| package.links.as_ref()).collect();
    let checks = TARGETS.map(|target| {
        let mut command = check(root);
        command.args(cargo::selecting(&packages)).args(["--all-features", "--target", target]);
        for library in &native_libraries {
            // This replaces the build script.
            command.arg(format!("--config=target.{target}.{library}.rustc-link-lib=[]"));
        }
        // blake3's feature `pure`, for its build script alone.
        command.env("CARGO_FEATURE_PURE", "1").env("CARGO_TARGET_DIR", "target/platforms");
        command
    });
    Ok(checks.into())
}

fn check(root: &Path) -> Command {
    let toolchain = root.join(TOOLCHAIN);
    let mut command = cargo::cargo_at(toolchain.join("cargo"), root);
    command.env("RUSTC", toolchain.join("rustc")).env("CARGO_TARGET_DIR", "target/msrv");
    command.args(["check", "--quiet", "--locked"]);
    command
}

pub(crate) const TOOLCHAIN: &str = "target/tools/msrv/bin";
const OLDEST_RUSTC: &str = concat!("rustc ", env!("CARGO_PKG_RUST_VERSION"), ".");
const TARGETS: [&str; 2] = ["x86_64-pc-windows-msvc", "aarch64-apple-darwin"];
