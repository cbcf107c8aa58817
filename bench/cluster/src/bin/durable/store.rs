//! A durable store in child processes, and its client.

use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use clusterluck::Client;
use clusterluck::durable::Durable;
use clusterluck_bench_cluster::Failure;
use clusterluck_bench_cluster::counter::{Command, Counter, KIND, call, random_key};
use clusterluck_bench_cluster::load::{self, Call, Figures, Until, run};
use clusterluck_bench_cluster::nodes::{GROWING, Layer, Nodes};
use testkit::Process;
use tokio::time::{Instant, sleep};

use crate::Options;

pub struct Store {
    pub nodes: Nodes,
    pub counters: Durable<Counter>,
    pub client: Client,
}

/// Concurrent callers that send one command to random keys.
#[derive(Clone, Copy)]
pub struct Load {
    pub callers: usize,
    pub keys: usize,
    pub command: Command,
}

impl Store {
    pub async fn start(nodes: usize, shards: u16) -> Result<Self, Failure> {
        Self::start_program(std::env::current_exe()?, nodes, shards).await
    }

    pub async fn start_program(program: PathBuf, count: usize, shards: u16) -> Result<Self, Failure> {
        let nodes = Nodes::start_program(program, count, Layer::Durable { shards })?;
        if shards == GROWING && count > 1 {
            nodes.await_growth().await?;
        }
        Self::connect(nodes).await
    }

    pub async fn connect(nodes: Nodes) -> Result<Self, Failure> {
        let count = nodes.processes.len();
        let client = nodes.client().await?;
        // Replicas and leaders move to their places.
        sleep(Duration::from_secs(2) + Duration::from_millis(250) * u32::try_from(count)?).await;
        Ok(Self { nodes, counters: client.durable(KIND), client })
    }

    pub async fn create(&self, keys: Range<usize>) -> Result<(), Failure> {
        // In parts, because `run` keeps a result for each call.
        for from in keys.clone().step_by(PART_KEYS) {
            let counters = self.counters.clone();
            let add = move |Call { number, .. }| call(&counters, (from + number).to_string(), Command::Add);
            run(FILLERS, Until::Calls(PART_KEYS.min(keys.end - from)), add).await?;
        }
        Ok(())
    }

    pub async fn round(&self, load: Load, time: Duration) -> Result<Figures, Failure> {
        let counters = self.counters.clone();
        let work = move |_| call(&counters, random_key(load.keys), load.command);
        load::round(load.callers, time, &self.nodes.processes, work).await
    }

    pub async fn row(&self, name: &str, load: Load, options: &Options) -> Result<Figures, Failure> {
        let mut rounds = Vec::new();
        for _ in 0..options.rounds {
            rounds.push(self.round(load, options.round).await?);
        }
        Ok(load::print_median(name, rounds))
    }

    pub async fn idle(&self) {
        // The first checkpoint passes. Threads that have done blocking work end after ten idle seconds.
        sleep(Duration::from_secs(20)).await;
        let processes = &self.nodes.processes;
        let cpu = || processes.iter().map(Process::exact_cpu).sum::<Duration>();
        let (began, before) = (Instant::now(), cpu());
        sleep(Duration::from_secs(5)).await;
        let cores = cpu().saturating_sub(before).div_duration_f64(began.elapsed());
        let (count, resident) = (processes.len(), processes[1].resident_mb());
        let percent = 100.0 * cores / count as f64;
        println!("an idle node of {count}: {percent:.3} % of a core, {resident} MB resident");
    }
}

/// The callers that create many keys.
pub const FILLERS: usize = 1_024;
const PART_KEYS: usize = 500_000;
