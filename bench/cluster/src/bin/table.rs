//! Measures tables beside etcd and redis: `cargo xtask bench table`.
//!
//! Three replicas run in processes of their own, and a node without a replica in this process reads and writes. etcd has three
//! members. redis has one copy.

use std::time::Duration;

use clusterluck::genserver;
use clusterluck::table::{Table, Tables};
use clusterluck_bench_cluster::counter::random_key;
use clusterluck_bench_cluster::etcd::Etcd;
use clusterluck_bench_cluster::load::{self, Call, Figures, Until, row, run};
use clusterluck_bench_cluster::nodes::{self, Layer, Nodes, TABLE};
use clusterluck_bench_cluster::redis::Redis;
use clusterluck_bench_cluster::{CALLERS, Failure, VALUE_BYTES};
use testkit::Process;
use tokio::time::{Instant, sleep};

#[tokio::main]
async fn main() -> Result<(), Failure> {
    nodes::serve_if_node().await?;
    // First, because memory that other parts have freed would be used again, and not be counted. Kept, because freeing a
    // million keys would slow down what is measured next.
    let _sized = by_size().await?;
    let mut nodes = Nodes::start(3, Layer::Table)?;
    let caller = nodes.caller().await?;
    let table = caller.table::<String>(TABLE).open().await?;
    let (writing, reading) = (table.clone(), table.clone());
    load::print_header();
    let (write, read) = (move |_, key| set(&writing, key, "x"), move |_, key| get(&reading, key));
    let ours = rows("clusterluck", &nodes.processes, write, read).await?;
    catch_up(&mut nodes, &table).await?;
    drop((table, caller, nodes));
    load::compare("etcd", ours, etcd().await);
    load::compare("redis", ours, redis().await);
    Ok(())
}

/// `write` and `read` take the number of a caller, and a key. Returns the figures of the writes.
async fn rows<W, R>(
    name: &str,
    servers: &[Process],
    write: impl Fn(usize, String) -> W + Clone + Send + 'static,
    read: impl Fn(usize, String) -> R + Clone + Send + 'static,
) -> Result<[Figures; 2], Failure>
where
    W: Future<Output = Result<(), Failure>> + Send,
    R: Future<Output = Result<(), Failure>> + Send,
{
    let fill = write.clone();
    run(CALLERS, Until::Calls(KEYS), move |Call { caller, number }| fill(caller, number.to_string())).await?;
    let write = move |call: Call| write(call.caller, random_key(KEYS));
    let alone = row(&format!("{name}, one writer"), 1, servers, write.clone()).await?;
    let together = row(&format!("{name}, 64 writers"), CALLERS, servers, write).await?;
    row(&format!("{name}, 64 readers"), CALLERS, servers, move |call| read(call.caller, random_key(KEYS)))
        .await?;
    Ok([alone, together])
}

async fn etcd() -> Result<[Figures; 2], Failure> {
    let etcd = Etcd::start().await?;
    let (writing, reading) = (etcd.client.clone(), etcd.client.clone());
    rows(
        "etcd",
        &etcd.members,
        move |_, key| writing.clone().put(key),
        move |_, key| reading.clone().get(key),
    )
    .await
}

async fn redis() -> Result<[Figures; 2], Failure> {
    let redis = Redis::start().await?;
    let (writing, reading) = (redis.client.clone(), redis.client.clone());
    let write =
        move |caller, key| writing.clone().command(caller, vec!["SET".into(), key, "x".repeat(VALUE_BYTES)]);
    let read = move |caller, key| reading.clone().command(caller, vec!["GET".into(), key]);
    rows("redis, one copy", &redis.server, write, read).await
}

fn set(
    table: &Table<String>,
    key: String,
    letter: &str,
) -> impl Future<Output = Result<(), Failure>> + Send + use<> {
    let setting = table.set(key, letter.repeat(VALUE_BYTES));
    async move { Ok(setting.await?) }
}

fn get(table: &Table<String>, key: String) -> impl Future<Output = Result<(), Failure>> + Send + use<> {
    let getting = table.get(key);
    async move { getting.await?.map(drop).ok_or_else(|| "a key is gone".into()) }
}

/// One node is down while all keys change.
async fn catch_up(nodes: &mut Nodes, table: &Table<String>) -> Result<(), Failure> {
    nodes.stop(2)?;
    let writing = table.clone();
    // Replicas are compared by their values, so these have to differ from the old ones.
    run(CALLERS, Until::Calls(KEYS), move |call| set(&writing, call.number.to_string(), "y")).await?;
    let began = Instant::now();
    nodes.restart(2)?;
    while !table.compare().await.is_equal() {
        sleep(Duration::from_millis(5)).await;
    }
    println!("a node misses {KEYS} writes: all replicas are equal {:.2?} after its restart", began.elapsed());
    Ok(())
}

/// What a key takes in memory and in time, on one node without a disk.
async fn by_size() -> Result<Vec<Tables>, Failure> {
    let mut measured = Vec::new();
    for keys in [10_000, 1_000_000] {
        let tables = Tables::new(genserver::System::local(), None);
        let table = tables.table::<String>("sized").open().await?;
        let (before, began) = (resident_bytes()?, Instant::now());
        // In batches, so that the latencies that `run` returns do not count as memory.
        for first in (0..keys).step_by(KEYS) {
            let table = table.clone();
            run(CALLERS, Until::Calls(KEYS), move |call| set(&table, (first + call.number).to_string(), "x"))
                .await?;
        }
        let (write, bytes) =
            (began.elapsed().div_f64(keys as f64), resident_bytes()?.saturating_sub(before) / keys);
        let began = Instant::now();
        run(CALLERS, Until::Calls(READS), move |_| get(&table, random_key(keys))).await?;
        let read = began.elapsed().div_f64(READS as f64);
        println!(
            "{keys:>9} keys of {VALUE_BYTES} B in memory: {bytes} B, {write:.1?} a write and {read:.1?} a read"
        );
        measured.push(tables);
    }
    Ok(measured)
}

/// Of this process.
fn resident_bytes() -> Result<usize, Failure> {
    let statm = std::fs::read_to_string("/proc/self/statm")?;
    let pages: usize = statm.split_whitespace().nth(1).ok_or("statm has seven fields")?.parse()?;
    Ok(pages * 4_096)
}

const KEYS: usize = 10_000;
const READS: usize = 50_000;
