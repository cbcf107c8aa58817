//! The node's end of the control protocol, and the [`Layer`] trait by which a node's features plug into it.
//!
//! `clusterluck::Cluster` sets this up. A program that uses `Cluster` needs nothing from this module.

mod activity;
mod bench;
mod calls;
mod changes;
mod forward;
mod large_answers;
mod latency;
mod long_poll;
mod lookups;
mod metrics;
mod observe;
mod rotation;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use genserver::System;
use gossip::{Gossip, LeaveError, Operation};
use netkernel::{Kernel, KeyRing, Net, NodeId, Refusal, Responder};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub use self::large_answers::MESSAGE_BYTES_MAX;
pub use crate::node::caller::Caller;
pub use crate::node::commands::Commands;
pub use crate::node::cookies::load_keys;
pub use crate::node::layer::{BoxFuture, Layer};

use self::large_answers::Answers;
use self::long_poll::waits;
use crate::health::checks;
use crate::health::drain;
use crate::health::readiness::{self, Health};
use crate::metrics::Metric;
use crate::node::Operated;
use crate::node::commands::{Run, encoded, read};
use crate::node::cookies::Keys;
use crate::node::events::Events;
use crate::node::journal::Journal;
use crate::node::last_health::LastHealth;
use crate::node::stored_weight::StoredWeight;
use crate::protocol::failure::Failure;
use crate::protocol::part::Part;
use crate::protocol::{COMMANDS, Command, Request, Response};

/// The parts of a node that a [`Server`] operates.
pub struct Parts {
    /// Its end of the mesh.
    pub kernel: Kernel,
    /// Its membership.
    pub gossip: Gossip,
    /// Its gen_servers.
    pub servers: System,
    /// Its features.
    pub layers: Vec<Arc<dyn Layer>>,
    /// The version that it reports.
    pub release: &'static str,
    /// Its cookies, from [`load_keys`].
    pub keys: KeyRing,
    /// Its data directory, if it has one.
    pub data_dir: Option<PathBuf>,
}

/// Executes an operator's commands. Each runs in its own task, so that a slow command delays no other.
///
/// Clones share the server.
#[derive(Clone)]
pub struct Server(Arc<Shared>);

struct Shared {
    node: Arc<Operated>,
    commands: Commands,
    running: Arc<Semaphore>,
    waiting: Arc<Semaphore>,
    answers: Answers,
}

impl Server {
    /// Sets the server up, and undoes a leave that a crash has interrupted.
    pub async fn start(parts: Parts) -> Self {
        Self::start_with(parts, true).await
    }

    /// Like [`start`](Self::start), for a kernel with a custom security. It ignores [`Parts::keys`], lists no keys, and rejects
    /// their rotation.
    pub async fn start_without_cookies(parts: Parts) -> Self {
        Self::start_with(parts, false).await
    }

    async fn start_with(parts: Parts, has_cookies: bool) -> Self {
        let Parts { kernel, gossip, servers, layers, release, keys, data_dir } = parts;
        let (tasks, stop) = (servers.tasks("the control server"), CancellationToken::new());
        activity::measure_syncs(&servers);
        let mut commands = built_in();
        layers.iter().for_each(|layer| Arc::clone(layer).register(&mut commands));
        let journal = Arc::new(Journal::new(kernel.local().incarnation.0));
        let (kept, events) = (Arc::clone(&journal), Events::new(gossip.events(), kernel.events()));
        let stopped = stop.clone();
        tasks.spawn(async move {
            stopped.run_until_cancelled(kept.keep(events)).await;
        });
        let stored_weight = StoredWeight::new(data_dir.as_deref());
        stored_weight.recover(&gossip, &kernel.local().id).await;
        let node = Operated {
            keys: Keys::new(kernel.clone(), has_cookies.then_some(keys), data_dir.as_deref()),
            kernel,
            gossip,
            servers,
            layers,
            release,
            started: Instant::now(),
            journal,
            tasks,
            stop,
            is_starting: AtomicBool::new(false),
            has_caught_up: AtomicBool::new(false),
            has_every_dataset: AtomicBool::new(false),
            last_health: LastHealth::new(),
            draining: tokio::sync::Mutex::default(),
            stored_weight,
        };
        Self(Arc::new(Shared {
            node: Arc::new(node),
            commands,
            running: Arc::new(Semaphore::new(COMMANDS_MAX)),
            waiting: Arc::new(Semaphore::new(WAITING_MAX)),
            answers: Answers::default(),
        }))
    }

