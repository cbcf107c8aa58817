//! Compares this build with another: `cargo xtask bench speed [ROW]... [--samples N] [--released | --beside PROGRAM]`.
//!
//! `--released` builds this benchmark against the latest release, with the same profile. `--beside` takes any other build of it.
//! Each sample has a new store of three nodes and two shards, because a checkpoint would fall into the next sample. The builds take
//! turns in random order. A figure is the median of 5 samples, and a ratio is the median of the pairs.
//!
//! | row | measures |
//! |---|---|
//! | `permits-100`, `permits-1` | 64 callers, runs of that many empty steps through one queue |
//! | `transfer`, `transfers` | one caller and 64, between random accounts of 10,000 |
//! | `runs` | 64 callers, runs of three empty steps, on the runtime of the store |
//! | `runs-default` | the same with the default settings, which isolate steps since 0.1.5. The permits have those too |
//! | `write`, `writes` | one caller and 64, on 4,096 keys |
//! | `open-loop` | the p99 of 500 writes a second, which arrive at random and do not wait for each other |
//! | `maps` | the peak memory of the largest node, with 1,000,000 keys that each have a `Map` of three entries |

mod sample;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clusterluck::host;
use clusterluck_bench_cluster::load::median;
use clusterluck_bench_cluster::{Failure, nodes};

use crate::sample::{ROWS, Row};

struct Options {
    rows: Vec<&'static Row>,
    samples: usize,
    other: Option<PathBuf>,
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    nodes::serve_if_node().await?;
    let arguments = Vec::from_iter(std::env::args().skip(1));
    if let [role, row] = &arguments[..]
        && role == "sample"
    {
        println!("{}", Row::named(row)?.sample().await?);
        return Ok(());
    }
    let options = Options::parse(arguments.into_iter())?;
    options.rows.iter().try_for_each(|row| compare(row, &options))
}

impl Options {
    fn parse(mut arguments: impl Iterator<Item = String>) -> Result<Self, Failure> {
        let mut options = Self { rows: Vec::new(), samples: 5, other: None };
        while let Some(argument) = arguments.next() {
            let mut value = || arguments.next().ok_or(format!("`{argument}` needs a value"));
            match argument.as_str() {
                "--samples" => options.samples = value()?.parse::<std::num::NonZeroUsize>()?.get(),
                "--beside" => options.other = Some(value()?.into()),
                row => options.rows.push(Row::named(row)?),
            }
        }
        if options.rows.is_empty() {
            options.rows.extend(&ROWS);
        }
        Ok(options)
    }
}

fn compare(row: &Row, options: &Options) -> Result<(), Failure> {
    let this = std::env::current_exe()?;
    let mut ours = Vec::new();
    let mut theirs = Vec::new();
    for _ in 0..options.samples {
        let mut contenders = vec![(&this, &mut ours)];
        contenders.extend(options.other.as_ref().map(|other| (other, &mut theirs)));
        if host::random().is_multiple_of(2) {
            contenders.reverse();
        }
        for (program, samples) in contenders {
            samples.push(sample_of(program, row)?);
        }
    }
    let mut ratios = Vec::from_iter(ours.iter().zip(&theirs).map(|(ours, theirs)| ours / theirs));
    print!("{:<12} {:>9.1} {:<4}", row.name, median(&mut ours), row.unit);
    if !ratios.is_empty() {
        print!(" beside {:>9.1}: {:.2} ×", median(&mut theirs), median(&mut ratios));
        print!(" ({:.2} to {:.2})", ratios[0], ratios[ratios.len() - 1]);
    }
    println!();
    Ok(())
}

fn sample_of(program: &Path, row: &Row) -> Result<f64, Failure> {
    let output = Command::new(program).args(["sample", row.name]).stderr(Stdio::inherit()).output()?;
    if !output.status.success() {
        return Err(format!("a sample of `{}` has failed in {}", row.name, program.display()).into());
    }
    Ok(String::from_utf8(output.stdout)?.trim().parse()?)
}
