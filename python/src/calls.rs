//! Messages to gen_servers, and how they and tables fail.

use std::time::Duration;

use clusterluck::durable;
use clusterluck::genserver::{
    CallError, Foreign, HandleCall, JsonCast, JsonFailure, JsonRequest, Request, Wire,
};
use clusterluck::gossip::RingMember;
use clusterluck::hashring::HashRing;
use clusterluck::netkernel::{self, Executed, Kernel, NodeId};
use clusterluck::table::TableError;
use clusterluck::workflow::{self, Status};
use clusterluck::{Client, Cluster, HolderCallError};
use pyo3::PyErr;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::errors::{
    AlreadyExists, Backlog, CallFailed, CallTimeout, Conflict, Cycle, Gap, IndexIncomplete, InputDiffers,
    NoSuchRun, NotFound, NotMigrated, RunEnded, RunExpired, RunFailed,
};

/// The client or node that sends the messages.
#[derive(Clone)]
pub(crate) enum Sender {
    Client(Client),
    Node(Cluster),
}

/// The location of a gen_server.
#[derive(Debug, Clone)]
pub(crate) enum Place {
    /// On this node.
    Node(NodeId),
    /// On a replica of this key.
    Holder(Vec<u8>),
    /// It is the keyed server of this key, wherever that is.
    Keyed(String),
}

/// A message and its destination.
pub(crate) struct Message {
    pub(crate) server: String,
    pub(crate) place: Place,
    pub(crate) request: JsonRequest,
    pub(crate) is_cast: bool,
    pub(crate) within: Duration,
}

/// Why there is no reply.
#[derive(Debug)]
pub(crate) struct Failure {
    reason: String,
    executed: Executed,
    class: Class,
}

/// Which exception a failure raises.
#[derive(Debug)]
enum Class {
    Failed,
    Timeout,
    /// With the register's current version.
    Conflict(u64),
    Cycle,
    NotFound,
    AlreadyExists,
    /// With the number of the next entry.
    Gap(u64),
    IndexIncomplete,
    /// With the number of keys that do not fit.
    NotMigrated(u64),
    NoSuchRun,
    InputDiffers,
    Backlog,
    RunEnded(Status),
    RunExpired,
    RunFailed(workflow::Failure),
}

impl Class {
    fn of(timed_out: bool) -> Self {
        if timed_out { Self::Timeout } else { Self::Failed }
    }
}

/// A reply in JSON.
pub(crate) type Outcome = Result<String, Failure>;

impl Sender {
    /// Sends a message, and waits for the reply. A cast is answered `null` when the server has accepted it.
    pub(crate) async fn send(self, message: Message) -> Outcome {
        let Message { server, place, request, is_cast, within } = message;
        if is_cast {
            let accepted = self.ask(&server, place, JsonCast(request), within).await?;
            Ok(accepted.map(|()| "null".to_owned())?)
        } else {
            Ok(self.ask(&server, place, request, within).await??)
        }
    }

    async fn ask<M>(
        &self,
        server: &str,
        place: Place,
        message: M,
        within: Duration,
    ) -> Result<M::Reply, Failure>
    where
        Foreign: HandleCall<M>,
        M: Request + Wire + Clone + Sync,
        M::Reply: Serialize + DeserializeOwned,
    {
        Ok(match place {
            Place::Node(node) => {
                let server = match self {
                    Self::Client(client) => client.addr::<Foreign>(&node, server),
                    Self::Node(cluster) => cluster.addr::<Foreign>(&node, server),
                };
                server.call(message).timeout(within).await?
            }
            Place::Holder(key) => {
                let call = match self {
                    Self::Client(client) => client.call_holder::<Foreign, M>(&key, HOLDERS, server, message),
                    Self::Node(cluster) => cluster.call_holder::<Foreign, M>(&key, HOLDERS, server, message),
                };
                call.timeout(within).await?
            }
            Place::Keyed(key) => {
                let servers = match self {
                    Self::Client(client) => client.keyed::<Foreign>(server),
                    Self::Node(cluster) => cluster.keyed::<Foreign>(server),
                };
                servers.key(key).call(message).timeout(within).await?
            }
        })
    }

    pub(crate) fn kernel(&self) -> &Kernel {
        match self {
            Self::Client(client) => client.kernel(),
            Self::Node(cluster) => cluster.kernel(),
        }
    }

    pub(crate) fn durable(&self) -> durable::Caller {
        match self {
            Self::Client(client) => client.durable_store().clone(),
            Self::Node(cluster) => cluster.durable_store(),
        }
    }

    /// The current ring.
    pub(crate) fn ring(&self) -> HashRing<RingMember> {
        match self {
            Self::Client(client) => client.ring(),
            Self::Node(cluster) => cluster.view().ring().clone(),
        }
    }
}

impl Failure {
    pub(crate) fn panicked() -> Self {
        Self { reason: "the call panicked".to_owned(), executed: Executed::Maybe, class: Class::Failed }
    }

