//! The Python package: its lints, its wheel, its types and its tests.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::apart;
use crate::cargo::{self, cargo};
use crate::steps::Outcome;

/// Builds a wheel and tests it where `.ci/install` has put it. It is built as the tests of the workspace are: an optimised one
/// takes minutes.
pub(crate) fn run(root: &Path) -> Result<Outcome> {
    let python = root.join("target/python/bin/python");
    let call = |folder: &str, words: &str| {
        let mut command = Command::new(&python);
        command.current_dir(root.join(folder)).env("CARGO_TARGET_DIR", apart::target(root));
        command.arg("-m").args(words.split(' '));
        command
    };
    if !cargo::succeeds(&mut call("", "maturin --version")) {
        return Ok(Outcome::Skipped("no Python environment here (`.ci/install` makes one)"));
    }
    // pytest would skip the tests that need these.
    if !["clusterluck", "examples/beside-python"]
        .iter()
        .all(|name| root.join("target/debug").join(name).exists())
    {
        return Ok(Outcome::Skipped("the Rust programs are not built (`cargo test --workspace --no-run`)"));
    }
    if !cargo::succeeds(Command::new("openssl").arg("version")) {
        return Ok(Outcome::Skipped("no openssl here"));
    }
    // From the root, for all Python files of the repository. `ruff.toml` excludes those that are older than the linter.
    cargo::run(&mut call("", "ruff check --no-cache"))?;
    cargo::run(&mut call("", "ruff format --check --no-cache"))?;
    cargo::run(cargo(&root.join("python")).args(["fmt", "--check"]))?;
    let mut clippy = cargo(&root.join("python"));
    clippy.env("CARGO_TARGET_DIR", apart::target(root)).args(["clippy", "--locked", "--", "-D", "warnings"]);
    cargo::run(&mut clippy)?;
    cargo::run(&mut call("python", "maturin build --quiet --profile dev --out ../target/wheels"))?;
    let install = "pip install --quiet --no-index --no-deps --force-reinstall --find-links ../target/wheels clusterluck";
    cargo::run(&mut call("python", install))?;
    cargo::run(&mut call("python", "mypy python tests"))?;
    cargo::run(&mut call("python", "pytest"))?;
    Ok(Outcome::Passed)
}
