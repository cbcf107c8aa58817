//! The processes of the workers, and the code of their tasks.

use std::future::pending as forever;

use clusterluck::durable::Value;
use clusterluck::http::AnyJson;
use clusterluck::sim::{self, SECOND};
use clusterluck::worker::{Failure, Worker};
use clusterluck::{client, host};

use super::check::{Attempt, Order, Process, SICK, TASK, Undo};
use super::scenario::{Behaviour, HUNG_UNTIL, Machine, STORM};
use super::service::WORK;
use super::{Fleet, http_worker};

/// One start of a machine's worker.
#[derive(Clone)]
pub(super) struct Program {
    fleet: Fleet,
    pub(super) machine: Machine,
    pub(super) name: String,
    process: usize,
}

/// Records an attempt from its beginning until it is dropped, also with its process.
struct Recording<'a> {
    fleet: &'a Fleet,
    index: usize,
}

/// Returns the name of its machine in the world.
pub(super) async fn start(fleet: &Fleet, machine: usize) -> sim::Result<String> {
    let shared = fleet.clone();
    let boot = move |builder: client::Builder| {
        let program = Program::new(&shared, machine);
        async move {
            let client = builder.connect().await?;
            let store = client.durable_store();
            if program.machine.uses_http {
                let gateway = client.http().tasks(AnyJson(WORK)).allow_anyone().router()?;
                let tasks = store.system().tasks("the worker");
                tasks.spawn(http_worker::run(program, gateway, tasks.clone()));
            } else {
                program.into_worker().start(store)?.detach();
            }
            Ok(client)
        }
    };
    Ok(fleet.world.start(1, boot).await?.names().remove(0))
}

impl Program {
    fn new(fleet: &Fleet, index: usize) -> Self {
        let machine = fleet.scenario.machines[index];
        let processes = &mut fleet.observed().processes;
        let process = processes.len();
        processes.push(Process {
            slots: machine.slots as usize,
            is_silent: machine.behaviour == Behaviour::Silent,
        });
        let name = match machine.behaviour {
            Behaviour::Preempted => format!("spot-{process}:1"),
            _ => format!("machine-{index}:{process}"),
        };
        Self { fleet: fleet.clone(), machine, name, process }
    }

    fn into_worker(self) -> Worker {
        Worker::new().name(&self.name).slots(self.machine.slots).foreign(WORK.name(), move |job, attempt| {
            let program = self.clone();
            async move {
                let emit = |value| drop(attempt.emit_blocking(&value));
                let stopped = async { drop(attempt.stopped().await) };
                let result =
                    program.execute(job.to_string().parse()?, attempt.operation(), emit, stopped).await?;
                Ok(Value::parse_exact(&result.to_string())?)
            }
        })
    }

    /// Runs one attempt as this machine does.
    pub(super) async fn execute(
        &self,
        job: usize,
        operation: &str,
        emit: impl Fn((usize, u32)) + Send + Sync,
        stopped: impl Future<Output = ()>,
    ) -> Result<usize, Failure> {
        let is_undo = operation != TASK;
        let recording = self.begin(job, is_undo);
        let order = if is_undo { Order::default() } else { self.fleet.observed().jobs[job].order };
        self.misbehave(&order).await?;
        let work = async {
            for number in 0..order.values {
                tokio::time::sleep(order.duration / (order.values + 1)).await;
                emit((recording.index, number));
            }
            tokio::time::sleep(order.duration / (order.values + 1)).await;
        };
        let stopping = async {
            stopped.await;
            tokio::time::sleep(self.machine.stops_within).await;
        };
        host::select! {
            biased;
            () = work => Ok(recording.index),
            () = stopping => Err(Failure::new("it was stopped")),
        }
    }

    async fn misbehave(&self, order: &Order) -> Result<(), Failure> {
        let now = self.fleet.now();
        match self.machine.behaviour {
            _ if order.is_deadly => self.die().await,
            _ if !(self.machine.since..self.machine.until).contains(&now) => Ok(()),
            Behaviour::Sick => Err(Failure::new(SICK)),
            Behaviour::Outdated if order.needs_new_build => Err(Failure::new(SICK)),
            Behaviour::Crashing if now < STORM => self.die().await,
            Behaviour::Hung if now < STORM => {
                self.fleet.sleep_until(HUNG_UNTIL).await;
                Err(Failure::new("the read has timed out"))
            }
            _ => Ok(()),
        }
    }

    async fn die(&self) -> Result<(), Failure> {
        tokio::time::sleep(SECOND / 2).await;
        self.fleet.restart(&::sim::Machine::current().expect("it runs in a simulation").name());
        forever().await
    }

    fn begin(&self, job: usize, is_undo: bool) -> Recording<'_> {
        let Self { fleet, process, .. } = self;
        fleet.world.note(format_args!("{} of {job} begins", if is_undo { "the undo" } else { "the task" }));
        let began = fleet.now();
        let observed = &mut *fleet.observed();
        if is_undo {
            observed.undos.push(Undo { job, process: Some(*process), began });
        }
        observed.attempts.push(Attempt { job, is_undo, process: *process, began, ended: None });
        Recording { fleet, index: observed.attempts.len() - 1 }
    }
}

impl Drop for Recording<'_> {
    fn drop(&mut self) {
        let now = self.fleet.now();
        self.fleet.observed().attempts[self.index].ended = Some(now);
    }
}
