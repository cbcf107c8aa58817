//! The CPU time of each feature with ordinary values, beside its floor.
//!
//! ```text
//! cargo build --release -p clusterluck-cli
//! cargo xtask bench sweep [PATTERN]... [--samples N] [--released | --beside PROGRAM] [--binary CLUSTERLUCK] [--python INTERPRETER]
//! ```
//!
//! It runs each case whose name has all the parts of a pattern, such as `http+rich`. The default is all cases.
//! A figure is the CPU time of three nodes and their caller for one unit of work, and the median of 3 samples. Each sample has a new
//! store with two shards. A floor is the cheapest other way to do the same work, or the same work at a small size.
//!
//! `--released` builds this benchmark against the latest release, and `--beside` takes any other build of it. The builds take turns.
//! The cases of Python need an interpreter that has the package. Only this build runs those, and the cases of the command line.
//!
//! | module | cases |
//! |---|---|
//! | [`calls`] | messages to a gen_server, and durable arguments, replies, states, registers and runs with each [shape](values) of value, from Rust and over HTTP |
//! | [`collections`] | the rows of maps and logs, indexes, and scans |
//! | [`workflows`] | steps, tasks and children, one by one and many at once |
//! | [`tools`] | Python, and the command line's import, export and lists |

mod calls;
mod collections;
mod meter;
mod program;
mod tools;
mod values;
mod workflows;

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clusterluck_bench_cluster::Failure;
use clusterluck_bench_cluster::load::median;
use serde::{Deserialize, Serialize};

use crate::meter::{Figure, Meter};

/// What one sample measures.
#[derive(Default, Serialize, Deserialize)]
pub struct Plan {
    patterns: Vec<String>,
    binary: Option<PathBuf>,
    python: Option<PathBuf>,
}

struct Options {
    plan: Plan,
    samples: usize,
    other: Option<PathBuf>,
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    match &arguments[..] {
        [role, id, _layer, folder, seeds @ ..] if role == "node" => program::node(id, folder, seeds).await,
        [role, plan] if role == "sample" => sample(serde_json::from_str(plan)?).await,
        _ => compare(Options::parse(arguments.into_iter())?),
    }
}

async fn sample(plan: Plan) -> Result<(), Failure> {
    let meter = Meter::start(plan.patterns).await?;
    calls::measure(&meter).await?;
    collections::measure(&meter).await?;
    workflows::measure(&meter).await?;
    if let Some(binary) = plan.binary {
        tools::command_line(&meter, binary).await?;
    }
    if let Some(python) = plan.python {
        tools::python(&meter, &python).await?;
    }
    Ok(())
}

impl Options {
    fn parse(mut arguments: impl Iterator<Item = String>) -> Result<Self, Failure> {
        let plan = Plan { binary: Some(BINARY.into()), ..Plan::default() };
        let mut options = Self { plan, samples: 3, other: None };
        while let Some(argument) = arguments.next() {
            let mut value = || arguments.next().ok_or(format!("`{argument}` needs a value"));
            match argument.as_str() {
                "--samples" => options.samples = value()?.parse::<NonZeroUsize>()?.get(),
                "--beside" => options.other = Some(value()?.into()),
                "--binary" => options.plan.binary = Some(value()?.into()),
                "--python" => options.plan.python = Some(value()?.into()),
                unknown if unknown.starts_with('-') => {
                    return Err(format!("no option is named `{unknown}`").into());
                }
                _ => options.plan.patterns.push(argument),
            }
        }
        Ok(options)
    }
}

fn compare(Options { plan, samples, other }: Options) -> Result<(), Failure> {
    let this = std::env::current_exe()?;
    let other_plan = Plan { patterns: plan.patterns.clone(), ..Plan::default() };
    let mut ours = Vec::new();
    let mut theirs = Vec::new();
    for number in 0..samples {
        let mut contenders = vec![(&this, &plan, &mut ours)];
        contenders.extend(other.as_ref().map(|other| (other, &other_plan, &mut theirs)));
        if number % 2 == 1 {
            contenders.reverse();
        }
        for (program, plan, figures) in contenders {
            figures.extend(sample_of(program, plan)?);
        }
    }
    if ours.is_empty() {
        return Err("no case has such a name".into());
    }
    print_table(&ours[..ours.len() / samples], &medians(&ours), &medians(&theirs));
    Ok(())
}

fn sample_of(program: &Path, plan: &Plan) -> Result<Vec<Figure>, Failure> {
    let mut command = Command::new(program);
    let output = command.args(["sample", &serde_json::to_string(plan)?]).stderr(Stdio::inherit()).output()?;
    if !output.status.success() {
        return Err(format!("a sample has failed in {}", program.display()).into());
    }
    Ok(serde_json::Deserializer::from_slice(&output.stdout).into_iter().collect::<Result<_, _>>()?)
}

fn medians(figures: &[Figure]) -> BTreeMap<&str, f64> {
    let mut samples = BTreeMap::<_, Vec<_>>::new();
    for figure in figures {
        samples.entry(figure.name.as_str()).or_default().push(figure.cpu_us);
    }
    samples.into_iter().map(|(name, mut samples)| (name, median(&mut samples))).collect()
}

fn print_table(cases: &[Figure], ours: &BTreeMap<&str, f64>, theirs: &BTreeMap<&str, f64>) {
    println!("{:<34} {:>10} {:>10} {:>7} {:>8}  floor", "", "µs", "the other", "gain", "× floor");
    for Figure { name, floor, .. } in cases {
        let cpu_us = ours[name.as_str()];
        let other = theirs.get(name.as_str());
        let gain = other.map(|other| format!("{:.2}", other / cpu_us)).unwrap_or_default();
        let other = other.map(|other| format!("{other:.1}")).unwrap_or_default();
        let floor = floor.as_deref().unwrap_or_default();
        let ratio = ours.get(floor).map(|floor| format!("{:.1}", cpu_us / floor)).unwrap_or_default();
        println!("{name:<34} {cpu_us:>10.1} {other:>10} {gain:>7} {ratio:>8}  {floor}");
    }
}

const BINARY: &str = "target/release/clusterluck";
