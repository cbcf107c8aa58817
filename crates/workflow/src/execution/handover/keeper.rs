//! The gen_server through which a run's new leader reaches the attempts of an earlier one, and the leader's side of that.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use durable::Committed;
use durable::seams::hosting::HostingCaller;
use futures_util::future::join_all;
use genserver::{
    Addr, CallError, Cx, GenServer, HandleCall, HandleCast, InitError, Outcome, ReplyTo, Request, Routes,
    Stage, Wire,
};
use netkernel::host::{self, StopGuard, Tasks};
use netkernel::{BoxFuture, NodeId};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{AttemptId, Executor, Piece, Record, Records};
use crate::execution::Execution;
use crate::execution::activity::BLOCKING;
use crate::execution::definition::Definition;
use crate::execution::polling::locked;
use crate::execution::report::Report;
use crate::execution::step::Step;
use crate::format::deaths::{Machine, Process};
use crate::format::failure::{Again, Failure};
use crate::format::journal::Id;
use crate::format::payload::{Payload, Recorded};
use crate::format::pending::{Pending, Thread};
use crate::format::wire::KIND_PREFIX;

/// Each node has one for each kind. The kind's tasks end with it.
pub(crate) struct Keeper {
    definition: Arc<Definition>,
    startup: Startup,
    tasks: Vec<StopGuard>,
}

/// A task of the kind that begins with its keeper.
type Startup = fn(Arc<Definition>) -> BoxFuture<'static, ()>;

/// What the earlier executions of a run know about the next attempt of a step.
pub(crate) enum PriorAttempt {
    NotBegun,
    Ended(Recorded),
    /// One of them may have begun it, and has no outcome.
    Lost {
        died: Option<(Process, Machine)>,
    },
}

/// Asks for news of an attempt, and renews its lease.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Claim {
    process: u64,
    attempt: AttemptId,
    /// How many of the step's pieces are committed.
    emitted: u64,
    /// How many parts of its result have arrived.
    parts: usize,
    /// The first claim does not wait for news.
    waits: bool,
}

#[derive(Debug, Serialize, Deserialize)]
enum ClaimReply {
    /// The node has restarted.
    Gone,
    Unknown,
    Running,
    Piece(Piece),
    Failed(Failure, Again),
    Part {
        part: Bytes,
        is_last: bool,
    },
    /// Like `Running`, for an attempt that is [excused](Report::Excused).
    Excused,
}

/// Ends the attempts of an execution, except those of these steps.
#[derive(Debug, Serialize, Deserialize)]
struct Dismiss {
    process: u64,
    execution: u64,
    kept: Vec<String>,
}

/// Asks a blocking attempt to stop. The reply is whether it has.
#[derive(Debug, Serialize, Deserialize)]
struct StopThread(u64);

/// Asks a node for its process.
#[derive(Debug, Serialize, Deserialize)]
struct Identify;

/// Follows the attempt to its end, if an earlier execution has it.
pub(crate) async fn inherit(execution: &Arc<Execution>, id: &Id, pending: &Pending) -> PriorAttempt {
    let predecessors = execution.lock().tenure.as_ref().map(|tenure| tenure.predecessors.clone());
    let mut prior = PriorAttempt::NotBegun;
    for executor in predecessors.unwrap_or_default().iter().rev() {
        match follow(execution, executor, id, pending).await {
            PriorAttempt::NotBegun => {}
            PriorAttempt::Lost { died } => {
                let died = died.filter(|_| pending.attempts.deaths.may_concern(executor.1));
                if died.is_some() || matches!(prior, PriorAttempt::NotBegun) {
                    prior = PriorAttempt::Lost { died };
                }
            }
            ended @ PriorAttempt::Ended(_) => {
                host::reached("an attempt outlasts its leader");
                return ended;
            }
        }
    }
    prior
}

