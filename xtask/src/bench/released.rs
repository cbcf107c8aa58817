//! `--released`: a benchmark as the latest release has it, whose nodes run beside today's.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::cargo::{self, cargo};
use crate::released::LATEST;

/// That of today's benchmarks. Earlier ones had link-time optimisation.
pub(super) const PROFILE: [(&str, &str); 2] =
    [("CARGO_PROFILE_RELEASE_LTO", "false"), ("CARGO_PROFILE_RELEASE_CODEGEN_UNITS", "4")];

/// Builds the program once, and returns its path.
pub(super) fn build(root: &Path, name: &str) -> Result<PathBuf> {
    let program = LATEST.folder(root).join(format!("bench-{name}"));
    if !program.exists() {
        let package = LATEST.tree(root)?.join("bench/cluster");
        let mut command = cargo(&package);
        command.args(["build", "--release", "--bin", name, "--target-dir", "target"]);
        cargo::run(command.envs(PROFILE))?;
        fs::copy(package.join("target/release").join(name), &program)
            .with_context(|| format!("creating {}", program.display()))?;
    }
    Ok(program)
}

/// Builds one of today's benchmarks, with today's profile and dependencies, against the crates of the release.
pub(super) fn build_todays(root: &Path, name: &str) -> Result<PathBuf> {
    let package = LATEST.tree(root)?.join("bench/today");
    fs::create_dir_all(&package).with_context(|| format!("creating {}", package.display()))?;
    let sources =
        ["src", "peers", "Cargo.toml", "Cargo.lock"].map(|name| root.join("bench/cluster").join(name));
    cargo::run(Command::new("cp").arg("-Rp").args(sources).arg(&package))?;
    let manifest = package.join("Cargo.toml");
    fs::write(&manifest, without_unreleased(&fs::read_to_string(&manifest)?))
        .with_context(|| format!("writing {}", manifest.display()))?;
    let mut command = cargo(&package);
    command.args(["build", "--release", "--no-default-features", "--bin", name, "--target-dir", "target"]);
    cargo::run(&mut command)?;
    Ok(package.join("target/release").join(name))
}

/// Cargo resolves disabled features too, and rejects one that names a feature which the release lacks. No compared benchmark needs the
/// package of the mirror, which the release may lack too.
fn without_unreleased(manifest: &str) -> String {
    let lines = manifest.split_inclusive('\n').filter(|line| !line.starts_with("clusterluck-postgres = "));
    lines.map(|line| if line.starts_with("unreleased = ") { "unreleased = []\n" } else { line }).collect()
}
