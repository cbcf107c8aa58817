//! Whole clusters in the simulation, in rounds of fresh seeds until the time is up, or so many seeds are done.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;

use super::Verdict;
use super::sim::processor_seconds;
use crate::cargo::{self, cargo};
use crate::stopwatch::Stopwatch;

pub(super) fn run(
    root: &Path,
    story: &str,
    limit: Duration,
    seed: u32,
    seeds: Option<u64>,
) -> Result<Verdict> {
    cargo::run(&mut program(root, "build"))?;
    let (stopwatch, used_before) = (Stopwatch::start(), processor_seconds());
    let first = u64::from(seed);
    let end = seeds.map_or(u64::MAX, |seeds| first.saturating_add(seeds));
    let (mut next, mut failed_rounds) = (first, 0);
    // A failure does not end the run, so that a frequent fault cannot hide a rare one. The program lists the seeds.
    while next < end && stopwatch.passed() < limit {
        let count = SEEDS_A_ROUND.min(end - next);
        let mut round = program(root, "run");
        round.args(["--", "--story", story, "--seed", &next.to_string(), "--seeds", &count.to_string()]);
        round.args((next - first < SEEDS_RUN_TWICE).then_some("--twice"));
        failed_rounds += u32::from(cargo::run(&mut round).is_err());
        next += count;
    }
    let mut said =
        format!("{} seeds from {first} in {:.1} min", next - first, stopwatch.passed().as_secs_f64() / 60.0);
    if let (Some(before), Some(after)) = (used_before, processor_seconds()) {
        said += &format!(", {:.1} min of processor time", (after - before) / 60.0);
    }
    Ok(match seeds {
        _ if failed_rounds > 0 => Verdict::Failed(format!(
            "{said}; {failed_rounds} rounds list failing seeds or unreached branches above"
        )),
        Some(seeds) if next < end => Verdict::Failed(format!("{said}, of {seeds} asked for")),
        _ => Verdict::Passed(said),
    })
}

fn program(root: &Path, verb: &str) -> Command {
    let mut command = cargo(root);
    command.args([verb, "--profile", "deep", "--package", "clusterluck-stories"]);
    command
}

/// About two minutes of processor time.
const SEEDS_A_ROUND: u64 = 50;
/// The self-check doubles the cost of a seed.
const SEEDS_RUN_TWICE: u64 = 1_000;
