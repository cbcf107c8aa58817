//! Every example of the workspace runs to a successful end. Cargo lists them, so a new one runs without being named here.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use cargo_metadata::MetadataCommand;

use crate::cargo::{self, cargo};
use crate::steps::Outcome;
use crate::stopwatch::Stopwatch;

/// The examples that need arguments, or that take minutes without them. Each row is a run, in a folder with the file `cookie`,
/// and with an empty input: an example that serves until it is stopped has to stop at the end of its input.
const ARGUMENTS: &[(&str, &str)] = &[
    ("beside-python", "node cookie"),
    ("many-keys", "cookie data ash 10 127.0.0.1:0"),
    ("ring_balance", "ring.svg"),
    ("simulate", "--seeds 2"),
    ("simulate", "--figures --nodes 10 --runs 1"),
    ("simulate", "--liveness --nodes 10 --runs 1 --only loss"),
    ("traffic", "node one 127.0.0.1:0 data cookie one"),
];

pub(crate) fn run(root: &Path) -> Result<Outcome> {
    let metadata = MetadataCommand::new().current_dir(root).no_deps().exec().context("asking cargo")?;
    let targets = metadata.packages.iter().flat_map(|package| &package.targets);
    let names: Vec<&str> = targets.filter(|target| target.is_example()).map(|target| &*target.name).collect();
    check_names(&names)?;
    // With the features and the profile of `cargo test --workspace`, which has built nearly all of them.
    cargo::run(cargo(root).args([
        "build",
        "--profile=test",
        "--workspace",
        "--examples",
        "--locked",
        "--quiet",
    ]))?;
    let target = metadata.target_directory.as_std_path();
    let plain = names.iter().filter(|name| !ARGUMENTS.iter().any(|(example, _)| example == *name));
    let mut failures = Vec::new();
    for (name, words) in plain.map(|name| (*name, "")).chain(ARGUMENTS.iter().copied()) {
        if let Err(error) = run_one(target, name, words) {
            failures.push(format!("example `{name}`: {error:#}"));
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(Outcome::Passed)
}

fn check_names(names: &[&str]) -> Result<()> {
    let mut seen = BTreeSet::new();
    if let Some(name) = names.iter().find(|name| !seen.insert(**name)) {
        bail!("two examples are named `{name}`, and one overwrites the other: rename one");
    }
    if let Some((name, _)) = ARGUMENTS.iter().find(|(name, _)| !names.contains(name)) {
        bail!("there is no example `{name}`: remove its arguments from {}", file!());
    }
    Ok(())
}

fn run_one(target: &Path, name: &str, words: &str) -> Result<()> {
    let folder = target.join("examples-run").join(name);
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    fs::create_dir_all(&folder)?;
    write_cookie(&folder.join("cookie"))?;
    let mut command = Command::new(target.join("debug/examples").join(name));
    let shown = cargo::show(command.args(words.split_whitespace()));
    // The user's own cookie and settings are not for these nodes.
    for (variable, _) in
        std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("CLUSTERLUCK"))
    {
        command.env_remove(variable);
    }
    command.current_dir(&folder).env("HOME", &folder).env("XDG_CONFIG_HOME", &folder);
    let (output, stopwatch) = (folder.join("output"), Stopwatch::start());
    let file = File::create(&output)?;
    command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file);
    let ended = finish(&mut command, WITHIN);
    println!("$ {shown}  ({:.1?})", stopwatch.passed());
    if ended.is_err() {
        println!("{}", String::from_utf8_lossy(&fs::read(&output)?));
    }
    ended
}

fn finish(command: &mut Command, within: Duration) -> Result<()> {
    let stopwatch = Stopwatch::start();
    let mut child =
        command.spawn().context("it cannot be started: does the workspace enable its features?")?;
    while stopwatch.passed() < within {
        if let Some(status) = child.try_wait()? {
            ensure!(status.success(), "{status}");
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    child.kill().and_then(|()| child.wait())?;
    bail!("it still ran after {within:?}: give it arguments in {}", file!())
}

/// The nodes listen on loopback for a moment, and hold nothing.
fn write_cookie(path: &Path) -> Result<()> {
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    Ok(options.write(true).create_new(true).open(path)?.write_all("5a".repeat(32).as_bytes())?)
}

/// Several times what the slowest takes on a busy machine.
const WITHIN: Duration = Duration::from_secs(180);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_example_that_fails_or_does_not_end_is_an_error() {
        assert!(finish(&mut Command::new("true"), WITHIN).is_ok());
        assert!(finish(&mut Command::new("false"), WITHIN).is_err());
        let endless = finish(Command::new("sleep").arg("600"), Duration::ZERO).unwrap_err();
        assert!(endless.to_string().contains("still ran"), "{endless}");
    }

    #[test]
    fn arguments_without_an_example_and_namesakes_are_errors() {
        let mut names: Vec<&str> = ARGUMENTS.iter().map(|(name, _)| *name).collect();
        names.dedup();
        assert!(check_names(&[&names[..], &["new"]].concat()).is_ok());
        assert!(check_names(&names[1..]).is_err());
        assert!(check_names(&[&names[..], &["new", "new"]].concat()).is_err());
    }
}
