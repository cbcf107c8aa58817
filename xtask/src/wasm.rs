//! Checks that vclock and hashring give the same results on wasm32 as on this machine.
//!
//! `xtask/wasm/probe.rs` is built for both, with the oldest supported Rust. node.js runs the wasm32 build.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::cargo;
use crate::matrix::TOOLCHAIN;
use crate::steps::Outcome;

pub(crate) fn run(root: &Path) -> Result<Outcome> {
    let toolchain = root.join(TOOLCHAIN);
    let has_target = toolchain.with_file_name("lib").join("rustlib").join(TARGET).is_dir();
    if !has_target || !cargo::succeeds(Command::new("node").arg("--version")) {
        return Ok(Outcome::Skipped(
            "no wasm32 target or no node.js here (`.ci/install --full` installs them)",
        ));
    }
    let folder = root.join("target/wasm");
    fs::create_dir_all(&folder)?;
    fs::write(folder.join("Cargo.toml"), manifest(root)?)?;
    fs::copy(root.join("Cargo.lock"), folder.join("Cargo.lock"))?;
    let cargo = |verb: &str| {
        let mut command = cargo::cargo_at(toolchain.join("cargo"), &folder);
        command.env("RUSTC", toolchain.join("rustc")).args([verb, "--quiet", "--target-dir=target"]);
        command
    };
    let native = output(&mut cargo("run"))?;
    cargo::run(cargo("build").args(["--target", TARGET]))?;
    let module = folder.join("target").join(TARGET).join("debug/probe.wasm");
    let wasm = output(Command::new("node").arg(root.join("xtask/wasm/run.mjs")).arg(module))?;
    compare(&native, &wasm)?;
    println!("{} results are equal", native.lines().count());
    Ok(Outcome::Passed)
}

/// Enables every feature but `proptest`, which needs an operating system.
fn manifest(root: &Path) -> Result<String> {
    let mut manifest = MANIFEST.to_owned();
    for package in cargo::published(root)? {
        let name = package.name.as_str();
        if let Some(library @ ("hashring" | "vclock")) = name.strip_prefix("clusterluck-") {
            let features: Vec<&String> =
                package.features.keys().filter(|feature| *feature != "proptest").collect();
            manifest += &format!(
                "{library} = {{ package = {name:?}, path = \"../../crates/{library}\", features = {features:?} }}\n"
            );
        }
    }
    Ok(manifest)
}

fn output(command: &mut Command) -> Result<String> {
    let shown = cargo::show(command);
    println!("$ {shown}");
    let output = command.stderr(Stdio::inherit()).output().with_context(|| format!("starting `{shown}`"))?;
    ensure!(output.status.success(), "`{shown}`: {}", output.status);
    Ok(String::from_utf8(output.stdout)?)
}

fn compare(native: &str, wasm: &str) -> Result<()> {
    ensure!(!native.is_empty(), "the probe printed nothing");
    for (native, wasm) in native.lines().zip(wasm.lines()) {
        ensure!(native == wasm, "a result differs\nnative: {native}\nwasm32: {wasm}");
    }
    ensure!(native.lines().count() == wasm.lines().count(), "the numbers of results differ");
    Ok(())
}

const TARGET: &str = "wasm32-unknown-unknown";

const MANIFEST: &str = r#"[workspace]

[package]
name = "probe"
edition = "2024"

[[bin]]
name = "probe"
path = "../../xtask/wasm/probe.rs"

[dependencies]
serde = { version = "1", default-features = false }
serde_json = { version = "1", default-features = false, features = ["alloc"] }
uuid = { version = "1", default-features = false, features = ["serde"] }
"#;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_different_missing_or_extra_result_is_caught() {
        assert!(compare("a\nb\n", "a\nb\n").is_ok());
        for wasm in ["a\nc\n", "a\n", "a\nb\nc\n", ""] {
            assert!(compare("a\nb\n", wasm).is_err(), "{wasm:?}");
        }
        assert!(compare("", "").is_err());
    }
}
