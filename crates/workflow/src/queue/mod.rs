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

use durable::{Caller, DurableAddr};
use genserver::{Request, Wire};
use serde::{Deserialize, Serialize};

pub use self::limits::{Limits, Rate};
pub(crate) use self::listener::Listener;
pub use self::roster::{TaskSummary, WorkerSummary};
pub(crate) use self::server::retired::Retired;
pub(crate) use self::server::{AUDIT, QueueServer, kind};
use crate::format::error::Error;
use crate::format::payload::Payload;
use crate::format::ticket::Ticket;
use crate::server::Server;
use crate::server::survey::{Declaration, Declarations};

/// A queue is stored as the durable kind with this before its name.
pub const QUEUE_PREFIX: &str = "workflow-queue:";

/// A queue, from [`QueueHandle::describe`](crate::QueueHandle::describe).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct QueueSummary {
    /// Those that apply.
    pub limits: Limits,
    /// Those of the program.
    pub declared: Limits,
    /// Whether it grants no permits.
    pub is_paused: bool,
    /// How many permits are held.
    pub running: u64,
    /// How many attempts or runs wait for one.
    pub waiting: u64,
    /// How many it has ever granted.
    pub granted: u64,
    /// The first 100 tenants by name that hold a permit, wait for one, or have limits of their own.
    pub tenants: Vec<TenantSummary>,
    /// Up to 100 of the permits that are held.
    pub permits: Vec<Permit>,
    /// For a kind of [tasks](crate::names::Task).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tasks: Option<TaskSummary>,
}

/// One tenant of a queue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct TenantSummary {
    /// It is empty for operations without a tenant.
    pub name: String,
    /// How many permits it holds.
    pub running: u64,
    /// How many of its attempts or runs wait.
    pub waiting: u64,
    /// The most permits that it may hold.
    pub concurrency: Option<u32>,
    /// How often it may get one.
    pub rate: Option<Rate>,
}

/// A permit that is held.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Permit {
    /// Its run, as `kind/key` of the durable store.
    pub run: String,
    /// Its operation. `None` if it admits the whole run.
    pub operation: Option<String>,
    /// Its tenant.
    pub tenant: String,
    /// When it was granted, in milliseconds since 1970.
    pub granted_ms: u64,
}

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
}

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
}

impl Request for Operate {
    type Reply = Result<Payload, Error>;
}

/// The only key of its kind.
const KEY: &str = "queue";
