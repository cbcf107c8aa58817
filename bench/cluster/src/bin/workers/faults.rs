//! Tasks while nodes and workers restart, or are killed.

use std::time::{Duration, SystemTime};

use clusterluck::host;
use clusterluck_bench_cluster::{Failure, PATIENCE};
use tempfile::NamedTempFile;
use testkit::{Signal, until_ok};
use tokio::task::{JoinSet, block_in_place};
use tokio::time::{sleep, timeout};

use crate::notes::{self, Note};
use crate::program::{JOBS, Job};
use crate::store::Store;

/// Long tasks outlast all restarts, and short ones begin and end during them.
pub async fn restart_nodes() -> Result<(), Failure> {
    println!("restart-nodes: a rolling restart of three nodes (target: 0 repeated)");
    let mut store = Store::start(WORKERS).await?;
    let long = Jobs::start(&store, ENDLESS).await?;
    let short = Jobs::start(&store, Duration::from_millis(100)).await?;
    for node in 0..store.nodes.processes.len() {
        store.nodes.stop(node)?;
        store.nodes.restart(node)?;
    }
    print_repeated("short tasks", &short.finish().await?);
    until_ok(async || store.check_workers().await).await?;
    sleep(LOSS_NOTICED).await;
    print_repeated("tasks that outlast it", &long.finish().await?);
    Ok(())
}

pub async fn restart_workers() -> Result<(), Failure> {
    println!("restart-workers: a rolling restart of {WORKERS} workers, by SIGTERM (target: 0 repeated)");
    let mut store = Store::start(WORKERS).await?;
    let lasts = Duration::from_secs(2);
    let long = Jobs::start(&store, lasts).await?;
    let short = Jobs::start(&store, Duration::from_millis(100)).await?;
    for _ in 0..WORKERS {
        let mut worker = store.workers.remove(0);
        let is_running =
            |note: &Note| note.process == worker.id() && SystemTime::now() < note.time + lasts / 2;
        long.until("the worker has a task", |notes| notes.iter().any(is_running)).await?;
        worker.signal(Signal::TERM)?;
        block_in_place(|| worker.wait())?;
        store.add_workers(1).await?;
    }
    print_repeated("short tasks", &short.finish().await?);
    print_repeated(&format!("tasks of {lasts:?}"), &long.finish().await?);
    Ok(())
}

pub async fn kill() -> Result<(), Failure> {
    println!("kill: a worker gets SIGKILL (target: ≤ 15 s)");
    let mut store = Store::start(WORKERS).await?;
    let jobs = Jobs::start(&store, ENDLESS).await?;
    let mut lost = notes::read(jobs.notes.path())?;
    let victim = lost[0].process;
    lost.retain(|note| note.process == victim);
    let killed = SystemTime::now();
    testkit::signal(victim, Signal::KILL)?;
    store.workers.retain(|worker| worker.id() != victim);
    let last_begun = |notes: &[Note]| {
        lost.iter().try_fold(killed, |last, lost| {
            let again = notes.iter().find(|note| note.run == lost.run && note.process != victim)?;
            Some(last.max(again.time))
        })
    };
    jobs.until("its tasks begin elsewhere", |notes| last_begun(notes).is_some()).await?;
    let notes = jobs.finish().await?;
    println!(
        "  the last of its {} tasks begins elsewhere after {:.1?}; {} other attempts are repeated",
        lost.len(),
        last_begun(&notes).expect("notes are only appended").duration_since(killed)?,
        notes::repeated(&notes) - lost.len(),
    );
    Ok(())
}

fn print_repeated(title: &str, notes: &[Note]) {
    let repeated = notes::repeated(notes);
    println!("  {title}: {repeated} repeated, of {}", notes.len() - repeated);
}

/// Callers that each execute one run of one task after the other.
struct Jobs {
    callers: JoinSet<Result<(), Failure>>,
    notes: NamedTempFile,
    gate: NamedTempFile,
}

impl Jobs {
    async fn start(store: &Store, lasts: Duration) -> Result<Self, Failure> {
        let mut jobs =
            Self { callers: JoinSet::new(), notes: NamedTempFile::new()?, gate: NamedTempFile::new()? };
        for _ in 0..CALLERS {
            let runs = store.client.durable_store().get(JOBS);
            let job = Job { notes: jobs.notes.path().to_owned(), lasts, gate: jobs.gate.path().to_owned() };
            jobs.callers.spawn(async move {
                while job.gate.exists() {
                    runs.key(format!("{:x}", host::random())).execute(&job).await?;
                }
                Ok(())
            });
        }
        jobs.until("the first tasks begin", |notes| notes.len() >= CALLERS).await?;
        Ok(jobs)
    }

    async fn until(&self, what: &str, holds: impl Fn(&[Note]) -> bool) -> Result<(), Failure> {
        until_ok(async || match holds(&notes::read(self.notes.path())?) {
            true => Ok(()),
            false => Err(format!("timed out waiting until {what}").into()),
        })
        .await
    }

    /// Ends the tasks, and fails unless all runs have succeeded.
    async fn finish(self) -> Result<Vec<Note>, Failure> {
        self.gate.close()?;
        for result in timeout(PATIENCE, self.callers.join_all()).await.map_err(|_| "a run does not end")? {
            result?;
        }
        notes::read(self.notes.path())
    }
}

/// They have free slots, in which a repeated task would begin.
const WORKERS: usize = 4;
const CALLERS: usize = 16;
const ENDLESS: Duration = Duration::from_secs(3_600);
/// A worker counts as lost after ten seconds.
const LOSS_NOTICED: Duration = Duration::from_secs(12);
