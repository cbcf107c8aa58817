//! Measures whether the clean-up keeps pace: `cargo xtask bench churn [LOAD]... [--seconds N] [--plots FOLDER]`.
//!
//! Each load gets a new store of three nodes and two shards, and 64 callers at full speed for ten minutes. A row has a tenth of that
//! time, with the disk space and the memory of the largest node. `--plots` draws both over time. It needs Linux.
//!
//! | load | a call |
//! |---|---|
//! | `keys` | creates a key with four rows of 1 kB, and deletes it |
//! | `runs` | awaits a run of three steps, whose retention is five seconds |
//! | `logs` | adds 40 entries of 100 bytes to one of 256 logs, which keeps 100 |
//! | `feed` | does that with a feed of those entries, which has a consumer, and is at its limit of 16 MiB |

use std::convert::Infallible;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use clusterluck::app::prelude::*;
use clusterluck::durable::{Caller, ChangeBatch, Feed, RowChange};
use clusterluck_bench_cluster::load::{Call, Until, run};
use clusterluck_bench_cluster::nodes::{self, Layer, Nodes};
use clusterluck_bench_cluster::{CALLERS, Failure, PATIENCE, plot};

const CARTS: Server<Cart> = Server::named("carts");
const FOLLOWED: Server<Cart> = Server::named("followed");
const ITEMS: Field<Log<String>> = field!(FOLLOWED, items);
const ORDERS: Flow<(), String> = Flow::named("orders");

#[derive(Default, Serialize, Deserialize, Wire)]
struct Cart {
    items: Log<String>,
}

#[clusterluck::server]
impl Cart {
    async fn add(&mut self, count: u32, bytes: usize) {
        for _ in 0..count {
            self.items.push(text(bytes));
        }
        self.items.keep_last(100);
    }
}

async fn order(wf: Workflow, (): ()) -> Result<String, workflow::Failure> {
    wf.step("reserve", async |_| Ok(text(100))).await?;
    wf.step("charge", async |_| Ok(text(100))).await?;
    wf.step("ship", async |_| Ok(text(100))).await
}

fn text(bytes: usize) -> String {
    std::iter::repeat_with(fastrand::alphanumeric).take(bytes).collect()
}

/// A value for each window.
#[derive(Default)]
struct Timeline {
    calls: Vec<f64>,
    disk_mb: Vec<f64>,
    memory_mb: Vec<f64>,
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    if let [role, id, _layer, folder, seeds @ ..] = &arguments[..]
        && role == "node"
    {
        return node(id, folder, seeds).await;
    }
    let (mut loads, mut seconds, mut plots) = (Vec::new(), 600, None::<PathBuf>);
    let mut arguments = arguments.into_iter();
    while let Some(argument) = arguments.next() {
        let mut value = || arguments.next().ok_or(format!("`{argument}` needs a value"));
        match argument.as_str() {
            "--seconds" => seconds = value()?.parse()?,
            "--plots" => plots = Some(value()?.into()),
            name => loads.push(LOADS.into_iter().find(|load| *load == name).ok_or(USAGE)?),
        }
    }
    if seconds < ROWS {
        return Err(format!("a load takes at least {ROWS} seconds").into());
    }
    if loads.is_empty() {
        loads = LOADS.to_vec();
    }
    for load in loads {
        let timeline = measure(load, seconds).await?;
        timeline.print(load);
        if let Some(folder) = &plots {
            let lines = [("disk", &timeline.disk_mb[..]), ("memory", &timeline.memory_mb[..])];
            let title = format!("{load}: {:.0} calls a second by {CALLERS} callers", mean(&timeline.calls));
            std::fs::create_dir_all(folder)?;
            std::fs::write(
                folder.join(format!("churn-{load}.svg")),
                plot::draw(&title, WINDOW, " MB", &lines),
            )?;
        }
    }
    Ok(())
}

async fn node(id: &str, folder: &str, seeds: &[String]) -> Result<(), Failure> {
    let consume = async |_: ChangeBatch<RowChange<u64, String>>| Ok::<(), Infallible>(());
    let app = App::new()
        .server(CARTS)
        .server(FOLLOWED)
        .changes_with(ITEMS.changes(), Feed::new().limit(16 << 20).consumer("warehouse", consume))
        .workflow_with(ORDERS, workflow::Kind::new(order).retention(Duration::from_secs(5)));
    nodes::serve_app(app.shards(2), id, folder, seeds).await
}

