//! Three nodes with the workflows, and their client.

use std::path::PathBuf;
use std::time::Duration;

use clusterluck::workflow::Workflows;
use clusterluck::{Client, host};
use clusterluck_bench_cluster::counter::{self, Command, random_key};
use clusterluck_bench_cluster::load::{self, Figures};
use clusterluck_bench_cluster::nodes::{Layer, Nodes};
use clusterluck_bench_cluster::{Failure, flows};
use tokio::time::sleep;

pub struct Store {
    pub nodes: Nodes,
    client: Client,
}

/// What a caller repeats.
#[derive(Clone, Copy)]
pub enum Work {
    /// A call that changes one of 4,096 durable servers.
    Write,
    /// A new run of this many empty steps, until its result.
    Run(u32),
}

impl Store {
    pub async fn start(shards: u16) -> Result<Self, Failure> {
        Self::start_program(std::env::current_exe()?, shards).await
    }

    /// With the nodes of another build of this benchmark.
    pub async fn start_program(program: PathBuf, shards: u16) -> Result<Self, Failure> {
        let nodes = Nodes::start_program(program, 3, Layer::Workflows { shards })?;
        let client = nodes.client().await?;
        // Replicas and leaders move to their places.
        sleep(Duration::from_secs(3)).await;
        Ok(Self { nodes, client })
    }

    pub fn workflows<I, O>(&self, kind: &str) -> Workflows<I, O> {
        Workflows::new(&self.client.durable_store(), kind)
    }

    pub async fn round(&self, work: Work, callers: usize, time: Duration) -> Result<Figures, Failure> {
        let servers = &self.nodes.processes;
        match work {
            Work::Write => {
                let counters = self.client.durable(counter::KIND);
                let write = move |_| counter::call(&counters, random_key(KEYS), Command::Add);
                load::round(callers, time, servers, write).await
            }
            Work::Run(steps) => {
                let runs = self.workflows::<u32, ()>(flows::STEPS);
                let execute = move |_| {
                    let result = runs.key(format!("{:x}", host::random())).execute(&steps);
                    async { Ok(result.await?) }
                };
                load::round(callers, time, servers, execute).await
            }
        }
    }
}

const KEYS: usize = 4_096;
