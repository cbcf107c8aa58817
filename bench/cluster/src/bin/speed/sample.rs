//! One figure from a new store.

use std::time::Duration;

use clusterluck::workflow::Workflows;
use clusterluck::{Client, host};
use clusterluck_bench_cluster::account::{self, Account, AccountMethods};
use clusterluck_bench_cluster::cart::{self, Cart, CartMethods};
use clusterluck_bench_cluster::counter::{self, Command, random_key};
use clusterluck_bench_cluster::load::{self, Call, Until};
use clusterluck_bench_cluster::nodes::{Layer, Nodes};
use clusterluck_bench_cluster::{CALLERS, Failure, PATIENCE, flows};
use testkit::Process;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

pub struct Row {
    pub name: &'static str,
    pub unit: &'static str,
    work: Work,
}

#[derive(Clone, Copy)]
enum Work {
    Permits { steps: u32 },
    Transfers { callers: usize },
    Runs { kind: &'static str },
    Writes { callers: usize },
    OpenLoop,
    Maps,
}

pub static ROWS: [Row; 10] = [
    Row { name: "permits-100", unit: "/s", work: Work::Permits { steps: 100 } },
    Row { name: "permits-1", unit: "/s", work: Work::Permits { steps: 1 } },
    Row { name: "transfer", unit: "/s", work: Work::Transfers { callers: 1 } },
    Row { name: "transfers", unit: "/s", work: Work::Transfers { callers: CALLERS } },
    Row { name: "runs", unit: "/s", work: Work::Runs { kind: flows::STEPS_ON_ONE_RUNTIME } },
    Row { name: "runs-default", unit: "/s", work: Work::Runs { kind: flows::STEPS } },
    Row { name: "write", unit: "/s", work: Work::Writes { callers: 1 } },
    Row { name: "writes", unit: "/s", work: Work::Writes { callers: CALLERS } },
    Row { name: "open-loop", unit: "ms", work: Work::OpenLoop },
    Row { name: "maps", unit: "MiB", work: Work::Maps },
];

impl Row {
    pub fn named(name: &str) -> Result<&'static Self, Failure> {
        let names = ROWS.each_ref().map(|row| row.name).join(", ");
        let row = ROWS.iter().find(|row| row.name == name);
        Ok(row.ok_or(format!("no row is named `{name}`; there are: {names}"))?)
    }

    pub async fn sample(&self) -> Result<f64, Failure> {
        let nodes = Nodes::start(3, Layer::Workflows { shards: 2 })?;
        let client = nodes.client().await?;
        counter::grow_journals(&client).await?;
        // Replicas and leaders move to their places.
        sleep(Duration::from_secs(3)).await;
        match self.work {
            Work::Permits { steps } => {
                Ok(runs(&client, flows::QUEUED_STEPS, steps).await? * f64::from(steps))
            }
            Work::Transfers { callers } => transfers(&client, callers).await,
            Work::Runs { kind } => runs(&client, kind, 3).await,
            Work::Writes { callers } => {
                let counters = client.durable(counter::KIND);
                rate(callers, move |_| counter::call(&counters, random_key(KEYS), Command::Add)).await
            }
            Work::OpenLoop => open_loop(&client).await,
            Work::Maps => {
                fill_carts(&client).await?;
                Ok(nodes.processes.iter().map(Process::peak_resident_mb).max().unwrap_or(0) as f64)
            }
        }
    }
}

async fn rate<T: Send + 'static, F: Future<Output = Result<T, Failure>> + Send>(
    callers: usize,
    work: impl Fn(Call) -> F + Clone + Send + 'static,
) -> Result<f64, Failure> {
    load::run(callers, Until::Elapsed(WARM_UP), work.clone()).await?;
    Ok(load::round(callers, SAMPLE, &[], work).await?.per_second)
}

async fn runs(client: &Client, kind: &str, steps: u32) -> Result<f64, Failure> {
    let runs = Workflows::<u32, ()>::new(&client.durable_store(), kind);
    let execute = move |_| {
        let result = runs.key(format!("{:x}", host::random())).execute(&steps);
        async { Ok(result.await?) }
    };
    rate(CALLERS, execute).await
}

async fn transfers(client: &Client, callers: usize) -> Result<f64, Failure> {
    let store = client.durable_store().clone();
    let accounts = client.durable::<Account>(account::KIND);
    let opened = accounts.clone();
    let open = move |call: Call| {
        let deposit = opened.key(call.number.to_string()).deposit(account::OPENING_BALANCE).timeout(PATIENCE);
        async { Ok(deposit.await?) }
    };
    load::run(FILLERS, Until::Calls(ACCOUNTS), open).await?;
    let transfer = move |_| {
        let payer = host::random() as usize % ACCOUNTS;
        let payee = (payer + 1 + host::random() as usize % (ACCOUNTS - 1)) % ACCOUNTS;
        let calls = (accounts.key(payer.to_string()).withdraw(1), accounts.key(payee.to_string()).deposit(1));
        let transfer = store.atomically(calls).timeout(PATIENCE);
        async { Ok(transfer.await??) }
    };
    rate(callers, transfer).await
}

/// A latency counts from the time at which its write was due.
async fn open_loop(client: &Client) -> Result<f64, Failure> {
    let counters = client.durable(counter::KIND);
    let mut writes = JoinSet::new();
    let mut due = Instant::now();
    let measured_from = due + WARM_UP;
    while due < measured_from + SAMPLE {
        let uniform = (host::random() as f64 + 1.0) / u64::MAX as f64;
        due += MEAN_GAP.mul_f64(uniform.ln().abs());
        sleep_until(due).await;
        let write = counter::call(&counters, random_key(KEYS), Command::Add);
        writes.spawn(async move { write.await.map(|_| (due >= measured_from).then(|| due.elapsed())) });
    }
    let results = writes.join_all().await.into_iter().filter_map(Result::transpose);
    let mut latencies = results.collect::<Result<Vec<_>, _>>()?;
    latencies.sort_unstable();
    Ok(latencies[latencies.len() * 99 / 100].as_secs_f64() * 1e3)
}

/// The second call of each cart reads the rows that the first has stored.
async fn fill_carts(client: &Client) -> Result<(), Failure> {
    let carts = client.durable::<Cart>(cart::KIND);
    let fill = move |call: Call| {
        let cart = carts.key(call.number.to_string());
        async move {
            cart.add(2).timeout(PATIENCE).await?;
            Ok(cart.add(3).timeout(PATIENCE).await?)
        }
    };
    load::run(FILLERS, Until::Calls(CARTS), fill).await.map(drop)
}

const WARM_UP: Duration = Duration::from_secs(1);
const SAMPLE: Duration = Duration::from_secs(3);
const MEAN_GAP: Duration = Duration::from_millis(2);
const KEYS: usize = 4_096;
const ACCOUNTS: usize = 10_000;
const CARTS: usize = 1_000_000;
const FILLERS: usize = 512;
