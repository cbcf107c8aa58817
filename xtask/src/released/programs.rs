//! The examples and the guide of each release, compiled against today's crates.
//!
//! They stand for the programs that users have written. The examples are type-checked, and the guide's code is run.
//!
//! The compiler is called directly, with the libraries that the workspace's tests have built. A package of its own would
//! build all our crates a second time, because cargo does not share path dependencies between workspaces.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use cargo_metadata::{Message, MetadataCommand};

use super::{NOT_HERE, Release, are_here};
use crate::cargo::{self, cargo};
use crate::steps::Outcome;

pub(crate) fn run(root: &Path, releases: &[Release]) -> Result<Outcome> {
    if !are_here(root) {
        return Ok(NOT_HERE);
    }
    let libraries = libraries(root)?;
    let mut failed = Vec::new();
    for release in releases {
        let tree = release.tree(root)?;
        let examples = examples(&tree.join("crates"))?;
        ensure!(!examples.is_empty(), "the release has no examples below {}", tree.display());
        println!("{release}: checking {} examples, and running the code of the guide", examples.len());
        let pages = release.folder(root).join("guide");
        build_guide(&tree.join("docs"), &pages)?;
        let mut compile = |tool: &str, source: &Path, arguments: &[&str]| {
            let mut command = Command::new(tool);
            command.current_dir(release.folder(root)).arg(source).args(arguments).args(&libraries);
            command.env("OUT_DIR", &pages);
            let status = command.args(["--edition", "2024", "--cap-lints", "allow"]).status();
            if !status.with_context(|| format!("starting {tool}"))?.success() {
                failed.push(format!("{} of {release}", source.strip_prefix(&tree)?.display()));
            }
            Ok::<_, anyhow::Error>(())
        };
        for example in examples {
            compile("rustc", &example, &["--crate-name", "example", "--emit", "metadata"])?;
        }
        compile("rustdoc", &tree.join("docs/src/lib.rs"), &["--test", "--test-args", "--quiet"])?;
    }
    ensure!(failed.is_empty(), "these no longer work with today's crates: {}", failed.join(", "));
    Ok(Outcome::Passed)
}

/// Runs the guide's build script, if the release has one. It writes the pages with their tests into `out`.
fn build_guide(guide: &Path, out: &Path) -> Result<()> {
    if !guide.join("build.rs").exists() {
        return Ok(());
    }
    fs::create_dir_all(out)?;
    let script = out.join("build");
    cargo::run(
        Command::new("rustc").current_dir(guide).args(["--edition=2024", "build.rs", "-o"]).arg(&script),
    )?;
    cargo::run(Command::new(script).current_dir(guide).env("OUT_DIR", out).stdout(Stdio::null()))
}

/// Builds the libraries that a released program may name, and returns the compiler arguments that provide them.
///
/// These are our own crates and the dependencies of `xtask`. The example `traffic` depends on all of them.
pub(crate) fn libraries(root: &Path) -> Result<Vec<OsString>> {
    let metadata = MetadataCommand::new().current_dir(root).no_deps().exec().context("asking cargo")?;
    let xtask = metadata.packages.iter().find(|package| package.name.as_str() == "xtask");
    let foreign = &xtask.context("xtask is in the workspace")?.dependencies;

    // The features and the profile are those of the tests, so that nothing is built twice.
    let mut build = cargo(root);
    build.args([
        "build",
        "--profile=test",
        "--workspace",
        "--example",
        "traffic",
        "--message-format",
        "json-render-diagnostics",
    ]);
    println!("$ {}", cargo::show(&build));
    let output = build.stderr(Stdio::inherit()).output().context("starting cargo")?;
    ensure!(output.status.success(), "today's crates do not build");

    let mut search = OsString::from("dependency=");
    search.push(metadata.target_directory.join("debug/deps"));
    let mut arguments = vec!["-L".into(), search];
    for message in Message::parse_stream(&output.stdout[..]) {
        match message? {
            Message::CompilerArtifact(artifact) => {
                let name = &artifact.target.name;
                let is_wanted = metadata.workspace_members.contains(&artifact.package_id)
                    || foreign.iter().any(|dependency| dependency.name.replace('-', "_") == *name);
                let rlib = artifact.filenames.iter().find(|file| file.extension() == Some("rlib"));
                if let Some(rlib) = rlib.filter(|_| is_wanted) {
                    arguments.extend(["--extern".into(), format!("{name}={rlib}").into()]);
                }
            }
            Message::BuildScriptExecuted(script) => {
                arguments.extend(script.linked_paths.into_iter().flat_map(|path| ["-L".into(), path.into()]));
            }
            _ => {}
        }
    }
    Ok(arguments)
}

/// The main files of the examples of all crates. An example is a file, or a folder with a `main.rs`.
fn examples(crates: &Path) -> Result<Vec<PathBuf>> {
    let mut examples = Vec::new();
    for entry in fs::read_dir(crates)? {
        let folder = entry?.path().join("examples");
        if !folder.is_dir() {
            continue;
        }
        for example in fs::read_dir(&folder)? {
            let path = example?.path();
            if path.join("main.rs").is_file() {
                examples.push(path.join("main.rs"));
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                examples.push(path);
            }
        }
    }
    examples.sort();
    Ok(examples)
}