async fn follow(execution: &Arc<Execution>, executor: &Executor, id: &Id, pending: &Pending) -> PriorAttempt {
    let (keeper, Executor(_, process, number)) = (address(&execution.definition, &executor.0), executor);
    let attempt = AttemptId::of(*number, id, pending);
    let mut claim =
        Claim { process: *process, attempt, emitted: pending.attempts.emitted, parts: 0, waits: false };
    let (step, mut parts) = (Step::new(execution, id, 0, None), Vec::new());
    let mut is_excused = false;
    loop {
        match ask(&keeper, &claim).await {
            ClaimReply::Unknown if !claim.waits => return PriorAttempt::NotBegun,
            ClaimReply::Unknown => return PriorAttempt::Lost { died: None },
            ClaimReply::Gone => {
                return PriorAttempt::Lost {
                    died: Some((Process::of(*process), Machine::named(executor.0.as_str()))),
                };
            }
            ClaimReply::Failed(mut failure, again) => {
                failure.again = again;
                return PriorAttempt::Ended(Err(failure));
            }
            ClaimReply::Part { part, is_last } => {
                parts.push(part);
                if is_last {
                    return PriorAttempt::Ended(Ok(Payload::of_parts(&parts)));
                }
                claim.parts += 1;
            }
            ClaimReply::Piece(piece) => {
                if let Err(failure) = step.append(piece).await {
                    return PriorAttempt::Ended(Err(failure));
                }
                claim.emitted += 1;
            }
            ClaimReply::Running if !claim.waits => execution.report(id, Report::Continued),
            ClaimReply::Excused if !is_excused => {
                is_excused = true;
                execution.report(id, Report::Excused);
            }
            ClaimReply::Running | ClaimReply::Excused => {}
        }
        claim.waits = true;
    }
}

/// A node without a connection is given up sooner than one that is slow.
async fn ask(keeper: &Addr<Keeper>, claim: &Claim) -> ClaimReply {
    let deadline = Instant::now() + CLAIM_TIMEOUT;
    let mut timeout = if claim.waits { CLAIM_TIMEOUT } else { CONNECTED_WITHIN };
    loop {
        match keeper.call(claim.clone()).timeout(timeout).await {
            Ok(news) => return news,
            Err(CallError::Overloaded | CallError::Timeout { stage: Stage::Sent })
                if Instant::now() < deadline =>
            {
                tokio::time::sleep(OVERLOAD_PAUSE).await;
                timeout = deadline.saturating_duration_since(Instant::now());
            }
            Err(_) => return ClaimReply::Gone,
        }
    }
}

/// After a turn has committed, ends the attempts of earlier executions that the run does not need. A lease would end them later.
pub(crate) fn dismiss(definition: &Definition, executors: &[Executor], kept: &[String], turn: Committed) {
    let message = |Executor(node, process, execution): &Executor| {
        (address(definition, node), Dismiss { process: *process, execution: *execution, kept: kept.to_vec() })
    };
    let messages = Vec::from_iter(executors.iter().map(message));
    definition.records.tasks().spawn(async move {
        if turn.await {
            for (keeper, dismiss) in messages {
                let _the_node_may_be_gone = keeper.try_cast(dismiss);
            }
        }
    });
}

/// Asks a blocking attempt to stop. Returns whether it has, or its node is gone.
pub(crate) async fn stop_thread(definition: &Definition, Thread { node, id }: &Thread) -> bool {
    let reply = address(definition, node).call(StopThread(*id)).timeout(CLAIM_TIMEOUT).await;
    !matches!(reply, Ok(false) | Err(CallError::Overloaded))
}

/// The processes of the members that run this kind, and answer now.
pub(crate) async fn running_nodes(definition: &Definition) -> Vec<Process> {
    let members = definition.store.members_with(&[KIND_PREFIX, &definition.name].concat());
    let identify = |node: NodeId| async move {
        address(definition, &node).call(Identify).timeout(CONNECTED_WITHIN).await
    };
    join_all(members.into_iter().map(identify)).await.into_iter().flatten().collect()
}

/// The attempts that a graceful stop cuts short have not ended their process.
async fn excuse_at_stop(definition: Arc<Definition>) {
    definition.store.stopping().await;
    for record in definition.records.all() {
        record.excuse();
    }
}

/// Names a step while it still blocks, because it may never return.
async fn watch_polls(definition: Arc<Definition>) {
    loop {
        tokio::time::sleep(BLOCKING).await;
        for record in definition.records.all() {
            definition.report_blocking(&record.key, &record.name.step, &record.activity);
        }
    }
}

fn address(definition: &Definition, node: &NodeId) -> Addr<Keeper> {
    definition.store.system().addr(node, [KIND_PREFIX, &definition.name].concat())
}

impl Keeper {
    pub(crate) fn start(definition: &Arc<Definition>, startup: Startup) {
        let name = [KIND_PREFIX, &definition.name].concat();
        let keeper = Self { definition: Arc::clone(definition), startup, tasks: Vec::new() };
        if let Err(error) = definition.store.system().spawn(name, keeper).mailbox(MAILBOX).unlisted().begin()
        {
            tracing::warn!(
                kind = definition.name,
                error = error.to_string(),
                "the steps of a workflow will not outlast a change of leader, and its schedules are not declared"
            );
        }
    }

