//! The public API of each release, compared with today's by cargo-semver-checks.
//!
//! The tool does not follow a re-export into another crate. The first releases have the operator's protocol in the umbrella, which
//! now re-exports it from `control`. So their umbrella is split in two for the comparison, each half with its own exports. The items
//! that `durable` now re-exports from `shards`, and the umbrella from `layers`, `gossip`, `genserver` and `sim`, are left out.
//! Only the released programs check them. The items that are now in `values` are left out too, and `released_paths.rs` in the
//! tests of `durable` names them. `netkernel` is split by [`super::netcore`].

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use cargo_metadata::Target;

use super::{NOT_HERE, RELEASES, Release, are_here};
use crate::cargo;
use crate::steps::Outcome;

/// Checks that no item and no feature was removed from a crate that a release published. Items that are `doc(hidden)` do not count.
pub(crate) fn run(root: &Path) -> Result<Outcome> {
    let checks = cargo::tool(root, "cargo-semver-checks");
    if !cargo::succeeds(Command::new(&checks).arg("--version")) {
        return Ok(Outcome::Skipped("no cargo-semver-checks here (`.ci/install --release` installs it)"));
    }
    if !are_here(root) {
        return Ok(NOT_HERE);
    }
    let today = describe(root, root, "today")?;
    let mut breaks = Vec::new();
    for &release in RELEASES {
        for (name, old) in describe(root, &split_tree(root, release)?, release.version)? {
            let new = today.get(&name).with_context(|| format!("the library {name} was removed"))?;
            let mut command = Command::new(&checks);
            command.args(["semver-checks", "--release-type", "minor"]);
            command.arg("--baseline-rustdoc").arg(&old.rustdoc).arg("--current-rustdoc").arg(&new.rustdoc);
            if cargo::run(&mut command).is_err() {
                breaks.push(format!("the API of {name} {}", release.version));
            }
            for feature in narrowed(&old.features, &new.features) {
                breaks.push(format!("the feature `{feature}` of {name} {}", release.version));
            }
        }
    }
    ensure!(breaks.is_empty(), "today's crates break {}", breaks.join(", "));
    Ok(Outcome::Passed)
}

struct Library {
    /// Its API as JSON.
    rustdoc: PathBuf,
    features: Features,
}

/// What each feature enables.
type Features = BTreeMap<String, Vec<String>>;

/// Describes the published libraries of a tree.
///
/// The tool could do that itself, but one crate at a time and without the lock file, which 0.1.3 and earlier need to compile.
fn describe(root: &Path, tree: &Path, version: &str) -> Result<BTreeMap<String, Library>> {
    let target = root.join("target/semver");
    fs::create_dir_all(target.join(version))?;
    let mut libraries = BTreeMap::new();
    for workspace in [tree.to_owned(), tree.join("opentelemetry")].iter().filter(|folder| folder.exists()) {
        let mut packages = cargo::published(workspace)?;
        packages.retain(|package| package.targets.iter().any(Target::is_lib));
        let mut command = cargo::cargo(workspace);
        // rustdoc's JSON is unstable. The tool enables it in the same way.
        command
            .env("RUSTC_BOOTSTRAP", "1")
            .env("RUSTDOCFLAGS", RUSTDOC_FLAGS)
            .env("CARGO_TARGET_DIR", &target);
        command.args(["doc", "--quiet", "--lib", "--no-deps", "--all-features"]);
        cargo::run(command.args(cargo::selecting(&packages)))?;
        for package in packages {
            let library =
                package.targets.iter().find(|target| target.is_lib()).expect("the others were dropped");
            let file = format!("{}.json", library.name);
            let rustdoc = target.join(version).join(&file);
            fs::rename(target.join("doc").join(&file), &rustdoc).with_context(|| format!("moving {file}"))?;
            libraries.insert(package.name.to_string(), Library { rustdoc, features: package.features });
        }
    }
    Ok(libraries)
}

/// The features that were removed, or no longer enable another feature of their crate.
fn narrowed<'a>(old: &'a Features, new: &Features) -> Vec<&'a str> {
    let is_kept = |name: &str| {
        let mut enabled = old[name].iter().filter(|enabled| old.contains_key(*enabled));
        new.get(name).is_some_and(|now| enabled.all(|enabled| now.contains(enabled)))
    };
    old.keys().map(String::as_str).filter(|name| !is_kept(name)).collect()
}

/// A copy of the released sources, in which each crate exports only what it still defines today.
fn split_tree(root: &Path, release: Release) -> Result<PathBuf> {
    let tree = release.folder(root).join("split");
    if tree.exists() {
        fs::remove_dir_all(&tree).with_context(|| format!("removing {}", tree.display()))?;
    }
    let (umbrella, control) = (tree.join("crates/clusterluck"), tree.join("crates/control"));
    // The copies get new timestamps. The first releases share a version number, so nothing else makes cargo build each of them.
    cargo::run(Command::new("cp").arg("-R").arg(release.tree(root)?).arg(&tree))?;
    super::netcore::split_off(root, &tree)?;
    if !tree.join("crates/values").exists() {
        for (file, items) in IN_VALUES.iter().filter(|(file, _)| tree.join(file).exists()) {
            edit(&tree.join(file), |text| hiding(text, |line| items.iter().any(|item| line.contains(item))))?;
        }
    }
    for file in IN_LOWER_CRATES.map(|file| umbrella.join(file)).iter().filter(|file| file.exists()) {
        edit(file, |text| hiding(text, |_| true))?;
    }
    for file in IN_GOSSIP.map(|file| umbrella.join(file)).iter().filter(|file| file.exists()) {
        edit(file, |text| hiding(text, |line| line.starts_with("pub struct NotJoined")))?;
    }
    if tree.join("crates/layers").exists() {
        return Ok(tree);
    }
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

const RUSTDOC_FLAGS: &str = "-Z unstable-options --output-format json --document-private-items --document-hidden-items --cap-lints allow";
const CONTROL: &str = "pub mod control;";
/// The exports of a released umbrella that now come from `control`.
const MOVED: [&str; 3] = [CONTROL, "pub mod metrics;", "pub use events::{Event, Events};"];
/// One item of each export of a released umbrella that now comes from `layers`.
const IN_LAYERS: [&str; 2] = ["OpenLocks", "RegisterError"];
/// The files of a released umbrella whose items now come from `genserver` and `sim`.
const IN_LOWER_CRATES: [&str; 2] = ["src/address.rs", "src/sim/transactions/serializable.rs"];
/// The files of a released umbrella that may define `NotJoined`, which now comes from `gossip`.
const IN_GOSSIP: [&str; 2] = ["src/seeds.rs", "src/start_error.rs"];
/// By file, the definitions and exports of a release that now come from `values`.
const IN_VALUES: [(&str, &[&str]); 3] = [
    ("crates/genserver/src/cbor/mod.rs", &["pub use ", "enum Form", "struct Error", "struct Ignored"]),
    ("crates/genserver/src/signature/mod.rs", &["struct Signature(", "struct Mismatch"]),
    ("crates/durable/src/lib.rs", &["ValueError", "ByNumber"]),
];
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

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_removed_feature_and_a_smaller_default_are_found() {
        let old = from_value(json!({"default": ["json"], "json": ["dep:a"], "tls": []})).unwrap();
        let new = from_value(json!({"default": [], "json": ["dep:b"], "sim": []})).unwrap();
        assert_eq!(narrowed(&old, &new), ["default", "tls"]);
        assert!(narrowed(&old, &old).is_empty());
    }
}
