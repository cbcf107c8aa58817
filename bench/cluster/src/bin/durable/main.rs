//! Measures durable servers: `cargo xtask bench durable [ROW]... [--rounds N] [--seconds S] [--released]`.
//!
//! Each node runs in a process of its own, and a client in this process calls them. A figure is that of the median round. There are
//! 3 rounds of 2 s by default. `--released` adds the nodes of the latest release to `faults` and to the rows that have etcd.
//!
//! | row | measures |
//! |---|---|
//! | `one`, `64`, `512` | writes by that many callers, beside etcd. `64` also has a store of one shard |
//! | `reads` | reads by 64 callers, beside etcd |
//! | `state` | writes of a state of 100 kB |
//! | `idle` | the CPU time and memory of an idle node |
//! | `faults` | the slowest call during the kill of a leader, and a rolling restart |
//! | `nodes` | 32 nodes with 64 shards: the idle cost, and the CPU time of a write |
//! | `large` | `faults` with 1,000,000 keys, then 100,000 reminders |
//! | `snapshot` | a node loses a shard of more than 1 GiB, and gets it back under load |
//! | `split` | a shard of 1 GB splits under load |
//! | `restart` | a node with 5 GB becomes ready after a graceful stop, and after a crash |
//! | `chatter` | the bytes that an idle node sends to one peer, with 3 nodes and with 32 |
//! | `archive` | writes with and without continuous backup, what the loss of all disks loses, and idle uploads |
//! | `archive-s3` | the same writes, with SeaweedFS on this machine as the archive. `WEED` names its program, if `.ci/install --full` has not installed it |
//! | `restore` | restoring 250 MB and 1 GB from an archive |
//! | `peers` | Restate and workerd. See [`clusterluck_bench_cluster::objects`] |
//! | `collections` | the five rows below, in rounds of half the time. Each is beside a plain write or read |
//! | `log` | appends to a log of 1,000 and of 1,000,000 entries, pages of 20 rows, and 64 callers beside workerd |
//! | `gigabyte` | a key with 1 GB of rows: its load, the nodes' memory, and other keys during its deletion |
//! | `index` | a page of an index over 1,000,000 keys, and writes that change the index |
//! | `follow` | the delay of a follower and of a consumer, and 1,000 idle followers |
//!
//! The default is the rows from `one` to `faults`. The benchmark `scale` has the rates of a large store.

mod archive;
mod collections;
mod faults;
mod followers;
mod growth;
mod rates;
mod scale;
mod store;

use std::path::PathBuf;
use std::time::Duration;

use clusterluck_bench_cluster::{Failure, load, nodes};

use crate::store::Store;

/// The command line.
struct Options {
    rows: Vec<String>,
    rounds: usize,
    round: Duration,
    /// This benchmark as the latest release has it. xtask builds it for `--released`.
    released: Option<PathBuf>,
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    nodes::serve_if_node().await?;
    archive::restore_if_restorer().await?;
    let options = Options::parse(std::env::args().skip(1))?;
    load::print_header();
    rates::beside_etcd(&options).await?;
    for row in &options.rows {
        match row.as_str() {
            "state" => scale::large_state(&options).await?,
            "idle" => Store::start(3, SHARDS).await?.idle().await,
            "faults" => faults::in_rounds(&options).await?,
            "nodes" => scale::many_nodes(&options).await?,
            "large" => {
                let mut store = Store::start(3, SHARDS).await?;
                store.create(0..1_000_000).await?;
                faults::restarts(&mut store).await?;
                scale::reminders(&store).await?;
            }
            "snapshot" => faults::empty_disks(&mut Store::start(3, 1).await?).await?,
            "split" => growth::split().await?,
            "restart" => growth::restart().await?,
            "chatter" => growth::chatter().await?,
            "archive" => archive::cost(&options).await?,
            "archive-s3" => archive::cost_of_s3(&options).await?,
            "restore" => archive::restore().await?,
            "peers" => rates::beside_objects().await?,
            "log" => collections::log(&options).await?,
            "gigabyte" => collections::gigabyte().await?,
            "index" => collections::index(&options).await?,
            "follow" => followers::measure().await?,
            _beside_etcd => {}
        }
    }
    Ok(())
}

impl Options {
    fn parse(mut arguments: impl Iterator<Item = String>) -> Result<Self, Failure> {
        let mut options = Self { rows: Vec::new(), rounds: load::ROUNDS, round: load::ROUND, released: None };
        let rows = [&DEFAULT_ROWS[..], &OTHER_ROWS, &["collections"], &COLLECTION_ROWS].concat();
        while let Some(argument) = arguments.next() {
            let mut value = || arguments.next().ok_or(format!("`{argument}` needs a value"));
            match argument.as_str() {
                "--rounds" => options.rounds = value()?.parse()?,
                "--seconds" => options.round = Duration::try_from_secs_f64(value()?.parse()?)?,
                "--released-program" => options.released = Some(value()?.into()),
                "collections" => options.rows.extend(COLLECTION_ROWS.map(str::to_owned)),
                row if rows.contains(&row) => options.rows.push(argument),
                _ => {
                    return Err(
                        format!("no row is named `{argument}`; there are: {}", rows.join(", ")).into()
                    );
                }
            }
        }
        if options.rounds == 0 || options.round < Duration::from_millis(100) {
            return Err("a row needs at least one round of 0.1 s".into());
        }
        if options.rows.is_empty() {
            options.rows = DEFAULT_ROWS.map(str::to_owned).to_vec();
        }
        Ok(options)
    }

    fn has(&self, row: &str) -> bool {
        self.rows.iter().any(|chosen| chosen == row)
    }
}

const DEFAULT_ROWS: [&str; 7] = ["one", "64", "512", "reads", "state", "idle", "faults"];
const OTHER_ROWS: [&str; 10] = [
    "nodes",
    "large",
    "snapshot",
    "split",
    "restart",
    "chatter",
    "archive",
    "archive-s3",
    "restore",
    "peers",
];
const COLLECTION_ROWS: [&str; 4] = ["log", "gigabyte", "index", "follow"];
/// The store's default.
const SHARDS: u16 = nodes::GROWING;
const KEYS: usize = 4_096;
