//! The dry run of a release. It publishes nothing, and changes no tracked file. `CONTRIBUTING.md` has the steps around it.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use cargo_metadata::MetadataCommand;

use crate::cargo::{self, cargo};
use crate::ci;
use crate::released::Release;
use crate::steps::{self, Outcome, Scope, Step};

pub(crate) fn run(root: &Path, chosen: &[String]) -> Result<()> {
    let mut steps = vec![Step::new("version", || version(root)), Step::new("publish", || publish(root))];
    steps.extend(ci::all_steps(root, Scope::Release, false));
    for kind in ["upgrade", "mixed-voters"] {
        steps.push(Step::new(kind, move || {
            cargo::run(cargo(root).args(["xtask", "deep", kind, "--minutes", "1"])).map(|()| Outcome::Passed)
        }));
    }
    if !chosen.is_empty() {
        return steps::run(steps::choose(steps, chosen)?);
    }
    steps::run(steps)?;
    println!("The dry run of {VERSION} has passed. Nothing was published.");
    Ok(())
}

/// The tree is committed, and all its packages have one new version and the address of their repository.
fn version(root: &Path) -> Result<Outcome> {
    crate::publish::repository(root)?;
    let status = Command::new("git").current_dir(root).args(["status", "--porcelain"]).output()?;
    ensure!(status.status.success() && status.stdout.is_empty(), "the tree has uncommitted changes");
    is_new(VERSION, &fs::read_to_string(root.join(CHANGELOG))?)?;
    for workspace in [".", "opentelemetry", "postgres"] {
        for package in MetadataCommand::new().current_dir(root.join(workspace)).no_deps().exec()?.packages {
            ensure!(
                package.version.to_string() == VERSION,
                "{} does not have the version {VERSION}",
                package.manifest_path
            );
        }
    }
    Ok(Outcome::Passed)
}

fn is_new(version: &str, changelog: &str) -> Result<()> {
    ensure!(Release::named(version).is_err(), "{version} is released already: raise the version");
    let newest = changelog.lines().find_map(|line| line.strip_prefix("## ")?.split(' ').next());
    ensure!(newest == Some(version), "{CHANGELOG} does not begin with {version}");
    Ok(())
}

/// Checks the manifests and the order of the uploads. The step `projects` builds the packages.
fn publish(root: &Path) -> Result<Outcome> {
    cargo::run(cargo(root).args([
        "publish",
        "--dry-run",
        "--workspace",
        "--no-verify",
        "--locked",
        "--quiet",
    ]))?;
    Ok(Outcome::Passed)
}

const VERSION: &str = env!("CARGO_PKG_VERSION");
const CHANGELOG: &str = "CHANGELOG.md";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_released_version_and_a_stale_changelog_are_rejected() {
        assert!(is_new("9.0.1", "# Changelog\n## 9.0.1 (unreleased)\n## 0.1.3\n").is_ok());
        assert!(is_new("9.0.1", "# Changelog\n## 0.1.3\n").is_err());
        assert!(is_new("0.1.3", "# Changelog\n## 0.1.3\n").is_err());
    }
}
