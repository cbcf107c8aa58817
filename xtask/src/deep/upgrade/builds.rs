//! The programs of the latest release and of today's tree.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::cargo::{self, cargo};
use crate::released::{LATEST, write_package};

pub(super) struct Build {
    pub(super) name: &'static str,
    /// The command line.
    pub(super) clusterluck: PathBuf,
    /// `examples/traffic`.
    pub(super) traffic: PathBuf,
}

/// Takes each program from `prebuilt` if it is there, and builds it otherwise.
pub(super) fn released(root: &Path, prebuilt: Option<&Path>) -> Result<Build> {
    let clusterluck = released_command_line(root, prebuilt)?;
    Ok(Build {
        name: "released",
        clusterluck,
        traffic: released_program(root, prebuilt, "traffic", traffic_package)?,
    })
}

pub(super) fn released_command_line(root: &Path, prebuilt: Option<&Path>) -> Result<PathBuf> {
    released_program(root, prebuilt, "clusterluck", |root| LATEST.tree(root))
}

fn released_program(
    root: &Path,
    prebuilt: Option<&Path>,
    name: &str,
    package: fn(&Path) -> Result<PathBuf>,
) -> Result<PathBuf> {
    if let Some(path) = prebuilt.map(|folder| folder.join(name)).filter(|path| path.is_file()) {
        return Ok(path);
    }
    // Most dependencies are in today's target folder already. Today's build will overwrite the program there.
    let (target, kept) = (root.join("target"), LATEST.folder(root).join(name));
    cargo::run(cargo(&package(root)?).args(["build", "--bin", name, "--target-dir"]).arg(&target))?;
    fs::copy(target.join("debug").join(name), &kept).with_context(|| format!("copying {name}"))?;
    Ok(kept)
}

pub(super) fn today(root: &Path) -> Result<Build> {
    // With the features that the tests have: so most of it is built already.
    cargo::run(cargo(root).args(["build", "--workspace", "--bin", "clusterluck", "--example", "traffic"]))?;
    let built = root.join("target/debug");
    Ok(Build { name: "new", clusterluck: built.join("clusterluck"), traffic: built.join("examples/traffic") })
}

/// Writes a package that builds today's `traffic` against the released crates, and returns its folder.
fn traffic_package(root: &Path) -> Result<PathBuf> {
    let (folder, source) =
        (LATEST.folder(root).join("traffic-package"), root.join("xtask/examples/traffic/main.rs"));
    write_package(&folder, "traffic", &source, &LATEST.tree(root)?, &["locks", "table"])?;
    Ok(folder)
}
