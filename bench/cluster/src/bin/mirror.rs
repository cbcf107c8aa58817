//! Measures a mirror in PostgreSQL: its first copy, its lag at 5,000 writes a second, and its highest rate.
//!
//! ```text
//! cargo xtask bench mirror [keys [seconds]]
//! ```
//!
//! Three nodes run in processes of their own, beside one PostgreSQL with its default settings. The store has four shards and 1,000,000 keys.
//! The table has five columns. The steady load lasts 20 seconds. The run fails unless the mirror ends with each write.

use std::num::{NonZeroU32, NonZeroUsize};
use std::os::unix::process::parent_id;
use std::process::Command;
use std::time::{Duration, SystemTime};

use clusterluck::app::prelude::*;
use clusterluck::{Client, host};
use clusterluck_bench_cluster::load::{Call, Until, run};
use clusterluck_bench_cluster::nodes::{self, Layer, Nodes};
use clusterluck_bench_cluster::{Failure, PATIENCE};
use clusterluck_postgres::{Database, Mirrors};
use testkit::{Postgres, Process};
use tokio::task::block_in_place;
use tokio::time::{Instant, sleep, sleep_until};

const INVOICES: Server<Invoice> = Server::named("invoices");

#[derive(Default, Serialize, Deserialize, Wire)]
struct Invoice {
    customer: String,
    payments: u64,
    is_open: bool,
    paid: Option<SystemTime>,
}

#[clusterluck::server]
impl Invoice {
    async fn pay(&mut self, customer: String) {
        self.customer = customer;
        self.payments += 1;
        self.is_open = !self.is_open;
        self.paid = Some(host::time_of_day());
    }
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let count = |keys: &str| keys.parse().map(NonZeroUsize::get);
    match &Vec::from_iter(std::env::args().skip(1))[..] {
        [role, id, _layer, folder, seeds @ ..] if role == "node" => node(id, folder, seeds).await,
        [keys, seconds] => measure(count(keys)?, seconds.parse::<NonZeroU32>()?.get()).await,
        [keys] => measure(count(keys)?, STEADY_SECONDS).await,
        [] => measure(KEYS, STEADY_SECONDS).await,
        _ => Err("usage: mirror [keys [seconds]]".into()),
    }
}

async fn node(id: &str, folder: &str, seeds: &[String]) -> Result<(), Failure> {
    let url = std::fs::read_to_string(std::env::temp_dir().join(server_folder(parent_id())).join(URL_FILE))?;
    let invoices = Database::new(&url)?
        .table("invoice", INVOICES)
        .key::<i64>("id")
        .column("customer", |invoice| invoice.customer.clone())
        .column("payments", |invoice| invoice.payments)
        .column("is_open", |invoice| invoice.is_open)
        .column("paid", |invoice| invoice.paid);
    nodes::serve_app(App::new().server(INVOICES).mirror(invoices)?.shards(4), id, folder, seeds).await
}

/// The nodes find the server by the process that has started them.
fn server_folder(process: u32) -> String {
    format!("clusterluck-bench-mirror-{process}")
}

async fn measure(keys: usize, steady_seconds: u32) -> Result<(), Failure> {
    let folder =
        tempfile::Builder::new().prefix(&server_folder(std::process::id())).rand_bytes(0).tempdir()?;
    let postgres = Postgres::create(folder.path())?;
    std::fs::write(folder.path().join(URL_FILE), postgres.url("postgres"))?;
    println!("PostgreSQL {}, {keys} keys", postgres.query("SHOW server_version")?);
    let nodes = Nodes::start(3, Layer::Custom)?;
    let bench = Bench { client: nodes.client().await?, postgres, keys };

    let began = Instant::now();
    let client = bench.client.clone();
    run(LOADERS, Until::Calls(keys), move |call| pay(client.clone(), call.number)).await?;
    bench.catch_up().await?;
    println!("new keys, until the mirror has them: {:.0} a second", rate(keys, began));

    bench.first_copy().await?;
    let writes = keys + bench.steady_load(steady_seconds).await? + bench.backlog().await?;
    let found = bench.query("SELECT count(*), sum(payments) FROM invoice")?;
    if found != format!("{keys}|{writes}") {
        return Err(format!("the mirror has the keys and writes {found}, and not {keys}|{writes}").into());
    }
    Ok(())
}

struct Bench {
    client: Client,
    postgres: Postgres,
    keys: usize,
}

