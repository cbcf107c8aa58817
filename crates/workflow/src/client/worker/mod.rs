//! The calls of a worker, and the parts that it shares with steps. They are for the crates `clusterluck-worker` and `clusterluck-http` only.

mod leases;

use std::any::type_name;
use std::time::Duration;

use durable::{Caller, DurableAddr};
use netkernel::host::StopGuard;
use serde::Serialize;
use serde::de::DeserializeOwned;
use values::cbor::Form;

pub use self::leases::{Leases, Stage};
pub use crate::execution::activity::{Activity, STOPS_WITHIN, timed_out, withdrawn};
pub use crate::execution::blocking::on_thread;
pub use crate::execution::emitter::{Emitted, Emitter};
pub use crate::execution::failure_log::FailureLog;
pub use crate::execution::polling::{locked, text_of};
pub use crate::execution::runtime::isolated;
pub use crate::execution::trials::TrialSlot;
pub use crate::format::deaths::Suspicion;
use crate::format::deaths::{Process, Trial};
use crate::format::error::Error;
use crate::format::failure::{Failure, shortened};
pub use crate::format::outline::Outline;
use crate::format::payload::{BYTES_MAX, Payload, STEP_BYTES_MAX};
use crate::format::read_back::ReadBack;
pub use crate::format::task::{
    Assignment, Demand, Details, HEARTBEAT_PERIOD, Load, News, Offer, Permission, SLOTS_MAX, Update,
    WorkerPhase,
};
use crate::format::task::{
    BeginAttempt, BeginTask, FinishTask, Heartbeat, ReadTaskValue, TASK_PREFIX, TaskOutcome, TaskValue,
    UpdateTask, WORKER_NAME_BYTES_MAX,
};
use crate::queue::{self, Listener, QueueServer};
use crate::server::{Server, unusable_result};

/// One worker's way to one kind of tasks. Each call is safe to repeat after any error.
#[derive(Debug)]
pub struct Link {
    store: Caller,
    queue: DurableAddr<QueueServer>,
    id: u64,
    name: String,
}

impl Link {
    /// `None` if no task can have this name.
    #[must_use]
    pub fn new(store: &Caller, task: &str, worker: &str) -> Option<Self> {
        let queue = queue::address(store, &[TASK_PREFIX, task].concat());
        queue.key().filter(|_| !task.is_empty() && !task.contains('/'))?;
        Some(Self {
            store: store.clone(),
            queue,
            id: Process::new_id(store.system()),
            name: shortened(worker, WORKER_NAME_BYTES_MAX),
        })
    }

    /// For a worker whose requests arrive at any node. Its random id is also its claim.
    #[must_use]
    pub fn on_behalf_of(self, id: u64) -> Self {
        Self { id, ..self }
    }

    /// The store that it calls.
    #[must_use]
    pub fn store(&self) -> &Caller {
        &self.store
    }

    /// Passes on what the queue sends between two heartbeats, until `stopped` or the end of the node or client. Then it drops the guard.
    pub fn listen(
        &self,
        receive: impl Fn(News) + Send + 'static,
        stopped: impl Future<Output = ()> + Send + 'static,
        guard: Option<StopGuard>,
    ) -> Result<(), genserver::StartError> {
        Listener::start(self.store.system(), self.id, Box::new(receive), Box::pin(stopped), guard)
    }

    /// Shows that the worker lives.
    pub async fn heartbeat(&self, load: Load) -> Result<News, Error> {
        let heartbeat = Heartbeat {
            worker: self.id,
            node: self.store.system().node().clone(),
            name: self.name.clone(),
            load,
        };
        self.queue.call(heartbeat).timeout(HEARTBEAT_TIMEOUT).await?
    }

    /// A new claim for [`begin`](Self::begin).
    #[must_use]
    pub fn claim(&self) -> u64 {
        Process::new_id(self.store.system())
    }