    /// Begins to execute a command that has arrived.
    pub fn call(&self, from: &NodeId, body: Bytes, responder: Responder) {
        if self.0.node.stop.is_cancelled() {
            return responder.refuse(Refusal::Draining);
        }
        let Ok(permit) = Arc::clone(&self.0.running).try_acquire_owned() else {
            return responder.refuse(Refusal::Overloaded);
        };
        let (shared, from) = (Arc::clone(&self.0), from.clone());
        self.0.node.tasks.spawn_request(async move {
            let (request, stop) = (Request::read(&body), &shared.node.stop);
            // Long polls have a separate limit, so that they cannot block other commands.
            let permit = match &request {
                Ok(request) if waits(&request.command) => {
                    match Arc::clone(&shared.waiting).try_acquire_owned() {
                        Ok(place) => {
                            drop(permit);
                            place
                        }
                        Err(_) => return responder.refuse(Refusal::Overloaded),
                    }
                }
                _ => permit,
            };
            let (caller, questions) = Caller::new();
            let response = netkernel::host::select! {
                () = responder.cancelled() => return,
                // It may have been partly executed, which the missing reply signals.
                () = stop.cancelled() => return drop(responder),
                response = shared.answer(request, caller) => response,
                never = questions.answer(&shared.node.kernel, &from, &responder) => never,
            };
            let (response, kept) = fitting(response.map_err(Failure::shortened), &shared.answers);
            let encoded = postcard::to_vec(&response);
            responder.reply(encoded.expect("bytes and texts always encode").into());
            drop(permit);
            if let Some(answer) = kept {
                stop.run_until_cancelled(tokio::time::sleep(KEPT_FOR)).await;
                shared.answers.forget(answer);
            }
        });
    }

    /// A node is not ready while its program is still opening the data that it is configured to keep.
    pub fn set_starting(&self, is_starting: bool) {
        self.0.node.is_starting.store(is_starting, Ordering::SeqCst);
    }

    /// Rejects further commands, and cancels those that are running.
    pub fn stop(&self) {
        self.0.node.stop.cancel();
    }

    /// Waits until all tasks have ended, after [`stop`](Self::stop).
    pub async fn stopped(&self) {
        self.0.node.tasks.wait().await;
    }

    /// The node's metrics. Readiness, findings and the gauges of tasks are those of the last check, and this begins the next.
    #[must_use]
    pub fn metrics(&self) -> Vec<Metric> {
        checks::begin_check(&self.0.node);
        metrics::measure(&self.0.node)
    }

    /// The node's metrics, after a check of its readiness and findings. It takes two seconds at most.
    pub fn checked_metrics(&self) -> BoxFuture<'_, Vec<Metric>> {
        Box::pin(metrics::check_and_measure(&self.0.node))
    }

    /// The node's readiness and problems. It takes three seconds at most.
    pub fn health(&self) -> BoxFuture<'_, Health> {
        Box::pin(readiness::health(&self.0.node))
    }

    /// Hands all data over, and leaves the ring. It fails after `within`, or when nothing has moved for 30 s.
    pub fn leave(&self, within: Option<Duration>) -> BoxFuture<'_, Result<Operation, LeaveError>> {
        Box::pin(drain::leave(&self.0.node, within.and_then(|within| Instant::now().checked_add(within))))
    }

    /// Leaves the ring at once, and logs the resulting risks.
    pub fn leave_by_force(&self) -> BoxFuture<'_, Result<Operation, LeaveError>> {
        Box::pin(async { Ok(drain::force(&self.0.node).await?.0) })
    }
}

impl Shared {
    async fn answer(&self, request: Result<Request, Failure>, caller: Caller) -> Response {
        let Request { command, arguments, .. } = request?;
        if command == Part::NAME {
            return encoded(&self.answers.part(&read::<Part>(&arguments)?)?);
        }
        match self.commands.handler(&command) {
            Some(handler) => handler(Arc::clone(&self.node), &arguments, caller)?.await,
            None if command == "leave" => Err(Failure::Failed {
                reason: format!(
                    "this command line is older than 0.1.6, and this node runs {}: upgrade the command line",
                    env!("CARGO_PKG_VERSION")
                ),
            }),
            None => Err(Failure::UnknownCommand {
                command,
                release: env!("CARGO_PKG_VERSION").to_owned(),
                known: COMMANDS.iter().map(ToString::to_string).collect(),
            }),
        }
    }
}

/// Returns the response if it fits into one message. Otherwise it stores the answer under the given number, and refers to it.
fn fitting(response: Response, answers: &Answers) -> (Response, Option<u64>) {
    match response {
        Ok(answer) if answer.len() > MESSAGE_BYTES_MAX - RESPONSE_BYTES => {
            let bytes = answer.len() as u64;
            let answer = answers.keep(answer);
            (Err(Failure::TooLarge { answer, bytes }), Some(answer))
        }
        response => (response, None),
    }
}

