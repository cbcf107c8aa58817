//! `new`: a project with a server, a workflow, HTTP routes and their tests. Its files are in the folder `template`.

mod source;
mod workspace;

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;

use self::source::Source;
use self::workspace::{Role, errors_above};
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
        let role = create(&project, name, &source.seen_from(&project)).with_context(failed)?;
        let place = match role {
            Role::Root => "",
            Role::Member => ", as a member of the workspace around it",
        };

        let folder = printable(&shell_word(&shown)?);
        let text = format!(
            "created {STRONG}{name}{STRONG:#}, on Clusterluck from {}{place}\n\n    cd {folder}\n    cargo run\n\n\
             The first build takes a few minutes. README.md has the first requests.",
            printable(&source.to_string())
        );
        let files = TEMPLATE.map(|(file, _)| file.to_owned()).into();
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

/// Writes the project as the root of its own workspace, unless that breaks a workspace around it.
fn create(project: &Path, name: &str, source: &Source) -> Result<Role> {
    let before = errors_above(project)?;
    let write = |role| write_all(project, &files(name, source, role)?);
    // A workspace that already fails may lack only this manifest, if the folder was listed or created first.
    let as_root = write(Role::Root)?;
    if errors_above(project)? == before {
        return Ok(Role::Root);
    }
    as_root.remove()?;
    let as_member = write(Role::Member)?;
    let Some((folder, error)) =
        errors_above(project)?.into_iter().find(|(folder, _)| !before.contains_key(folder))
    else {
        return Ok(Role::Member);
    };
    as_member.remove()?;
    bail!("it would break the workspace in {}. Nothing was written. Cargo says: {error}", folder.display())
}

/// The name and the text of each file.
fn files(name: &str, source: &Source, role: Role) -> Result<Vec<(&'static str, String)>> {
    let workspace = match role {
        Role::Root => format!(
            "\n# Cargo reads profiles only at the root of a workspace.\n[workspace]\n{}\n{PROFILES}",
            source.exclusion()?
        ),
        Role::Member => String::new(),
    };
    let values = [
        ("name", name.to_owned()),
        ("workspace", workspace),
        ("source", source.dependency()?),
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
fn write_all(project: &Path, files: &[(&str, String)]) -> Result<Written> {
    ensure!(project.is_dir() || fs::symlink_metadata(project).is_err(), "it is not a folder");
    let exists = |file: &&str| fs::symlink_metadata(project.join(file)).is_ok();
    let existing = Vec::from_iter(files.iter().map(|(file, _)| *file).filter(exists));
    ensure!(existing.is_empty(), "it already has {}. Nothing was written", existing.join(", "));
    let mut written = Written(Vec::new());
    for (file, text) in files {
        if let Err(error) = written.add(&project.join(file), text) {
            written.remove().with_context(|| format!("cannot write {file}: {error}"))?;
            bail!("cannot write {file}: {error}. No file was left behind");
        }
    }
    Ok(written)
}

/// The new files and folders, in the order of their creation. Even an empty folder can break a workspace.
struct Written(Vec<PathBuf>);

impl Written {
    fn add(&mut self, path: &Path, text: &str) -> io::Result<()> {
        let missing = Vec::from_iter(path.ancestors().skip(1).take_while(|folder| !folder.is_dir()));
        for folder in missing.into_iter().rev() {
            fs::create_dir(folder)?;
            self.0.push(folder.to_owned());
        }
        let mut file = File::create_new(path)?;
        self.0.push(path.to_owned());
        file.write_all(text.as_bytes())
    }

    fn remove(self) -> Result<()> {
        for path in self.0.iter().rev() {
            let removed = if path.is_dir() { fs::remove_dir(path) } else { fs::remove_file(path) };
            removed.with_context(|| format!("cannot remove {} again", path.display()))?;
        }
        Ok(())
    }
}

fn shell_word(text: &str) -> Result<String> {
    Ok(shlex::try_quote(text)?.into_owned())
}

/// A folder with a `Cargo.toml` would be left out of the published package, and an ignore file would apply to it. So those are renamed.
const TEMPLATE: [(&str, &str); 11] = [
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
    ("src/token.rs", include_str!("../../../template/src/token.rs")),
];
/// The tutorial quotes them too.
const PROFILES: &str = include_str!("../../../template/profiles.toml");
/// The folders of cargo's output, Rust's test library, and the command line in the image.
const TAKEN_NAMES: [&str; 6] = ["build", "deps", "examples", "incremental", "test", "clusterluck"];
