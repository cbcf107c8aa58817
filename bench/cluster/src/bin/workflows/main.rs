//! Measures workflows: `cargo xtask bench workflows [ROW]... [--rounds N] [--seconds S] [--sleepers N] [--runs N] [--shards N] [--released]`.
//!
//! Three nodes run in processes of their own, and a client in this process calls them. A figure is that of the median round. There are
//! 3 rounds of 3 s by default.
//!
//! | row | measures |
//! |---|---|
//! | `runs` | 64 callers that each start a run of three empty steps and wait for its result, beside runs without steps and plain writes |
//! | [`restate`], [`dbos`] | the same runs in that peer. Their programs are in `bench/workflow_peers` |
//! | `step` | one step beside a plain write, with one caller and with 64 |
//! | `resume` | a signal to a run of 1,000 and of 10,000 steps that has left memory |
//! | `kill` | the time until the runs of a killed leader go on, while nobody calls them |
//! | `sleeping` | the memory and idle CPU time with 1,000,000 sleeping runs (`--sleepers`), beside 1,000 |
//! | `queue`, `dbos-queue` | steps through one queue, beside steps without one, and beside the queue of [`dbos`] |
//! | `busy` | runs that call one key, beside plain calls in steps |
//! | `deploy` | how many steps of 5 s a rolling restart repeats |
//! | `fairness` | a tenant's place behind 100,000 waiting steps (`--runs`) of another, and their memory |
//! | `bulk` | resuming and deleting as many runs, and the latency of other calls meanwhile |
//!
//! The default is all rows. `--released` compares runs of 3 and of 100 steps with those of the latest release, in place of the default.
//! The release has 16 shards, and this build has those of a new store, unless `--shards` is given.

mod dbos;
mod operating;
mod rates;
mod store;
mod waiting;

use std::path::PathBuf;
use std::time::Duration;

use clusterluck_bench_cluster::load::{self, Figures};
use clusterluck_bench_cluster::restate::{self, Restate};
use clusterluck_bench_cluster::{CALLERS, Failure, WARM_UP, nodes};

use crate::dbos::Dbos;
use crate::waiting::FEW_SLEEPERS;

/// The command line.
struct Options {
    rows: Vec<String>,
    rounds: usize,
    round: Duration,
    sleepers: usize,
    runs: usize,
    shards: u16,
    /// This benchmark as the latest release has it. xtask builds it for `--released`.
    released: Option<PathBuf>,
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    nodes::serve_if_node().await?;
    let options = Options::parse(std::env::args().skip(1))?;
    if options.released.is_some()
        || ["runs", "restate", "dbos", "step", "queue", "dbos-queue", "busy"]
            .iter()
            .any(|row| options.has(row))
    {
        load::print_header();
    }
    if let Some(program) = options.released.clone() {
        rates::beside_release(program, &options).await?;
    }
    if ["runs", "restate", "dbos"].iter().any(|row| options.has(row)) {
        beside_peers(&options).await?;
    }
    queue_beside_dbos(&options).await?;
    for row in &options.rows {
        match row.as_str() {
            "step" => rates::step(&options).await?,
            "resume" => waiting::resume(&options).await?,
            "kill" => waiting::kill(&options).await?,
            "sleeping" => waiting::sleeping(&options).await?,
            "busy" => rates::busy(&options).await?,
            "deploy" => operating::deploy(&options).await?,
            "fairness" => operating::fairness(&options).await?,
            "bulk" => operating::bulk(&options).await?,
            _beside_peers => {}
        }
    }
    Ok(())
}

