//! Uploads the crates of the last commit to a registry, each after those that it depends on.
//!
//! The registry is the only record of the progress. So the command can be stopped at any time, and resumes when it is run again.

#[cfg(test)]
mod registry;
#[cfg(test)]
mod tests;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use cargo_metadata::{DependencyKind, Package};

use crate::cargo;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// A registry of cargo's configuration
    #[arg(long, default_value = "crates-io")]
    registry: String,
}

pub(crate) fn run(root: &Path, arguments: &Arguments) -> Result<()> {
    let scratch = tempfile::Builder::new().prefix("clusterluck-publish-").tempdir()?;
    publish(root, scratch.path(), &arguments.registry, &mut sleep)
}

/// It works in `scratch`, and calls `wait` before it retries an upload.
fn publish(root: &Path, scratch: &Path, registry: &str, wait: &mut dyn FnMut(Duration)) -> Result<()> {
    let repository = repository(root)?;
    ensure!(git(root, &["status", "--porcelain"])?.is_empty(), "the tree has uncommitted changes");
    // The upload builds nothing, and cannot be undone. The tag follows the dry run.
    let tag = format!("v{}", cargo::published(root)?.first().context("no package is published")?.version);
    ensure!(
        git(root, &["tag", "--points-at", "HEAD"])?.lines().any(|found| found == tag),
        "the last commit lacks the tag {tag}: run `cargo xtask release`, and then tag it"
    );
    let upload = Upload { scratch, registry, commit: git(root, &["rev-parse", "HEAD"])? };
    // An edit in the checkout during the hours of waiting must not reach the registry.
    let clone = scratch.join("clone");
    cargo::run(Command::new("git").args(["clone", "--quiet"]).arg(root).arg(&clone))?;
    let mut packages = in_order(cargo::published(&clone)?)?;
    for workspace in OTHER_WORKSPACES.map(|folder| clone.join(folder)).iter().filter(|folder| folder.exists())
    {
        set_repository(workspace, &repository)?;
        packages.extend(cargo::published(workspace)?);
    }
    for (done, package) in packages.iter().enumerate() {
        let outcome = upload.package(package, wait).with_context(|| {
            format!(
                "{done} of {} crates are published. The same command resumes at {}",
                packages.len(),
                package.name
            )
        })?;
        println!("{} of {}: {} {} {outcome}", done + 1, packages.len(), package.name, package.version);
    }
    Ok(())
}

/// The one setting that names the project's address.
pub(crate) fn repository(root: &Path) -> Result<String> {
    let packages = cargo::published(root)?;
    let address = packages.first().and_then(|package| package.repository.clone()).unwrap_or_default();
    let host = address.strip_prefix("https://").and_then(|rest| rest.split('/').next());
    ensure!(
        host.is_some_and(|host| !host.is_empty() && !host.contains('@')),
        "set `repository` in Cargo.toml to the project's public https address: the links of the READMEs need it"
    );
    Ok(address)
}

/// A package in a workspace of its own cannot inherit it.
fn set_repository(workspace: &Path, repository: &str) -> Result<()> {
    let manifest = workspace.join("Cargo.toml");
    let section = format!("[package]\nrepository = {}\n", serde_json::to_string(repository)?);
    Ok(fs::write(&manifest, fs::read_to_string(&manifest)?.replacen("[package]\n", &section, 1))?)
}

fn in_order(mut left: Vec<Package>) -> Result<Vec<Package>> {
    let mut ordered = Vec::new();
    while !left.is_empty() {
        let is_ready = |package: &Package| !left.iter().any(|other| needs(package, other));
        let names = || Vec::from_iter(left.iter().map(|package| package.name.as_str())).join(", ");
        let next =
            left.iter().position(is_ready).with_context(|| format!("these have a cycle: {}", names()))?;
        ordered.push(left.remove(next));
    }
    Ok(ordered)
}

