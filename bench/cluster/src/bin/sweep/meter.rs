//! A store in child processes, and the CPU time of some work on it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use clusterluck::Client;
use clusterluck_bench_cluster::Failure;
use clusterluck_bench_cluster::load::{self, Call, Until};
use clusterluck_bench_cluster::nodes::{Layer, Nodes};
use serde::{Deserialize, Serialize};
use testkit::Process;
use tokio::task::block_in_place;
use tokio::time::sleep;

pub struct Meter {
    pub nodes: Nodes,
    pub client: Client,
    /// That of the first node's HTTP routes.
    pub port: u16,
    patterns: Vec<String>,
}

/// What a sample prints for each case.
#[derive(Serialize, Deserialize)]
pub struct Figure {
    pub name: String,
    pub floor: Option<String>,
    pub cpu_us: f64,
}

pub struct Case {
    name: String,
    floor: Option<String>,
    callers: usize,
    units: usize,
}

impl Case {
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), floor: None, callers: 1, units: 1 }
    }

    /// Names the case to which it is compared.
    pub fn floor(self, name: impl Into<String>) -> Self {
        let floor = Some(name.into()).filter(|floor| *floor != self.name);
        Self { floor, ..self }
    }

    pub fn callers(self, callers: usize) -> Self {
        Self { callers, ..self }
    }

    /// Sets the units of work in one call, such as rows.
    pub fn units(self, units: usize) -> Self {
        Self { units, ..self }
    }
}

impl Meter {
    pub async fn start(patterns: Vec<String>) -> Result<Self, Failure> {
        let mut nodes = Nodes::start(3, Layer::Custom)?;
        let port = block_in_place(|| nodes.processes[0].line())?.parse()?;
        let client = nodes.client().await?;
        sleep(PLACEMENT).await;
        Ok(Self { nodes, client, port, patterns })
    }

    pub fn wants(&self, name: &str) -> bool {
        let matches = |pattern: &String| pattern.split('+').all(|part| name.contains(part));
        self.patterns.is_empty() || self.patterns.iter().any(matches)
    }

    pub async fn measure<T: Send + 'static, F: Future<Output = Result<T, Failure>> + Send>(
        &self,
        case: Case,
        work: impl Fn(Call) -> F + Clone + Send + 'static,
    ) -> Result<(), Failure> {
        self.measure_with(case, Duration::default, work).await
    }

    /// `further` gives the CPU time of a further process. The numbers of the calls go on through all rounds.
    pub async fn measure_with<T: Send + 'static, F: Future<Output = Result<T, Failure>> + Send>(
        &self,
        Case { name, floor, callers, units }: Case,
        further: impl Fn() -> Duration,
        work: impl Fn(Call) -> F + Clone + Send + 'static,
    ) -> Result<(), Failure> {
        if !self.wants(&name) {
            return Ok(());
        }
        let next = Arc::new(AtomicUsize::new(0));
        let work = move |call: Call| work(Call { number: next.fetch_add(1, Ordering::Relaxed), ..call });
        let failed = |error| format!("`{name}` has failed: {error}");
        load::run(callers, Until::Calls(callers), work.clone()).await.map_err(failed)?;
        let before = self.settled_cpu().await? + further();
        let calls = load::run(callers, Until::Elapsed(ROUND), work).await.map_err(failed)?.len();
        let cpu = self.settled_cpu().await? + further() - before;
        let cpu_us = cpu.as_secs_f64() * 1e6 / (calls * units) as f64;
        println!("{}", serde_json::to_string(&Figure { name, floor, cpu_us })?);
        Ok(())
    }

    /// Waits until the nodes have finished their work in the background.
    async fn settled_cpu(&self) -> Result<Duration, Failure> {
        let running = || self.nodes.processes.iter().map(Process::exact_cpu).sum::<Duration>();
        for _ in 0..PAUSES_MAX {
            let before = running();
            sleep(PAUSE).await;
            if running().abs_diff(before) < PAUSE / 20 {
                break;
            }
        }
        Ok(self.nodes.processes.iter().map(Process::cpu).sum::<Duration>() + own_cpu()?)
    }
}

/// With that of the commands that have ended.
fn own_cpu() -> Result<Duration, Failure> {
    let status = std::fs::read_to_string("/proc/self/stat")?;
    let (_, fields) = status.rsplit_once(") ").ok_or("the status of a process has its name")?;
    let ticks: Result<u64, _> = fields.split(' ').skip(11).take(4).map(str::parse::<u64>).sum();
    Ok(Duration::from_millis(10 * ticks?))
}

/// Linux counts CPU time in steps of 10 ms.
const ROUND: Duration = Duration::from_millis(800);
const PAUSE: Duration = Duration::from_millis(100);
const PAUSES_MAX: usize = 100;
/// Replicas and leaders move to their places meanwhile.
const PLACEMENT: Duration = Duration::from_secs(4);
