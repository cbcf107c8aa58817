//! The story's workflow, and the code of its tasks. A result is the index of the attempt that has produced it.

use std::collections::BTreeMap;
use std::future::pending as forever;
use std::time::Duration;

use clusterluck::app::prelude::*;
use clusterluck::durable::Value;
use clusterluck::host;
use clusterluck::sim::SECOND;
use clusterluck::worker::{self, Task, Worker};
use clusterluck::workflow::{BlockingStep, Operation, Retry};
use sim::Machine;
use values::cbor;

use super::check::{Attempt, DISCARD, PER_TENANT, PERMITS, RENDER, SLOTS, tenant};
use super::load::Load;
use crate::harness::app;

pub(super) const JOBS: Flow<Order, Results> = Flow::named("jobs");
pub(super) const WORK: Task<Work, usize> = Task::named("work");

/// By operation.
pub(super) type Results = BTreeMap<String, usize>;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Order {
    /// It races with a timeout.
    pub(super) preview: Option<Work>,
    /// A saga undoes it.
    pub(super) render: Work,
    pub(super) has_checksum: bool,
    pub(super) publish: Option<Work>,
}

#[derive(Default, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Work {
    pub(super) duration: Duration,
    /// How many values of progress it emits.
    pub(super) values: u32,
    pub(super) flaw: Option<Flaw>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum Flaw {
    FailsOnce,
    HangsOnce,
    FailsPermanently,
    EndsItsWorker,
}

/// Records an attempt from its beginning until it is dropped, also with its process.
struct Recording<'a> {
    load: &'a Load,
    index: usize,
}

pub(super) fn declare(load: &Load) -> App {
    // Faults must not pause a run, or make it fail for good.
    let retry = Retry::default().backoff(SECOND / 10, SECOND).pause_after(u32::MAX);
    app(2)
        .resource(load.clone())
        .task(WORK, Limits::new().concurrency(PERMITS).per_tenant(PER_TENANT))
        .workflow_with(JOBS, workflow::Kind::new(job).build_id("story").retry(retry).retention(DECADE))
}

/// Every other process is slow to stop a task, as blocking code is. A simulated thread takes no time, and cannot show that.
pub(super) fn worker(load: &Load, process: usize) -> Worker {
    let load = load.clone();
    let worker = Worker::new().slots(SLOTS).name(format!("process {process}"));
    if process.is_multiple_of(2) {
        return worker.task(WORK, move |work, attempt| execute(load.clone(), process, work, attempt));
    }
    worker.foreign(WORK.name(), move |input, attempt| {
        let load = load.clone();
        async move {
            let stopped = async {
                let failure = attempt.stopped().await;
                tokio::time::sleep(SECOND).await;
                failure
            };
            let work = cbor::decode_exact(&cbor::encode(&input)?)?;
            host::select! {
                biased;
                result = execute(load, process, work, attempt.clone()) => Ok(Value::copy_of(&cbor::encode(&result?)?)?),
                failure = stopped => Err(failure),
            }
        }
    })
}

/// It has one operation at a time, so none of its attempts may overlap.
async fn job(wf: Workflow, order: Order) -> Result<Results, Failure> {
    let mut results = Results::new();
    if let Some(work) = order.preview {
        match wf.timeout("deadline", SECOND, async { task(&wf, "preview", work).await }).await {
            Ok(result) => drop(results.insert("preview".into(), result)),
            Err(failure) if failure.is_timeout() => {}
            Err(failure) => return Err(failure),
        }
    }
    let saga = wf.saga();
    let body = async {
        let discard = async { task(&wf, DISCARD, Work::default()).await.map(drop) };
        results.insert(RENDER.into(), saga.with_undo(task(&wf, RENDER, order.render), discard).await?);
        if order.has_checksum {
            let load = wf.resource::<Load>().clone();
            let run = wf.key().to_owned();
            let step = wf.blocking_step(CHECKSUM, move |step| checksum(&load, &run, step));
            results.insert(CHECKSUM.into(), step.await?);
        }
        if let Some(work) = order.publish {
            results.insert("publish".into(), task(&wf, "publish", work).await?);
        }
        Ok(results)
    };
    saga.run(body).await
}

fn task<'a>(wf: &'a Workflow, name: &str, work: Work) -> Operation<'a, usize> {
    wf.task(name, WORK, &work).tenant(tenant(wf.key())).timeout(work.duration + SECOND)
}

async fn execute(load: Load, process: usize, work: Work, attempt: worker::Attempt) -> Result<usize, Failure> {
    let (_, run) = attempt.run().split_once('/').expect("it is `kind/key`");
    let recording =
        Recording::begin(&load, run, attempt.operation(), attempt.idempotency_key(), Some(process));
    let pause = work.duration / (work.values + 1);
    for number in 0..work.values {
        tokio::time::sleep(pause).await;
        attempt.emit(&(recording.index, number)).await?;
    }
    tokio::time::sleep(pause).await;
    match (work.flaw, attempt.number()) {
        (Some(Flaw::FailsOnce), 1) => Err(Failure::new("no answer")),
        (Some(Flaw::HangsOnce), 1) => forever().await,
        (Some(Flaw::FailsPermanently), _) => Err(Failure::permanent("it is rejected")),
        (Some(Flaw::EndsItsWorker), _) => {
            let name = Machine::current().expect("it runs in a simulation").name();
            load.world.kill(&name);
            load.world.restart(&name);
            forever().await
        }
        _ => Ok(recording.succeed(work.values)),
    }
}

fn checksum(load: &Load, run: &str, step: &BlockingStep) -> Result<usize, Failure> {
    let recording = Recording::begin(load, run, CHECKSUM, step.idempotency_key(), None);
    step.emit(&(recording.index, 0))?;
    if load.world.random().one_in(4) { Err(Failure::new("no answer")) } else { Ok(recording.succeed(1)) }
}

impl<'a> Recording<'a> {
    fn begin(load: &'a Load, run: &str, operation: &str, key: &str, process: Option<usize>) -> Self {
        load.world.note(format_args!("`{operation}` of {run} begins"));
        let attempt = Attempt {
            run: run.to_owned(),
            operation: operation.to_owned(),
            idempotency_key: key.to_owned(),
            process,
            began: load.world.elapsed(),
            ended: None,
            success: None,
        };
        let attempts = &mut load.shared().observed.attempts;
        attempts.push(attempt);
        Self { load, index: attempts.len() - 1 }
    }

    fn succeed(self, values: u32) -> usize {
        self.load.shared().observed.attempts[self.index].success = Some(values);
        self.index
    }
}

impl Drop for Recording<'_> {
    fn drop(&mut self) {
        let now = self.load.world.elapsed();
        self.load.shared().observed.attempts[self.index].ended = Some(now);
    }
}

pub(super) const CHECKSUM: &str = "checksum";
/// Clocks leap by up to a year, in both directions.
const DECADE: Duration = Duration::from_secs(10 * 365 * 86_400);
