//! Other systems, with as much data and as long a load.

use clusterluck_bench_cluster::etcd::Etcd;
use clusterluck_bench_cluster::load::{Figures, Until};
use clusterluck_bench_cluster::pgbench::{Payee, Postgres};
use clusterluck_bench_cluster::restate::{self, Restate};
use clusterluck_bench_cluster::{CALLERS, Failure};
use tokio::task::block_in_place;

use crate::report::{self, WINDOW};
use crate::rows::{EARLIER_RUNS, FILLERS, MILLION, SUSTAINED, key};
use crate::store::{fill, measure};

/// It does a plain put, and runs no handler.
pub async fn etcd() -> Result<(), Failure> {
    let etcd = Etcd::start().await?;
    let client = etcd.client.clone();
    let put = move |number| client.clone().put(key(number));
    fill(0..MILLION, FILLERS, put.clone()).await?;
    let name = "etcd: writes to 1,000,000 keys";
    measure(name, &etcd.members, Until::Elapsed(SUSTAINED), move |_| put(fastrand::usize(..MILLION))).await
}

pub async fn postgres() -> Result<(), Failure> {
    let postgres = Postgres::start(MILLION).await?;
    let figures = block_in_place(|| postgres.round(Payee::Random, CALLERS, SUSTAINED))?;
    report_round("PostgreSQL: transfers among 1,000,000 accounts", figures);
    postgres.check_sum()
}

/// With the number of partitions at which a new cluster is faster.
pub async fn restate() -> Result<(), Failure> {
    let mut fastest = (0.0, 0);
    for partitions in restate::partitions() {
        let figures = Restate::start(partitions, restate::new_run).await?.round(CALLERS, 2 * WINDOW).await?;
        if figures.per_second > fastest.0 {
            fastest = (figures.per_second, partitions);
        }
    }
    let (restate, mut runs) = (Restate::start(fastest.1, restate::new_run).await?, 0.0);
    while runs < EARLIER_RUNS as f64 {
        runs += restate.round(CALLERS, WINDOW).await?.per_second * WINDOW.as_secs_f64();
    }
    report_round("Restate: runs after 150,000", restate.round(CALLERS, SUSTAINED).await?);
    Ok(())
}

fn report_round(name: &str, figures: Figures) {
    report::figure(name, figures.per_second, "/s");
    report::figure("  p99", figures.p99.as_secs_f64() * 1e3, "ms");
}
