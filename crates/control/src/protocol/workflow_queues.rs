//! Commands for the queues of workflows. An unknown queue is [`Invalid`](crate::Failure::Invalid).

use serde::{Deserialize, Serialize};

use super::growing::growing;

/// Lists the queues, by name.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ListQueues {}

/// Reads a queue, after a change if there is one. It is safe to repeat.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct OperateQueue {
    /// Its name.
    pub queue: String,
    /// The change.
    pub change: Option<QueueChange>,
}

/// A change of a queue. It outlasts restarts and deploys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum QueueChange {
    /// It grants no further permits.
    Pause,
    /// Ends a pause.
    Resume,
    /// Overrides the limits that are set, for the queue or for one tenant.
    SetLimits(Option<String>, QueueLimits),
    /// Returns to the declared limits, for the queue or for one tenant.
    ResetLimits(Option<String>),
    /// The worker or machine of this name gets no further tasks.
    ExcludeWorker(String),
    /// Ends an exclusion.
    IncludeWorker(String),
}

/// The limits of a queue. A rate is a number of permits, and their period in milliseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct QueueLimits {
    /// The most permits that are held at once.
    pub concurrency: Option<u32>,
    /// How often one is granted.
    pub rate: Option<(u32, u64)>,
    /// The most permits that each tenant holds at once.
    pub tenant_concurrency: Option<u32>,
    /// How often each tenant gets one.
    pub tenant_rate: Option<(u32, u64)>,
}

/// A queue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct QueueInfo {
    /// Its name.
    pub name: String,
    /// Why it cannot describe itself, as when no node declares it. Then only its name is known.
    pub obstacle: Option<String>,
    /// The limits that apply.
    pub limits: QueueLimits,
    /// Those of the program.
    pub declared: QueueLimits,
    /// Whether it grants no permits.
    pub is_paused: bool,
    /// How many permits are held.
    pub running: u64,
    /// How many attempts or runs wait for one.
    pub waiting: u64,
    /// How many it has ever granted.
    pub granted: u64,
    /// The first tenants by name that hold a permit, wait for one, or have their own limits.
    pub tenants: Vec<TenantInfo>,
    /// Some of the permits that are held.
    pub permits: Vec<PermitInfo>,
    /// The node's time of day, in milliseconds since 1970.
    pub now_ms: u64,
    /// If it is the queue of a kind of tasks, whose name follows `task:`.
    pub tasks: Option<TaskInfo>,
}

/// The workers and the backlog of a kind of tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct TaskInfo {
    /// How many workers there are, including draining ones.
    pub worker_count: u64,
    /// How many tasks they can run at once, without the draining and excluded ones.
    pub slots: u64,
    /// How many attempts have ignored a timeout or a cancellation for a minute.
    pub overdue: u64,
    /// For how many milliseconds the oldest waiting attempt has waited.
    pub oldest_ms: Option<u64>,
    /// Some of the workers: those with overdue attempts, those on probation, and then by name.
    pub workers: Vec<WorkerInfo>,
    /// The workers and machines that an operator has excluded.
    pub excluded: Vec<String>,
}

/// One worker of a kind of tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct WorkerInfo {
    /// It need not be unique.
    pub name: String,
    /// How many tasks it can run at once.
    pub slots: u32,
    /// How many it has.
    pub running: u64,
    /// As in [`TaskInfo`].
    pub overdue: u32,
    /// Whether it takes no further tasks.
    pub is_draining: bool,
    /// About how many milliseconds ago it last polled.
    pub silent_ms: u64,
    /// How many of its attempts have succeeded, since the queue's leader has known it.
    pub succeeded: u64,
    /// How many have failed in that time.
    pub failed: u64,
    /// It keeps failing tasks that other workers complete, and gets one at a time.
    pub is_on_probation: bool,
    /// An operator has excluded it.
    pub is_excluded: bool,
}

/// One tenant of a queue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct TenantInfo {
    /// It is empty for operations without a tenant.
    pub name: String,
    /// How many permits it holds.
    pub running: u64,
    /// How many of its attempts or runs wait.
    pub waiting: u64,
    /// The most permits that it may hold.
    pub concurrency: Option<u32>,
    /// How often it may get one.
    pub rate: Option<(u32, u64)>,
}

/// A permit that is held.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct PermitInfo {
    /// Its run, as `kind/key`.
    pub run: String,
    /// Its operation. `None` if it admits the whole run.
    pub operation: Option<String>,
    /// Its tenant.
    pub tenant: String,
    /// When it was granted, in milliseconds since 1970.
    pub granted_ms: u64,
}

growing!(ListQueues, OperateQueue, QueueLimits, QueueInfo, TenantInfo, PermitInfo, TaskInfo, WorkerInfo);
