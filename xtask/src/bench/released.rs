//! `--released`: a benchmark as the latest release has it, whose nodes run beside today's.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::cargo::{self, cargo};
use crate::released::LATEST;

/// Builds the program once, and returns its path.
pub(super) fn build(root: &Path, name: &str) -> Result<PathBuf> {
    let program = LATEST.folder(root).join(format!("bench-{name}"));
    if !program.exists() {
        let package = LATEST.tree(root)?.join("bench/cluster");
        cargo::run(cargo(&package).args(["build", "--release", "--bin", name, "--target-dir", "target"]))?;
        fs::copy(package.join("target/release").join(name), &program)
            .with_context(|| format!("creating {}", program.display()))?;
    }
    Ok(program)
}
