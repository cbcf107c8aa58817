//! What cargo has built, for checks that call `rustc` themselves. Each unit is in `build/PACKAGE/HASH/out`.

use std::cmp::Reverse;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

/// The folder of a profile, such as `target/debug`.
#[derive(Debug, Clone)]
pub struct Artifacts(pub PathBuf);

impl Artifacts {
    /// Those that the running test was built with.
    ///
    /// # Panics
    ///
    /// If cargo has not built it.
    #[must_use]
    pub fn of_this_test() -> Self {
        let test = std::env::current_exe().expect("a running program has a path");
        Self(test.ancestors().nth(5).expect("a test is in its unit's folder").to_owned())
    }

    /// The builds of a package's library, the newest first.
    #[must_use]
    pub fn libraries(&self, package: &str) -> Vec<PathBuf> {
        let files = outputs(&self.0.join("build").join(package)).flat_map(|out| entries(&out));
        let mut found = Vec::from_iter(files.filter(|file| file.extension().is_some_and(|it| it == "rlib")));
        found.sort_by_key(|file| Reverse(file.metadata().and_then(|it| it.modified()).ok()));
        found
    }

    /// The arguments with which `rustc` finds the dependencies of any library.
    #[must_use]
    pub fn search_paths(&self) -> Vec<OsString> {
        let is_library = |file: PathBuf| {
            file.extension().is_some_and(|it| it == "rlib" || it == std::env::consts::DLL_EXTENSION)
        };
        let folders = entries(&self.0.join("build")).flat_map(|package| outputs(&package));
        let argument = |out: PathBuf| OsString::from_iter(["-Ldependency=".as_ref(), out.as_os_str()]);
        folders.filter(|out| entries(out).any(is_library)).map(argument).collect()
    }
}

fn outputs(package: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    entries(package).map(|unit| unit.join("out"))
}

/// A unit that is being built may have no folder yet.
fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path())
}
