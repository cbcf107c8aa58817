//! Queues, which limit steps and runs in the whole cluster.
//!
//! ```text
//!   run ── Want ──▶ queue ── Grant ──▶ run ── Release ──▶ queue
//! ```
//!
//! A queue is one durable key. It needs no leases, because the holders of its permits are durable too: a *ticket* is part of its
//! run's state, and the turn that removes it from there sends its release. `limits` has the settings, and `server` the key.
//!
//! A kind of tasks is a queue that grants its tickets to workers. `roster` keeps track of those, and `listener` notifies them.

mod limits;
mod listener;
mod roster;
mod server;
mod summary;

use std::time::Duration;

use durable::{Caller, DurableAddr};
use genserver::{Request, Wire};
use serde::{Deserialize, Serialize};

pub use self::limits::{Limits, Rate};
pub(crate) use self::listener::Listener;
pub(crate) use self::server::retired::Retired;
pub(crate) use self::server::{AUDIT, QueueServer, kind};
pub use self::summary::{Bottleneck, Permit, QueueSummary, TaskSummary, TenantSummary, WorkerSummary};
use crate::format::error::Error;
use crate::format::fleet::{Evidence, Needs};
use crate::format::payload::Payload;
use crate::format::ticket::Ticket;
use crate::server::Server;
use crate::server::survey::{Declaration, Declarations};

/// A queue is stored as the durable kind with this before its name.
pub const QUEUE_PREFIX: &str = "workflow-queue:";

/// It may be repeated while the run has the ticket.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Want {
    pub(crate) ticket: Ticket,
    pub(crate) run: DurableAddr<Server>,
    /// `None` for the whole run.
    pub(crate) operation: Option<String>,
}

/// Like [`Want`], for a task. A worker gets the grant.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct WantWorker(pub(crate) Want);

/// Like [`WantWorker`], for a task with limits or a past.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct WantWorkerWith(pub(crate) Want, pub(crate) Needs);

/// A worker runs the attempt of this ticket, which the queue may have taken from it.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename = "Reinstate")]
pub(crate) struct RestoreLease {
    pub(crate) want: Want,
    pub(crate) lost_after: Option<Duration>,
}

/// Like [`Release`], for a task whose attempt has ended.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Settle(pub(crate) Ticket, pub(crate) Evidence);

/// The workers must stop these tasks. Each keeps its permit until the run releases that, or until its worker is lost.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Recall {
    pub(crate) tickets: Vec<u64>,
    pub(crate) run: DurableAddr<Server>,
}

/// A run that does not have the ticket answers with its release.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Grant {
    pub(crate) ticket: Ticket,
    pub(crate) operation: Option<String>,
}

/// Whether or not the ticket was granted.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Release(pub(crate) Ticket);

/// Its reply is a [`QueueSummary`] with field names.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Operate {
    Describe,
    SetPaused(bool),
    /// For all, or for one tenant. `None` resets them.
    SetLimits(Option<String>, Option<Limits>),
    /// For the name of a worker or of its machine.
    SetExcluded(String, bool),
}

/// Asks what this tenant waits for.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Explain(pub(crate) String);

pub(crate) fn address(store: &Caller, queue: &str) -> DurableAddr<QueueServer> {
    store.kind(&[QUEUE_PREFIX, queue].concat()).key(KEY)
}

/// Lets `doctor` compare this node's limits with those of the other members.
pub(crate) fn publish_limits(store: &Caller, queue: &str, limits: Limits) {
    let declarations = Declarations([(KEY.to_owned(), Declaration::Queue(limits))].into());
    declarations.serve(store, &[QUEUE_PREFIX, queue].concat());
}

impl Wire for Want {
    const TAG: &'static str = "workflow.want";
}

impl Wire for WantWorker {
    const TAG: &'static str = "workflow.want_worker";
}

impl Wire for WantWorkerWith {
    const TAG: &'static str = "workflow.want_worker_with";
}

impl Wire for RestoreLease {
    const TAG: &'static str = "workflow.reinstate";
}

impl Wire for Settle {
    const TAG: &'static str = "workflow.settle";
}

impl Wire for Explain {
    const TAG: &'static str = "workflow.explain_queue";
    const IS_COUNTED: bool = false;
}

impl Request for Explain {
    type Reply = Option<Bottleneck>;
}

impl Wire for Recall {
    const TAG: &'static str = "workflow.recall";
}

impl Wire for Grant {
    const TAG: &'static str = "workflow.grant";
}

impl Wire for Release {
    const TAG: &'static str = "workflow.release";
}

impl Wire for Operate {
    const TAG: &'static str = "workflow.operate_queue";
    const IS_COUNTED: bool = false;
}

impl Request for Operate {
    type Reply = Result<Payload, Error>;
}

/// The only key of its kind.
const KEY: &str = "queue";
