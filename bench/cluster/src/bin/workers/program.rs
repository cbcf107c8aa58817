//! The nodes and the workers that are measured.

use std::io::stdin;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use clusterluck::app::App;
use clusterluck::durable::names::Server;
use clusterluck::worker::{Attempt, Task, Worker};
use clusterluck::workflow::names::Flow;
use clusterluck::workflow::{self, Limits, Retry, Workflow};
use clusterluck::{Builder, Client, client};
use clusterluck_bench_cluster::counter::{self, Counter};
use clusterluck_bench_cluster::{Failure, PATIENCE, flows, nodes};
use serde::{Deserialize, Serialize};
use tokio::task::block_in_place;
use tokio::time::{Instant, sleep};

use crate::notes;

pub const BLOCKED_ASYNC: Flow<Block, ()> = Flow::named("blocked-async");
pub const BLOCKING_STEP: Flow<Block, ()> = Flow::named("blocking-step");
/// Like [`flows::QUEUED_STEPS`], with tasks.
pub const TASKS: &str = "queued-tasks";
/// Notes when it requests a task, and returns when that began.
pub const TIMED: Flow<PathBuf, SystemTime> = Flow::named("timed");
/// Its task emits this many values.
pub const IMPORTS: Flow<u32, ()> = Flow::named("imports");
/// Its task gets this many bytes, and returns them.
pub const ECHOES: Flow<usize, bool> = Flow::named("echoes");
pub const JOBS: Flow<Job, ()> = Flow::named("jobs");

pub const EMPTY: Task<(), ()> = Task::named("empty");
pub const CLOCK: Task<(), SystemTime> = Task::named("clock");
pub const JOB: Task<Job, ()> = Task::named("job");
const IMPORT: Task<u32, ()> = Task::named("import");
pub const ECHO: Task<Bytes, Bytes> = Task::named("echo");
/// Of each worker. Eight workers have more than the queue has permits.
pub const SLOTS: u32 = 16;

/// A step that keeps its thread.
#[derive(Clone, Serialize, Deserialize)]
pub struct Block {
    pub notes: PathBuf,
    pub until: SystemTime,
    /// Otherwise the thread sleeps.
    pub computes: bool,
}

/// A task that notes each attempt.
#[derive(Clone, Serialize, Deserialize)]
pub struct Job {
    pub notes: PathBuf,
    pub lasts: Duration,
    /// It ends early when this file is deleted.
    pub gate: PathBuf,
}

/// As [`nodes::serve_if_node`]. It answers each line of its input with the number of entries that its leaders have logged.
pub async fn node(id: &str, folder: &str, seeds: &[String]) -> Result<(), Failure> {
    let builder = seeds.iter().fold(nodes::builder(id, Path::new(folder)), Builder::meet);
    let node = app().founder(nodes::VOTERS[0]).shards(2).start(builder).await?;
    println!("{}", node.address());
    node.store().ready(PATIENCE).await?;
    while !node.health().await.obstacles.is_empty() {
        sleep(POLL_PAUSE).await;
    }
    println!();
    while block_in_place(|| stdin().read_line(&mut String::new()))? > 0 {
        println!("{}", node.store().status().ok_or("the store has stopped")?.counts.log_entries);
    }
    node.shutdown(PATIENCE).await;
    Ok(())
}

/// Prints an empty line when it has connected, and drains at SIGTERM.
pub async fn worker(cookie: &str, seeds: &[String]) -> Result<(), Failure> {
    // It must not outlive a benchmark that is killed.
    std::thread::spawn(|| {
        let _ended = stdin().read_line(&mut String::new());
        std::process::exit(1)
    });
    let worker = Worker::new()
        .slots(SLOTS)
        .task(EMPTY, async |(), _| Ok(()))
        .task(CLOCK, async |(), _| Ok(SystemTime::now()))
        .task(IMPORT, import)
        .task(ECHO, async |bytes, _| Ok(bytes))
        .task(JOB, job);
    let builder = seeds.iter().fold(Client::builder().cookie_file(cookie), client::Builder::seed);
    let worker = builder.connect_worker(worker).await?;
    println!();
    Ok(worker.run_until_signal().await?)
}

fn app() -> App {
    flows::app()
        .server(Server::<Counter>::named(counter::KIND))
        .task(EMPTY, Limits::new().concurrency(flows::PERMITS))
        .task(CLOCK, Limits::new())
        .task(JOB, Limits::new())
        .task(IMPORT, Limits::new())
        .task(ECHO, Limits::new())
        .workflow(IMPORTS, async |wf: Workflow, rows| {
            wf.task("import", IMPORT, &rows).timeout(10 * PATIENCE).await
        })
        .workflow(ECHOES, echo)
        .workflow(BLOCKED_ASYNC, blocked_async)
        .workflow(BLOCKING_STEP, blocking_step)
        .workflow(Flow::named(TASKS), tasks)
        .workflow(TIMED, timed)
        .workflow(JOBS, async |wf: Workflow, job: Job| {
            wf.task("job", JOB, &job).timeout(job.lasts + PATIENCE).await
        })
}

async fn blocked_async(wf: Workflow, block: Block) -> Result<(), workflow::Failure> {
    wf.step("block", async |_| block.run(wf.key())).await
}

async fn blocking_step(wf: Workflow, block: Block) -> Result<(), workflow::Failure> {
    let key = wf.key().to_owned();
    wf.blocking_step("block", move |_| block.run(&key)).await
}

async fn tasks(wf: Workflow, count: u32) -> Result<(), workflow::Failure> {
    for _ in 0..count {
        wf.task("empty", EMPTY, &()).await?;
    }
    Ok(())
}

/// A step for the note would add its commit to the time. A replay appends another note, so only the first counts.
async fn timed(wf: Workflow, file: PathBuf) -> Result<SystemTime, workflow::Failure> {
    notes::append(&file, wf.key())?;
    wf.task("clock", CLOCK, &()).await
}

async fn echo(wf: Workflow, size: usize) -> Result<bool, workflow::Failure> {
    let mut bytes = vec![0; size];
    fastrand::Rng::with_seed(0).fill(&mut bytes);
    let bytes = Bytes::from(bytes);
    Ok(wf.task("echo", ECHO, &bytes).retry(Retry::default().fail_after(1)).await? == bytes)
}

async fn import(rows: u32, attempt: Attempt) -> Result<(), workflow::Failure> {
    for row in 0..rows {
        attempt.emit(&row).await?;
    }
    Ok(())
}

async fn job(job: Job, attempt: Attempt) -> Result<(), workflow::Failure> {
    notes::append(&job.notes, attempt.run())?;
    let began = Instant::now();
    while began.elapsed() < job.lasts && job.gate.exists() {
        sleep(POLL_PAUSE).await;
    }
    Ok(())
}

impl Block {
    fn run(&self, key: &str) -> Result<(), workflow::Failure> {
        notes::append(&self.notes, key)?;
        while let Ok(rest) = self.until.duration_since(SystemTime::now()) {
            if !self.computes {
                std::thread::sleep(rest);
            }
        }
        Ok(())
    }
}

const POLL_PAUSE: Duration = Duration::from_millis(50);
