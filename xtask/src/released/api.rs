//! The public API of each release, compared with today's by cargo-semver-checks.
//!
//! The tool does not follow a re-export into another crate. The first releases have the operator's protocol in the umbrella, which
//! now re-exports it from `control`. So their umbrella is split in two for the comparison, each half with its own exports. The items
//! that `durable` now re-exports from `shards`, and the umbrella from `layers`, are left out, and only the released programs check them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use cargo_metadata::MetadataCommand;

use super::{NOT_HERE, RELEASES, Release, are_here};
use crate::cargo;
use crate::steps::Outcome;

/// Checks that nothing was removed from the public API of a crate that a release published. Items that are `doc(hidden)` do not
/// count. The tool takes minutes to build, so the step is skipped where it is not installed.
pub(crate) fn run(root: &Path) -> Result<Outcome> {
    let checks = cargo::tool(root, "cargo-semver-checks");
    if !cargo::succeeds(Command::new(&checks).arg("--version")) {
        return Ok(Outcome::Skipped(
            "no cargo-semver-checks here (`cargo install cargo-semver-checks --locked`)",
        ));
    }
    if !are_here(root) {
        return Ok(NOT_HERE);
    }
    for release in RELEASES {
        let tree = split_tree(root, release)?;
        let mut command = Command::new(&checks);
        command.current_dir(root).args(["semver-checks", "--release-type", "minor", "--baseline-root"]);
        command.arg(&tree);
        for library in libraries(&tree)? {
            command.args(["--package", &library]);
        }
        // Without one folder for all, it builds the dependencies of each crate twice for that crate alone. Both releases have
        // the same version, by which the tool caches a baseline, so each release needs a folder of its own.
        cargo::run(command.env("CARGO_TARGET_DIR", root.join(format!("target/semver/{release}"))))?;
    }
    Ok(Outcome::Passed)
}

/// A copy of the released sources, in which each crate exports only what it still defines today.
fn split_tree(root: &Path, release: Release) -> Result<PathBuf> {
    let tree = release.folder(root).join("split");
    if tree.exists() {
        fs::remove_dir_all(&tree).with_context(|| format!("removing {}", tree.display()))?;
    }
    let (umbrella, control) = (tree.join("crates/clusterluck"), tree.join("crates/control"));
    cargo::run(Command::new("cp").arg("-Rp").arg(release.tree(root)?).arg(&tree))?;
    let is_in_layers = |line: &str| IN_LAYERS.iter().any(|item| line.contains(item));
    edit(&umbrella.join("src/lib.rs"), |text| hiding(text, is_in_layers))?;
    if control.exists() {
        for file in ["error.rs", "node/recovery.rs", "settings.rs", "status.rs", "wire.rs"] {
            let has_moved = |line: &str| IN_SHARDS.iter().any(|item| line.starts_with(item));
            edit(&tree.join("crates/durable/src").join(file), |text| hiding(text, has_moved))?;
        }
        return Ok(tree);
    }
    cargo::run(Command::new("cp").arg("-Rp").arg(&umbrella).arg(&control))?;
    edit(&umbrella.join("src/lib.rs"), |text| hiding(text, |line| MOVED.contains(&line)))?;
    edit(&control.join("src/lib.rs"), |text| {
        hiding(text, |line| !MOVED.contains(&line)).replace(CONTROL, "mod control; pub use control::*;")
    })?;
    edit(&control.join("Cargo.toml"), control_manifest)?;
    Ok(tree)
}

/// Hides the chosen public items of a file.
fn hiding(root: &str, is_hidden: impl Fn(&str) -> bool) -> String {
    let prefix =
        |line: &str| if line.starts_with("pub ") && is_hidden(line) { "#[doc(hidden)] " } else { "" };
    root.lines().flat_map(|line| [prefix(line), line, "\n"]).collect()
}

/// The umbrella's manifest under the name of `control`, without features: none of the moved items depends on one.
fn control_manifest(umbrella: &str) -> String {
    let is_kept =
        |section: &&str| ["[package]", "[dependencies]"].iter().any(|name| section.starts_with(name));
    let lines = umbrella.split("\n\n").filter(is_kept).flat_map(str::lines);
    let text: String =
        lines.filter(|line| !line.contains("optional")).flat_map(|line| [line, "\n"]).collect();
    text.replacen("\"clusterluck\"", "\"clusterluck-control\"", 1) + "[lib]\nname = \"control\"\n"
}

fn edit(path: &Path, change: impl FnOnce(&str) -> String) -> Result<()> {
    let text = fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))?;
    fs::write(path, change(&text)).with_context(|| format!("writing {}", path.display()))
}

/// The libraries that the release published, by the names of their packages.
fn libraries(tree: &Path) -> Result<Vec<String>> {
    let metadata = MetadataCommand::new().current_dir(tree).no_deps().exec().context("asking cargo")?;
    let published =
        metadata.packages.iter().filter(|package| package.publish.as_ref().is_none_or(|to| !to.is_empty()));
    let libraries = published.filter(|package| package.targets.iter().any(cargo_metadata::Target::is_lib));
    Ok(libraries.map(|package| package.name.to_string()).collect())
}

const CONTROL: &str = "pub mod control;";
/// The exports of a released umbrella that now come from `control`.
const MOVED: [&str; 3] = [CONTROL, "pub mod metrics;", "pub use events::{Event, Events};"];
/// One item of each export of a released umbrella that now comes from `layers`.
const IN_LAYERS: [&str; 2] = ["OpenLocks", "RegisterError"];
/// The items of 0.1.2's `durable` that now come from `shards`.
const IN_SHARDS: [&str; 10] = [
    "pub enum OpenError",
    "pub enum Part",
    "pub enum Rule",
    "pub fn server_name",
    "pub struct Recovery",
    "pub struct ReplicaStatus",
    "pub struct Settings",
    "pub struct ShardStatus",
    "pub trait Topology",
    "pub type Preferences",
];
