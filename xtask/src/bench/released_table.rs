//! `bench released-table`: the table benchmark of the latest release, built against that release and against today's crates.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::cargo::{self, cargo};
use crate::released::{LATEST, write_package};

pub(super) fn run(root: &Path) -> Result<()> {
    let programs = [build(root, "released", &LATEST.tree(root)?)?, build(root, "today", root)?];
    let mut rounds = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        for (program, rounds) in programs.iter().zip(&mut rounds) {
            // It would take redis and etcd from PATH.
            let output = Command::new(program).env("PATH", "").output().context("running the benchmark")?;
            ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            let text = String::from_utf8_lossy(&output.stdout);
            rounds.push(figures(&text).with_context(|| format!("a figure is missing in:\n{text}"))?);
        }
    }
    println!("\n| median (least to most) | {LATEST} | today | ratio |\n|---|---:|---:|---:|");
    for (index, row) in ROWS.iter().enumerate() {
        let [(released, before), (today, after)] = rounds.each_ref().map(|rounds| {
            let mut values: Vec<f64> = rounds.iter().map(|round| round[index]).collect();
            values.sort_by(f64::total_cmp);
            let median = values[ROUNDS / 2];
            (format!("{median:.1} ({:.1} to {:.1})", values[0], values[ROUNDS - 1]), median)
        });
        println!("| {row} | {released} | {today} | {:.2} |", after / before);
    }
    Ok(())
}

fn build(root: &Path, name: &str, tree: &Path) -> Result<PathBuf> {
    let source = LATEST.tree(root)?.join("crates/clusterluck/examples/table-figures.rs");
    let (name, target) = (format!("table-{name}"), root.join("bench/target"));
    let package = LATEST.folder(root).join(&name);
    write_package(&package, &name, &source, tree, &["table"])?;
    cargo::run(cargo(&package).args(["build", "--release", "--target-dir"]).arg(&target))?;
    Ok(target.join("release").join(name))
}

/// The values of [`ROWS`] in the benchmark's output.
fn figures(output: &str) -> Option<[f64; ROWS.len()]> {
    let word = |start: &str, index: usize| {
        output.lines().find(|line| line.trim_start().starts_with(start))?.split_whitespace().nth(index)
    };
    let number = |start, index| word(start, index)?.trim_end_matches("/s").parse::<f64>().ok();
    Some([
        microseconds(word("clusterluck", 1)?)?,
        number("clusterluck", 2)?,
        number("clusterluck", 3)?,
        microseconds(word("away", 8)?)? / 1e3,
        number("1000000", 9)?,
        number("1000000", 14)?,
        number("1000000", 7)?,
    ])
}

/// Parses the `Debug` form of a duration.
fn microseconds(text: &str) -> Option<f64> {
    let parse = |(unit, factor): (&str, f64)| Some(text.strip_suffix(unit)?.parse::<f64>().ok()? * factor);
    [("µs", 1.0), ("ms", 1e3), ("s", 1e6)].into_iter().find_map(parse)
}

const ROWS: [&str; 7] = [
    "one writer, µs",
    "64 writers, per second",
    "64 readers, per second",
    "sync of 10,000 missed writes, ms",
    "a write without a disk, µs",
    "a read without a disk, µs",
    "memory of a key, bytes",
];
const ROUNDS: usize = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_read_from_the_right_words() {
        let output = "    10000 keys of 100 B in memory: 900 B, 9.5 µs a write and 9.5 µs a read
  1000000 keys of 100 B in memory: 285 B, 21.0 µs a write and 8.5 µs a read
clusterluck               750.00µs       5200/s      35400/s        3
away while 10000 keys changed: all copies equal 1.25s after it was back, wanted ≤ 1 s";
        assert_eq!(figures(output), Some([750.0, 5200.0, 35400.0, 1250.0, 21.0, 8.5, 285.0]));
        assert_eq!(figures("clusterluck 1.5ms"), None);
    }
}
