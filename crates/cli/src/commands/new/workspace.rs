//! The workspaces around a new project. One that has its folder among its `members` fails to load if the project is a second root.

use std::collections::BTreeMap;
use std::env;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

/// What a project is in its workspace.
#[derive(Debug, Clone, Copy)]
pub(super) enum Role {
    Root,
    Member,
}

/// Cargo's error for each folder above the project that has a manifest which it cannot load. Only cargo knows all rules of membership.
pub(super) fn errors_above(project: &Path) -> Result<BTreeMap<&Path, String>> {
    let mut errors = BTreeMap::new();
    for folder in project.ancestors().skip(1).filter(|folder| folder.join("Cargo.toml").is_file()) {
        errors.extend(error_in(folder)?.map(|error| (folder, error)));
    }
    Ok(errors)
}

/// It neither resolves dependencies nor writes a lock file.
fn error_in(folder: &Path) -> Result<Option<String>> {
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(folder).args([
        "metadata",
        "--no-deps",
        "--offline",
        "--format-version=1",
        "--color=never",
    ]);
    let output = cargo.output().with_context(|| format!("cannot run cargo to check {}", folder.display()))?;
    Ok((!output.status.success()).then(|| String::from_utf8_lossy(&output.stderr).trim().to_owned()))
}