async fn call(store: Caller, load: &str, number: usize) -> Result<(), Failure> {
    match load {
        "keys" => {
            let cart = store.get(CARTS).key(number.to_string());
            cart.add(4, 1_000).timeout(PATIENCE).await?;
            cart.delete().timeout(PATIENCE).await?;
        }
        "runs" => {
            let run = store.get(ORDERS).key(number.to_string());
            run.start(&()).await?;
            run.result().await?;
        }
        _ => {
            let kind = if load == "feed" { FOLLOWED } else { CARTS };
            store.get(kind).key((number % 256).to_string()).add(40, 100).timeout(PATIENCE).await?;
        }
    }
    Ok(())
}

async fn measure(load: &'static str, seconds: usize) -> Result<Timeline, Failure> {
    let nodes = Nodes::start(3, Layer::Custom)?;
    let client = nodes.client().await?;
    let (store, calls) = (client.durable_store().clone(), Arc::new(AtomicU32::new(0)));
    let counted = Arc::clone(&calls);
    let work = move |Call { number, .. }| {
        counted.fetch_add(1, Ordering::Relaxed);
        call(store.clone(), load, number)
    };
    let record = async {
        let (mut timeline, mut windows) = (Timeline::default(), tokio::time::interval(WINDOW));
        windows.tick().await;
        for _ in 0..seconds {
            windows.tick().await;
            let disk_bytes = (0..nodes.processes.len()).map(|index| used_bytes(&nodes.data_dir(index))).max();
            let memory_mb = nodes.processes.iter().map(testkit::Process::resident_mb).max();
            timeline.calls.push(calls.swap(0, Ordering::Relaxed).into());
            timeline.disk_mb.push(disk_bytes.unwrap_or(0) as f64 / 1e6);
            timeline.memory_mb.push(memory_mb.unwrap_or(0) as f64);
        }
        Ok(timeline)
    };
    let (_, timeline) =
        tokio::try_join!(run(CALLERS, Until::Elapsed(WINDOW * u32::try_from(seconds)?), work), record)?;
    Ok(timeline)
}

/// The blocks of the store's files. One that is removed meanwhile counts as nothing.
fn used_bytes(data_dir: &Path) -> u64 {
    let files = std::fs::read_dir(data_dir.join("durable")).into_iter().flatten();
    files.filter_map(|file| Some(file.ok()?.metadata().ok()?.blocks() * 512)).sum()
}

impl Timeline {
    fn print(&self, load: &str) {
        println!(
            "{load:<8} {:>10} {:>10} {:>10} {:>10} {:>10}",
            "rate", "disk", "its peak", "memory", "its peak"
        );
        let end = |row: usize| self.calls.len() * row / ROWS;
        let peak = |values: &[f64]| values.iter().copied().fold(0.0, f64::max);
        for row in 0..ROWS {
            let [calls, disk, memory] =
                [&self.calls, &self.disk_mb, &self.memory_mb].map(|values| &values[end(row)..end(row + 1)]);
            println!(
                "{:>6} s {:>8.0}/s {:>7.0} MB {:>7.0} MB {:>7.0} MB {:>7.0} MB",
                end(row + 1),
                mean(calls),
                mean(disk),
                peak(disk),
                mean(memory),
                peak(memory)
            );
        }
        let growth = |values: &[f64]| mean(&values[end(8)..]) / mean(&values[end(2)..end(4)]);
        println!(
            "  the last fifth has {:.2} × the disk of the second, and {:.2} × its memory",
            growth(&self.disk_mb),
            growth(&self.memory_mb)
        );
    }
}

fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len() as f64
}

const LOADS: [&str; 4] = ["keys", "runs", "logs", "feed"];
const USAGE: &str = "usage: churn [keys | runs | logs | feed]... [--seconds N] [--plots FOLDER]";
const WINDOW: Duration = Duration::from_secs(1);
const ROWS: usize = 10;