impl Options {
    fn parse(mut arguments: impl Iterator<Item = String>) -> Result<Self, Failure> {
        let mut options = Self {
            rows: Vec::new(),
            rounds: load::ROUNDS,
            round: ROUND,
            sleepers: 1_000_000,
            runs: 100_000,
            shards: nodes::GROWING,
            released: None,
        };
        while let Some(argument) = arguments.next() {
            let mut value = || arguments.next().ok_or(format!("`{argument}` needs a value"));
            match argument.as_str() {
                "--rounds" => options.rounds = value()?.parse()?,
                "--seconds" => options.round = Duration::try_from_secs_f64(value()?.parse()?)?,
                "--sleepers" => options.sleepers = value()?.parse()?,
                "--runs" => options.runs = value()?.parse()?,
                "--shards" => options.shards = value()?.parse()?,
                "--released-program" => options.released = Some(value()?.into()),
                row if ROWS.contains(&row) => options.rows.push(argument),
                _ => {
                    return Err(
                        format!("no row is named `{argument}`; there are: {}", ROWS.join(", ")).into()
                    );
                }
            }
        }
        if options.rounds == 0 || options.round < Duration::from_millis(100) {
            return Err("a row needs at least one round of 0.1 s".into());
        }
        if options.sleepers <= FEW_SLEEPERS {
            return Err(format!("`--sleepers` must be more than {FEW_SLEEPERS}").into());
        }
        if options.runs < 10 {
            return Err("`--runs` must be at least 10".into());
        }
        if options.rows.is_empty() && options.released.is_none() {
            options.rows = ROWS.map(str::to_owned).to_vec();
        }
        Ok(options)
    }

    fn has(&self, row: &str) -> bool {
        self.rows.iter().any(|chosen| chosen == row)
    }
}

/// Each system runs alone, because the idle servers of another would take CPU time from it.
async fn beside_peers(options: &Options) -> Result<(), Failure> {
    println!("64 callers, runs of three empty steps");
    let ours = if options.has("runs") { Some(rates::runs(options).await?) } else { None };
    let compare = |peer: &str, theirs: Result<Figures, Failure>| match (ours, theirs) {
        (_, Err(why)) => println!("  {peer} is not measured: {why}"),
        (Some(ours), Ok(theirs)) => {
            println!("  beside {peer}: {:.2} × its best rate", ours.per_second / theirs.per_second);
        }
        (None, Ok(_)) => {}
    };
    if options.has("restate") {
        compare("Restate", measure_restate(options).await);
    }
    if options.has("dbos") {
        compare("DBOS", measure_dbos(dbos::Load::Steps, options).await);
    }
    Ok(())
}

async fn queue_beside_dbos(options: &Options) -> Result<(), Failure> {
    let ours = if options.has("queue") { Some(rates::queue(options).await?) } else { None };
    if options.has("dbos-queue") {
        println!("64 callers, runs of one empty step through a queue");
        match (ours, measure_dbos(dbos::Load::Queue, options).await) {
            (_, Err(why)) => println!("  DBOS is not measured: {why}"),
            (Some(ours), Ok(theirs)) => {
                println!("  beside DBOS: {:.2} × its best rate", ours.per_second / theirs.per_second)
            }
            (None, Ok(_)) => {}
        }
    }
    Ok(())
}

/// Returns its best figures.
async fn measure_restate(options: &Options) -> Result<Figures, Failure> {
    let mut clusters = Vec::new();
    for partitions in restate::partitions() {
        let (restate, mut rounds) = (Restate::start(partitions, restate::new_run).await?, Vec::new());
        for _ in 0..options.rounds {
            rounds.push(restate.round(CALLERS, options.round).await?);
        }
        clusters.push(load::print_median(&format!("  Restate, partitions: {partitions}"), rounds));
    }
    Ok(fastest(clusters))
}

/// Returns the figures of its fastest pool.
async fn measure_dbos(work: dbos::Load, options: &Options) -> Result<Figures, Failure> {
    let (mut dbos, mut rounds) = (Dbos::start(work).await?, dbos::POOLS.map(|_| Vec::new()));
    for _ in 0..options.rounds {
        for (pool, rounds) in rounds.iter_mut().enumerate() {
            rounds.push(dbos.round(pool, CALLERS, options.round)?);
        }
    }
    dbos.check_steps()?;
    let print = |(size, rounds)| load::print_median(&format!("  DBOS, connections: {size}"), rounds);
    Ok(fastest(dbos::POOLS.into_iter().zip(rounds).map(print)))
}

fn fastest(figures: impl IntoIterator<Item = Figures>) -> Figures {
    figures.into_iter().max_by(|a, b| a.per_second.total_cmp(&b.per_second)).expect("each peer has a row")
}

const ROWS: [&str; 13] = [
    "runs",
    "restate",
    "dbos",
    "step",
    "resume",
    "kill",
    "sleeping",
    "queue",
    "dbos-queue",
    "busy",
    "deploy",
    "fairness",
    "bulk",
];
/// Many times as long as a peer's run, so that the callers' start and end count little.
const ROUND: Duration = Duration::from_secs(3);