    /// The message was not executed.
    pub(crate) fn unsent(reason: String) -> Self {
        Self { reason, executed: Executed::No, class: Class::Failed }
    }

    pub(crate) fn timeout(reason: String, executed: Executed) -> Self {
        Self { reason, executed, class: Class::Timeout }
    }
}

impl From<JsonFailure> for Failure {
    fn from(failure: JsonFailure) -> Self {
        Self { reason: failure.to_string(), executed: failure.executed(), class: Class::Failed }
    }
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        let reason = match &error {
            // Its tag is the generic tag of JSON messages, which is useless here.
            CallError::Reply { .. } => {
                "it was executed, but its reply is too large or cannot be read".to_owned()
            }
            error => error.to_string(),
        };
        Self {
            reason,
            executed: error.executed(),
            class: Class::of(matches!(error, CallError::Timeout { .. })),
        }
    }
}

impl From<HolderCallError> for Failure {
    fn from(error: HolderCallError) -> Self {
        let timed_out = match &error {
            HolderCallError::Unanswered { tried } => {
                tried.iter().any(|(_, error)| matches!(error, CallError::Timeout { .. }))
            }
            _ => false,
        };
        Self { reason: error.to_string(), executed: error.executed(), class: Class::of(timed_out) }
    }
}

impl From<TableError> for Failure {
    fn from(error: TableError) -> Self {
        let timed_out =
            matches!(&error, TableError::Call { error: netkernel::CallError::Timeout { .. }, .. });
        Self { reason: error.to_string(), executed: error.executed(), class: Class::of(timed_out) }
    }
}

impl From<durable::Error> for Failure {
    fn from(error: durable::Error) -> Self {
        let class = match &error {
            durable::Error::Conflict { current } => Class::Conflict(current.0),
            durable::Error::Cycle { .. } => Class::Cycle,
            durable::Error::NotFound { .. } => Class::NotFound,
            durable::Error::AlreadyExists { .. } => Class::AlreadyExists,
            durable::Error::Gap { first } => Class::Gap(*first),
            durable::Error::IndexIncomplete { .. } => Class::IndexIncomplete,
            durable::Error::NotMigrated { keys, .. } => Class::NotMigrated(*keys),
            // Calls are retried until their deadline, and end with one of these.
            durable::Error::Unavailable { .. } | durable::Error::Unknown { .. } => Class::Timeout,
            _ => Class::Failed,
        };
        Self { reason: error.to_string(), executed: error.executed(), class }
    }
}

impl From<workflow::Error> for Failure {
    fn from(error: workflow::Error) -> Self {
        let reason = error.to_string();
        let (executed, class) = match error {
            workflow::Error::Store(error) => return error.into(),
            workflow::Error::NotFound => (Executed::No, Class::NoSuchRun),
            workflow::Error::InputDiffers => (Executed::No, Class::InputDiffers),
            workflow::Error::Expired => (Executed::No, Class::RunExpired),
            workflow::Error::Backlog => (Executed::No, Class::Backlog),
            workflow::Error::Ended(status) => (Executed::No, Class::RunEnded(status)),
            workflow::Error::Failed(failure) => (Executed::Yes, Class::RunFailed(failure)),
            workflow::Error::Unreadable { .. } => (Executed::Yes, Class::Failed),
            _ => (Executed::No, Class::Failed),
        };
        Self { reason, executed, class }
    }
}

impl From<Failure> for PyErr {
    fn from(Failure { reason, executed, class }: Failure) -> Self {
        let executed = match executed {
            Executed::No => "no",
            Executed::Maybe => "maybe",
            Executed::Yes => "yes",
        };
        match class {
            Class::Failed => CallFailed::new_err((reason, executed)),
            Class::Timeout => CallTimeout::new_err((reason, executed)),
            Class::Cycle => Cycle::new_err((reason, executed)),
            Class::NotFound => NotFound::new_err((reason, executed)),
            Class::AlreadyExists => AlreadyExists::new_err((reason, executed)),
            Class::Gap(first) => Gap::new_err((reason, executed, first)),
            Class::IndexIncomplete => IndexIncomplete::new_err((reason, executed)),
            Class::NotMigrated(keys) => NotMigrated::new_err((reason, executed, keys)),
            Class::Conflict(current) => Conflict::new_err((reason, executed, current)),
            Class::NoSuchRun => NoSuchRun::new_err((reason, executed)),
            Class::InputDiffers => InputDiffers::new_err((reason, executed)),
            Class::RunExpired => RunExpired::new_err((reason, executed)),
            Class::Backlog => Backlog::new_err((reason, executed)),
            Class::RunEnded(status) => RunEnded::new_err((reason, executed, status.name())),
            Class::RunFailed(failure) => {
                RunFailed::new_err((reason, executed, failure.status().name(), failure.to_string()))
            }
        }
    }
}

/// The owner of a key and two more, as everywhere in the project.
const HOLDERS: usize = 3;
