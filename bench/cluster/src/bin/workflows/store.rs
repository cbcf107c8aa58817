//! Three nodes with the workflows, and their client.

use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use clusterluck::workflow::{QueueHandle, Status, Workflows};
use clusterluck::{Client, host};
use clusterluck_bench_cluster::counter::{self, Command, random_key};
use clusterluck_bench_cluster::load::{self, Call, Figures, Until};
use clusterluck_bench_cluster::nodes::{Layer, Nodes};
use clusterluck_bench_cluster::{Failure, PATIENCE, flows};
use serde::Serialize;
use serde::de::DeserializeOwned;
use testkit::until_ok;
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
    /// The same, and each step waits in one queue.
    Queued(u32),
    /// A run that changes the same counter as all others: with `Workflow::call`, or else in a step.
    Debit { is_call: bool },
}

impl Store {
    pub async fn start(shards: u16) -> Result<Self, Failure> {
        Self::start_program(std::env::current_exe()?, shards).await
    }

    /// With the nodes of another build of this benchmark.
    pub async fn start_program(program: PathBuf, shards: u16) -> Result<Self, Failure> {
        let nodes = Nodes::start_program(program, 3, Layer::Workflows { shards })?;
        if shards == clusterluck_bench_cluster::nodes::GROWING {
            nodes.await_growth().await?;
        }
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
            Work::Run(steps) => self.execute(flows::STEPS, steps, callers, time).await,
            Work::Queued(steps) => self.execute(flows::QUEUED_STEPS, steps, callers, time).await,
            Work::Debit { is_call } => self.execute(flows::DEBITS, is_call, callers, time).await,
        }
    }

    async fn execute<I: Serialize + DeserializeOwned + Copy + Send + 'static>(
        &self,
        kind: &str,
        input: I,
        callers: usize,
        time: Duration,
    ) -> Result<Figures, Failure> {
        let runs = self.workflows::<I, ()>(kind);
        let execute = move |_| {
            let result = runs.key(format!("{:x}", host::random())).execute(&input);
            async { Ok(result.await?) }
        };
        load::round(callers, time, &self.nodes.processes, execute).await
    }

    pub fn queue(&self) -> QueueHandle {
        self.client.durable_store().get(flows::QUEUE)
    }

    /// Starts a run for each number, whose key is that after a prefix. Returns when none of the kind is running.
    pub async fn fill<I: Serialize + DeserializeOwned + Clone + Send + 'static>(
        &self,
        kind: &str,
        (prefix, numbers): (&'static str, Range<usize>),
        input: I,
    ) -> Result<(), Failure> {
        let runs = self.workflows::<I, ()>(kind);
        let (starting, first) = (runs.clone(), numbers.start);
        load::run(FILLERS, Until::Calls(numbers.len()), move |Call { number, .. }| {
            let start = starting.key(format!("{prefix}{}", first + number)).start(&input).timeout(PATIENCE);
            async { Ok(start.await?) }
        })
        .await?;
        until_ok(async || match runs.list(Status::Running).next().await? {
            Some((_, key)) => Err(Failure::from(format!("the run `{key}` is still running"))),
            None => Ok(()),
        })
        .await?;
        Ok(())
    }
}

/// The callers that start many runs.
const FILLERS: usize = 1_024;
const KEYS: usize = 4_096;