/// Cargo drops a dev-dependency that has no version.
fn needs(package: &Package, other: &Package) -> bool {
    package.dependencies.iter().any(|dependency| {
        dependency.name == other.name.as_str()
            && (dependency.kind != DependencyKind::Development || !dependency.req.comparators.is_empty())
    })
}

struct Upload<'a> {
    scratch: &'a Path,
    registry: &'a str,
    commit: String,
}

impl Upload<'_> {
    /// Returns when the index has the package, with words for the outcome.
    fn package(&self, package: &Package, wait: &mut dyn FnMut(Duration)) -> Result<&'static str> {
        let folder = package.manifest_path.parent().context("a manifest is in a folder")?;
        for _ in 0..ATTEMPTS_MAX {
            // The dry run has built the packages. In the clone, only `set_repository` has changed a file.
            let words =
                ["publish", "--no-verify", "--allow-dirty", "--locked", "--color=never", "--registry"];
            let output = cargo::cargo(folder.as_ref()).args(words).arg(self.registry).output()?;
            let log = String::from_utf8_lossy(&output.stderr);
            if log.contains(IN_INDEX) {
                return self.check_commit(package).map(|()| "was already published");
            }
            match REASONS_TO_WAIT.iter().find_map(|reason| log.lines().find(|line| line.contains(reason))) {
                Some(line) => {
                    println!("{} waits for {} s: {}", package.name, RETRY_AFTER.as_secs(), line.trim());
                }
                None if output.status.success() => return Ok("is published"),
                None => bail!("cargo has failed:\n{log}"),
            }
            wait(RETRY_AFTER);
        }
        bail!("the registry has not accepted it in {ATTEMPTS_MAX} attempts")
    }

    /// Fails if the registry has this version from another commit, or from a stranger.
    fn check_commit(&self, package: &Package) -> Result<()> {
        let recorded = fs::read(self.download(package)?.join(".cargo_vcs_info.json")).unwrap_or_default();
        let recorded: serde_json::Value = serde_json::from_slice(&recorded).unwrap_or_default();
        let commit = recorded["git"]["sha1"].as_str().unwrap_or("an unknown commit");
        ensure!(
            commit == self.commit,
            "the registry has {} from {commit}: check out that commit, or raise the version",
            package.version
        );
        Ok(())
    }

    /// Returns the folder of the registry's copy.
    fn download(&self, package: &Package) -> Result<PathBuf> {
        let Package { name, version, .. } = package;
        let project = self.scratch.join(format!("download/{name}"));
        let manifest = format!(
            "[workspace]\n[package]\nname = 'download'\nedition = '2024'\n[lib]\npath = 'none.rs'\n\
             [dependencies]\n{name} = {{ version = '={version}', registry = '{}' }}\n",
            self.registry
        );
        fs::create_dir_all(&project)?;
        fs::write(project.join("Cargo.toml"), manifest)?;
        // The metadata would lack a package that has no library.
        cargo::run(cargo::cargo(&project).args([
            "vendor",
            "--quiet",
            "--respect-source-config",
            "--versioned-dirs",
        ]))?;
        Ok(project.join(format!("vendor/{name}-{version}")))
    }
}

fn git(root: &Path, arguments: &[&str]) -> Result<String> {
    Ok(testkit::output(Command::new("git").current_dir(root).args(arguments))?.trim().to_owned())
}

/// They follow the main workspace, on which they depend.
const OTHER_WORKSPACES: [&str; 2] = ["opentelemetry", "postgres"];
/// Cargo's words when the index has a version.
const IN_INDEX: &str = "already exists on";
/// The rate limit, and an upload that has not reached the index yet.
const REASONS_TO_WAIT: [&str; 3] = ["429 Too Many Requests", "timed out waiting", "already uploaded"];
/// crates.io takes five new crates, and then one in ten minutes. A rejected upload does not count.
const RETRY_AFTER: Duration = Duration::from_secs(60);
const ATTEMPTS_MAX: usize = 60;
