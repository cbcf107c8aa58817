//! Commands run in the workspace, shown as they are run.

use std::collections::BTreeSet;
use std::env;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use cargo_metadata::{MetadataCommand, Package};

/// The workspace's root, wherever it was called from.
pub(crate) fn root() -> Result<PathBuf> {
    let xtask = Path::new(env!("CARGO_MANIFEST_DIR"));
    xtask.parent().map(Path::to_owned).context("xtask lies in the workspace")
}

/// The cargo that started this program, so that the whole gate runs on one toolchain.
///
/// It does not inherit what `cargo run` said of this program's own package. Build scripts read these variables, so `cargo test`
/// typed by hand and `cargo xtask ci` would each build anew what the other had built.
pub(crate) fn cargo(root: &Path) -> Command {
    cargo_at(own_cargo(), root)
}

/// Like [`cargo`], at the lowest priority.
pub(crate) fn nice_cargo(root: &Path) -> Command {
    let mut command = cargo_at("nice", root);
    command.args(["-n", "19"]).arg(own_cargo());
    command
}

fn own_cargo() -> OsString {
    env::var_os("CARGO").unwrap_or_else(|| "cargo".into())
}

/// Like [`cargo`], for the cargo of another toolchain.
pub(crate) fn cargo_at(program: impl AsRef<OsStr>, root: &Path) -> Command {
    let mut command = Command::new(program);
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    command.current_dir(root);
    command
}

/// Nightly's cargo, for what the stable one cannot do.
pub(crate) fn nightly(root: &Path) -> Command {
    let mut command = Command::new("rustup");
    command.current_dir(root).args(["run", "nightly", "cargo"]);
    command
}

/// A program that `.ci/install` installs, or else the user's own.
pub(crate) fn tool(root: &Path, name: &str) -> PathBuf {
    let installed = root.join("target/tools/bin").join(name);
    if installed.is_file() { installed } else { name.into() }
}

/// The target folder of builds whose features differ from those of the tests.
pub(crate) fn other_target(root: &Path) -> PathBuf {
    root.join("target/other")
}

/// The packages of a workspace that a release publishes.
pub(crate) fn published(workspace: &Path) -> Result<Vec<Package>> {
    let mut packages =
        MetadataCommand::new().current_dir(workspace).no_deps().exec().context("asking cargo")?.packages;
    packages.retain(|package| package.publish.as_ref().is_none_or(|to| !to.is_empty()));
    Ok(packages)
}

/// How many crates a package builds on Linux, itself included.
///
/// A workspace's metadata has the features of all members together. `cargo tree` resolves those of one.
pub(crate) fn count_crates(workspace: &Path, package: &str) -> Result<usize> {
    let words = "tree --edges normal,build --prefix none --target x86_64-unknown-linux-gnu --package";
    let output =
        cargo(workspace).args(words.split(' ')).arg(package).output().context("running cargo tree")?;
    ensure!(output.status.success(), "cargo tree: {}", String::from_utf8_lossy(&output.stderr).trim());
    let text = String::from_utf8_lossy(&output.stdout);
    let crates: BTreeSet<Vec<_>> = text.lines().map(|line| line.split(' ').take(2).collect()).collect();
    Ok(crates.len())
}

/// The arguments that select these packages.
pub(crate) fn selecting(packages: &[Package]) -> impl Iterator<Item = &str> {
    packages.iter().flat_map(|package| ["-p", package.name.as_str()])
}

/// Shows a command, runs it, and fails if it does.
pub(crate) fn run(command: &mut Command) -> Result<()> {
    let shown = show(command);
    println!("$ {shown}");
    let status = command.status().with_context(|| format!("starting `{shown}`"))?;
    if !status.success() {
        bail!("`{shown}`: {status}");
    }
    Ok(())
}

/// Whether a command runs and succeeds; its output is dropped.
pub(crate) fn succeeds(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}

/// The command as a person would type it.
pub(crate) fn show(command: &Command) -> String {
    let variables = command.get_envs().filter_map(|(name, value)| {
        let value = value?.to_string_lossy();
        let quote = if value.contains(' ') { "\"" } else { "" };
        Some(format!("{}={quote}{value}{quote}", name.to_string_lossy()))
    });
    let program = Path::new(command.get_program()).file_name().unwrap_or(command.get_program());
    let words = [program].into_iter().chain(command.get_args()).map(OsStr::to_string_lossy).map(String::from);
    variables.chain(words).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_shown_as_typed() {
        let mut command = Command::new("/somewhere/bin/cargo");
        command.args(["doc", "--no-deps"]).env("RUSTDOCFLAGS", "-D warnings").env_remove("PATH");
        assert_eq!(show(&command), "RUSTDOCFLAGS=\"-D warnings\" cargo doc --no-deps");
    }

    #[test]
    fn a_failing_command_is_an_error_that_names_it() {
        let error = run(&mut Command::new("false")).expect_err("`false` fails");
        assert!(error.to_string().starts_with("`false`: "), "{error}");
    }
}
