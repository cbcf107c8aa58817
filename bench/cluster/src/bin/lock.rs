//! Measures locks beside etcd: `cargo xtask bench lock`.
//!
//! Three voters run in processes of their own, and a fourth node in this process takes locks. A call takes a lock and releases it.

use std::time::Duration;

use clusterluck::lock::Locks;
use clusterluck_bench_cluster::etcd::{self, Etcd};
use clusterluck_bench_cluster::load::{self, Call, Figures, ROUND, Until, row, run};
use clusterluck_bench_cluster::nodes::{self, Layer, Nodes, VOTERS};
use clusterluck_bench_cluster::{CALLERS, Failure};
use testkit::Process;
use tokio::time::{Instant, sleep};

#[tokio::main]
async fn main() -> Result<(), Failure> {
    nodes::serve_if_node().await?;
    let mut nodes = Nodes::start(VOTERS.len(), Layer::Locks)?;
    let caller = nodes.caller().await?;
    let locks = caller.locks(VOTERS).await?;
    let pair = move |call| our_pair(locks.clone(), call);
    load::print_header();
    let ours = rows("clusterluck", &nodes.processes, pair.clone()).await?;
    for is_killed in [false, true] {
        // One of the three leads when it stops, because no restarted voter takes over before that.
        let mut slowest = Duration::ZERO;
        for index in 0..VOTERS.len() {
            let load = tokio::spawn(run(1, Until::Elapsed(ROUND), pair.clone()));
            sleep(ROUND / 4).await;
            if is_killed {
                nodes.processes[index].kill();
            }
            nodes.stop(index)?;
            slowest = load.await??.into_iter().map(|(_, latency)| latency).fold(slowest, Duration::max);
            nodes.restart(index)?;
        }
        let fault = if is_killed { "is killed" } else { "shuts down" };
        println!("each voter {fault} in turn: the slowest call takes {slowest:.0?}");
    }
    drop((caller, nodes));
    let theirs = async {
        let etcd = Etcd::start().await?;
        let client = etcd.client.clone();
        rows("etcd", &etcd.members, move |call| their_pair(client.clone(), call)).await
    };
    load::compare("etcd", ours, theirs.await);
    Ok(())
}

/// `pair` returns how long it took to get its lock. That is the latency that is compared.
async fn rows<F: Future<Output = Result<Duration, Failure>> + Send>(
    name: &str,
    servers: &[Process],
    pair: impl Fn(Call) -> F + Clone + Send + 'static,
) -> Result<[Figures; 2], Failure> {
    let alone = row(&format!("{name}, one holder"), 1, servers, pair.clone()).await?;
    let mut waits = run(1, Until::Elapsed(ROUND), pair.clone()).await?;
    waits.sort_unstable();
    let (median, _) = waits[waits.len() / 2];
    println!("  until it has the lock: {median:.2?}");
    Ok([Figures { median, ..alone }, row(&format!("{name}, 64 holders"), CALLERS, servers, pair).await?])
}

async fn our_pair(locks: Locks, Call { caller, .. }: Call) -> Result<Duration, Failure> {
    let began = Instant::now();
    let lock = locks.write(format!("lock:{caller}")).await?;
    let waited = began.elapsed();
    lock.release().await?;
    Ok(waited)
}

async fn their_pair(etcd: etcd::Client, Call { caller, .. }: Call) -> Result<Duration, Failure> {
    let began = Instant::now();
    let key = etcd.lock(&format!("lock:{caller}")).await?;
    let waited = began.elapsed();
    etcd.unlock(&key).await?;
    Ok(waited)
}
