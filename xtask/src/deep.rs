//! Long runs: what a gate of minutes cannot afford. Each ends with a line that says what was run and what came of it.

mod fuzz;
mod liveness;
mod miri;
mod runbooks;
mod sim;
mod upgrade;
mod world;

use std::num::{NonZeroU32, NonZeroU64};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::ValueEnum;

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Kind {
    /// The gossip simulator, seed after seed
    Sim,
    /// The simulator of keyed servers, seed after seed
    Keyed,
    /// The simulator of tables, seed after seed
    Tables,
    /// The simulator of locks, seed after seed
    Locks,
    /// Whole clusters in the simulation, under all faults
    World,
    /// Locks in the simulation, under faults and changes of their voters
    Voters,
    /// Durable servers in the simulation, under all faults
    Durable,
    /// Days of fifty nodes at 5 % loss under a removal policy, which must remove nobody
    Liveness,
    /// Every fuzz target in turn (nightly and cargo-fuzz)
    Fuzz,
    /// The tests of the crates without I/O under miri (nightly with the miri component)
    Miri,
    /// Rolling upgrades from the latest release to today's build, with calls, tables and locks under load
    Upgrade,
    /// Elections among lock voters of the latest release and of today's build
    MixedVoters,
    /// The guide's runbooks on real processes, with their limit of 5 s for an unreadable key, and a rolling restart of 20 nodes
    Runbooks,
}

#[derive(clap::Args)]
pub(crate) struct Arguments {
    kind: Kind,
    /// How long it may take, building aside
    #[arg(long)]
    minutes: NonZeroU64,
    /// Everything random in the run derives from it
    #[arg(long, default_value = "1")]
    seed: NonZeroU32,
    /// Of miri's packages, or of the fuzz targets, those whose name has this in it
    #[arg(long, default_value = "")]
    only: String,
    /// Of `sim`, `keyed`, `tables`, `locks`, `world`, `voters` and `durable`: so many seeds and no more; fewer within the time are a failure
    #[arg(long)]
    seeds: Option<NonZeroU64>,
    /// Of `upgrade` and `mixed-voters`: a folder with the released `clusterluck`, `traffic` or both; a missing program is built
    #[arg(long, value_name = "FOLDER")]
    released_programs: Option<PathBuf>,
}

pub(crate) fn run(root: &Path, arguments: &Arguments) -> Result<()> {
    let limit = Duration::from_secs(arguments.minutes.get() * 60);
    let seed = arguments.seed.get();
    let only = &arguments.only;
    ensure!(
        only.is_empty() || matches!(arguments.kind, Kind::Fuzz | Kind::Miri),
        "--only is for fuzz and miri"
    );
    let seeds = arguments.seeds.map(NonZeroU64::get);
    let verdict = match arguments.kind {
        Kind::Sim => sim::run(root, "--gossip", limit, seed, seeds)?,
        Kind::Keyed => sim::run(root, "--keyed", limit, seed, seeds)?,
        Kind::Tables => sim::run(root, "--table", limit, seed, seeds)?,
        Kind::Locks => sim::run(root, "--locks", limit, seed, seeds)?,
        Kind::World => world::run(root, "everything", limit, seed, seeds)?,
        Kind::Voters => world::run(root, "voters", limit, seed, seeds)?,
        Kind::Durable => world::run(root, "durable", limit, seed, seeds)?,
        Kind::Liveness => liveness::run(root, limit, seed)?,
        Kind::Fuzz => fuzz::run(root, limit, seed, only)?,
        Kind::Miri => miri::run(root, limit, seed, only)?,
        Kind::Runbooks => runbooks::run(root, limit)?,
        Kind::Upgrade => upgrade::run(root, limit, arguments.released_programs.as_deref())?,
        Kind::MixedVoters => upgrade::mixed_voters(root, limit, arguments.released_programs.as_deref())?,
    };
    let value = arguments.kind.to_possible_value().expect("no kind is hidden");
    let run = format!("deep {} of {}, seed {seed}", value.get_name(), commit(root)?);
    match verdict {
        Verdict::Passed(figures) => println!("{run}, passed: {figures}"),
        Verdict::Failed(why) => bail!("{run}, failed: {why}"),
    }
    Ok(())
}

/// The commit that was run, marked where the tree had changes on top.
fn commit(root: &Path) -> Result<String> {
    let output = Command::new("git")
        .current_dir(root)
        .args(["describe", "--always", "--dirty=+changes", "--exclude=*"])
        .output()
        .context("running git describe")?;
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// How a run ended that did begin. One that cannot be built is an error.
enum Verdict {
    /// With what it has to say for itself.
    Passed(String),
    /// With what it found.
    Failed(String),
}
