//! What each row does to its store.

use std::ops::Range;
use std::time::Duration;

use clusterluck::app::App;
use clusterluck_bench_cluster::account::{AccountMethods, OPENING_BALANCE};
use clusterluck_bench_cluster::load::Until;
use clusterluck_bench_cluster::{CALLERS, Failure, PATIENCE, VALUE_BYTES, nodes};
use tokio::time::sleep;

use crate::peers;
use crate::program::{ACCOUNTS, BY_TOTAL, COUNTERS, CounterMethods, INDEXED, ORDERS, QUEUED, text};
use crate::store::{SETTLING, Store, fill, measure};

pub async fn sample(row: &str) -> Result<(), Failure> {
    let store = async || Store::start(2).await;
    match row {
        "few-keys" => store().await?.writes("writes to 4,096 keys", 0..FEW_KEYS, VALUE_BYTES, SHORT).await,
        "hot-key" => store().await?.writes("writes to one key", 0..1, VALUE_BYTES, SHORT).await,
        "million" => store().await?.million_keys().await,
        "keys" => {
            let store = store().await?;
            store.million_keys().await?;
            store.many_keys("4,000,000 keys", MILLION..4 * MILLION).await
        }
        "runs" => store().await?.runs().await,
        "transfers" => store().await?.transfers().await,
        "index" => store().await?.pages().await,
        "queue" => store().await?.permits().await,
        "large-states" => {
            store().await?.writes("writes to 5,000 states of 100 kB", 0..5_000, 100_000, SHORT).await
        }
        "shards" => shards().await,
        "ten-million" => store().await?.many_keys("10,000,000 keys", 0..10 * MILLION).await,
        "forty-million" => store().await?.many_keys("40,000,000 keys", 0..40 * MILLION).await,
        "etcd" => peers::etcd().await,
        "postgres" => peers::postgres().await,
        "restate" => peers::restate().await,
        _ => Err(format!("no row is named `{row}`").into()),
    }
}

impl Store {
    /// Creates the keys `new`, and then changes random ones of all.
    async fn writes(
        &self,
        name: &str,
        new: Range<usize>,
        bytes: usize,
        time: Duration,
    ) -> Result<(), Failure> {
        let (counters, keys) = (self.client.get(COUNTERS), new.end);
        let add = move |number| {
            let call = counters.key(key(number)).add(1, bytes).timeout(PATIENCE);
            async { Ok(call.await.map(drop)?) }
        };
        fill(new, if bytes > VALUE_BYTES { CALLERS } else { FILLERS }, add.clone()).await?;
        measure(name, &self.nodes.processes, Until::Elapsed(time), move |_| add(fastrand::usize(..keys)))
            .await
    }

    async fn million_keys(&self) -> Result<(), Failure> {
        self.writes("writes to 1,000,000 keys", 0..MILLION, VALUE_BYTES, SUSTAINED).await
    }

    async fn many_keys(mut self, name: &str, new: Range<usize>) -> Result<(), Failure> {
        let (counters, keys) = (self.client.get(COUNTERS), new.end);
        self.writes(&format!("writes to {name}"), new, VALUE_BYTES, 2 * SUSTAINED).await?;
        let read = move |_| {
            let call = counters.key(key(fastrand::usize(..keys))).total().timeout(PATIENCE);
            async { if call.await? > 0 { Ok(()) } else { Err("a key is lost".into()) } }
        };
        measure(&format!("reads of {name}"), &self.nodes.processes, Until::Elapsed(SHORT), read).await?;
        self.report_size(name)
    }

    async fn runs(&self) -> Result<(), Failure> {
        let (orders, servers) = (self.client.get(ORDERS), &self.nodes.processes);
        let run = move |_| {
            let result = orders.key(key(fastrand::usize(..))).execute(&text(VALUE_BYTES));
            async { Ok(result.await.map(drop)?) }
        };
        measure("the first 150,000 runs of three steps", servers, Until::Calls(EARLIER_RUNS), run.clone())
            .await?;
        measure("runs after those", servers, Until::Elapsed(SUSTAINED), run).await
    }

