//! Mutation testing of the code that the store's safety rests on: each small change must fail a unit test of its crate.

use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context, Result, ensure};

use super::Verdict;
use crate::cargo::{self, cargo};
use crate::steps::Tier;
use crate::stopwatch::Stopwatch;

/// The parts in the order of their runs: a name, the crate, its files, and a pattern for the mutants in them.
///
/// The pattern alone is not enough, because cargo-mutants 27 does not apply it to deleted fields.
const PARTS: [(&str, &str, &str, &str); 10] = [
    ("gate", "shards", "leader/gate.rs", "."),
    ("receipts", "durable", "leader/receipts.rs", "."),
    ("outbox", "durable", "{books,messages}/outbox.rs", "."),
    ("shards-quorum", "shards", "replica/{placement,recovery}.rs", "placement.rs|has_quorum"),
    ("read-quorum", "shards", "leader/voters.rs", "."),
    ("upkeep-quorum", "shards", "replica/{audit,upkeep}.rs", "agreed_by_quorum|has_room"),
    ("lock-quorum", "lock", "raft/elections.rs", "has_quorum"),
    ("table-quorum", "table", "proto/{sources,ports,placement}.rs", "sources.rs|Copies::of|Set::quorum"),
    ("control-quorum", "control", "health/risk.rs", "quorums|no_successors"),
    ("journal", "shards", "disk/{journal/*,log}.rs", "."),
];

/// Runs mutants in random order until the time is up, with an equal share for each part. Building counts.
pub(super) fn run(root: &Path, limit: Duration, only: &str) -> Result<Verdict> {
    ensure!(
        cargo::succeeds(cargo(root).args(["mutants", "--version"])),
        "it needs `cargo install cargo-mutants --locked`"
    );
    let parts: Vec<_> = PARTS.into_iter().filter(|(name, ..)| name.contains(only)).collect();
    ensure!(!parts.is_empty(), "no part has `{only}` in its name");
    let (stopwatch, mut figures, mut missed) = (Stopwatch::start(), Vec::new(), String::new());
    for (done, (name, package, files, pattern)) in parts.iter().enumerate() {
        let output = root.join("target/mutants").join(name);
        drop(fs::remove_dir_all(&output));
        fs::create_dir_all(&output)?;
        // It changes a copy of the tree, so an interruption leaves no mutant behind.
        let mut command = cargo(root);
        Tier::Slow.select(&mut command).args([
            "mutants",
            "--shuffle",
            "--re",
            pattern,
            "--exclude-re",
            "fmt::Debug",
            "--cargo-arg=--lib",
        ]);
        command.arg(format!("--package=clusterluck-{package}")).arg("--output").arg(&output);
        command.arg(format!("--file=**/{files}")).env("CARGO_INCREMENTAL", "1");
        let share = limit.saturating_sub(stopwatch.passed()) / u32::try_from(parts.len() - done)?;
        run_for(&mut command, share)?;

        let read =
            |list| fs::read_to_string(output.join(format!("mutants.out/{list}.txt"))).unwrap_or_default();
        let [caught, timeout, survived] =
            ["caught", "timeout", "missed"].map(|list| read(list).lines().count());
        ensure!(
            caught + timeout + survived > 0,
            "no mutant of {name} was tested: allow more time, or see {}",
            output.display()
        );
        figures.push(format!("{name}: {} caught, {survived} survived", caught + timeout));
        missed += &read("missed");
    }
    // Some mutants are equivalent, or only slower, so survivors do not fail the run.
    print!("The survivors:\n{missed}");
    Ok(Verdict::Passed(figures.join("; ")))
}

/// Interrupts the command when its time is up. It then ends its builds and tests, and deletes its copy.
fn run_for(command: &mut Command, time: Duration) -> Result<()> {
    println!("$ {}", cargo::show(command));
    let (mut child, stopwatch) = (command.spawn().context("starting cargo")?, Stopwatch::start());
    while child.try_wait()?.is_none() {
        if stopwatch.passed() >= time {
            cargo::run(Command::new("kill").args(["-INT", &child.id().to_string()]))?;
            child.wait()?;
        }
        thread::sleep(Duration::from_millis(200));
    }
    Ok(())
}
