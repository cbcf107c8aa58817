//! What a run stores about a task, and the messages between workers, queues and runs.

use std::time::Duration;

use bytes::Bytes;
use genserver::{Request, Wire};
use netkernel::NodeId;
use serde::{Deserialize, Serialize};

use crate::format::deaths::{Suspicion, Trial};
use crate::format::error::Error;
use crate::format::failure::{Again, Failure};
use crate::format::fleet::TaskLimits;
use crate::format::journal::Nonce;
use crate::format::payload::Payload;
use crate::format::ticket::{QueuePlace, TENANT_BYTES_MAX, Ticket};
use crate::format::wire::KIND_PREFIX;

/// A kind of tasks is the queue with this before its name.
pub const TASK_PREFIX: &str = "task:";

/// All that a run needs for an attempt of a task while its function is not in memory.
#[derive(Serialize, Deserialize)]
pub(crate) struct TaskCall {
    pub(crate) input: Payload,
    pub(crate) idempotency_key: Nonce,
    /// As [`Past::is_used`](super::journal::Past::is_used).
    pub(crate) is_key_used: bool,
    pub(crate) timeout: Duration,
    pub(crate) retry: StoredRetry,
}

/// From a function to its run: a task needs a worker.
pub(crate) struct TaskRequest {
    pub(crate) place: QueuePlace,
    pub(crate) call: TaskCall,
    pub(crate) limits: TaskLimits,
    /// With its id. The call then has no input.
    pub(crate) large_input: Option<(u64, Payload)>,
}

/// The fields of a [`Retry`](crate::Retry).
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct StoredRetry {
    pub(crate) first: Duration,
    pub(crate) longest: Duration,
    pub(crate) attempts: u32,
    pub(crate) pauses: bool,
}

/// A ticket that a queue has granted to a worker.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Offer {
    pub(crate) ticket: Ticket,
    pub(crate) run: String,
    pub(crate) operation: String,
}

/// From a worker to a queue. It is the worker's heartbeat, and writes nothing unless it causes a grant.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename = "Poll")]
pub(crate) struct Heartbeat {
    /// Random, and new at each start.
    pub(crate) worker: u64,
    /// Where it takes [`News`] between two heartbeats.
    pub(crate) node: NodeId,
    pub(crate) name: String,
    pub(crate) load: Load,
}

/// What a worker has, and what it can take.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Load {
    /// Those whose outcomes their runs have not acknowledged.
    pub tickets: Vec<u64>,
    /// How many tickets it may hold.
    pub slots: u32,
    /// How many of its attempts have ignored a timeout or a cancellation for a while.
    pub overdue: u32,
    /// One of the tickets that have waited a while for their trials, or for slots.
    pub awaiting_trial: Option<u64>,
    /// Where it is in its life.
    pub phase: WorkerPhase,
}

/// Where a worker is in its life.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum WorkerPhase {
    /// It takes tasks.
    #[default]
    Working,
    /// It only finishes its tasks.
    Draining,
    /// It has no task, and sends no more heartbeats.
    Stopped,
}

/// From a queue to a worker.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct News {
    /// It may have some of them already.
    pub offers: Vec<Offer>,
    /// It should ask the runs of these tickets whether to go on.
    pub doubted: Vec<u64>,
}

/// The content of a [`BeginAttempt`]. A worker of release 0.1.5 sends it bare, and gets no task.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct BeginTask {
    pub(crate) offer: Offer,
    /// A random id of its [process](super::deaths::Process). A ticket begins under only one.
    pub(crate) claim: u64,
    pub(crate) worker: String,
    pub(crate) trial: Option<Trial>,
}

/// From a worker to a run. It may be repeated.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct BeginAttempt(pub(crate) BeginTask);

/// What follows an [`Assignment`] in the reply of a run.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Details {
    /// How many parts of a large input the worker must read.
    pub input_parts: u64,
    pub(crate) has_checkpoint: bool,
    /// For how long the attempt may ignore a request to stop.
    pub abandon_after: Option<Duration>,
}

/// From a worker to a run. The reply is `None` if the attempt is not current.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ReadTaskValue {
    pub(crate) offer: Offer,
    pub(crate) value: TaskValue,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum TaskValue {
    InputPart(u64),
    Checkpoint,
}

/// A run's answer to a worker that wants to begin.
#[derive(Debug, Serialize, Deserialize)]
pub enum Permission {
    /// The run has recorded the attempt.
    Granted(Assignment),
    /// The worker must wait for a trial, and ask again.
    Suspected(Suspicion),
    /// The ticket is not current. The worker must still finish it.
    Refused,
}

/// One attempt of a task.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Assignment {
    pub(crate) input: Payload,
    pub(crate) idempotency_key: Nonce,
    pub(crate) began_ms: u64,
    /// As [`Step::attempt`](crate::Step::attempt).
    pub attempt: u32,
    /// How long it may take.
    pub timeout: Duration,
    /// The number of its first value of progress.
    pub first_value: u64,
    /// That of its run.
    pub trace: Bytes,
    /// They travel beside it.
    #[serde(skip)]
    pub details: Option<Details>,
    /// The last value of progress of the earlier attempts, once the worker has read it.
    #[serde(skip)]
    pub checkpoint: Option<Payload>,
}

