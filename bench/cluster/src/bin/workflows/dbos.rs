//! The crate `dbos` on PostgreSQL with two standbys, of which one must confirm each commit.
//!
//! Its callers run in the process that executes the workflows, which is its fastest client: no request crosses the network, and no
//! caller polls for a result. CPU time is not measured, because PostgreSQL has a process for each connection.

use std::process::Command;
use std::time::Duration;

use clusterluck_bench_cluster::load::Figures;
use clusterluck_bench_cluster::postgres::Servers;
use clusterluck_bench_cluster::{CALLERS, Failure, peer_program};
use testkit::Process;
use tokio::task::block_in_place;

use crate::WARM_UP;

/// The sizes of its connection pool. It may be fastest with fewer connections than callers.
pub const POOLS: [usize; 2] = [16, CALLERS];

#[derive(Clone, Copy)]
pub enum Load {
    /// Runs of three steps.
    Steps,
    /// Runs of one step, which wait in a queue with 100 permits.
    Queue,
}

pub struct Dbos {
    steps_per_run: u64,
    /// One for each of [`POOLS`].
    workers: Vec<Process>,
    postgres: Servers,
}

impl Dbos {
    pub async fn start(load: Load) -> Result<Self, Failure> {
        let (mode, steps_per_run) = match load {
            Load::Steps => ("steps", 3),
            Load::Queue => ("queue", 1),
        };
        let program = peer_program("dbos-worker")?;
        let mut this = Self { steps_per_run, workers: Vec::new(), postgres: Servers::start(&[]).await? };
        for (pool, size) in POOLS.into_iter().enumerate() {
            let mut command = Command::new(&program);
            command.args([&size.to_string(), mode]).env_clear().env("DBOS_DATABASE_URL", this.postgres.url());
            this.workers.push(Process::spawn(&mut command)?);
            block_in_place(|| this.workers[pool].line())?;
            this.round(pool, CALLERS, WARM_UP)?;
        }
        // Otherwise its prepared statements keep the plans for empty tables until autovacuum runs.
        this.postgres.query("ANALYZE")?;
        Ok(this)
    }

    /// `pool` is an index of [`POOLS`].
    pub fn round(&mut self, pool: usize, callers: usize, time: Duration) -> Result<Figures, Failure> {
        let worker = &mut self.workers[pool];
        worker.send(&format!("{callers} {}", time.as_millis()))?;
        let line = block_in_place(|| worker.line())?;
        match line.split(' ').map(str::parse).collect::<Result<Vec<f64>, _>>().as_deref() {
            Ok(&[per_second, median, p99]) => Ok(Figures {
                per_second,
                median: Duration::try_from_secs_f64(median)?,
                p99: Duration::try_from_secs_f64(p99)?,
                cpu: Duration::ZERO,
            }),
            _ => Err(format!("its worker has printed `{line}`").into()),
        }
    }

    /// Outside a workflow, a step of DBOS succeeds without a record.
    pub fn check_steps(&self) -> Result<(), Failure> {
        let count = |rows| -> Result<u64, Failure> {
            Ok(self.postgres.query(&format!("SELECT count(*) FROM dbos.{rows}"))?.parse()?)
        };
        let (runs, steps) = (count("workflow_status WHERE status = 'SUCCESS'")?, count("operation_outputs")?);
        if steps == self.steps_per_run * runs {
            Ok(())
        } else {
            Err(format!("{runs} runs have recorded {steps} steps").into())
        }
    }
}