    fn records(&self) -> &Arc<Records> {
        &self.definition.records
    }
}

impl GenServer for Keeper {
    const VITAL_TO: Option<&'static str> = Some("the workflow layer");

    async fn init(&mut self, _: &mut Cx<Self>) -> Result<(), InitError> {
        let tasks = self.records().tasks();
        tasks.spawn((self.startup)(Arc::clone(&self.definition)));
        tasks.spawn(excuse_at_stop(Arc::clone(&self.definition)));
        if self.definition.isolated.is_some() {
            tasks.spawn(watch_polls(Arc::clone(&self.definition)));
        }
        self.tasks = self.definition.isolated.iter().chain([tasks]).map(Tasks::guard).collect();
        Ok(())
    }

    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Claim>().call::<StopThread>().call::<Identify>().cast::<Dismiss>();
    }
}

impl HandleCall<Claim> for Keeper {
    async fn call(&mut self, claim: Claim, reply: ReplyTo<ClaimReply>, _: &mut Cx<Self>) -> Outcome {
        if claim.process != self.definition.process {
            return reply.send(ClaimReply::Gone);
        }
        let record = locked(&self.records().all).get(&claim.attempt).map(|(record, _)| Arc::clone(record));
        let Some(record) = record else { return reply.send(ClaimReply::Unknown) };
        self.records().lease(Arc::clone(&record));
        record.forget_pieces(claim.emitted);
        self.records().tasks().spawn(async move {
            let was_excused = locked(&record.state).is_excused;
            let has_updates = record.until(|state| {
                !state.pieces.is_empty() || state.outcome.is_some() || state.is_excused != was_excused
            });
            if claim.waits {
                let _still_running = tokio::time::timeout(POLL, has_updates).await;
            }
            reply.send(news(&record, claim.parts));
        });
        Outcome::Continue
    }
}

fn news(record: &Record, parts: usize) -> ClaimReply {
    let state = locked(&record.state);
    match (state.pieces.front(), &state.outcome) {
        (Some(piece), _) => ClaimReply::Piece(piece.clone()),
        (None, Some(Ok(value))) => ClaimReply::Part {
            part: value.part(parts).unwrap_or_default(),
            is_last: value.part(parts.saturating_add(1)).is_none(),
        },
        (None, Some(Err(failure))) => ClaimReply::Failed(failure.clone(), failure.again),
        (None, None) if state.is_excused => ClaimReply::Excused,
        (None, None) => ClaimReply::Running,
    }
}

impl HandleCast<Dismiss> for Keeper {
    async fn cast(&mut self, Dismiss { process, execution, kept }: Dismiss, _: &mut Cx<Self>) -> Outcome {
        for record in self.records().of(execution) {
            if process == self.definition.process && !kept.contains(&record.name.step) {
                self.records().remove(&record);
            }
        }
        Outcome::Continue
    }
}

impl HandleCall<StopThread> for Keeper {
    async fn call(&mut self, StopThread(id): StopThread, reply: ReplyTo<bool>, _: &mut Cx<Self>) -> Outcome {
        reply.send(self.records().stop_thread(id))
    }
}

impl HandleCall<Identify> for Keeper {
    async fn call(&mut self, _: Identify, reply: ReplyTo<Process>, _: &mut Cx<Self>) -> Outcome {
        reply.send(Process::of(self.definition.process))
    }
}

impl Wire for Identify {
    const TAG: &'static str = "workflow.identify";
}

impl Request for Identify {
    type Reply = Process;
}

impl Wire for StopThread {
    const TAG: &'static str = "workflow.stop_thread";
}

impl Request for StopThread {
    type Reply = bool;
}

impl Wire for Claim {
    const TAG: &'static str = "workflow.claim";
}

impl Request for Claim {
    type Reply = ClaimReply;
}

impl Wire for Dismiss {
    const TAG: &'static str = "workflow.dismiss";
}

/// A claim is answered within this time, with or without news.
const POLL: Duration = Duration::from_secs(1);
/// A node that is silent for this long counts as gone.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(3);
/// A new leader has just had a connection to the old one, if that runs.
const CONNECTED_WITHIN: Duration = Duration::from_millis(500);
const OVERLOAD_PAUSE: Duration = Duration::from_millis(50);
/// A claim for each step that a node may run by default.
const MAILBOX: usize = 16_384;
