//! Durable calls over HTTP. Each caller has a connection to one of the three nodes.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use clusterluck_bench_cluster::counter::random_key;
use clusterluck_bench_cluster::load::{self, Call, ROUNDS, median};
use clusterluck_bench_cluster::objects::Connection;
use clusterluck_bench_cluster::pairs::{alternate, print_pairs};
use clusterluck_bench_cluster::restate::{self, Restate};
use clusterluck_bench_cluster::{CALLERS, Failure, WARM_UP};
use tokio::sync::Mutex;

use crate::program::{self, Ports};

type Route = fn(&Ports) -> u16;

pub async fn measure() -> Result<(), Failure> {
    println!("durable calls over HTTP, {CALLERS} callers");
    let routes: [Route; 2] = [|ports| ports.listed, |ports| ports.by_hand];
    let pairs =
        alternate(PAIRS, routes, async |route| our_rate(&std::env::current_exe()?, route).await).await?;
    print_pairs(["listed", "by hand"], "/s", &pairs);
    let ours = median(&mut Vec::from_iter(pairs.iter().map(|[listed, _]| *listed)));
    match rate_of_restate().await {
        Ok(theirs) => println!("  {:.2} × the best rate of Restate", ours / theirs),
        Err(why) => println!("  Restate is not measured: {why}"),
    }
    Ok(())
}

/// The listed route of this build, beside that of another.
pub async fn compare(other: &Path) -> Result<(), Failure> {
    println!("durable calls over HTTP, {CALLERS} callers (target: ≥ 0.97 ×)");
    let programs = [&std::env::current_exe()?, other];
    let pairs =
        alternate(PAIRS, programs, async |program| our_rate(program, |ports| ports.listed).await).await?;
    print_pairs(["this build", "the other"], "/s", &pairs);
    Ok(())
}

async fn our_rate(program: &Path, route: Route) -> Result<f64, Failure> {
    let (nodes, ports) = program::start(program).await?;
    let mut connections = Vec::new();
    for port in ports.iter().map(route).cycle().take(CALLERS) {
        connections.push(Mutex::new(Connection::open(port).await?));
    }
    let connections = Arc::new(connections);
    let add = move |Call { caller, .. }| {
        let connections = Arc::clone(&connections);
        let path = format!("/servers/totals/{}/add", random_key(KEYS));
        async move { connections[caller].lock().await.post(&path, r#"{"n":1}"#).await }
    };
    load::round(CALLERS, WARM_UP, &[], add.clone()).await?;
    Ok(load::round(CALLERS, ROUND, &nodes.processes, add).await?.per_second)
}

async fn rate_of_restate() -> Result<f64, Failure> {
    let mut best = 0_f64;
    for partitions in restate::partitions() {
        let restate = Restate::start(partitions, restate::random_counter::<KEYS>).await?;
        let mut rounds = Vec::new();
        for _ in 0..ROUNDS {
            rounds.push(restate.round(CALLERS, ROUND).await?);
        }
        best =
            best.max(load::print_median(&format!("  Restate, partitions: {partitions}"), rounds).per_second);
    }
    Ok(best)
}

const KEYS: usize = 4_096;
const PAIRS: usize = 5;
const ROUND: Duration = Duration::from_secs(4);
