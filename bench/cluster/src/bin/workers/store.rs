//! The processes of one sample, and their client.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use clusterluck::Client;
use clusterluck::workflow::Workflows;
use clusterluck_bench_cluster::Failure;
use clusterluck_bench_cluster::counter::grow_journals;
use clusterluck_bench_cluster::nodes::{Layer, Nodes};
use testkit::{Process, until_ok};
use tokio::task::block_in_place;
use tokio::time::sleep;

use crate::program::{CLOCK, EMPTY, JOB, SLOTS};

pub struct Store {
    pub client: Client,
    pub workers: Vec<Process>,
    pub nodes: Nodes,
    worker_program: PathBuf,
}

impl Store {
    pub async fn start(workers: usize) -> Result<Self, Failure> {
        let program = std::env::current_exe()?;
        Self::start_builds([&program, &program], workers).await
    }

    /// With the programs of its nodes and of its workers.
    pub async fn start_builds([node, worker]: [&Path; 2], workers: usize) -> Result<Self, Failure> {
        let nodes = Nodes::start_program(node.to_owned(), 3, Layer::Custom)?;
        let mut store = Self {
            client: nodes.client().await?,
            workers: Vec::new(),
            nodes,
            worker_program: worker.to_owned(),
        };
        grow_journals(&store.client).await?;
        // Replicas and leaders move to their places.
        sleep(Duration::from_secs(3)).await;
        store.add_workers(workers).await?;
        Ok(store)
    }

    pub fn runs<I, O>(&self, kind: &str) -> Workflows<I, O> {
        Workflows::new(self.client.durable_store(), kind)
    }

    pub async fn add_workers(&mut self, count: usize) -> Result<(), Failure> {
        for _ in 0..count {
            let mut command = Command::new(&self.worker_program);
            command.arg("worker").arg(self.nodes.cookie()).args(self.nodes.addresses());
            let mut worker = Process::spawn(&mut command)?;
            block_in_place(|| worker.line())?;
            self.workers.push(worker);
        }
        until_ok(async || self.check_workers().await).await
    }

    /// Fails unless each queue has the slots of all workers.
    pub async fn check_workers(&self) -> Result<(), Failure> {
        let store = self.client.durable_store();
        let expected = self.workers.len() as u64 * u64::from(SLOTS);
        for queue in [store.get(EMPTY), store.get(CLOCK), store.get(JOB)] {
            let slots = queue.describe().await?.tasks.map_or(0, |tasks| tasks.slots);
            if slots != expected {
                return Err(format!("a queue has {slots} slots, expected {expected}").into());
            }
        }
        Ok(())
    }

    /// How many entries the present leaders have written to their logs.
    pub fn log_entries(&mut self) -> Result<u64, Failure> {
        let mut entries = 0;
        for node in &mut self.nodes.processes {
            node.send("")?;
            entries += block_in_place(|| node.line())?.parse::<u64>()?;
        }
        Ok(entries)
    }
}

/// The counters that plain writes change.
pub const KEYS: usize = 4_096;
