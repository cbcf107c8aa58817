//! Long runs: what a gate of minutes cannot afford. Each ends with a line that says what was run and what came of it.

mod fuzz;
mod liveness;
mod miri;
mod mutants;
mod old_stores;
mod programs;
mod runbooks;
mod sim;
mod upgrade;
mod world;

use std::num::{NonZeroU32, NonZeroU64};
use std::path::Path;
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
    /// Durable servers in the simulation, under faults and changes of their replication factor
    Factor,
    /// The bank while its nodes are upgraded, and the version of its store rises
    StoreVersion,
    /// Backups, `terminate`, schedules, retention, and streams that drop events
    Upkeep,
    /// Feeds of changes: mirrors that must end equal to the store, also after a restore
    Changes,
    /// A migration beside writes, transactions, splits and feeds, and the build without the old type after it
    Migration,
    /// Continuous backup to a failing archive, and the stores that are restored from it
    Archive,
    /// Queues, resumes, rewinds and deletions of runs under faults
    Operations,
    /// Tasks on workers that are killed, cut off and drained, under all faults
    Workers,
    /// Fleets whose workers are sick, outdated, hung, preempted, or back after a silence
    Fleet,
    /// Collections, indexes and streams in the simulation, under all faults
    Collections,
    /// Transactions in the simulation, under all faults
    Transactions,
    /// Workflows in the simulation, under all faults and deploys
    Workflows,
    /// Generated workflows with careless edits and mistakes, or that an operator interrupts and repairs, 246 for each seed
    Programs,
    /// Days of fifty nodes at 5 % loss under a removal policy, which must remove nobody
    Liveness,
    /// Every fuzz target in turn (nightly and cargo-fuzz)
    Fuzz,
    /// The tests of the crates without I/O under miri (nightly with the miri component)
    Miri,
    /// Mutants of the gate, receipts, the outbox, the journal and quorum arithmetic (cargo-mutants)
    Mutants,
    /// Rolling upgrades from the latest release to today's build, with calls, tables, locks and durable servers under load
    Upgrade,
    /// A store of each release with 1,000,000 keys, which is killed while its rows are copied into sorted files; two of three nodes
    OldStores,
    /// Elections among lock voters of the latest release and of today's build
    MixedVoters,
    /// The guide's runbooks on real processes, with their limit of 5 s for an unreadable key; a rolling restart of 20 nodes; the durable bank
    Runbooks,
}

#[derive(clap::Args)]
pub(crate) struct Arguments {
    kind: Kind,
    /// How long it may take, building aside. With `--seeds` the default is a day
    #[arg(long, required_unless_present = "seeds")]
    minutes: Option<NonZeroU64>,
    /// Everything random in the run derives from it
    #[arg(long, default_value = "1")]
    seed: NonZeroU32,
    /// Run only the miri packages, fuzz targets, mutated parts or releases whose name contains this; for `upgrade`, only `traffic` or `durable`
    #[arg(long, default_value = "")]
    only: String,
    /// For the simulators: run exactly this many seeds, and fail if the time runs out first
    #[arg(long)]
    seeds: Option<NonZeroU64>,
    #[command(flatten)]
    prebuilt: upgrade::Prebuilt,
}

pub(crate) fn run(root: &Path, arguments: &Arguments) -> Result<()> {
    let limit = Duration::from_secs(arguments.minutes.map_or(24 * 60, NonZeroU64::get) * 60);
    let seed = arguments.seed.get();
    let only = &arguments.only;
    ensure!(
        only.is_empty()
            || matches!(
                arguments.kind,
                Kind::Fuzz | Kind::Miri | Kind::Mutants | Kind::OldStores | Kind::Upgrade
            ),
        "--only is for fuzz, miri, mutants, old-stores and upgrade"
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
        Kind::Factor => world::run(root, "factor", limit, seed, seeds)?,
        Kind::StoreVersion => world::run(root, "upgrade", limit, seed, seeds)?,
        Kind::Fleet => world::run(root, "fleet", limit, seed, seeds)?,
        Kind::Workers => world::run(root, "workers", limit, seed, seeds)?,
        Kind::Operations => world::run(root, "operations", limit, seed, seeds)?,
        Kind::Upkeep => world::run(root, "upkeep", limit, seed, seeds)?,
        Kind::Changes => world::run(root, "changes", limit, seed, seeds)?,
        Kind::Migration => world::run(root, "migration", limit, seed, seeds)?,
        Kind::Archive => world::run(root, "archive", limit, seed, seeds)?,
        Kind::Collections => world::run(root, "collections", limit, seed, seeds)?,
        Kind::Transactions => world::run(root, "transactions", limit, seed, seeds)?,
        Kind::Workflows => world::run(root, "workflows", limit, seed, seeds)?,
        Kind::Programs => programs::run(root, limit, seed, seeds)?,
        Kind::Liveness => liveness::run(root, limit, seed)?,
        Kind::Fuzz => fuzz::run(root, limit, seed, only)?,
        Kind::Miri => miri::run(root, limit, seed, only)?,
        Kind::Mutants => mutants::run(root, limit, only)?,
        Kind::Runbooks => runbooks::run(root, limit)?,
        Kind::Upgrade => upgrade::run(root, limit, &arguments.prebuilt, only)?,
        Kind::OldStores => old_stores::run(root, only)?,
        Kind::MixedVoters => upgrade::mixed_voters(root, limit, &arguments.prebuilt)?,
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
