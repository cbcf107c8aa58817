//! The crates that people use alone stay light.

use std::path::Path;

use anyhow::{Result, ensure};

use super::repo::{Breach, Repo};
use crate::cargo;

/// How many crates each may build on Linux with its default features, itself included.
const LIMITS: [(&str, usize); 7] = [
    ("genserver", 37),
    ("gossip", 45),
    ("keyed", 40),
    ("groups", 40),
    ("table", 51),
    ("consensus", 69),
    ("lock", 78),
];

pub(super) fn check(repo: &Repo) -> Vec<Breach> {
    let Some(metadata) = &repo.metadata else { return Vec::new() };
    let breach = |(name, limit)| {
        let error = weigh(metadata.workspace_root.as_std_path(), name, limit).err()?;
        Some(Breach { path: format!("crates/{name}/Cargo.toml"), line: 1, message: format!("{error:#}") })
    };
    LIMITS.into_iter().filter_map(breach).collect()
}

fn weigh(root: &Path, name: &str, limit: usize) -> Result<()> {
    let count = cargo::count_crates(root, &format!("clusterluck-{name}"))?;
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
