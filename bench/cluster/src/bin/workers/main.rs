//! Measures heavy steps and workers: `cargo xtask bench workers [ROW]... [--samples N] [--steps N] [--idle-workers N] [--backlog N]`.
//!
//! Each node and each worker is a process, and a client in this process calls them. Each sample has a new store of three nodes and two
//! shards. Contenders alternate their order. A figure is the median of the samples, and a ratio is the median of the pairs.
//!
//! These rows need an idle machine, and `timed` selects them:
//!
//! | row | samples | measures |
//! |---|---|---|
//! | `blocked-async` | 1 | the slowest write to other keys, beside eight async steps for each core that sleep or compute on their threads |
//! | `blocking-step` | 1 | the same with `Workflow::blocking_step` |
//! | `isolation` | 3 | 64 callers, runs of three empty steps, with and without isolation |
//! | `tasks` | 3 | 64 callers and 8 workers, runs of 100 empty tasks (`--steps`), beside as many steps through a queue |
//! | [`temporal`] | 1 | the same with runs of 10 tasks, beside Temporal's activities |
//! | `latency` | 3 | the time from the request of a task to its start on an idle worker, beside a plain write |
//!
//! These tolerate other load, and `counted` selects them. They have one sample:
//!
//! | row | measures |
//! |---|---|
//! | `restart-nodes`, `restart-workers` | how many tasks a rolling restart repeats |
//! | `kill` | the time until the last task of a killed worker begins elsewhere |
//! | `idle` | the entries in the store's logs with 200 idle workers (`--idle-workers`), and with none |
//! | `memory` | a node's resident memory with 100,000 waiting tasks (`--backlog`), beside as many waiting steps |
//! | `large-inputs` | the same with 1,000 inputs of 2 MiB |
//!
//! Rows whose target is a worst case print each sample. The default is all rows.
//!
//! `--released` (or `--beside PROGRAM`) instead [compares](releases) this build with the latest release, and runs the workers of each on the nodes of the other.

mod blocking;
mod faults;
mod notes;
mod program;
mod rates;
mod releases;
mod store;
mod temporal;
mod waiting;

use std::num::NonZeroUsize;

use clusterluck_bench_cluster::Failure;
use clusterluck_bench_cluster::pairs::{alternate, print_pairs};

struct Options {
    rows: Vec<&'static str>,
    samples: Option<usize>,
    steps: u32,
    idle_workers: usize,
    backlog: usize,
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    match &arguments[..] {
        [role, id, _layer, folder, seeds @ ..] if role == "node" => program::node(id, folder, seeds).await,
        [role, cookie, seeds @ ..] if role == "worker" => program::worker(cookie, seeds).await,
        [flag, other] if flag == "--beside" => releases::compare(other.as_ref()).await,
        _ => {
            let options = Options::parse(arguments.into_iter())?;
            for row in &options.rows {
                measure(row, &options).await.map_err(|error| format!("`{row}` has failed: {error}"))?;
            }
            Ok(())
        }
    }
}

async fn measure(row: &str, options: &Options) -> Result<(), Failure> {
    let once = options.samples.unwrap_or(1);
    let several = options.samples.unwrap_or(3);
    match row {
        "blocked-async" => repeat(once, async || blocking::other_keys(program::BLOCKED_ASYNC).await).await,
        "blocking-step" => repeat(once, async || blocking::other_keys(program::BLOCKING_STEP).await).await,
        "isolation" => rates::isolation(several).await,
        "tasks" => rates::tasks(several, options.steps).await,
        "temporal" => rates::beside_temporal(once).await,
        "latency" => rates::latency(several).await,
        "restart-nodes" => repeat(once, faults::restart_nodes).await,
        "restart-workers" => repeat(once, faults::restart_workers).await,
        "kill" => repeat(once, faults::kill).await,
        "idle" => repeat(once, async || waiting::idle(options.idle_workers).await).await,
        "memory" => waiting::memory(once, options.backlog).await,
        "large-inputs" => repeat(once, waiting::large_inputs).await,
        _ => unreachable!("the options have only known rows"),
    }
}

impl Options {
    fn parse(mut arguments: impl Iterator<Item = String>) -> Result<Self, Failure> {
        let all = [&TIMED[..], &COUNTED].concat();
        let mut options =
            Self { rows: Vec::new(), samples: None, steps: 100, idle_workers: 200, backlog: 100_000 };
        while let Some(argument) = arguments.next() {
            let mut number = || {
                let number = arguments.next().and_then(|value| value.parse().ok());
                number.map(NonZeroUsize::get).ok_or(format!("`{argument}` needs a positive number"))
            };
            match argument.as_str() {
                "--samples" => options.samples = Some(number()?),
                "--steps" => options.steps = number()?.try_into()?,
                "--idle-workers" => options.idle_workers = number()?,
                "--backlog" => options.backlog = number()?,
                "timed" => options.rows.extend(TIMED),
                "counted" => options.rows.extend(COUNTED),
                name => {
                    let unknown = || format!("no row is named `{name}`; there are: {}", all.join(", "));
                    options.rows.push(all.iter().find(|row| **row == name).ok_or_else(unknown)?);
                }
            }
        }
        if options.rows.is_empty() {
            options.rows = all;
        }
        Ok(options)
    }
}

async fn repeat(samples: usize, sample: impl AsyncFn() -> Result<(), Failure>) -> Result<(), Failure> {
    for _ in 0..samples {
        sample().await?;
    }
    Ok(())
}

const TIMED: [&str; 6] = ["blocked-async", "blocking-step", "isolation", "tasks", "temporal", "latency"];
const COUNTED: [&str; 6] = ["restart-nodes", "restart-workers", "kill", "idle", "memory", "large-inputs"];