/// The commands that this crate executes itself.
fn built_in() -> Commands {
    let mut commands = Commands::empty();
    macro_rules! run {
        ($($command:ident)+) => { $(
            commands.insert(|command: crate::$command, node, _| async move { command.run(&node).await });
        )+ };
    }
    run!(Inspect Nodes Get Has Weight Weights Ping Members Owner Servers Info Observe Status Ready Risks);
    run!(Join Insert Update Remove Follow Watch Messages Call Cast CallKey Pass Bench Stand ListKeys AddKey UseKey RetireKey);
    run!(Activity);
    commands.insert(|_: crate::Metrics, node, _| async move { Ok(metrics::check_and_measure(&node).await) });
    commands.insert(|command, node, _| crate::Depart::run(command, node));
    // The layers of optional features replace these.
    commands.insert(|_: crate::Tables, _, _| async { Ok(Vec::new()) });
    commands.lacks::<crate::Shards>("durable");
    commands.lacks::<crate::InspectKey>("durable");
    commands.lacks::<crate::DiscardFailing>("durable");
    commands.lacks::<crate::RetryFailing>("durable");
    commands.lacks::<crate::EndTurn>("durable");
    commands.lacks::<crate::BackUpStore>("durable");
    commands.lacks::<crate::RecoverStore>("durable");
    commands.lacks::<crate::SetReplicationFactor>("durable");
    commands.lacks::<crate::SplitShard>("durable");
    commands.lacks::<crate::SetGrowing>("durable");
    commands.lacks::<crate::InitStore>("durable");
    commands.lacks::<crate::ReadCatalog>("durable");
    commands.lacks::<crate::ListDurableKeys>("durable");
    commands.lacks::<crate::ReadRows>("durable");
    commands.lacks::<crate::QueryIndex>("durable");
    commands.lacks::<crate::FollowLog>("durable");
    commands.lacks::<crate::ReadStream>("durable");
    commands.lacks::<crate::RemoveConsumer>("durable");
    commands.lacks::<crate::SkipEvent>("durable");
    commands.lacks::<crate::RescanFeed>("durable");
    commands.lacks::<crate::DeleteKeys>("durable");
    commands.lacks::<crate::DeletePrefix>("durable");
    commands.lacks::<crate::ExportKinds>("durable");
    commands.lacks::<crate::DescribeImport>("durable");
    commands.lacks::<crate::ImportRows>("durable");
    commands.lacks::<crate::ReadPastKey>("durable");
    commands.lacks::<crate::PutBackKeys>("durable");
    commands.lacks::<crate::MakeWritable>("durable");
    commands.lacks::<crate::SwitchArchive>("durable");
    commands.lacks::<crate::ListRuns>("workflow");
    commands.lacks::<crate::ShowRun>("workflow");
    commands.lacks::<crate::ChangeRun>("workflow");
    commands.lacks::<crate::AwaitRun>("workflow");
    commands.lacks::<crate::CheckWorkflows>("workflow");
    commands.lacks::<crate::ResumeRun>("workflow");
    commands.lacks::<crate::FindRuns>("workflow");
    commands.lacks::<crate::ChangeRuns>("workflow");
    commands.lacks::<crate::ChangeRunsOnce>("workflow");
    commands.lacks::<crate::CountRuns>("workflow");
    commands.lacks::<crate::CountMatching>("workflow");
    commands.lacks::<crate::ListQueues>("workflow");
    commands.lacks::<crate::OperateQueue>("workflow");
    commands.lacks::<crate::Table>("table");
    commands.lacks::<crate::DumpTable>("table");
    commands.lacks::<crate::LoadTable>("table");
    commands.lacks::<crate::UploadValue>("table");
    commands.lacks::<crate::ClearTable>("table");
    commands.lacks::<crate::AlterTable>("table");
    commands.lacks::<crate::Locks>("locks");
    commands.lacks::<crate::ReleaseLock>("locks");
    commands.lacks::<crate::ReplaceVoter>("locks");
    commands.lacks::<crate::SetVoters>("locks");
    commands.lacks::<crate::RecoverLocks>("locks");
    commands
}

impl fmt::Debug for Parts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Parts").field("node", &self.kernel.local()).finish_non_exhaustive()
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Server").field("node", &self.0.node.kernel.local()).finish_non_exhaustive()
    }
}

/// The limit on concurrent commands. Further commands are rejected.
const COMMANDS_MAX: usize = 64;
/// The limit on concurrent long polls. Further clients and watchers are rejected, and try another node.
const WAITING_MAX: usize = 1_024;
/// An upper bound on a response's overhead.
const RESPONSE_BYTES: usize = 64;
/// How long a large answer is kept for fetching.
const KEPT_FOR: Duration = Duration::from_secs(30);
