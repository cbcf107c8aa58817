//! The app of the nodes. Its values do not compress.

use clusterluck::app::prelude::*;
use clusterluck::workflow::Limits;
use clusterluck_bench_cluster::account::{self, Account};
use clusterluck_bench_cluster::{flows, nodes};

pub const COUNTERS: Server<Counter> = Server::named("counters");
pub const INDEXED: Server<Counter> = Server::named("indexed");
pub const BY_TOTAL: Index<Counter, u64> = INDEXED.index("total", |counter| vec![counter.total]);
pub const ACCOUNTS: Server<Account> = Server::named(account::KIND);
pub const ORDERS: Flow<String, String> = Flow::named("orders");
/// Takes as many empty steps as its input says, each with a permit.
pub const QUEUED: Flow<u32, ()> = Flow::named(flows::QUEUED_STEPS);

#[derive(Default, Serialize, Deserialize, Wire)]
pub struct Counter {
    total: u64,
    note: String,
}

#[clusterluck::server]
impl Counter {
    pub async fn add(&mut self, amount: u64, note_bytes: usize) -> u64 {
        (self.total, self.note) = (self.total + amount, text(note_bytes));
        self.total
    }

    pub async fn total(&self) -> u64 {
        self.total
    }
}

pub fn text(bytes: usize) -> String {
    std::iter::repeat_with(fastrand::alphanumeric).take(bytes).collect()
}

async fn order(wf: Workflow, _input: String) -> Result<String, Failure> {
    wf.step("reserve", async |_| Ok(text(40))).await?;
    wf.step("charge", async |_| Ok(text(40))).await?;
    wf.step("ship", async |_| Ok(text(40))).await
}

pub async fn node(
    id: &str,
    shards: u16,
    folder: &str,
    seeds: &[String],
) -> Result<(), clusterluck_bench_cluster::Failure> {
    let app = App::new()
        .server(COUNTERS)
        .server(INDEXED)
        .index(BY_TOTAL)
        .server(ACCOUNTS)
        .workflow(ORDERS, order)
        .queue(flows::QUEUE, Limits::new().concurrency(flows::PERMITS))
        .workflow(QUEUED, flows::queued_steps);
    nodes::serve_app(app.shards(shards), id, folder, seeds).await
}
