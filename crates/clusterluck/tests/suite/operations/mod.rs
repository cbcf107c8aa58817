//! Routine operations on nodes that keep data, on tokio's paused clock (`start_paused = true`).
//!
//! Disks and random numbers are real here, so the order of concurrent events varies. A test of a race belongs in `races`.

mod departures;
mod findings;
#[cfg(feature = "sim")]
mod races;
mod readiness;

use std::future::Future;
use std::sync::OnceLock;

use clusterluck::Wire;
use clusterluck::control::{self, ClientError, Command, Departure, Risk, Risks};
use clusterluck::genserver::{Cx, GenServer, HandleCall, HandleCast, Outcome, ReplyTo, Routes};
use clusterluck::netkernel::MemoryNetwork;
use clusterluck::table::Table;
use clusterluck::{Builder, Cluster};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::common::{SECOND, agree, builder};

/// A network, and a data directory for each node.
struct Machines {
    network: MemoryNetwork,
    folder: TempDir,
}

impl Machines {
    fn new() -> Self {
        Self { network: MemoryNetwork::new(), folder: tempfile::tempdir().unwrap() }
    }

    /// A node without a disk, which is to meet `a`, `b` and `c`.
    fn diskless(&self, id: &str) -> Builder {
        let builder = builder(&self.network, id).listen(format!("{id}:7022"));
        ABC.iter().fold(builder, |builder, seed| builder.meet(format!("{seed}:7022")))
    }

    fn on_disk(&self, id: &str) -> Builder {
        self.diskless(id).data_dir(self.folder.path().join(id))
    }
}

/// Starts nodes, and waits until they agree on the ring and are ready.
async fn start(builders: impl IntoIterator<Item = Builder>) -> Vec<Cluster> {
    let mut nodes = Vec::new();
    for builder in builders {
        nodes.push(builder.start().await.unwrap());
    }
    agree(&nodes, nodes.len()).await;
    for node in &nodes {
        ready(node).await;
    }
    nodes
}

async fn eventually<F: Future<Output = bool>>(what: &str, mut holds: impl FnMut() -> F) {
    let deadline = tokio::time::Instant::now() + 60 * SECOND;
    while !holds().await {
        assert!(tokio::time::Instant::now() < deadline, "not within a minute: {what}");
        tokio::time::sleep(SECOND / 50).await;
    }
}

async fn ready(node: &Cluster) {
    eventually(&format!("{} is ready", node.id()), || async { node.health().await.is_ready() }).await;
}

/// Waits for a finding on a node, and returns it as text.
async fn finding(node: &Cluster, code: &str) -> String {
    let found = OnceLock::new();
    eventually(&format!("{} reports {code}", node.id()), || async {
        let finding = node.health().await.findings.into_iter().find(|finding| finding.code == code);
        finding.is_some_and(|finding| found.set(finding.to_string()).is_ok())
    })
    .await;
    found.into_inner().unwrap()
}

async fn run<C: Command>(node: &Cluster, command: &C) -> Result<C::Answer, ClientError> {
    control::ask(node.kernel(), &node.id(), command, 120 * SECOND).await
}

async fn risks_of_stopping(node: &Cluster, ids: &[&str]) -> Vec<Risk> {
    let ids = ids.iter().map(ToString::to_string).collect();
    run(node, &Risks { ids, departure: Departure::Stop }).await.unwrap()
}

async fn numbers(node: &Cluster) -> Table<u64> {
    node.table("numbers").open().await.unwrap()
}

async fn fill(node: &Cluster) {
    let table = numbers(node).await;
    for number in 0..KEYS {
        table.set(number.to_string(), number).await.unwrap();
    }
}

async fn keys_on(node: &Cluster) -> u64 {
    let datasets = run(node, &control::Status {}).await.unwrap().datasets;
    datasets.iter().find(|dataset| dataset.subject.starts_with("table")).unwrap().keys
}

fn weight(node: &Cluster) -> u32 {
    node.view().member(&node.id()).unwrap().weight
}

#[derive(Default, Serialize, Deserialize, Wire)]
struct Counter(u64);

#[derive(Serialize, Deserialize, Wire)]
#[wire(reply = u64)]
struct Add;

/// Its handler never returns.
#[derive(Serialize, Deserialize, Wire)]
struct Hang;

impl GenServer for Counter {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Add>().cast::<Hang>();
    }
}

impl HandleCall<Add> for Counter {
    async fn call(&mut self, _: Add, reply: ReplyTo<u64>, _cx: &mut Cx<Self>) -> Outcome {
        self.0 += 1;
        reply.send(self.0)
    }
}

impl HandleCast<Hang> for Counter {
    async fn cast(&mut self, _: Hang, _cx: &mut Cx<Self>) -> Outcome {
        std::future::pending().await
    }
}

fn counter(_key: &str) -> Counter {
    Counter::default()
}

const ABC: [&str; 3] = ["a", "b", "c"];
const KEYS: u64 = 40;
