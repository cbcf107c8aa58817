//! `new`: a project with a server, a workflow, HTTP routes and their tests. Its files are in the folder `template`.

mod source;

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;

use self::source::Source;
use crate::output::Answer;
use crate::render::json::document;
use crate::render::text::{STRONG, printable};

#[derive(Debug, Args)]
pub(crate) struct New {
    /// The project's folder, which gives it its name. It may exist, and no file in it is overwritten
    #[arg(value_name = "NAME")]
    folder: PathBuf,
    /// Depend on this checkout of Clusterluck [default: the place that this command line came from]
    #[arg(long, value_name = "CHECKOUT")]
    path: Option<PathBuf>,
    /// Depend on this git repository of Clusterluck
    #[arg(long, value_name = "URL", conflicts_with = "path")]
    git: Option<String>,
    /// The commit or tag in that repository [default: its default branch]
    #[arg(long, value_name = "COMMIT", requires = "git")]
    rev: Option<String>,
}

impl New {
    pub(crate) fn run(self) -> Result<Answer> {
        let shown = self.folder.display().to_string();
        let failed = || format!("cannot create the project {shown}");
        let project = resolved(&self.folder).with_context(failed)?;
        let name = package_name(&project).with_context(failed)?;
        let source = match (&self.path, self.git) {
            (Some(checkout), _) => Source::checkout(checkout)?,
            (None, Some(url)) => Source::git(url, self.rev)?,
            (None, None) => Source::of_this_program()?,
        };
        let files = files(name, &source.seen_from(&project))?;
        write_all(&project, &files).with_context(failed)?;

        let folder = printable(&shell_word(&shown)?);
        let text = format!(
            "created {STRONG}{name}{STRONG:#}, on Clusterluck from {}\n\n    cd {folder}\n    cargo run\n\n\
             The first build takes a few minutes. README.md has the first requests.",
            printable(&source.to_string())
        );
        let files = files.iter().map(|(file, _)| (*file).to_owned()).collect();
        Ok(Answer::new(
            Document { name: name.to_owned(), path: shown, source: source.to_string(), files },
            text,
        ))
    }
}

document! { struct Document { name: String, path: String, source: String, files: Vec<String> } }

/// An absolute path without symbolic links, to a folder that need not exist yet.
fn resolved(folder: &Path) -> io::Result<PathBuf> {
    let folder = std::path::absolute(folder)?;
    match (fs::canonicalize(&folder), folder.parent(), folder.file_name()) {
        (Err(error), Some(parent), Some(name)) if error.kind() == io::ErrorKind::NotFound => {
            Ok(resolved(parent)?.join(name))
        }
        (canonical, ..) => canonical,
    }
}

fn package_name(project: &Path) -> Result<&str> {
    let name = project.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    ensure!(
        name.starts_with(|letter: char| letter.is_ascii_alphabetic())
            && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_".contains(letter)),
        "a name begins with a letter, and has only ASCII letters, digits, `-` and `_`"
    );
    ensure!(!TAKEN_NAMES.contains(&name), "the build itself uses the name `{name}`: choose another");
    Ok(name)
}

/// The name and the text of each file.
fn files(name: &str, source: &Source) -> Result<Vec<(&'static str, String)>> {
    let values = [
        ("name", name.to_owned()),
        ("profiles", PROFILES.to_owned()),
        ("source", source.dependency()?),
        ("exclusion", source.exclusion()?),
        ("install", source.install_arguments()?),
        ("docker_build", source.docker_build()?),
        ("docker_checkout", source.docker_checkout()?),
    ];
    Ok(TEMPLATE.map(|(file, text)| (file, filled(text, &values))).into())
}

/// Replaces each `{{placeholder}}`. It reads only the template, so a value may have braces too.
fn filled(template: &str, values: &[(&str, String)]) -> String {
    let mut parts = template.split("{{");
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (placeholder, rest) = part.split_once("}}").expect("a placeholder of the template ends");
        let (_, value) =
            values.iter().find(|(name, _)| *name == placeholder).expect("each placeholder has a value");
        text.extend([value, rest]);
    }
    text
}

/// Writes all files, or none.
fn write_all(project: &Path, files: &[(&str, String)]) -> Result<()> {
    ensure!(project.is_dir() || fs::symlink_metadata(project).is_err(), "it is not a folder");
    let exists = |file: &&str| fs::symlink_metadata(project.join(file)).is_ok();
    let existing = Vec::from_iter(files.iter().map(|(file, _)| *file).filter(exists));
    ensure!(existing.is_empty(), "it already has {}. Nothing was written", existing.join(", "));
    let mut created = Vec::new();
    for (file, text) in files {
        let path = project.join(file);
        let written = create(&path).and_then(|mut file| {
            created.push(path);
            file.write_all(text.as_bytes())
        });
        if let Err(error) = written {
            let left = created.iter().filter(|path| fs::remove_file(path).is_err()).count();
            ensure!(left > 0, "cannot write {file}: {error}. No file was left behind");
            bail!("cannot write {file}: {error}. It has left {left} of its files behind");
        }
    }
    Ok(())
}

fn create(path: &Path) -> io::Result<File> {
    fs::create_dir_all(path.parent().expect("the file is in the project"))?;
    File::create_new(path)
}

fn shell_word(text: &str) -> Result<String> {
    Ok(shlex::try_quote(text)?.into_owned())
}

/// A folder with a `Cargo.toml` would be left out of the published package, and an ignore file would apply to it. So those are renamed.
const TEMPLATE: [(&str, &str); 10] = [
    (".dockerignore", include_str!("../../../template/dockerignore")),
    (".gitignore", include_str!("../../../template/gitignore")),
    ("Cargo.toml", include_str!("../../../template/Cargo.toml.in")),
    ("Dockerfile", include_str!("../../../template/Dockerfile.in")),
    ("README.md", include_str!("../../../template/README.md.in")),
    ("clippy.toml", include_str!("../../../template/clippy.toml")),
    ("src/main.rs", include_str!("../../../template/src/main.rs")),
    ("src/order.rs", include_str!("../../../template/src/order.rs")),
    ("src/product.rs", include_str!("../../../template/src/product.rs")),
    ("src/tests.rs", include_str!("../../../template/src/tests.rs")),
];
/// The tutorial quotes them too.
const PROFILES: &str = include_str!("../../../template/profiles.toml");
/// The folders of cargo's output, Rust's test library, and the command line in the image.
const TAKEN_NAMES: [&str; 6] = ["build", "deps", "examples", "incremental", "test", "clusterluck"];
