//! The programs of a release and of today's tree.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::cargo::{self, cargo};
use crate::released::{LATEST, Release, write_package};

pub(super) struct Build {
    pub(super) name: &'static str,
    /// The command line.
    pub(super) clusterluck: PathBuf,
    /// `examples/traffic`.
    pub(super) traffic: PathBuf,
}

/// Folders with programs that need not be built. A program that its folder lacks is built.
#[derive(clap::Args)]
pub(crate) struct Prebuilt {
    /// For `upgrade` and `mixed-voters`: the release to start from
    #[arg(long, value_name = "VERSION", default_value = LATEST.version, value_parser = Release::named)]
    pub(super) from: Release,
    /// For `upgrade` and `mixed-voters`: a folder with the released `clusterluck`, `traffic` or both; a missing program is built
    #[arg(long, value_name = "FOLDER")]
    released_programs: Option<PathBuf>,
    /// The same for the new programs
    #[arg(long, value_name = "FOLDER")]
    new_programs: Option<PathBuf>,
}

impl Prebuilt {
    /// The released and the new `clusterluck`.
    pub(super) fn command_lines(&self, root: &Path) -> Result<[PathBuf; 2]> {
        self.programs(root, "clusterluck", Release::tree)
    }

    /// The released and the new build.
    pub(super) fn builds(&self, root: &Path) -> Result<[Build; 2]> {
        let ([released, new], [released_traffic, new_traffic]) =
            (self.command_lines(root)?, self.programs(root, "traffic", traffic_package)?);
        Ok([
            Build { name: "released", clusterluck: released, traffic: released_traffic },
            Build { name: "new", clusterluck: new, traffic: new_traffic },
        ])
    }

    fn programs(
        &self,
        root: &Path,
        name: &str,
        package: fn(Release, &Path) -> Result<PathBuf>,
    ) -> Result<[PathBuf; 2]> {
        let released = find(self.released_programs.as_deref(), name)?;
        let released = released
            .map_or_else(|| released_program(self.from, root, name, &package(self.from, root)?), Ok)?;
        let new = find(self.new_programs.as_deref(), name)?.map_or_else(|| new_program(root, name), Ok)?;
        Ok([released, new])
    }
}

fn find(folder: Option<&Path>, name: &str) -> Result<Option<PathBuf>> {
    let Some(folder) = folder else { return Ok(None) };
    ensure!(folder.is_dir(), "{} is not a folder", folder.display());
    Ok(Some(folder.join(name)).filter(|path| path.is_file()))
}

fn released_program(release: Release, root: &Path, name: &str, package: &Path) -> Result<PathBuf> {
    // Most dependencies are in today's target folder already. Today's build will overwrite the program there.
    let (target, kept) = (root.join("target"), release.folder(root).join(name));
    cargo::run(cargo(package).args(["build", "--bin", name, "--target-dir"]).arg(&target))?;
    fs::copy(target.join("debug").join(name), &kept).with_context(|| format!("copying {name}"))?;
    Ok(kept)
}

fn new_program(root: &Path, name: &str) -> Result<PathBuf> {
    // With the features that the tests have: so most of it is built already.
    cargo::run(cargo(root).args([
        "build",
        "--profile=test",
        "--workspace",
        "--bin",
        "clusterluck",
        "--example",
        "traffic",
    ]))?;
    Ok(root.join(if name == "traffic" { "target/debug/examples" } else { "target/debug" }).join(name))
}

/// Writes a package that builds today's `traffic` against the released crates, and returns its folder.
fn traffic_package(release: Release, root: &Path) -> Result<PathBuf> {
    let (folder, source) =
        (release.folder(root).join("traffic-package"), root.join("xtask/examples/traffic/main.rs"));
    write_package(&folder, "traffic", &source, &release.tree(root)?, &["locks", "table"])?;
    Ok(folder)
}