impl Bench {
    /// The time begins when a node has noticed that the tables are gone.
    async fn first_copy(&self) -> Result<(), Failure> {
        self.query("DROP SCHEMA public CASCADE; CREATE SCHEMA public")?;
        self.until("SELECT origin IS NOT NULL FROM _invoice_state").await?;
        let began = Instant::now();
        self.until("SELECT NOT is_compacting FROM _invoice_state").await?;
        println!("the first copy: {:.0} keys a second, in {:.1?}", rate(self.keys, began), began.elapsed());
        Ok(())
    }

    /// Returns the number of writes.
    async fn steady_load(&self, seconds: u32) -> Result<usize, Failure> {
        let writes = usize::try_from(seconds)? * WRITES_PER_SECOND;
        let began = Instant::now();
        let client = self.client.clone();
        let keys = self.keys;
        let paced = move |call: Call| {
            let due = began + Duration::from_secs_f64(call.number as f64 / WRITES_PER_SECOND as f64);
            let paying = pay(client.clone(), fastrand::usize(..keys));
            async move {
                sleep_until(due).await;
                paying.await
            }
        };
        let load = async {
            run(LOADERS, Until::Calls(writes), paced).await?;
            Ok(rate(writes, began))
        };
        let samples = async {
            let mut lags = Vec::new();
            for second in 1..=seconds {
                sleep_until(began + Duration::from_secs(second.into())).await;
                lags.push(self.lag().await?);
            }
            Ok::<_, Failure>(lags)
        };
        let (reached, lags) = tokio::try_join!(load, samples)?;
        let ended = Instant::now();
        self.catch_up().await?;
        println!("{reached:.0} writes a second, of {WRITES_PER_SECOND} that were offered");
        println!("  the lag in changes, each second: {lags:?}");
        println!("  the mirror has the last write {:.2?} later", ended.elapsed());
        Ok(writes)
    }

    /// The store may be slower than the mirror. So a lock holds the mirror back, and it then applies the backlog at its highest rate.
    async fn backlog(&self) -> Result<usize, Failure> {
        let mut psql = Command::new(self.postgres.psql());
        psql.env_clear().args(["--no-psqlrc", "--tuples-only", "--quiet", &self.postgres.url("postgres")]);
        let mut locker = Process::spawn(&mut psql)?;
        locker.send("BEGIN; LOCK TABLE _invoice_rows; SELECT 'locked';")?;
        block_in_place(|| locker.line())?;
        let client = self.client.clone();
        let keys = self.keys;
        let work = move |_| pay(client.clone(), fastrand::usize(..keys));
        let writes = run(LOADERS, Until::Elapsed(LOCKED), work).await?.len();
        let began = Instant::now();
        locker.send("COMMIT;")?;
        self.catch_up().await?;
        println!("a backlog of {writes} changes: {:.0} a second", rate(writes, began));
        Ok(writes)
    }

    async fn lag(&self) -> Result<u64, Failure> {
        let catalog = self.client.durable_store().catalog().await?;
        Ok(catalog.streams.iter().flat_map(|stream| &stream.consumers).map(|consumer| consumer.lag).sum())
    }

    async fn catch_up(&self) -> Result<(), Failure> {
        let deadline = Instant::now() + WAIT_MAX;
        while self.lag().await? > 0 {
            if Instant::now() > deadline {
                return Err("the mirror does not catch up".into());
            }
            sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    /// Polls until a query is true. Each poll starts a process, so they are few.
    async fn until(&self, sql: &str) -> Result<(), Failure> {
        let deadline = Instant::now() + WAIT_MAX;
        while !self.query(sql).is_ok_and(|answer| answer == "t") {
            if Instant::now() > deadline {
                return Err(format!("`{sql}` does not come true").into());
            }
            sleep(Duration::from_millis(200)).await;
        }
        Ok(())
    }

    fn query(&self, sql: &str) -> Result<String, Failure> {
        Ok(block_in_place(|| self.postgres.query(sql))?)
    }
}

async fn pay(client: Client, key: usize) -> Result<(), Failure> {
    let customer = format!("customer-{}@example.org", key % 1_000);
    Ok(client.get(INVOICES).key(key.to_string()).pay(customer).timeout(PATIENCE).await?)
}

fn rate(count: usize, began: Instant) -> f64 {
    count as f64 / began.elapsed().as_secs_f64()
}

const URL_FILE: &str = "url";
const KEYS: usize = 1_000_000;
const LOADERS: usize = 512;
const WRITES_PER_SECOND: usize = 5_000;
/// Four checkpoints of the store.
const STEADY_SECONDS: u32 = 20;
/// Below the mirror's lock timeout, after which it would pause before its next attempt.
const LOCKED: Duration = Duration::from_secs(7);
const WAIT_MAX: Duration = Duration::from_secs(600);
