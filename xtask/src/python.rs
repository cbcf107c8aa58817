//! The Python package: its lints, its types, its tests and its wheel.

use std::env::consts::{DLL_PREFIX, DLL_SUFFIX};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::cargo::{self, cargo};
use crate::steps::{Outcome, Tier};

/// Tests the package with an extension from the build of the workspace's tests. maturin would build all our crates again.
pub(crate) fn run(root: &Path, tier: Tier) -> Result<Outcome> {
    if let Some(why) = missing_tool(root) {
        return Ok(Outcome::Skipped(why));
    }
    // From the root, for all Python files of the repository. `ruff.toml` excludes those that are older than the linter.
    cargo::run(module(root, "ruff check --no-cache").current_dir(root))?;
    cargo::run(module(root, "ruff format --check --no-cache").current_dir(root))?;
    build(root)?;
    let package = uninstall(root)?;
    cargo::run(Command::new("cp").current_dir(root).args(["-R", "python/python/clusterluck"]).arg(&package))?;
    let extension = root.join(format!("target/debug/{DLL_PREFIX}_native{DLL_SUFFIX}"));
    fs::copy(extension, package.join("_native.abi3.so")).context("installing the extension")?;
    cargo::run(&mut module(root, "mypy python tests ../examples/video/transcriber.py"))?;
    cargo::run(tier.select(&mut module(root, "pytest")))?;
    Ok(Outcome::Passed)
}

/// Tests a wheel, which has only the package's own features. It is not optimised, because that takes minutes.
pub(crate) fn wheel(root: &Path) -> Result<Outcome> {
    if let Some(why) = missing_tool(root) {
        return Ok(Outcome::Skipped(why));
    }
    build(root)?;
    let mut maturin = module(root, "maturin build --quiet --locked --profile dev --out ../target/wheels");
    cargo::run(maturin.env("CARGO_TARGET_DIR", cargo::other_target(root)))?;
    uninstall(root)?;
    let install = "pip install --quiet --no-index --no-deps --force-reinstall --find-links ../target/wheels clusterluck";
    cargo::run(&mut module(root, install))?;
    cargo::run(Tier::Slow.select(&mut module(root, "pytest")))?;
    Ok(Outcome::Passed)
}

/// Runs schemathesis and generated clients against `examples/video`. An earlier step has installed the package.
pub(crate) fn openapi(root: &Path) -> Result<Outcome> {
    if !has_tools(root, "target/tools/openapi/bin/openapi-generator-cli version && go version") {
        return Ok(Outcome::Skipped(
            "no schemathesis, openapi-generator or Go here (`.ci/install --full` installs them)",
        ));
    }
    build(root)?;
    cargo::run(&mut module(root, "pytest --verbose tests/openapi_checks.py"))?;
    Ok(Outcome::Passed)
}

/// Restarts the nodes of `examples/video` behind nginx, under load and with a browser and httpx-sse as followers.
pub(crate) fn proxy(root: &Path) -> Result<Outcome> {
    let tools = "PATH=$PATH:/usr/sbin nginx -v && command -v chromium && target/tools/openapi/bin/python -c 'import httpx_sse'";
    if !has_tools(root, tools) {
        return Ok(Outcome::Skipped(
            "no nginx, Chromium or httpx-sse here (`.ci/install --full` installs them)",
        ));
    }
    build(root)?;
    cargo::run(&mut module(root, "pytest --verbose --capture=no tests/proxy_checks.py"))?;
    Ok(Outcome::Passed)
}

fn has_tools(root: &Path, script: &str) -> bool {
    cargo::succeeds(Command::new("sh").current_dir(root).args(["-c", script]))
}

fn missing_tool(root: &Path) -> Option<&'static str> {
    if !cargo::succeeds(&mut module(root, "pytest --version")) {
        return Some("no Python environment here (`.ci/install` makes one)");
    }
    (!cargo::succeeds(Command::new("openssl").arg("version"))).then_some("no openssl here")
}

/// The extension, and the Rust programs without which pytest would skip tests. The example brings the features of the tests.
fn build(root: &Path) -> Result<()> {
    let words = "build --profile=test --workspace --locked --lib --bins --example beside-python";
    cargo::run(cargo(root).args(words.split(' ')))
}

/// Removes the package from the environment, and returns its folder there.
fn uninstall(root: &Path) -> Result<PathBuf> {
    let program = "import sysconfig; print(sysconfig.get_path('platlib'))";
    let output = Command::new(root.join(PYTHON)).args(["-c", program]).output().context("starting Python")?;
    ensure!(output.status.success(), "Python does not name the folder of its packages");
    let package = Path::new(String::from_utf8(output.stdout)?.trim_end()).join("clusterluck");
    if package.exists() {
        fs::remove_dir_all(&package).with_context(|| format!("removing {}", package.display()))?;
    }
    Ok(package)
}

/// `python -m`, in the folder of the package.
fn module(root: &Path, words: &str) -> Command {
    let mut command = Command::new(root.join(PYTHON));
    command.current_dir(root.join("python")).arg("-m").args(words.split(' '));
    command
}

const PYTHON: &str = "target/python/bin/python";
