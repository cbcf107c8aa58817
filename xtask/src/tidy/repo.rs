//! The work tree as the rules see it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use cargo_metadata::{DependencyKind, Metadata, MetadataCommand, Package};
use syn::Item;

/// A place where a rule is broken.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Breach {
    pub(super) path: String,
    pub(super) line: usize,
    /// What is wrong and what to do.
    pub(super) message: String,
}

/// A text file.
pub(super) struct File {
    /// Relative to the root, with `/` between names.
    pub(super) path: String,
    pub(super) text: String,
    /// The items of a crate's source. Those that exist only in tests are left out.
    pub(super) items: Vec<Item>,
}

impl File {
    fn new(path: String, text: String) -> Result<Self> {
        let mut file = Self { path, text, items: Vec::new() };
        if file.crate_name().is_some() {
            file.items = syn::parse_file(&file.text).with_context(|| file.path.clone())?.items;
            leave_out_tests(&mut file.items);
        }
        Ok(file)
    }

    /// The folder of the crate whose source this is: `vclock`. `testkit` is test code, and not published.
    pub(super) fn crate_name(&self) -> Option<&str> {
        let (name, rest) = self.path.strip_prefix("crates/")?.split_once('/')?;
        let is_source = rest.starts_with("src/") && rest.ends_with(".rs") && !rest.ends_with("/tests.rs");
        (is_source && name != "testkit").then_some(name)
    }

    /// Whether one of the folders it stands in has this name.
    pub(super) fn is_under(&self, folder: &str) -> bool {
        self.path.rsplit('/').skip(1).any(|name| name == folder)
    }

    pub(super) fn breach(&self, line: usize, message: impl Into<String>) -> Breach {
        Breach { path: self.path.clone(), line, message: message.into() }
    }
}

#[derive(Default)]
pub(super) struct Repo {
    pub(super) files: Vec<File>,
    /// Every path there is, also of files that are not text.
    pub(super) paths: BTreeSet<String>,
    /// The workspace's packages. Rules' tests have none.
    pub(super) metadata: Option<Metadata>,
    /// What each of our crates, by its folder, calls the crates of others that it depends on.
    pub(super) foreign: BTreeMap<String, BTreeSet<String>>,
}

impl Repo {
    pub(super) fn load(root: &Path) -> Result<Self> {
        let paths: BTreeSet<String> =
            listed(root)?.into_iter().filter(|path| root.join(path).is_file()).collect();
        let mut files = Vec::new();
        for path in &paths {
            let bytes = std::fs::read(root.join(path)).with_context(|| format!("reading {path}"))?;
            if let Ok(text) = String::from_utf8(bytes) {
                files.push(File::new(path.clone(), text)?);
            }
        }
        let metadata = MetadataCommand::new().manifest_path(root.join("Cargo.toml")).exec()?;
        let foreign = foreign(&metadata);
        Ok(Self { files, paths, metadata: Some(metadata), foreign })
    }

    pub(super) fn file(&self, path: &str) -> Option<&File> {
        self.files.iter().find(|file| file.path == path)
    }

    /// The sources of the crates.
    pub(super) fn sources(&self) -> impl Iterator<Item = &File> {
        self.files.iter().filter(|file| file.crate_name().is_some())
    }
}

/// Tracked files, and untracked ones that nothing ignores.
fn listed(root: &Path) -> Result<Vec<String>> {
    let words = ["ls-files", "-z", "--cached", "--others", "--exclude-standard"];
    let output =
        Command::new("git").current_dir(root).args(words).output().context("running git ls-files")?;
    ensure!(output.status.success(), "git ls-files: {}", String::from_utf8_lossy(&output.stderr).trim());
    let names = String::from_utf8(output.stdout).context("a file name is not UTF-8")?;
    Ok(names.split_terminator('\0').map(str::to_owned).collect())
}

fn foreign(metadata: &Metadata) -> BTreeMap<String, BTreeSet<String>> {
    let of = |package: &Package| {
        let dependencies = package.dependencies.iter();
        let foreign = dependencies
            .filter(|dependency| dependency.kind == DependencyKind::Normal && dependency.path.is_none());
        foreign
            .map(|dependency| dependency.rename.as_ref().unwrap_or(&dependency.name).replace('-', "_"))
            .collect()
    };
    let folder = |package: &Package| Some(package.manifest_path.parent()?.file_name()?.to_owned());
    let packages = metadata.workspace_packages().into_iter();
    packages.filter_map(|package| Some((folder(package)?, of(package)))).collect()
}

fn leave_out_tests(items: &mut Vec<Item>) {
    items.retain(|item| !attributes(item).iter().any(is_for_tests));
    for item in items {
        if let Item::Mod(module) = item
            && let Some((_, items)) = &mut module.content
        {
            leave_out_tests(items);
        }
    }
}

fn is_for_tests(attribute: &syn::Attribute) -> bool {
    attribute.path().is_ident("cfg")
        && attribute.parse_args::<syn::Path>().is_ok_and(|condition| condition.is_ident("test"))
}

fn attributes(item: &Item) -> &[syn::Attribute] {
    match item {
        Item::Const(item) => &item.attrs,
        Item::Enum(item) => &item.attrs,
        Item::Fn(item) => &item.attrs,
        Item::Impl(item) => &item.attrs,
        Item::Macro(item) => &item.attrs,
        Item::Mod(item) => &item.attrs,
        Item::Struct(item) => &item.attrs,
        Item::Trait(item) => &item.attrs,
        Item::Type(item) => &item.attrs,
        Item::Use(item) => &item.attrs,
        _ => &[],
    }
}

#[cfg(test)]
impl Repo {
    pub(super) fn made_of(files: &[(&str, &str)]) -> Self {
        let file = |(path, text): &(&str, &str)| File::new((*path).to_owned(), (*text).to_owned());
        Self {
            files: files.iter().map(|of| file(of).expect("the sample parses")).collect(),
            paths: files.iter().map(|(path, _)| (*path).to_owned()).collect(),
            ..Self::default()
        }
    }
}

/// Where a rule finds something, in order, as `path:line`.
#[cfg(test)]
pub(super) fn places(breaches: &[Breach]) -> Vec<String> {
    let mut places: Vec<_> = breaches.iter().map(|found| format!("{}:{}", found.path, found.line)).collect();
    places.sort();
    places
}
