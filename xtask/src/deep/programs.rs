//! Generated workflows with an operator or with a mistake, in rounds of fresh seeds until the time is up, or so many seeds are done.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};

use super::Verdict;
use crate::cargo::{self, cargo};
use crate::steps::Tier;
use crate::stopwatch::Stopwatch;

pub(super) fn run(root: &Path, limit: Duration, seed: u32, seeds: Option<u64>) -> Result<Verdict> {
    cargo::run(tests(root).arg("--no-run"))?;
    let stopwatch = Stopwatch::start();
    let first = u64::from(seed);
    let end = seeds.map_or(u64::MAX, |seeds| first.saturating_add(seeds));
    let mut next = first;
    let mut failed_rounds = 0;
    let mut figures = BTreeMap::<String, u64>::new();
    // A failure does not end the run, so that a frequent fault cannot hide a rare one.
    while next < end && stopwatch.passed() < limit {
        let until = end.min(next + SEEDS_A_ROUND);
        let output = tests(root)
            .args(["--", "generated::operated", "generated::careless", "--nocapture", "--test-threads", "1"])
            .env("PROGRAM_SEEDS", format!("{next}..{until}"))
            .stderr(Stdio::inherit())
            .output()
            .context("running the generated programs")?;
        for line in String::from_utf8_lossy(&output.stdout).lines() {
            match figure(line) {
                Some((name, count)) => *figures.entry(name.to_owned()).or_default() += count,
                None => println!("{line}"),
            }
        }
        failed_rounds += u32::from(!output.status.success());
        next = until;
    }
    let counts = REPORTED.map(|(name, plural)| format!("{} {plural}", figures.get(name).unwrap_or(&0)));
    let minutes = stopwatch.passed().as_secs_f64() / 60.0;
    let said = format!("{} seeds from {first} in {minutes:.1} min: {}", next - first, counts.join(", "));
    Ok(match seeds {
        _ if failed_rounds > 0 => {
            Verdict::Failed(format!("{said}; {failed_rounds} rounds report faults above"))
        }
        _ if figures.is_empty() => Verdict::Failed(format!("{said}; no test has run")),
        Some(seeds) if next < end => Verdict::Failed(format!("{said}; {seeds} seeds were asked for")),
        _ => Verdict::Passed(said),
    })
}

fn tests(root: &Path) -> Command {
    let mut command = cargo(root);
    Tier::Slow.select(&mut command);
    command.args(["test", "--profile", "deep", "--package", "clusterluck-workflow", "--test", "suite"]);
    command
}

/// Reads a line such as `figure: 17 resume`.
fn figure(line: &str) -> Option<(&str, u64)> {
    let (count, name) = line.strip_prefix("figure: ")?.split_once(' ')?;
    Some((name, count.parse().ok()?))
}

const REPORTED: [(&str, &str); 11] = [
    ("program", "programs"),
    ("careless", "with a mistake"),
    ("careful", "with declared edits"),
    ("accept", "acceptances"),
    ("repeated start", "repeated starts"),
    ("resume", "resumes"),
    ("rewind", "rewinds"),
    ("bulk command", "bulk commands"),
    ("question", "questions"),
    ("paused", "pauses"),
    ("refusal", "refusals"),
];
/// A seed has 246 programs.
const SEEDS_A_ROUND: u64 = 10;
