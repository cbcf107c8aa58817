//! The tasks and the settings of a worker.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use durable::{Caller, Value};
use netkernel::host;
use netkernel::input::quote::shortened;
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;
use workflow::__worker::{Link, SLOTS_MAX};
use workflow::Failure;
use workflow::names::Task;

use crate::attempt::Attempt;
use crate::code::Code;
use crate::poller::Kind;
use crate::running::Running;

/// The code of some kinds of tasks. The order of its settings does not matter, and they are checked at its start.
#[derive(Default)]
#[must_use = "nothing runs until it is started"]
pub struct Worker {
    tasks: Vec<(String, Code)>,
    slots: Option<u32>,
    own_slots: BTreeMap<String, u32>,
    name: Option<String>,
}

/// Why a worker has not started. It has taken no task.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum StartError {
    /// It has no kind of tasks.
    #[error("the worker has no tasks")]
    NoTasks,
    /// The name or a setting of one kind is wrong.
    #[error("the worker's task `{task}` {reason}")]
    Task {
        /// Its name.
        task: String,
        /// What is wrong with it.
        reason: String,
    },
    /// Its node or client has stopped.
    #[error("the worker's node or client has stopped")]
    Stopped,
}

impl Worker {
    /// A worker that has no tasks yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// Runs a kind of tasks with an `async fn(I, Attempt) -> Result<O, Failure>`. A timeout or a cancellation drops it at its `await`.
    ///
    /// That ends neither a thread nor a process. The attempt waits for the threads of [`host::blocking`], and kills the processes of [`Attempt::spawn`].
    pub fn task<I, O, F>(
        self,
        task: Task<I, O>,
        function: impl Fn(I, Attempt) -> F + Send + Sync + 'static,
    ) -> Self
    where
        I: Serialize + DeserializeOwned,
        O: Serialize + DeserializeOwned,
        F: Future<Output = Result<O, Failure>> + Send + 'static,
    {
        self.with(task.name(), Code::of_async(function, false))
    }

    /// Runs a kind of tasks with a function that computes or blocks, on a thread for each attempt.
    ///
    /// It should call [`Attempt::check`] often. Until it has returned, it keeps its slot and is not retried. A success after its timeout counts.
    pub fn blocking<I, O>(
        self,
        task: Task<I, O>,
        function: impl Fn(I, &Attempt) -> Result<O, Failure> + Send + Sync + 'static,
    ) -> Self
    where
        I: Serialize + DeserializeOwned + 'static,
        O: Serialize + DeserializeOwned + 'static,
    {
        self.with(task.name(), Code::of_blocking(function))
    }

    /// Runs a kind of tasks without their types, for code in another language or process.
    ///
    /// The future must not block. It is not dropped: it passes [`Attempt::stopped`] on, and returns when that code has ended.
    pub fn foreign<F>(
        self,
        task: &str,
        function: impl Fn(Value, Attempt) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<Value, Failure>> + Send + 'static,
    {
        self.with(task, Code::of_async(function, true))
    }

    /// How many tasks **of each kind** it runs at the same time, from 1 to 512. Default 1.
    pub fn slots(mut self, slots: u32) -> Self {
        self.slots = Some(slots);
        self
    }

    /// Like [`slots`](Self::slots), for one kind: `.slots_for(ENCODE.name(), 2)`.
    pub fn slots_for(mut self, task: &str, slots: u32) -> Self {
        self.own_slots.insert(task.to_owned(), slots);
        self
    }

    /// What operators see, cut at 64 bytes. By default it is `host:pid`, with the variable `HOSTNAME` or the name of the host.
    ///
    /// Workers count as one machine if their names differ only in a number after the last `:`.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Checks the settings, as the start does.
    ///
    /// # Errors
    ///
    /// [`StartError`] names the first mistake.
    pub fn check(&self) -> Result<(), StartError> {
        let mut names = BTreeSet::new();
        for (task, _) in &self.tasks {
            if !names.insert(task) {
                return Err(mistake(task, "has two functions"));
            }
            let slots = self.slots_of(task);
            if !(1..=SLOTS_MAX).contains(&slots) {
                return Err(mistake(task, &format!("has {slots} slots: expected 1 to {SLOTS_MAX}")));
            }
        }
        match self.own_slots.keys().find(|task| !names.contains(task)) {
            Some(task) => Err(mistake(task, "has slots, but no function")),
            None if names.is_empty() => Err(StartError::NoTasks),
            None => Ok(()),
        }
    }

    /// Begins to take tasks, through a client or a node. It does not wait for the store.
    ///
    /// It logs a kind that no node declares, and keeps asking for it. So workers and nodes can be deployed in any order.
    ///
    /// # Errors
    ///
    /// [`StartError`]
    ///
    /// # Panics
    ///
    /// Outside a tokio runtime.
    pub fn start(self, store: &Caller) -> Result<Running, StartError> {
        self.check()?;
        let worker = self.name.clone().unwrap_or_else(|| default_name(store));
        let mut kinds = Vec::new();
        for (task, code) in &self.tasks {
            let link = Link::new(store, task, &worker)
                .ok_or_else(|| mistake(task, "needs a name of 1 to 44 bytes without `/`"))?;
            kinds.push(Kind {
                name: task.clone(),
                link: link.into(),
                code: code.clone(),
                slots: self.slots_of(task),
            });
        }
        Running::start(store, kinds)
    }

    fn with(mut self, task: &str, code: Code) -> Self {
        self.tasks.push((task.to_owned(), code));
        self
    }

    fn slots_of(&self, task: &str) -> u32 {
        self.own_slots.get(task).copied().or(self.slots).unwrap_or(1)
    }
}

fn mistake(task: &str, reason: &str) -> StartError {
    StartError::Task { task: shortened(task), reason: reason.to_owned() }
}

fn default_name(store: &Caller) -> String {
    let node = store.system().node().to_string();
    if host::has_simulated_clock() {
        return node;
    }
    let host = std::env::var("HOSTNAME")
        .or_else(|_| std::fs::read_to_string("/proc/sys/kernel/hostname"))
        .unwrap_or(node);
    format!("{}:{}", host.trim(), std::process::id())
}

impl fmt::Debug for Worker {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tasks = Vec::from_iter(self.tasks.iter().map(|(task, _)| task));
        formatter.debug_struct("Worker").field("tasks", &tasks).finish_non_exhaustive()
    }
}