    /// Asks for the input. A repetition has the same `claim`.
    pub async fn begin(
        &self,
        offer: &Offer,
        claim: u64,
        trial_slot: Option<&TrialSlot>,
    ) -> Result<Permission, Error> {
        self.begin_as(offer, claim, trial_slot.map(|trial_slot| trial_slot.trial(self.id))).await
    }

    /// Like [`begin`](Self::begin), for a caller that orders the trials of its worker itself.
    pub async fn begin_trial(
        &self,
        offer: &Offer,
        claim: u64,
        suspicion: Suspicion,
    ) -> Result<Permission, Error> {
        self.begin_as(
            offer,
            claim,
            Some(Trial { process: self.id, is_alone: suspicion.time_alone().is_some() }),
        )
        .await
    }

    async fn begin_as(&self, offer: &Offer, claim: u64, trial: Option<Trial>) -> Result<Permission, Error> {
        let begin = BeginTask { offer: offer.clone(), claim, worker: self.name.clone(), trial };
        Ok(match self.run(offer).call(BeginAttempt(begin)).await? {
            (Permission::Granted(assignment), details) => {
                Permission::Granted(Assignment { details, ..assignment })
            }
            (permission, _) => permission,
        })
    }

    /// Adds a large input and the checkpoint to an assignment. `None` if its run has given the attempt up meanwhile.
    pub async fn complete(
        &self,
        offer: &Offer,
        assignment: &Assignment,
    ) -> Result<Option<Assignment>, Error> {
        let Details { input_parts, has_checkpoint, .. } = assignment.details.unwrap_or_default();
        let mut parts = Vec::new();
        for value in
            (0..input_parts).map(TaskValue::InputPart).chain(has_checkpoint.then_some(TaskValue::Checkpoint))
        {
            let Some(part) = self.run(offer).call(ReadTaskValue { offer: offer.clone(), value }).await?
            else {
                return Ok(None);
            };
            parts.push(part);
        }
        let checkpoint = parts.pop_if(|_| has_checkpoint).map(|part| Payload::of_parts(&[part]));
        let input = if parts.is_empty() { assignment.input.clone() } else { Payload::of_parts(&parts) };
        Ok(Some(Assignment { input, checkpoint, ..assignment.clone() }))
    }

    /// Stores values of progress in as few commits as they fit. `first` is the number of the first within its attempt.
    pub async fn store_progress(
        &self,
        offer: &Offer,
        assignment: &Assignment,
        first: u64,
        mut values: &[Payload],
    ) -> Result<Demand, Error> {
        let mut number = assignment.first_value + first;
        let mut demand = Demand::Current;
        while !values.is_empty() && demand == Demand::Current {
            let count = fitting(offer, values);
            let update = match &values[..count] {
                [value] => Update::Value(number, value.clone()),
                batch => Update::Values(number, batch.to_vec()),
            };
            demand = self.update(offer, assignment, update).await?;
            number += count as u64;
            values = &values[count..];
        }
        Ok(demand)
    }

    /// Reports on a running attempt, and asks whether to go on.
    pub async fn update(
        &self,
        offer: &Offer,
        assignment: &Assignment,
        update: Update,
    ) -> Result<Demand, Error> {
        let update = UpdateTask { offer: offer.clone(), idempotency_key: assignment.idempotency_key, update };
        Ok(self.run(offer).call(update).await?)
    }

    /// Reports that no code runs under this offer any more. Without an outcome, another worker gets the task.
    pub async fn finish(
        &self,
        offer: &Offer,
        outcome: Option<&(Assignment, Result<Payload, Failure>)>,
    ) -> Result<(), Error> {
        let began_ms = outcome.map_or(0, |(assignment, _)| assignment.began_ms);
        let outcome = match outcome {
            Some((assignment, Ok(value))) if value.is_large() => {
                self.upload(offer, assignment, value).await?
            }
            Some((assignment, Ok(value))) => {
                TaskOutcome::Succeeded(assignment.idempotency_key, value.clone())
            }
            Some((_, Err(failure))) => TaskOutcome::Failed(failure.clone(), failure.again),
            None => TaskOutcome::Returned,
        };
        Ok(self.run(offer).call(FinishTask { offer: offer.clone(), outcome, began_ms }).await?)
    }

