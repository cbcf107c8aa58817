//! What runs and queues store about workers that are neither healthy nor dead.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::format::deaths::{Deaths, HoldAfter, Machine, Process};
use crate::format::mark::is_default;

/// The limits that the program has chosen for one task.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TaskLimits {
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) lost_after: Option<Duration>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) abandon_after: Option<Duration>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) hold_after: HoldAfter,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) is_at_most_once: bool,
}

/// What a pending task keeps from one attempt to the next. A run may have a thousand, so the lists are short.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TaskRecord {
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) limits: TaskLimits,
    /// The id of its input, if that is stored in parts.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) large_input: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) has_checkpoint: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) failed_on: Vec<WorkerRef>,
    /// Those of its lost and abandoned attempts.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) lost_tickets: Vec<u64>,
    /// Its latest attempt, from the loss of its worker until another attempt begins.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) silent: Option<SilentAttempt>,
}

/// All that is needed to take back the loss of an attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SilentAttempt {
    pub(crate) ticket: u64,
    pub(crate) worker: String,
    pub(crate) claim: u64,
    /// As they were before the loss.
    pub(crate) deaths: Deaths,
}

/// A worker by its process, and by the hash of its name. The name finds it after a restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WorkerRef(pub(crate) Process, pub(crate) u32);

/// What a queue must know to choose the worker of an attempt, and to watch it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Needs {
    pub(crate) lost_after: Option<Duration>,
    /// Including this attempt. `None` for a task that has not failed yet, and may.
    pub(crate) attempts_left: Option<u32>,
    pub(crate) failed_on: Vec<WorkerRef>,
    /// The latest is last.
    pub(crate) died_on: Vec<Machine>,
    /// The loss of this attempt would hold the task back.
    pub(crate) is_decisive: bool,
    /// A worker that lists one of these still runs the task.
    pub(crate) lost_tickets: Vec<u64>,
}

/// What the end of an attempt says about its worker.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Evidence {
    /// With the workers that had failed the task.
    Succeeded(Vec<WorkerRef>),
    Failed,
    /// It still takes a slot.
    Abandoned,
}

impl WorkerRef {
    /// `id` is that of the worker, or of one of its claims.
    pub(crate) fn new(id: u64, name: &str) -> Self {
        Self(Process::of(id), xxh3_64(name.as_bytes()) as u32)
    }
}

/// Makes an item the last of a list that keeps the latest few.
pub(crate) fn remember<T: PartialEq>(latest: &mut Vec<T>, item: T) {
    latest.retain(|earlier| *earlier != item);
    if latest.len() >= REMEMBERED_MAX {
        latest.remove(0);
    }
    latest.push(item);
}

const REMEMBERED_MAX: usize = 8;
