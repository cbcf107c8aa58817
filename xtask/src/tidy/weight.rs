//! The crates that people use alone stay light.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::repo::{Breach, Repo};
use crate::cargo;

/// How many crates each may build on Linux with its default features, itself included.
const LIMITS: [(&str, usize); 2] = [("genserver", 35), ("gossip", 45)];

pub(super) fn check(repo: &Repo) -> Vec<Breach> {
    let Some(metadata) = &repo.metadata else { return Vec::new() };
    let breach = |(name, limit)| {
        let error = weigh(metadata.workspace_root.as_std_path(), name, limit).err()?;
        Some(Breach { path: format!("crates/{name}/Cargo.toml"), line: 1, message: format!("{error:#}") })
    };
    LIMITS.into_iter().filter_map(breach).collect()
}

/// The workspace's metadata has the features of all members together. `cargo tree` resolves those of one.
fn weigh(root: &Path, name: &str, limit: usize) -> Result<()> {
    let mut tree = cargo::cargo(root);
    tree.args([
        "tree",
        "--edges",
        "normal,build",
        "--prefix",
        "none",
        "--target",
        "x86_64-unknown-linux-gnu",
    ]);
    tree.arg("--package").arg(format!("clusterluck-{name}"));
    let output = tree.output().context("running cargo tree")?;
    ensure!(output.status.success(), "cargo tree: {}", String::from_utf8_lossy(&output.stderr).trim());
    let text = String::from_utf8_lossy(&output.stdout);
    let crates: BTreeSet<Vec<_>> = text.lines().map(|line| line.split(' ').take(2).collect()).collect();
    let count = crates.len();
    ensure!(
        count <= limit,
        "`{name}` builds {count} crates, over its limit of {limit}: make a dependency optional"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crate_that_builds_the_mesh_is_caught() {
        let error = weigh(&cargo::root().unwrap(), "netkernel", 45).unwrap_err();
        assert!(error.to_string().contains("over its limit of 45"), "{error}");
    }
}
