//! Measures what a feed of changes costs: writes to a kind with one, beside writes to a kind without.
//!
//! ```text
//! cargo xtask bench feed [keys]
//! ```
//!
//! Three nodes run in processes of their own. Each kind has 1,000,000 keys. The feed has a consumer, which decodes each change, and
//! it is at its limit, so it drops as many changes as it gets.

use std::convert::Infallible;
use std::time::Duration;

use clusterluck::app::prelude::*;
use clusterluck::durable::{ChangeBatch, Feed};
use clusterluck_bench_cluster::account::{Account, AccountMethods};
use clusterluck_bench_cluster::load::{Call, Until, round, run};
use clusterluck_bench_cluster::nodes::{self, Layer, Nodes};
use clusterluck_bench_cluster::pairs::{alternate, print_pairs};
use clusterluck_bench_cluster::{Failure, PATIENCE};
use tokio::time::Instant;

const FOLLOWED: Server<Account> = Server::named("followed");
const PLAIN: Server<Account> = Server::named("plain");

#[tokio::main]
async fn main() -> Result<(), Failure> {
    match &Vec::from_iter(std::env::args().skip(1))[..] {
        [role, id, _layer, folder, seeds @ ..] if role == "node" => node(id, folder, seeds).await,
        [keys] => measure(keys.parse::<std::num::NonZero<usize>>()?.get()).await,
        [] => measure(KEYS).await,
        _ => Err("usage: feed [keys]".into()),
    }
}

async fn node(id: &str, folder: &str, seeds: &[String]) -> Result<(), Failure> {
    let consume = async |_: ChangeBatch<Account>| Ok::<(), Infallible>(());
    let feed = Feed::new().limit(FEED_BYTES).consumer("warehouse", consume);
    let app = App::new().server(PLAIN).server(FOLLOWED).changes_with(FOLLOWED.changes(), feed);
    nodes::serve_app(app.shards(2), id, folder, seeds).await
}

async fn measure(keys: usize) -> Result<(), Failure> {
    let nodes = Nodes::start(3, Layer::Custom)?;
    let client = nodes.client().await?;
    let deposit = |kind: Server<Account>, key_of: fn(Call, usize) -> usize| {
        let accounts = client.get(kind);
        move |call: Call| {
            let writing = accounts.key(key_of(call, keys).to_string()).deposit(1).timeout(PATIENCE);
            async { Ok(writing.await?) }
        }
    };
    for kind in [PLAIN, FOLLOWED] {
        run(LOADERS, Until::Calls(keys), deposit(kind, |call, _| call.number)).await?;
    }
    let pairs = alternate(PAIRS, [FOLLOWED, PLAIN], async |kind| {
        let work = deposit(kind, |_, keys| fastrand::usize(..keys));
        Ok(round(CALLERS, SAMPLE, &nodes.processes, work).await?.per_second)
    });
    let pairs = pairs.await?;
    println!("writes by {CALLERS} callers to {keys} keys");
    print_pairs(["with a feed", "without"], "a second", &pairs);

    let consumer = client.durable_store().catalog().await?.streams.remove(0).consumers.remove(0);
    println!("  the consumer lags by {} changes, and has missed {}", consumer.lag, consumer.missed);

    let (began, mut reader, mut count) = (Instant::now(), client.get(FOLLOWED.changes()), 0);
    while let Some(batch) = reader.next_stored().await? {
        count += batch.changes.len();
    }
    if count < keys {
        return Err(format!("a new reader has got only {count} keys").into());
    }
    println!("a new reader gets all keys in {:.1?}", began.elapsed());
    Ok(())
}

const KEYS: usize = 1_000_000;
/// The first writes of the keys fill it.
const FEED_BYTES: u64 = 16 << 20;
const LOADERS: usize = 512;
const CALLERS: usize = 64;
const PAIRS: usize = 5;
/// Two checkpoints.
const SAMPLE: Duration = Duration::from_secs(10);
