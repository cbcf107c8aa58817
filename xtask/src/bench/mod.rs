//! Benchmarks live in `bench/`, outside the workspace: their peers are nobody else's dependencies.
//! The builds themselves are measured by [`build`], and traces by an example of their own crate.

mod build;
mod dependencies;
mod released;

use std::path::Path;

use anyhow::{Context, Result, bail};
use cargo_metadata::{MetadataCommand, TargetKind};

use crate::cargo::{self, cargo};
use crate::released::Release;

/// Each binary of these packages is a benchmark.
const MANIFESTS: [&str; 2] = ["bench/Cargo.toml", "bench/cluster/Cargo.toml"];
const BUILD: &str = "build";
const DEPENDENCIES: &str = "dependencies";
/// An example of the crate for OpenTelemetry, which is a workspace of its own.
const TRACE: &str = "trace";

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Run the benchmark as this release has it, such as 0.1.4, with today's profile
    #[arg(long, value_name = "VERSION")]
    of: Option<String>,
    /// Which benchmark
    name: String,
    /// Its own arguments
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

pub(crate) fn run(root: &Path, arguments: &Arguments) -> Result<()> {
    let released = arguments.of.as_ref().map(|version| Release::named(version)?.tree(root)).transpose()?;
    let root = released.as_deref().unwrap_or(root);
    if arguments.name == BUILD {
        return build::run(root, &arguments.arguments);
    }
    if arguments.name == DEPENDENCIES {
        return dependencies::run(root);
    }
    if arguments.name == TRACE {
        let mut command = cargo(root);
        command.args(["run", "--release", "--manifest-path", "opentelemetry/Cargo.toml"]);
        command.args(["--target-dir", "bench/target", "--example", "trace-figures"]);
        return cargo::run(&mut command);
    }
    let mut known = [BUILD, DEPENDENCIES, TRACE].map(str::to_owned).to_vec();
    for manifest in MANIFESTS {
        let names = names(root, manifest)?;
        if names.contains(&arguments.name) {
            let mut command = cargo(root);
            command.envs(released::PROFILE);
            command.args(["run", "--release", "--manifest-path", manifest, "--bin", &arguments.name, "--"]);
            for argument in &arguments.arguments {
                match (arguments.name.as_str(), argument.as_str()) {
                    (name @ ("durable" | "workflows"), "--released") => {
                        command.arg("--released-program").arg(released::build(root, name)?)
                    }
                    (name @ ("http" | "scale" | "speed" | "sweep" | "workers"), "--released") => {
                        command.arg("--beside").arg(released::build_todays(root, name)?)
                    }
                    _ => command.arg(argument),
                };
            }
            return cargo::run(&mut command);
        }
        known.extend(names);
    }
    bail!("no benchmark is named `{}`; there are: {}", arguments.name, known.join(", "))
}

fn names(root: &Path, manifest: &str) -> Result<Vec<String>> {
    let metadata = MetadataCommand::new()
        .manifest_path(root.join(manifest))
        .no_deps()
        .exec()
        .with_context(|| format!("reading {manifest}"))?;
    let targets = metadata.packages.iter().flat_map(|package| &package.targets);
    let binaries = targets.filter(|target| target.kind.contains(&TargetKind::Bin));
    Ok(binaries.map(|target| target.name.clone()).collect())
}
