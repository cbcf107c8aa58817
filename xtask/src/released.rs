//! The releases. What any of them has stored opens whole. The programs of the latest keep working, and so does a rolling upgrade from it.

mod breaks;
pub(crate) mod programs;
mod servers;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fmt, fs};

use anyhow::{Context, Result};

use crate::cargo;
use crate::steps::{self, Step};

#[derive(Clone, Copy)]
pub(crate) struct Release {
    pub(crate) version: &'static str,
    commit: &'static str,
    /// The highest version of the durable store that it opens, if it has one.
    pub(crate) store_version: Option<u64>,
}

pub(crate) const RELEASES: &[Release] = &[
    Release { version: "0.1.0", commit: "48ee5b42aeb0f65059df37fcc319b65e4b086cc8", store_version: None },
    Release { version: "0.1.1", commit: "e3d65fad7b7212fe408b27deb54556d079ca39bd", store_version: None },
    Release { version: "0.1.2", commit: "6fd11cb1bb0583d8ab94ccb5803c8b3078336ee8", store_version: Some(1) },
    Release { version: "0.1.3", commit: "d03808137cb84c65602b5fca71b82d576d52290b", store_version: Some(2) },
    Release { version: "0.1.4", commit: "d9d7be6929096d7f32cd148e89fe656e5053eca7", store_version: Some(3) },
    Release { version: "0.1.5", commit: "e793f6940a600babd5dfe49800aa09d2ed2a5868", store_version: Some(4) },
    Release { version: "0.1.6", commit: "6b04c2fec5e5f54b7aca31b1ccb5109fa309df99", store_version: Some(5) },
];
/// A rolling upgrade starts here.
pub(crate) const LATEST: Release = RELEASES[RELEASES.len() - 1];

/// The step `programs` of the full gate, alone.
pub(crate) fn run(root: &Path) -> Result<()> {
    steps::run(vec![Step::new("programs", || programs::run(root))])
}

impl Release {
    pub(crate) fn named(version: &str) -> Result<Self> {
        let release = RELEASES.iter().find(|release| release.version == version);
        release.copied().with_context(|| format!("{} has no release {version}", file!()))
    }

    /// Whether this clone has its commit.
    fn is_here(self, root: &Path) -> bool {
        cargo::succeeds(Command::new("git").current_dir(root).args(["cat-file", "-e", self.commit]))
    }

    /// The folder for this release's sources, and for what is built from them.
    pub(crate) fn folder(self, root: &Path) -> PathBuf {
        root.join(format!("target/released/{self}"))
    }

    /// The released sources, unpacked once from the repository's history.
    pub(crate) fn tree(self, root: &Path) -> Result<PathBuf> {
        let tree = self.folder(root).join("tree");
        if !tree.exists() {
            self.unpack(root, &tree)?;
        }
        Ok(tree)
    }

    /// Creates the folder `tree` only when it is complete.
    fn unpack(self, root: &Path, tree: &Path) -> Result<()> {
        let (unpacking, archive) = (tree.with_extension("unpacking"), tree.with_extension("tar"));
        fs::create_dir_all(&unpacking).with_context(|| format!("creating {}", unpacking.display()))?;
        cargo::run(
            Command::new("git")
                .current_dir(root)
                .args(["archive", "--output"])
                .arg(&archive)
                .arg(self.commit),
        )
        .context("unpacking the released commit (`git fetch --unshallow` brings the whole history)")?;
        cargo::run(Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(&unpacking))?;
        fs::rename(&unpacking, tree).with_context(|| format!("creating {}", tree.display()))
    }
}

/// Writes a package into `folder` that builds the program `source` against the crates of `tree`, with these features.
pub(crate) fn write_package(
    folder: &Path,
    name: &str,
    source: &Path,
    tree: &Path,
    features: &[&str],
) -> Result<()> {
    let manifest = format!(
        r#"[workspace]

[package]
name = "{name}"
version = "0.0.0"
edition = "2024"

[[bin]]
name = "{name}"
path = '{source}'

[dependencies]
clusterluck = {{ path = '{library}', features = {features:?} }}
serde = {{ version = "1", features = ["derive"] }}
serde_json = "1"
tempfile = "3"
tokio = {{ version = "1", features = ["io-std", "io-util", "macros", "net", "rt-multi-thread", "time"] }}
"#,
        source = source.display(),
        library = tree.join("crates/clusterluck").display(),
    );
    fs::create_dir_all(folder)
        .and_then(|()| fs::write(folder.join("Cargo.toml"), manifest))
        .and_then(|()| fs::copy(tree.join("Cargo.lock"), folder.join("Cargo.lock")).map(drop))
        .with_context(|| format!("writing {}", folder.display()))
}

impl fmt::Display for Release {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.commit[..7])
    }
}
