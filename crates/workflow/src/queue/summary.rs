//! What an operator learns about a queue.

use serde::{Deserialize, Serialize};

use super::limits::{Limits, Rate};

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
    /// What they wait for.
    pub bottleneck: Option<Bottleneck>,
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
    /// Its worker was lost, and has come back with the attempt. That runs already, so it may exceed a limit.
    pub is_reinstated: bool,
}

/// The workers and the backlog of a kind of tasks. A new leader knows all workers after a few seconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct TaskSummary {
    /// How many workers there are, also draining ones.
    pub worker_count: u64,
    /// How many tasks they can run at once, without the draining and excluded ones.
    pub slots: u64,
    /// How many attempts have ignored a timeout or a cancellation for a minute. Each keeps its slot, and holds up its run unless it is abandoned.
    pub overdue: u64,
    /// For how many milliseconds the oldest waiting attempt has waited.
    pub oldest_ms: Option<u64>,
    /// For at least this many milliseconds no worker has offered to take a task. `None` while one does.
    pub unserved_ms: Option<u64>,
    /// Up to 100 of the workers: those with overdue attempts, those that keep failing, and then by name.
    pub workers: Vec<WorkerSummary>,
    /// The workers and machines that an operator has [excluded](crate::QueueHandle::exclude_worker).
    pub excluded: Vec<String>,
}

/// One worker of a kind of tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct WorkerSummary {
    /// It need not be unique.
    pub name: String,
    /// How many tasks it can run at once.
    pub slots: u32,
    /// How many it has.
    pub running: u64,
    /// As in [`TaskSummary`].
    pub overdue: u32,
    /// Whether it takes no further tasks.
    pub is_draining: bool,
    /// About how many milliseconds ago it sent its last heartbeat.
    pub silent_ms: u64,
    /// How many of its attempts have succeeded, since the queue's leader has known it.
    pub succeeded: u64,
    /// How many have failed or were abandoned in that time, without those that have named the delay of their retry.
    pub failed: u64,
    /// It keeps failing tasks that other workers complete, so it gets one at a time until it succeeds.
    pub is_on_probation: bool,
    /// An operator has excluded it.
    pub is_excluded: bool,
}

/// Why a tenant's next attempt or run has to wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Bottleneck {
    /// An operator has paused the queue.
    Pause,
    /// All permits of the queue are held.
    Concurrency,
    /// The rate of the queue is used up.
    Rate,
    /// The tenant holds all permits that it may.
    TenantConcurrency,
    /// The rate of the tenant is used up.
    TenantRate,
    /// No suitable worker has a free slot.
    Worker,
}

impl Bottleneck {
    /// Its name in JSON, such as `tenant-rate`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Pause => "pause",
            Self::Concurrency => "concurrency",
            Self::Rate => "rate",
            Self::TenantConcurrency => "tenant-concurrency",
            Self::TenantRate => "tenant-rate",
            Self::Worker => "worker",
        }
    }
}
