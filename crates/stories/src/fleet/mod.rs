//! A fleet of workers, in Rust and over HTTP, that are sick, outdated, hung, preempted, or back after a silence.
//!
//! Its faults are those of the workers, so it has one node. The story `workers` has the faults of the nodes.

pub mod check;
mod http_worker;
mod scenario;
mod service;
mod workers;

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use clusterluck::client;
use clusterluck::durable::Caller;
use clusterluck::sim::{self, SECOND, World};
use clusterluck::workflow::Status;

use self::check::{End, Observed, RECONNECTS_WITHIN};
use self::scenario::{Event, Scenario};
use self::service::{JOBS, WORK};
use crate::harness::{Plan, Stage, Story, open};
use crate::holds::lost_attempts_if_held;

pub const STORY: Story = Story {
    name: "fleet",
    branches: &[
        "a lost attempt comes back, and goes on",
        "a lost attempt comes back, and must stop",
        "an attempt is abandoned",
        "a worker is put on probation",
        "a run waits for an attempt to stop",
    ],
    storm: Duration::ZERO,
    recovery: Duration::ZERO,
    run: |world, plan| Box::pin(run(world, plan)),
};

/// What the machines of one simulated run share.
#[derive(Clone)]
struct Fleet {
    world: World,
    scenario: Arc<Scenario>,
    /// The time of the world from which those of the scenario count.
    origin: Arc<Mutex<Duration>>,
    observed: Arc<Mutex<Observed>>,
}

async fn run(world: World, _: Plan) -> sim::Result<Stage> {
    let scenario = Scenario::draw(&mut world.random());
    world.note(format_args!("{:?}", scenario.machines));
    let fleet = Fleet {
        world: world.clone(),
        observed: Arc::new(Mutex::new(scenario.expectations())),
        scenario: Arc::new(scenario),
        origin: Arc::default(),
    };
    let shared = fleet.clone();
    let nodes = world.start(1, move |builder| open(service::declare(&shared), builder)).await?;
    nodes.on("n1", async |store| store.ready(30 * SECOND).await).await??;
    let clients = world.start(1, async |builder: client::Builder| Ok(builder.connect().await?)).await?;
    let stage = Stage { nodes, clients };
    let mut machines = Vec::new();
    for machine in 0..fleet.scenario.machines.len() {
        machines.push(workers::start(&fleet, machine).await?);
    }
    world.run_for(SECOND).await;
    *fleet.origin.lock().expect("nothing panics under it") = world.elapsed();
    for (time, event) in &fleet.scenario.events {
        fleet.sleep_until(*time).await;
        fleet.apply(*event, &stage, &machines).await?;
    }
    // A hold for a silence is lifted when the worker is back.
    world.run_for(RECONNECTS_WITHIN).await;
    let auditor = fleet.clone();
    let stage = stage.audit(|store| auditor.audit(store)).await?;
    fleet.observed().check()?;
    Ok(stage)
}

impl Fleet {
    async fn apply(&self, event: Event, stage: &Stage, machines: &[String]) -> sim::Result {
        match event {
            Event::Start(job) => {
                let order = self.observed().jobs[job].order;
                let start = async move |store: Arc<clusterluck::Client>| {
                    store.get(JOBS).key(job.to_string()).start(&order).timeout(PATIENCE).await
                };
                stage.clients.on("c1", start).await??;
                let now = self.now();
                self.observed().jobs[job].started = now;
            }
            Event::Cancel(job) => {
                let cancel = async move |store: Arc<clusterluck::Client>| {
                    store.get(JOBS).key(job.to_string()).cancel().await
                };
                let _may_have_ended = stage.clients.on("c1", cancel).await?;
            }
            Event::Preempt(machine) => self.restart(&machines[machine]),
            Event::RestartNode => self.restart("n1"),
            Event::CutOff => {
                self.world.partition(self.scenario.silent_machines().map(|machine| &machines[machine]));
                let now = self.now();
                self.observed().silences.push(now..Duration::MAX);
            }
            Event::Heal => {
                self.world.heal();
                let now = self.now();
                self.observed().silences.last_mut().expect("it follows a cut").end = now;
            }
        }
        Ok(())
    }

    /// Waits for the end of each run, and reads it. The workers keep their behaviours meanwhile.
    async fn audit(self, store: Caller) -> sim::Result {
        let jobs = self.observed().jobs.len();
        for job in 0..jobs {
            self.read(&store, job).await?;
        }
        loop {
            let queue = store.get(WORK).describe().await?;
            if queue.running + queue.waiting == 0 {
                return Ok(());
            }
            self.wait(|| format!("a ticket leaks: {queue:?}")).await?;
        }
    }

    async fn read(&self, store: &Caller, job: usize) -> sim::Result {
        let run = store.get(JOBS).key(job.to_string());
        let summary = loop {
            let summary = run.describe().await?;
            if summary.status.has_ended() || summary.status == Status::Paused {
                break summary;
            }
            self.wait(|| format!("the run {job} does not end: {summary:?}")).await?;
        };
        let end = match &summary.outcome {
            Some(Ok(result)) => End::Completed(result.decode()?),
            Some(Err(failure)) if failure.is_cancelled() => End::Cancelled,
            Some(Err(failure)) => End::Failed(failure.to_string()),
            None => {
                // Its node reports it as a problem until then.
                run.terminate().await?;
                lost_attempts_if_held(&summary).map_or(End::Open, |_| End::HeldBack)
            }
        };
        self.observed().jobs[job].end = end;
        let mut updates = run.progress(0);
        while let Some((_, update)) = updates.next().await? {
            self.observed().jobs[job].progress.push(update);
        }
        Ok(())
    }

    /// Waits a moment, or fails with this text once the patience is over.
    async fn wait(&self, error: impl FnOnce() -> String) -> sim::Result {
        if self.now() >= PATIENCE {
            return Err(error().into());
        }
        tokio::time::sleep(2 * SECOND).await;
        Ok(())
    }

    fn restart(&self, machine: &str) {
        self.world.kill(machine);
        self.world.restart(machine);
    }

    fn now(&self) -> Duration {
        self.world.elapsed().saturating_sub(*self.origin.lock().expect("nothing panics under it"))
    }

    async fn sleep_until(&self, time: Duration) {
        tokio::time::sleep(time.saturating_sub(self.now())).await;
    }

    fn observed(&self) -> MutexGuard<'_, Observed> {
        self.observed.lock().expect("nothing panics under it")
    }
}

/// One slot may have to run all tasks, and some of them several times.
const PATIENCE: Duration = Duration::from_secs(540);