/// From a worker to a run, during an attempt. It may be repeated.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct UpdateTask {
    pub(crate) offer: Offer,
    pub(crate) idempotency_key: Nonce,
    pub(crate) update: Update,
}

/// What a worker reports during an attempt.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Update {
    /// It only asks for the [`Demand`].
    Nothing,
    /// A value of progress, with its number.
    Value(u64, Payload),
    /// If the worker ends from now on, that is not the task's fault.
    Excused,
    /// Values of progress, with the number of the first.
    Values(u64, Vec<Payload>),
    /// A part of a large result, with its number.
    ResultPart(u64, Bytes),
}

/// Whether a run still needs an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Demand {
    /// It waits for this attempt.
    Current,
    /// No run sends it. It keeps the position of the next variant on the wire.
    Superseded,
    /// The attempt must stop.
    Withdrawn,
}

/// From a worker to a run: no code runs under this ticket any more. It may be repeated.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FinishTask {
    pub(crate) offer: Offer,
    pub(crate) outcome: TaskOutcome,
    /// That of its assignment, for the metrics.
    pub(crate) began_ms: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum TaskOutcome {
    /// With the idempotency key of its attempt.
    Succeeded(Nonce, Payload),
    Failed(Failure, Again),
    /// The worker has not begun it, or has stopped it.
    Returned,
    /// It has succeeded, and has sent the parts of a result with this checksum.
    Uploaded(u64),
    /// Its code does not stop, and the program has chosen not to wait for that.
    Abandoned,
}

/// From a queue to a run: no worker has this ticket any more.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct WorkerGone {
    pub(crate) ticket: u64,
}

/// From a queue to a run: the worker of this ticket is silent, and only the task's own limit keeps it from counting as lost.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct WorkerSilent {
    pub(crate) ticket: u64,
}

impl Offer {
    /// Its id in a [`Load`] and in [`News`].
    #[must_use]
    pub fn ticket(&self) -> u64 {
        self.ticket.id
    }

    /// The run, as `kind/key` of the durable store.
    #[must_use]
    pub fn run(&self) -> &str {
        &self.run
    }

    /// Whether it can be an offer of this kind of tasks.
    #[must_use]
    pub fn is_for(&self, task: &str) -> bool {
        self.ticket.queue.strip_prefix(TASK_PREFIX) == Some(task)
            && self.run.starts_with(KIND_PREFIX)
            && self.ticket.tenant.len() <= TENANT_BYTES_MAX
    }

    /// Whether both are for attempts of one task.
    pub(crate) fn has_task_of(&self, other: &Self) -> bool {
        self.ticket.since_ms == other.ticket.since_ms
            && self.operation == other.operation
            && self.run == other.run
    }

    /// The name of the operation.
    #[must_use]
    pub fn operation(&self) -> &str {
        &self.operation
    }

    /// It is empty for a task without a tenant.
    #[must_use]
    pub fn tenant(&self) -> &str {
        &self.ticket.tenant
    }
}

impl Assignment {
    /// Leaves only what an update or an outcome needs.
    #[must_use]
    pub fn without_input(self) -> Self {
        Self { input: Payload::unit(), trace: Bytes::new(), checkpoint: None, ..self }
    }

    /// As [`Step::idempotency_key`](crate::Step::idempotency_key).
    #[must_use]
    pub fn idempotency_key(&self) -> String {
        super::journal::idempotency_key(self.idempotency_key)
    }
}

impl Wire for Heartbeat {
    const TAG: &'static str = "workflow.poll";
}

impl Request for Heartbeat {
    type Reply = Result<News, Error>;
}

impl Wire for News {
    const TAG: &'static str = "workflow.news";
}

impl Wire for BeginTask {
    const TAG: &'static str = "workflow.begin_task";
}

impl Request for BeginTask {
    type Reply = Permission;
}

impl Wire for BeginAttempt {
    const TAG: &'static str = "workflow.begin_attempt";
}

impl Request for BeginAttempt {
    type Reply = (Permission, Option<Details>);
}

impl Wire for ReadTaskValue {
    const TAG: &'static str = "workflow.read_task_value";
}

impl Request for ReadTaskValue {
    type Reply = Option<Bytes>;
}

impl Wire for UpdateTask {
    const TAG: &'static str = "workflow.update_task";
}

impl Request for UpdateTask {
    type Reply = Demand;
}

impl Wire for FinishTask {
    const TAG: &'static str = "workflow.finish_task";
}

impl Request for FinishTask {
    type Reply = ();
}

impl Wire for WorkerSilent {
    const TAG: &'static str = "workflow.worker_silent";
}

impl Wire for WorkerGone {
    const TAG: &'static str = "workflow.worker_gone";
}

/// A worker sends a heartbeat this often.
pub const HEARTBEAT_PERIOD: Duration = Duration::from_secs(2);
/// The most tickets of one kind that a worker holds. The reply to a heartbeat may repeat all of them.
pub const SLOTS_MAX: u32 = 512;
/// Each run stores the names of its workers.
pub(crate) const WORKER_NAME_BYTES_MAX: usize = 64;