    async fn transfers(&self) -> Result<(), Failure> {
        let (store, accounts) = (self.client.durable_store().clone(), self.client.get(ACCOUNTS));
        let account = move |number| accounts.key(key(number));
        let opened = account.clone();
        let open = move |number| {
            let deposit = opened(number).deposit(OPENING_BALANCE).timeout(PATIENCE);
            async { Ok(deposit.await?) }
        };
        fill(0..MILLION, FILLERS, open).await?;
        let transfer = move |_| {
            let payer = fastrand::usize(..MILLION);
            let payee = (payer + fastrand::usize(1..MILLION)) % MILLION;
            let transfer =
                store.atomically((account(payer).withdraw(1), account(payee).deposit(1))).timeout(PATIENCE);
            async { Ok(transfer.await?.map(drop)?) }
        };
        measure(
            "transfers among 1,000,000 accounts",
            &self.nodes.processes,
            Until::Elapsed(SUSTAINED),
            transfer,
        )
        .await
    }

    /// A quarter of the keys have moved in the index. Each page begins at a random value.
    async fn pages(&self) -> Result<(), Failure> {
        let (counters, client) = (self.client.get(INDEXED), self.client.clone());
        let add = move |number| {
            let call = counters
                .key(key(number % MILLION))
                .add(fastrand::u64(..TOTALS), VALUE_BYTES)
                .timeout(PATIENCE);
            async { Ok(call.await.map(drop)?) }
        };
        fill(0..MILLION + MILLION / 4, FILLERS, add).await?;
        let page = move |_| {
            let mut query = client.get(BY_TOTAL).range(fastrand::u64(..TOTALS)..);
            async move {
                if query.take(PAGE).await?.len() == PAGE { Ok(()) } else { Err("a page is short".into()) }
            }
        };
        measure(
            "pages of 20 of an index of 1,000,000 keys",
            &self.nodes.processes,
            Until::Elapsed(SHORT),
            page,
        )
        .await
    }

    async fn permits(&self) -> Result<(), Failure> {
        let runs = self.client.get(QUEUED);
        let run = move || {
            let result = runs.key(key(fastrand::usize(..))).execute(&QUEUED_STEPS);
            async { Ok(result.await?) }
        };
        let earlier = run.clone();
        fill(0..MILLION / QUEUED_STEPS as usize, CALLERS, move |_| earlier()).await?;
        let name = "runs of 100 permits, after 1,000,000 permits";
        measure(name, &self.nodes.processes, Until::Elapsed(SUSTAINED), move |_| run()).await
    }
}

/// A shard splits into halves, so one of three has half of the keys.
async fn shards() -> Result<(), Failure> {
    let store = Store::start(2).await?;
    store.writes("writes with 2 shards", 0..FEW_KEYS, VALUE_BYTES, SHORT).await?;
    for (shard, count) in [(0, 3), (1, 4)] {
        let builder = nodes::builder("operator", store.nodes.cookie().parent().ok_or("no folder")?);
        let app = App::new().founder(nodes::VOTERS[0]).shards(2);
        let operator = app.start(builder.weight(0).meet(&store.nodes.addresses()[0])).await?;
        operator.store().ready(PATIENCE).await?;
        while operator.store().status().is_none_or(|status| status.shards.len() < count) {
            operator.store().split(shard, 1).await?;
            sleep(Duration::from_millis(200)).await;
        }
        operator.shutdown(PATIENCE).await;
        sleep(2 * SETTLING).await;
        store.writes(&format!("writes with {count} shards"), 0..FEW_KEYS, VALUE_BYTES, SHORT).await?;
    }
    Ok(())
}

/// Users' keys do not arrive in order.
pub fn key(number: usize) -> String {
    format!("{:016x}", (number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

pub const MILLION: usize = 1_000_000;
pub const EARLIER_RUNS: usize = 150_000;
pub const FILLERS: usize = 512;
/// It has twelve checkpoints or more, and so two levels of merges.
pub const SUSTAINED: Duration = Duration::from_secs(60);
const SHORT: Duration = Duration::from_secs(25);
const FEW_KEYS: usize = 4_096;
const TOTALS: u64 = 1 << 40;
const PAGE: usize = 20;
const QUEUED_STEPS: u32 = 100;
