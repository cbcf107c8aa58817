//! A workflow of empty steps in DBOS, with its callers: `dbos-worker CONNECTIONS steps|queue`.
//!
//! It has three steps, or has one and waits in a queue, which is polled far more often than by default. The callers of a queued run
//! are notified of its step in memory, and do not poll for its result.
//!
//! `DBOS_DATABASE_URL` names the database. The program prints an empty line when it is ready, and ends with its input. Each line of
//! the input, `CALLERS MILLISECONDS`, starts a round. The answer is the rate, and the median and the p99 in seconds.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clusterluck_bench_workflow_peers::Failure;
use clusterluck_bench_workflow_peers::load::{self, Figures};
use dbos::{Config, DBOS, Enqueue, QueueConflict, QueueOptions, StartOptions};
use tokio::sync::oneshot;

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let [_, connections, mode] = &Vec::from_iter(std::env::args())[..] else {
        return Err("usage: dbos-worker CONNECTIONS steps|queue".into());
    };
    let (max_connections, is_queued) = (connections.parse()?, mode == "queue");
    let queue: &str = format!("queue-{connections}").leak();
    let dbos = DBOS::new(Config {
        listen_queues: Some(vec![queue.to_owned()]),
        max_connections,
        app_version: Some("1".to_owned()),
        executor_id: Some(std::process::id().to_string()),
        ..Config::from_env("steps")
    });
    let workflow = dbos.register_workflow("steps", steps)?;
    let queued = dbos.register_workflow("queued", queued)?;
    dbos.launch().await?;
    if is_queued {
        let options =
            QueueOptions { concurrency: Some(100), polling_interval: POLL, ..QueueOptions::default() };
        dbos.register_queue(queue, options, QueueConflict::AlwaysUpdate).await?;
    }
    println!();
    // This blocks only the main thread. The callers run on the runtime's workers.
    for line in std::io::stdin().lines() {
        let line = line?;
        let (callers, milliseconds) = line.split_once(' ').ok_or("expected `CALLERS MILLISECONDS`")?;
        let (workflow, queued, time) =
            (workflow.clone(), queued.clone(), Duration::from_millis(milliseconds.parse()?));
        let run = move |_| {
            let (workflow, queued) = (workflow.clone(), queued.clone());
            async move {
                if !is_queued {
                    return Ok(workflow.run(()).await?);
                }
                let (number, (sender, has_run)) = (NEXT.fetch_add(1, Ordering::Relaxed), oneshot::channel());
                CALLERS.lock().expect("nothing panics under it").insert(number, sender);
                queued
                    .start_with(
                        number,
                        StartOptions { queue: Some(Enqueue::new(queue)), ..StartOptions::default() },
                    )
                    .await?;
                Ok(has_run.await?)
            }
        };
        let Figures { per_second, median, p99, .. } = load::round(callers.parse()?, time, &[], run).await?;
        println!("{per_second} {} {}", median.as_secs_f64(), p99.as_secs_f64());
    }
    dbos.shutdown().await;
    Ok(())
}

async fn steps((): ()) -> dbos::Result<()> {
    for name in ["first", "second", "third"] {
        dbos::step(name, || async { dbos::Result::Ok(()) }).await?;
    }
    Ok(())
}

async fn queued(number: u64) -> dbos::Result<()> {
    dbos::step("only", || async { dbos::Result::Ok(()) }).await?;
    if let Some(caller) = CALLERS.lock().expect("nothing panics under it").remove(&number) {
        let _unless_the_round_has_failed = caller.send(());
    }
    Ok(())
}

static NEXT: AtomicU64 = AtomicU64::new(0);
/// Those that wait for a queued run, by its input.
static CALLERS: Mutex<BTreeMap<u64, oneshot::Sender<()>>> = Mutex::new(BTreeMap::new());
/// The default is a second.
const POLL: Duration = Duration::from_millis(5);