    async fn upload(
        &self,
        offer: &Offer,
        assignment: &Assignment,
        result: &Payload,
    ) -> Result<TaskOutcome, Error> {
        let mut number = 0;
        while let Some(part) = result.part(number) {
            if self.update(offer, assignment, Update::ResultPart(number as u64, part)).await?
                != Demand::Current
            {
                return Ok(TaskOutcome::Returned);
            }
            number += 1;
        }
        Ok(TaskOutcome::Uploaded(result.checksum(0)))
    }

    /// Reports that an attempt has ignored a request to stop for [longer than it may](Details::abandon_after).
    pub async fn abandon(&self, offer: &Offer) -> Result<(), Error> {
        let finish = FinishTask { offer: offer.clone(), outcome: TaskOutcome::Abandoned, began_ms: 0 };
        Ok(self.run(offer).call(finish).await?)
    }

    /// The failure is retried, because another build of the worker may read the checkpoint.
    pub fn decode_checkpoint<T: DeserializeOwned>(
        &self,
        assignment: &Assignment,
    ) -> Result<Option<T>, Failure> {
        let decoded = assignment.checkpoint.as_ref().map(|value| value.decode_in(self.store.system()));
        decoded.transpose().map_err(|error| {
            Failure::new(format_args!(
                "its checkpoint does not fit the worker's `{}`: {error}",
                type_name::<T>()
            ))
        })
    }

    /// The failure is retried, because another build of the worker may read the input.
    pub fn decode_input<I: Serialize + DeserializeOwned>(
        &self,
        assignment: &Assignment,
    ) -> Result<I, Failure> {
        assignment.input.decode_whole(self.store.system()).map_err(|error| {
            Failure::new(format_args!("its input does not fit the worker's `{}`: {error}", type_name::<I>()))
        })
    }

    /// A result over the limit is a permanent failure, as for a step.
    pub fn encode_result<O: Serialize + DeserializeOwned>(&self, result: &O) -> Result<Payload, Failure> {
        Payload::read_back_within(result, (Form::Readable, STEP_BYTES_MAX), self.store.system())
            .map_err(unusable_result)
    }

    /// As for [`Step::emit`](crate::Step::emit).
    pub fn encode_progress<T: ReadBack + ?Sized>(&self, value: &T) -> Result<Payload, Failure> {
        let value =
            self.store.system().scope(|| value.to_payload(Form::Readable)).map_err(Failure::permanent)?;
        durable::Value::copy_of(value.as_bytes()).map_err(Failure::permanent)?;
        Ok(value)
    }

    fn run(&self, offer: &Offer) -> DurableAddr<Server> {
        let (kind, key) = offer.run.split_once('/').unwrap_or_default();
        self.store.kind(kind).key(key)
    }
}

impl Assignment {
    /// An HTTP token from before release 0.1.6 has no details, and its result must fit into one turn.
    pub fn check_result(&self, result: &Payload) -> Result<(), Failure> {
        if self.details.is_some() { Ok(()) } else { result.check().map_err(unusable_result) }
    }
}

/// How many of the first values one turn can store. Each row repeats the names of its run and its operation.
fn fitting(offer: &Offer, values: &[Payload]) -> usize {
    let mut bytes = 0;
    let is_beyond = |value: &Payload| {
        bytes += value.len() + offer.run.len() + offer.operation.len() + ROW_BYTES;
        bytes > BYTES_MAX
    };
    values.iter().position(is_beyond).unwrap_or(values.len()).max(1)
}

const ROW_BYTES: usize = 64;
/// Two heartbeats in a row may be lost before the queue gives the worker up.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(3);
