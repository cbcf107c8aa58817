//! Queues, which limit steps and runs in the whole cluster.
//!
//! ```text
//!   run ── Want ──▶ queue ── Grant ──▶ run ── Release ──▶ queue
//! ```
//!
//! A queue is one durable key. It needs no leases, because the holders of its permits are durable too: a *ticket* is part of its
//! run's state, and the turn that removes it from there sends its release. `limits` has the settings, and `server` the key.

mod limits;
mod server;

use std::fmt;

use durable::{Caller, DurableAddr};
use genserver::{Request, Wire};
use serde::{Deserialize, Serialize};

pub use self::limits::{Limits, Rate};
pub(crate) use self::server::{QueueServer, kind};
use crate::error::Error;
use crate::payload::Payload;
use crate::server::Server;
use crate::ticket::{Ticket, tenant_name};

/// A queue is stored as the durable kind with this before its name.
pub const QUEUE_PREFIX: &str = "workflow-queue:";

/// One queue, for an operator. Cloning is cheap.
///
/// Its methods fail as [`Error::Store`], with [`durable::Error::UnknownKind`] if no node declares the queue. A change outlasts
/// restarts and deploys, and is safe to repeat. It never ends an attempt that has its permit.
#[derive(Clone)]
pub struct QueueHandle(DurableAddr<QueueServer>);

/// A queue, from [`QueueHandle::describe`].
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

#[expect(clippy::missing_errors_doc, reason = "the type's documentation has them")]
impl QueueHandle {
    /// The queue of this name, from a node or a client. Nothing is sent.
    #[must_use]
    pub fn new(store: &Caller, name: &str) -> Self {
        Self(address(store, name))
    }

    /// Its limits, and who holds or awaits its permits.
    pub async fn describe(&self) -> Result<QueueSummary, Error> {
        self.operate(Operate::Describe).await
    }

    /// It grants no further permits.
    pub async fn pause(&self) -> Result<QueueSummary, Error> {
        self.operate(Operate::SetPaused(true)).await
    }

    /// Ends a pause.
    pub async fn resume(&self) -> Result<QueueSummary, Error> {
        self.operate(Operate::SetPaused(false)).await
    }

    /// Overrides the limits that are set in `limits`. The others stay as they are.
    pub async fn set_limits(&self, limits: Limits) -> Result<QueueSummary, Error> {
        self.operate(Operate::SetLimits(None, Some(limits))).await
    }

    /// Returns to the declared limits. Those of single tenants stay.
    pub async fn reset_limits(&self) -> Result<QueueSummary, Error> {
        self.operate(Operate::SetLimits(None, None)).await
    }

    /// Gives one tenant its own [concurrency](Limits::concurrency) or [rate](Limits::rate), in place of those for each tenant.
    pub async fn set_tenant_limits(&self, tenant: &str, limits: Limits) -> Result<QueueSummary, Error> {
        self.operate(Operate::SetLimits(Some(tenant_name(tenant)), Some(limits))).await
    }

    /// Removes the own limits of a tenant.
    pub async fn reset_tenant_limits(&self, tenant: &str) -> Result<QueueSummary, Error> {
        self.operate(Operate::SetLimits(Some(tenant_name(tenant)), None)).await
    }

    async fn operate(&self, operation: Operate) -> Result<QueueSummary, Error> {
        self.0.call(operation).await??.decode()
    }
}

impl fmt::Debug for QueueHandle {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("QueueHandle").field(&self.0).finish()
    }
}

pub(crate) fn address(store: &Caller, queue: &str) -> DurableAddr<QueueServer> {
    store.kind(&[QUEUE_PREFIX, queue].concat()).key("queue")
}

impl Wire for Want {
    const TAG: &'static str = "workflow.want";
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
